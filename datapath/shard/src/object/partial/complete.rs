//! Turns a partial object that has all its blocks into a plain file, by the flight that brings whole objects.

use std::os::unix::ffi::OsStrExt as _;

use weir_cluster::hrw;
use weir_types::block_count;

use super::Remote;
use crate::object::fill;

/// An object of up to this size is small.
const SMALL_BYTES_MAX: u64 = 64 << 20;
/// Small objects that one disk completes at a time, beside a large one.
const SMALL_TOGETHER_MAX: u64 = 16;

/// Completes the object if no block is missing. Call this after blocks were stored.
pub(super) async fn if_all_there(remote: &Remote) {
    let (shard, place, count) = (&remote.shard, &remote.place, block_count(remote.record.size));
    // A named version must not become the name's copy: it may be an old one by then.
    let (Some(id), None, partials) = (remote.id(), place.version(), &shard.shared.partials) else { return };
    // The search goes on where the last one stopped, so all searches together look at each block once.
    let missing = first_missing(remote, partials.stored_before(id)).await;
    partials.set_stored_before(id, missing);
    let Some(_waiting) = (missing == count).then(|| partials.complete(id)).flatten() else { return };
    // A disk copies one large object at a time, so that clients keep most of its speed. A small one mostly waits for
    // the origin's HEAD and for its commit, so one at a time would fall behind the readers.
    let is_small = remote.record.size <= SMALL_BYTES_MAX;
    let lane = if is_small { 1 + place.digest() % SMALL_TOGETHER_MAX } else { 0 };
    let disk = hrw::digest(place.mountpath().as_os_str().as_bytes());
    let _turn = shard.shared.walker.state().replicas.locks.lock(disk.wrapping_add(lane)).await;
    // The eviction may have taken blocks that an earlier search found. Nobody has asked for them again.
    let missing = first_missing(remote, 0).await;
    if missing < count {
        return partials.set_stored_before(id, missing);
    }
    if remote.current().await.is_some()
        && let Err(failure) = fill::bring(shard, place, fill::Reason::Client).await
    {
        tracing::debug!(bucket = %place.bucket, name = %place.name, "the object stays in blocks: {failure}");
    }
}

/// The first block from `number` on that is not on its disk, or the number of blocks.
async fn first_missing(remote: &Remote, mut number: u64) -> u64 {
    while number < block_count(remote.record.size) && remote.has(number).await {
        number += 1;
        // An open that the kernel answers from its caches does not yield.
        remote.shard.handle.yield_now().await;
    }
    number
}
