//! Keeps a target without a lease from serving keys that others write after its forced removal (decision 104).
//!
//! The target needs the votes of its *committee*, and a member that knows of the removal gives none. The number of votes
//! limits how long the target serves. So a removal tells the members that it reaches, and waits for as long as the votes
//! of all others could last.

use std::time::Duration;

use crate::{ClusterView, NodeFlags, NodeId, hrw};

/// How long after its lease a target serves with a simple majority. The removal of most targets waits as long.
pub const WITH_MAJORITY: Duration = Duration::from_secs(30);
/// The same with more than three quarters of the votes: the default of `stale_seconds`.
const WITH_SUPERMAJORITY: Duration = Duration::from_secs(3600);
/// The members of a committee besides the target. Each costs a request per second while the target has no lease.
const OTHERS_MAX: usize = 15;

/// The targets that vote on one target's membership, under one set of owners.
#[derive(Debug)]
pub struct Committee<'v> {
    /// The members besides that target, which always has its own vote.
    pub others: Vec<&'v NodeId>,
    /// Whether no rebalance was pending. The cluster state may forget other sets of owners.
    is_settled: bool,
}

impl<'v> Committee<'v> {
    fn new(target: &NodeId, owners: impl IntoIterator<Item = &'v NodeId>, is_settled: bool) -> Self {
        let others = owners.into_iter().filter(|id| *id != target).map(|id| (id.digest(), id));
        Self { others: hrw::pick_many(others, target.digest(), OTHERS_MAX), is_settled }
    }

    /// For how long after the end of its lease the target may serve with the votes of this many other members.
    pub fn allows(&self, other_votes: usize) -> Duration {
        let (votes, size) = (other_votes + 1, self.others.len() + 1);
        if self.is_settled && other_votes > 0 && 4 * votes > 3 * size {
            WITH_SUPERMAJORITY
        } else if 2 * votes > size {
            WITH_MAJORITY
        } else {
            Duration::ZERO
        }
    }
}

impl ClusterView {
    /// The committee that a target with this view asks. An offline one has none, because it may have had leases after the
    /// mark from which its removal counts.
    pub fn committee(&self, target: &NodeId) -> Option<Committee<'_>> {
        let node = self.smap.targets.get(target)?;
        (node.is_here() && node.is_active()).then(|| self.current_committee(target))
    }

    fn current_committee(&self, target: &NodeId) -> Committee<'_> {
        Committee::new(target, self.smap.active_targets().map(|node| &node.id), self.moving.is_none())
    }

    /// Whether this view shows that the target's removal has not begun.
    pub fn may_vote_for(&self, target: &NodeId) -> bool {
        self.smap.targets.get(target).is_some_and(|node| !node.flags.any(NodeFlags::DECOMMISSION))
    }

    /// All committees that a target may be asking, however old its view is. A rebalance cannot end without the target, so
    /// the pending moves have each set of owners that it may know. Empty if origins revalidate all of its reads.
    pub fn possible_committees(&self, target: &NodeId) -> Vec<Committee<'_>> {
        let has_local_data = self.write_back.iter().next().is_some()
            || self.bmd.iter().any(|(bucket, _)| !bucket.is_remote() && !bucket.is_internal());
        let Some(node) = self.smap.targets.get(target).filter(|_| has_local_data) else { return Vec::new() };
        let mut all = Vec::from_iter(node.is_active().then(|| self.current_committee(target)));
        if let Some(moving) = self.moving.as_ref().filter(|moving| moving.holders().contains(target)) {
            let earlier = moving.before.iter().map(|set| (set, moving.settled.is_none()));
            let sets = earlier.chain(moving.settled.iter().map(|set| (set, true)));
            let own = sets.filter(|(set, _)| set.contains(target));
            all.extend(own.map(|(set, is_settled)| Committee::new(target, set, is_settled)));
            // Under a forgotten set, the target may have a majority without any known member.
            all.extend(moving.anywhere.then(|| Committee::new(target, [], false)));
        }
        all
    }
}
