//! Decides whether a target with a stalled or full disk leaves the replica sets
//! (docs/decisions/0102-stalled-and-full-disks.md).
//!
//! For protected and write-back keys, such a target counts as offline. It keeps all its other keys.

use crate::{ClusterView, Fault, Node, NodeFlags, NodeId, Symptoms};

impl Node {
    /// Whether the target may own protected keys, and gets new replicas.
    #[inline]
    pub fn holds_replicas(&self) -> bool {
        self.has_responsive_disks() && !self.flags.any(Fault::DiskFull.flag())
    }

    /// Whether the target can list and remove its replicas. A full one can.
    #[inline]
    pub fn has_responsive_disks(&self) -> bool {
        self.is_here() && !self.flags.any(Fault::DiskStalled.flag())
    }

    /// Whether a full disk alone keeps the target out of the replica sets.
    pub fn is_full(&self) -> bool {
        self.has_responsive_disks() && !self.holds_replicas()
    }
}

impl ClusterView {
    /// Whether all protected keys of this target can fail over, beside the targets that are offline, marked or not in
    /// sync.
    pub fn bears_loss_of(&self, target: &NodeId) -> bool {
        let Some(mut after) = self.bmd.replicas().cloned() else { return true };
        let out = self.smap.targets.values().filter(|node| !node.holds_replicas() && node.id != *target);
        for id in out.map(|node| &node.id).chain([target]) {
            after.lose(id, 0);
        }
        let is_last_holder = |at| after.buckets.values().any(|count| after.may_be_all(at + 1, count.synced));
        self.other_holders(target).next().is_some()
            && !after.lost.iter().position(|id| id == target).is_some_and(is_last_holder)
    }

    /// Whether the cluster state allows a mark for this fault of a disk.
    pub fn allows_disk_mark(&self, target: &NodeId, fault: Fault) -> bool {
        // Write-back refuses changes without a second target, whereas a full owner writes through.
        let needs_two = fault == Fault::DiskFull && self.write_back.iter().next().is_some();
        self.bmd.replicas().is_some()
            && self.other_holders(target).count() > usize::from(needs_two)
            && self.bears_loss_of(target)
    }

    /// The flag that a target should have for its disks; none if they are well, or if a mark would not help. A target
    /// that has not reported yet keeps its flag.
    pub fn disk_mark<'s>(
        &self,
        target: &NodeId,
        symptoms_of: impl Fn(&NodeId) -> Option<&'s Symptoms>,
    ) -> NodeFlags {
        let has =
            |fault: Fault| self.smap.targets.get(target).is_some_and(|node| node.flags.any(fault.flag()));
        let others_have_room = || {
            let is_low = |node: &&Node| {
                symptoms_of(&node.id).is_some_and(|seen| seen.is_low_on_space || !seen.full_disks.is_empty())
            };
            let (all, low) =
                (self.other_holders(target).count(), self.other_holders(target).filter(is_low).count());
            // The gap between the two conditions keeps the mark from flapping.
            if has(Fault::DiskFull) { low < all } else { 2 * low < all }
        };
        let fault = match symptoms_of(target) {
            None => [Fault::DiskStalled, Fault::DiskFull].into_iter().find(|fault| has(*fault)),
            Some(seen) if !seen.stalled_disks.is_empty() => Some(Fault::DiskStalled),
            Some(seen) if !seen.full_disks.is_empty() && others_have_room() => Some(Fault::DiskFull),
            Some(_) => None,
        };
        fault.filter(|fault| self.allows_disk_mark(target, *fault)).map(Fault::flag).unwrap_or_default()
    }

    /// Whether the target is marked, and its protected keys have their new owners.
    pub fn has_failed_over(&self, target: &NodeId) -> bool {
        self.smap.targets.get(target).is_some_and(|node| !node.holds_replicas())
            && self.bmd.replicas().is_some_and(|replicas| !replicas.has_all(target.as_str()))
    }

    fn other_holders(&self, target: &NodeId) -> impl Iterator<Item = &Node> {
        self.smap.active_targets().filter(move |node| node.holds_replicas() && node.id != *target)
    }
}
