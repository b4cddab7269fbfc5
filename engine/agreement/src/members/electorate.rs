//! The current voters, and the arithmetic of their quorum.

use std::collections::{BTreeMap, BTreeSet};

use super::process::{Process, processes};
use crate::raft::node::RaftNode;
use crate::raft::types::{Peer, RaftId};

/// The voters at one moment.
pub(super) struct Electorate {
    /// One set, or two during a change of the voters. A quorum needs a majority of each.
    sets: Vec<BTreeSet<RaftId>>,
    /// The voters other than this process, with their current addresses.
    pub(super) others: Vec<(RaftId, Peer)>,
}

impl Electorate {
    /// The greatest value that a quorum has reached or passed. `None` without voters.
    pub(super) fn reached<T: Ord>(&self, value_of: impl Fn(RaftId) -> T) -> Option<T> {
        let of_majority = |set: &BTreeSet<RaftId>| {
            let mut values: Vec<T> = set.iter().map(|id| value_of(*id)).collect();
            values.sort();
            values.into_iter().rev().nth(set.len() / 2)
        };
        self.sets.iter().map(of_majority).min().flatten()
    }

    /// Whether the voters for which `counts` holds are a quorum.
    pub(super) fn is_quorum(&self, counts: impl Fn(RaftId) -> bool) -> bool {
        self.reached(counts) == Some(true)
    }
}

impl RaftNode {
    /// The failure domain whose loss takes the quorum, if the map has several domains. The map has no domain for a
    /// gateway without a target.
    pub fn quorum_domain(&self) -> Option<String> {
        let (view, voters) = (self.view().ok()?, self.electorate());
        let stated = |process: Process| {
            let domain = view.smap.domains.stated(process.nodes.last()?.as_str());
            (!domain.is_empty()).then_some((process.raft_id(), domain))
        };
        let domains: BTreeMap<RaftId, &str> = processes(&view.smap).into_iter().filter_map(stated).collect();
        let is_vital = |domain: &&&str| !voters.is_quorum(|id| domains.get(&id) != Some(*domain));
        let vital = domains.values().find(is_vital)?;
        domains.values().any(|other| other != vital).then(|| (*vital).to_owned())
    }

    pub(super) fn electorate(&self) -> Electorate {
        let (stored, view) = (self.raft().metrics().borrow().membership_config.clone(), self.view().ok());
        let membership = stored.membership();
        let address = |id| {
            let mut peer = membership.get_node(&id)?.clone();
            if let Some(node) = view.as_ref().and_then(|view| view.smap.node(&peer.node)) {
                peer.endpoint = node.intra_control.authority();
            }
            Some((id, peer))
        };
        let others = membership.voter_ids().filter(|id| *id != self.raft_id()).filter_map(address).collect();
        Electorate { sets: membership.get_joint_config().clone(), others }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_needs_a_majority_of_each_set() {
        let check = |sets: &[&[RaftId]], expected| {
            let sets = sets.iter().map(|set| set.iter().copied().collect()).collect();
            assert_eq!(Electorate { sets, others: Vec::new() }.reached(|id| id), expected);
        };
        check(&[], None);
        check(&[&[7]], Some(7));
        check(&[&[1, 2]], Some(1));
        check(&[&[1, 2, 3, 4, 5]], Some(3));
        check(&[&[3, 4, 5], &[1, 2, 5]], Some(2));
    }
}
