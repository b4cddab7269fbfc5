//! Jobs that repair the copies of objects.
//!
//! * `make-n-copies` creates or removes copies of a bucket's objects, until each has as many as the bucket's
//!   properties say.
//! * `scrub` also reads and verifies all copies, and replaces damaged ones from good ones.
//! * `put-copies` repairs all buckets of one target after its process died or a disk failed.

use std::sync::Arc;

use weir_types::Bucket;

use super::Progress;
use super::walk::is_there;
use crate::core::Core;

/// Carries out this target's part for one bucket.
pub(super) async fn copies(core: &Core, bucket: &Bucket, bid: u64, thorough: bool, progress: &Arc<Progress>) {
    let view = match core.view() {
        Ok(view) => view,
        Err(error) => return progress.fail(error.to_string()),
    };
    if !is_there(&view, bucket, bid, progress) {
        return;
    }
    let copies = view.bmd.get(bucket).map_or(1, |info| info.props.copies());
    if let Err(error) = expect_mountpaths(core, copies).await {
        progress.fail(error);
    }
    // Changes that began under the bucket's earlier properties must end first.
    let settled = core.backend.settle(bucket).await;
    let done = match settled {
        Ok(()) => core.backend.repair_copies(bucket, thorough, progress.clone()).await.map(drop),
        Err(error) => Err(error),
    };
    if let Err(error) = done {
        progress.fail(error.to_string());
    }
}

/// Repairs copies that may be out of sync, in all buckets with copies. Copies can get out of sync when this
/// target's process dies or a disk fails.
pub(super) async fn even(core: &Core, progress: &Arc<Progress>) {
    let (Some(mark), Ok(view)) = (core.backend.out_of_sync(), core.view()) else { return };
    let mut all = true;
    for (bucket, _) in view.bmd.iter().filter(|(_, info)| info.props.copies() > 1) {
        match core.backend.repair_copies(bucket, false, progress.clone()).await {
            Ok(is_even) => all &= is_even,
            Err(error) => {
                all = false;
                progress.fail(format!("{bucket}: {error}"));
            }
        }
    }
    if all && !progress.is_over() {
        core.backend.seen_to(mark);
    }
}

/// Fails if fewer mountpaths are in service than copies are wanted. Each object then has only as many copies
/// as there are mountpaths.
async fn expect_mountpaths(core: &Core, copies: usize) -> Result<(), String> {
    let mountpaths = core.backend.mountpaths().await.map_err(|error| error.to_string())?;
    let have = mountpaths.iter().filter(|m| m.disabled.is_none() && !m.leaving).count();
    match copies > have.max(1) {
        true => Err(format!("expected {copies} mountpaths in service for {copies} copies, have {have}")),
        false => Ok(()),
    }
}
