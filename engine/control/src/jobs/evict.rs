//! Frees space on disks that are too full, by removing the least recently read objects first (`lru`).
//!
//! An eviction that a user begins removes copies of remote objects. An eviction that a target begins by
//! itself removes objects of buckets with `lru.enabled`. In a bucket that is not remote, these are the only
//! copies.

use std::collections::BTreeMap;

use weir_cluster::ClusterView;
use weir_store::{StoreError, Terms};
use weir_types::{Access, Bucket};

use super::Progress;
use super::cleanup::nanos;
use super::walk::{AGAIN, passes};
use crate::core::Core;
use crate::{BackendError, ColdObject, MountpathFacts, gather, now_ns, runtime};

/// Evicts copies of remote objects from each mountpath above the high watermark, until it is down to the low
/// one. `buckets` are the remote buckets to evict from; an empty list stands for all. Objects that were read
/// recently stay.
pub(super) async fn copies(core: &Core, buckets: &[Bucket], progress: &Progress) {
    let Ok(view) = core.view() else { return };
    let remote = view.bmd.iter().map(|(bucket, _)| bucket).filter(|bucket| bucket.is_remote());
    let chosen = remote.filter(|bucket| buckets.is_empty() || buckets.contains(bucket));
    evict(core, &view, chosen.cloned().collect(), u64::MAX, progress).await;
}

/// Evicts objects of all buckets that allow automatic eviction, from each mountpath above the high watermark.
pub(super) async fn make_room(core: &Core, progress: &Progress) {
    let Ok(view) = core.view() else { return };
    evict(core, &view, switched_on(&view), u64::MAX, progress).await;
}

/// Makes room for a job that fills the disks with remote objects. On each mountpath above the high watermark, evicts
/// copies of remote objects that were last read before the job began. Returns the number of bytes freed.
pub(super) async fn for_job(core: &Core, began_ns: u64) -> u64 {
    let Ok(view) = core.view() else { return 0 };
    let remote = view.bmd.iter().map(|(bucket, _)| bucket).filter(|bucket| bucket.is_remote());
    let progress = Progress::default();
    evict(core, &view, remote.cloned().collect(), began_ns, &progress).await;
    let done = progress.done();
    if let Some(error) = done.error {
        tracing::warn!("not every disk has room for the job: {error}");
    }
    done.bytes
}

/// The buckets that allow automatic eviction.
pub(super) fn switched_on(view: &ClusterView) -> Vec<Bucket> {
    // A bucket that is being removed or renamed must not change.
    let stays =
        |bucket: &Bucket| !view.bmd.removing().contains(bucket) && view.jobs.renaming(bucket).is_none();
    let on = view.bmd.iter().filter(|(bucket, info)| {
        info.props.lru.enabled && info.props.access.allows(Access::DELETE_OBJECT) && stays(bucket)
    });
    on.map(|(bucket, _)| bucket.clone()).collect()
}

/// Evicts objects of these buckets that were last read before `before_ns`.
async fn evict(core: &Core, view: &ClusterView, buckets: Vec<Bucket>, before_ns: u64, progress: &Progress) {
    // One eviction at a time: two would each free the whole excess.
    let _turn = loop {
        match core.evicting.try_lock() {
            Ok(turn) => break turn,
            Err(_) if progress.is_over() => return,
            Err(_) => runtime::sleep(AGAIN).await,
        }
    };
    let mountpaths = match core.backend.mountpaths().await {
        Ok(mountpaths) => mountpaths,
        Err(error) => return progress.fail(error.to_string()),
    };
    let mut freed: BTreeMap<(&str, [i32; 2]), u64> = BTreeMap::new();
    for mountpath in mountpaths.iter().filter(|mountpath| mountpath.disabled.is_none()) {
        let excess = view.config.space.excess(mountpath.used, mountpath.total());
        // Mountpaths on one file system share its excess.
        let before = freed.entry((mountpath.device.as_str(), mountpath.fs_id)).or_default();
        let goal = excess.saturating_sub(*before);
        if goal == 0 || buckets.is_empty() {
            continue;
        }
        let unread_since_ns = before_ns.min(now_ns().saturating_sub(nanos(view.config.lru.dont_evict_time)));
        match free(core, mountpath, (&buckets, unread_since_ns), goal, progress).await {
            Ok(bytes) => *before = before.saturating_add(bytes),
            Err(error) => progress.fail(format!("{}: {error}", mountpath.path)),
        }
    }
}

/// Frees `goal` bytes if there are enough objects to evict. Returns the number of bytes freed.
async fn free(
    core: &Core,
    mountpath: &MountpathFacts,
    (buckets, unread_since_ns): (&[Bucket], u64),
    goal: u64,
    progress: &Progress,
) -> Result<u64, BackendError> {
    let mut freed = 0;
    loop {
        let cold = core.backend.coldest(&mountpath.path, buckets, unread_since_ns).await?;
        let before = freed;
        for object in cold {
            if freed >= goal || progress.is_over() {
                return Ok(freed);
            }
            let evicted = loop {
                match evict_one(core, &object).await {
                    Err(error) if passes(&error) && !progress.is_over() => runtime::sleep(AGAIN).await,
                    evicted => break evicted?,
                }
            };
            if evicted {
                freed += object.bytes;
                progress.count(object.bytes);
            }
        }
        if freed == before || freed >= goal {
            // Nothing else may be evicted, or enough is freed.
            return Ok(freed);
        }
    }
}

async fn evict_one(core: &Core, object: &ColdObject) -> Result<bool, BackendError> {
    let ColdObject { bucket, name, .. } = object;
    if bucket.is_remote() {
        return core.backend.evict_object(bucket, name).await;
    }
    // No origin can restore this object. So only its owner removes it, after taking it over from any other
    // holder. The terms exclude an object that was changed since it was listed.
    let Ok(views) = core.raft.views() else { return Ok(false) };
    if !views.load().is_own(bucket, name.as_str()) {
        return Ok(false);
    }
    gather::own(core.backend.as_ref(), views, bucket, name).await?;
    let terms = Terms { if_unmodified_since_ns: Some(object.accessed_ns), ..Terms::default() };
    match core.backend.delete_object(bucket, name, &terms).await {
        Err(BackendError::Store(StoreError::Precondition { .. })) => Ok(false),
        Err(BackendError::Store(error)) if error.is_not_found() => Ok(false),
        removed => removed,
    }
}
