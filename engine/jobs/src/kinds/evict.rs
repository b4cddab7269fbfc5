//! Frees space on disks that are too full, by removing the least recently read objects first (`lru`).
//!
//! An eviction that a user begins removes copies and blocks of remote objects. An eviction that a target begins by
//! itself removes objects of buckets with `lru.enabled`. In a bucket that is not remote, these are the only
//! copies. Pinned names stay in both.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use weir_agreement::runtime;
use weir_cluster::ClusterView;
use weir_store::Terms;
use weir_types::limits::EVICTIONS_TOGETHER_MAX;
use weir_types::{Access, Bucket, Class, Error, Reason};
use weir_work::{ColdObject, MountpathFacts};

use super::cleanup::nanos;
use crate::core::Core;
use crate::gather;
use crate::runner::parts::Progress;
use crate::runner::walk::AGAIN;

/// Evicts copies of remote objects from each mountpath above the high watermark, until it is down to the low
/// one. `buckets` are the remote buckets to evict from; an empty list stands for all. Objects that were read
/// recently stay.
pub(crate) async fn copies(core: &Core, buckets: &[Bucket], progress: &Progress) {
    let Ok(view) = core.view() else { return };
    let remote = view.bmd.iter().map(|(bucket, _)| bucket).filter(|bucket| bucket.is_remote());
    let chosen = remote.filter(|bucket| buckets.is_empty() || buckets.contains(bucket));
    evict(core, &view, chosen.cloned().collect(), true, progress).await;
}

/// Evicts objects of all buckets that allow automatic eviction, from each mountpath above the high watermark.
pub(crate) async fn make_room(core: &Core, progress: &Progress) {
    let Ok(view) = core.view() else { return };
    evict(core, &view, switched_on(&view), false, progress).await;
}

/// The buckets that allow automatic eviction.
pub(crate) fn switched_on(view: &ClusterView) -> Vec<Bucket> {
    // A bucket that is being removed or renamed must not change.
    let stays =
        |bucket: &Bucket| !view.bmd.removing().contains(bucket) && view.jobs.renaming(bucket).is_none();
    let on = view.bmd.iter().filter(|(bucket, info)| {
        info.props.lru.enabled && info.props.access.allows(Access::DELETE_OBJECT) && stays(bucket)
    });
    on.map(|(bucket, _)| bucket.clone()).collect()
}

/// Evicts objects of these buckets from all file systems at once. Says why, if a disk stays too full or none is.
/// The eviction `yields` to clients, unless their writes need the room.
async fn evict(core: &Core, view: &ClusterView, buckets: Vec<Bucket>, yields: bool, progress: &Progress) {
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
    let excess = |mountpath: &MountpathFacts| view.config.space.excess(mountpath.used, mountpath.total());
    // Mountpaths on one file system share its excess.
    let mut full: BTreeMap<(&str, [i32; 2]), Vec<&MountpathFacts>> = BTreeMap::new();
    for mountpath in
        mountpaths.iter().filter(|mountpath| mountpath.disabled.is_none() && excess(mountpath) > 0)
    {
        full.entry((mountpath.device.as_str(), mountpath.fs_id)).or_default().push(mountpath);
    }
    if full.is_empty() {
        return progress.explain(format!("no disk is above space.highwm ({} %)", view.config.space.highwm));
    }
    let remote = buckets.iter().filter(|bucket| bucket.is_remote());
    let eviction = Eviction {
        core,
        view,
        blocks: remote.map(|bucket| (bucket.blocks(), bucket.clone())).collect(),
        buckets: &buckets,
        unread_since_ns: core.expiry_clock.now_ns().saturating_sub(nanos(view.config.lru.dont_evict_time)),
        yields,
        progress,
    };
    join_all(full.values().map(|sharing| eviction.free_all(sharing, excess(sharing[0])))).await;
}

struct Eviction<'e> {
    core: &'e Core,
    view: &'e ClusterView,
    buckets: &'e [Bucket],
    /// The remote buckets, by the buckets of their blocks.
    blocks: BTreeMap<Bucket, Bucket>,
    unread_since_ns: u64,
    yields: bool,
    progress: &'e Progress,
}

impl Eviction<'_> {
    /// Frees `goal` bytes on the mountpaths of one file system.
    async fn free_all(&self, mountpaths: &[&MountpathFacts], mut goal: u64) {
        for mountpath in mountpaths {
            match self.free(mountpath, goal).await {
                Ok(freed) if freed >= goal => return,
                Ok(freed) => goal -= freed,
                Err(error) => return self.progress.fail(format!("{}: {error}", mountpath.path)),
            }
        }
        if let Some(mountpath) = mountpaths.first().filter(|_| !self.progress.is_over()) {
            let why = format!(
                "{} stays above space.lowwm: its other data is pinned, was read within lru.dont_evict_time ({} s), or \
                 belongs to buckets that this job does not evict from",
                mountpath.path,
                self.view.config.lru.dont_evict_time.as_secs(),
            );
            tracing::info!("{why}");
            self.progress.explain(why);
        }
    }

    /// Frees `goal` bytes if there are enough objects to evict. Returns the number of bytes freed.
    async fn free(&self, mountpath: &MountpathFacts, goal: u64) -> Result<u64, Error> {
        let mut freed = 0;
        loop {
            let cold = self
                .core
                .backend
                .cleanup()?
                .coldest(&mountpath.path, self.buckets, self.unread_since_ns)
                .await?;
            let (before, mut cold) = (freed, cold.iter());
            while freed < goal && !self.progress.is_over() && cold.len() > 0 {
                let (mut planned, mut batch) = (freed, Vec::new());
                let width = if self.yields {
                    self.progress.width(EVICTIONS_TOGETHER_MAX)
                } else {
                    EVICTIONS_TOGETHER_MAX
                };
                while planned < goal
                    && batch.len() < width
                    && let Some(object) = cold.next()
                {
                    planned += object.bytes;
                    batch.push(self.remove(object));
                }
                freed += join_all(batch).await.into_iter().sum::<Result<u64, _>>()?;
            }
            if freed == before || freed >= goal || self.progress.is_over() {
                return Ok(freed);
            }
        }
    }

    /// Evicts one object or block. Returns the number of bytes freed.
    async fn remove(&self, object: &ColdObject) -> Result<u64, Error> {
        loop {
            match evict_one(self.core, object).await {
                Err(error) if error.is_temporary() && !self.progress.is_over() => runtime::sleep(AGAIN).await,
                Err(error) => return Err(error),
                Ok(false) => return Ok(0),
                Ok(true) => break,
            }
        }
        self.progress.count(object.bytes);
        match self.blocks.get(&object.bucket) {
            Some(remote) => self.view.ledger.evicted(remote, 0, object.bytes),
            None if object.bucket.is_remote() => self.view.ledger.evicted(&object.bucket, 1, object.bytes),
            None => {}
        }
        Ok(object.bytes)
    }
}

async fn evict_one(core: &Core, object: &ColdObject) -> Result<bool, Error> {
    let ColdObject { bucket, name, .. } = object;
    if bucket.is_remote() || bucket.holds_blocks() {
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
        Err(Error { class: Class::Refused(Reason::Precondition(_)), .. }) => Ok(false),
        Err(error) if error.is_not_found() => Ok(false),
        removed => removed,
    }
}
