//! Records in the header of a partial object whether all its blocks are cached. A complete object is listed and read as a whole one.

use std::os::unix::ffi::OsStrExt as _;
use std::rc::Rc;

use weir_cluster::hrw;
use weir_store::{Change, Record};
use weir_types::checksum::Hasher;
use weir_types::{ByteRange, block_count, reserved};

use super::Remote;
use crate::fail::Failure;
use crate::object::{checksum, cold, evict, room};

/// An object of up to this size is small.
const SMALL_BYTES_MAX: u64 = 64 << 20;
/// Small objects that one disk verifies at a time, beside a large one.
const SMALL_TOGETHER_MAX: u64 = 16;

/// Marks the object as complete if no block is missing. Call this after blocks were stored.
pub(super) async fn if_all_there(remote: &Rc<Remote>) {
    let (shard, place, count) = (&remote.shard, &remote.place, block_count(remote.record.size));
    // A named version has no header.
    let (Some(id), None, partials) = (remote.id(), place.version(), &shard.shared.partials) else { return };
    // The search goes on where the last one stopped, so all searches together look at each block once.
    let missing = first_missing(remote, partials.stored_before(id)).await;
    partials.set_stored_before(id, missing);
    let Some(_waiting) = (missing == count).then(|| partials.complete(id)).flatten() else { return };
    // A disk verifies one large object at a time, so that clients keep most of its speed. A small one mostly waits for
    // the origin's HEAD, so one at a time would fall behind the readers.
    let is_small = remote.record.size <= SMALL_BYTES_MAX;
    let lane = if is_small { 1 + place.digest() % SMALL_TOGETHER_MAX } else { 0 };
    let disk = hrw::digest(place.mountpath().as_os_str().as_bytes());
    let _turn = shard.shared.walker.state().replicas.locks.lock(disk.wrapping_add(lane)).await;
    // The eviction may have taken blocks that an earlier search found. Nobody has asked for them again.
    let missing = first_missing(remote, 0).await;
    if missing < count {
        return partials.set_stored_before(id, missing);
    }
    let Some(header) = remote.current().await.filter(|now| !now.object.record().is_complete()) else {
        return;
    };
    // A full cache may evict and fetch one block many times. That must not cost a read of the whole object each time.
    let is_verified = header.object.record().custom.get(reserved::ALL_BLOCKS).is_some();
    if !is_verified && let Err(failure) = verify(remote).await {
        return tracing::debug!(bucket = %place.bucket, name = %place.name, "the object stays partial: {failure}");
    }
    if let Some(header) = remote.current().await {
        mark(remote, header.object.record(), true).await;
    }
}

/// Compares the blocks with the origin's checksum, which responses to ranges lack, and stores it. Evicts the object if it is damaged or outdated.
async fn verify(remote: &Rc<Remote>) -> Result<(), Failure> {
    let (shard, place) = (&remote.shard, &remote.place);
    let facts = cold::origins(shard, place)?.head(&cold::remote_bucket(place), &place.name).await?;
    if !cold::is_same(&remote.record, &cold::record_of(place, &cold::head_of(place, &facts))) {
        return evict::version(shard, place, &remote.record).await;
    }
    for stated in cold::checksums_of_ranges(place, &facts) {
        let mut hasher = Hasher::new(stated.kind);
        let mut pieces = remote.pieces_for_copy(ByteRange { start: 0, len: facts.size });
        while let Some(piece) = pieces.next().await? {
            hasher.update(piece.bytes());
        }
        if hasher.finish() != stated {
            tracing::warn!(bucket = %place.bucket, name = %place.name, "damaged at the origin: its ranges differ from its checksum");
            return evict::version(shard, place, &remote.record).await;
        }
    }
    if place.bucket.has_s3_origin() {
        checksum::keep(shard, place, &remote.record, &facts).await;
    }
    Ok(())
}

/// Changes the mark of `header`. A whole object that has replaced the header needs none.
pub(super) async fn mark(remote: &Remote, header: &Record, is_complete: bool) {
    let place = &remote.place;
    if header.partial().is_some() && header.is_complete() != is_complete {
        let change = Change::of_completeness(place.bucket.clone(), place.name.clone(), header, is_complete);
        if let Err(error) = place.change(&remote.shard, change).await {
            tracing::debug!(bucket = %place.bucket, name = %place.name, "the header keeps its mark: {error}");
        }
    }
}

/// Has the evictor keep the blocks of a complete object for a job. Returns false if one is missing.
pub(crate) async fn hold_for_job(remote: &Remote) -> bool {
    let count = block_count(remote.record.size);
    for block in 0..count {
        let numbers = remote.cover(block).into_iter().chain([block]);
        numbers.filter_map(|number| remote.block(number)).for_each(|block| room::note_prefetch(&block));
        if !(remote.has(block).await || remote.recall().await && remote.has(block).await) {
            return false;
        }
        remote.shard.handle.yield_now().await;
    }
    true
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
