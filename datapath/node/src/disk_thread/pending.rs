//! Keeps a returning disk from bringing back pending changes that the origin got long ago, or that were given up.

use std::time::Instant;

use weir_cluster::{ClusterView, WriteBack};
use weir_disks::{Disk, WalkerPort};
use weir_store::Change;

use super::{DiskManager, SETTLE_MAX, wait};

impl DiskManager {
    /// Records which rules continue without the disks that are out of service.
    pub(super) fn mark_stale_pending(&mut self, walker: &WalkerPort) {
        let state = &walker.state().replicas;
        // Only a view from after the report of the loss says whether a rule needs the disks.
        let is_current = state.loss.due().is_none() && state.views.has_lease(Instant::now());
        let Some(view) = state.views.now().filter(|_| is_current) else { return };
        let running = view.write_back.iter().filter(|(_, rule)| continues(&view, rule));
        if running.fold(false, |is_new, (_, rule)| self.registry.mark_stale(&rule.entries) | is_new)
            && let Err(error) = self.write()
        {
            tracing::error!("cannot record that a disk has stale pending changes: {error}");
        }
    }

    /// Removes those changes from a disk that is open, and not in the set yet.
    pub(super) fn drop_stale_pending(&self, disk: &Disk, walker: &WalkerPort) -> Result<(), String> {
        let view = walker.state().views().now();
        let buckets = view.iter().flat_map(|view| view.bmd.iter()).map(|(bucket, _)| bucket);
        for bucket in buckets.filter(|bucket| self.registry.is_stale(&disk.path, bucket)) {
            let removed =
                wait(disk.commits.change(Change::DestroyBucket { bucket: bucket.clone() }), SETTLE_MAX);
            removed.ok_or("it does not respond")?.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

/// Whether this target's replicas are rebuilt, or the rule goes on with those that are left.
fn continues(view: &ClusterView, rule: &WriteBack) -> bool {
    let (Some(replicas), Some(entries), Some(me)) =
        (view.bmd.replicas(), view.bmd.get(&rule.entries), &view.me.target)
    else {
        return false;
    };
    !rule.may_have_lost() && (replicas.has_all(me.as_str()) || replicas.may_be_unsure(entries.bid))
}
