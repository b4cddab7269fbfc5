//! Knows which targets may hold objects of other owners while a rebalance runs. It is a part of the
//! replicated state, without I/O.
//!
//! | event | effect |
//! |---|---|
//! | the set of owners changes | the old set is remembered; targets that stay on the map become holders |
//! | a target has moved its foreign objects away | it is no longer a holder |
//! | a target leaves the map | the objects that it held are lost to the cluster |
//! | no holder is left | the move is complete |

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use weir_types::Bucket;
use weir_types::limits::{MIGRATION_CANDIDATES_MAX, OWNER_SETS_MAX};

use crate::{ClusterView, NodeId, hrw};

/// State of a move: objects may be away from their owners.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PendingMoves {
    /// Version of the map with which the owners last changed.
    pub version: u64,
    /// Earlier sets of owners, oldest first. Each object is at its current owner, or at its owner according
    /// to one of these sets.
    pub(crate) before: Vec<BTreeSet<NodeId>>,
    /// Whether the earlier sets were dropped because there were too many. Any holder may then have any object.
    pub(crate) anywhere: bool,
    /// Targets that may hold objects of other owners.
    holders: BTreeSet<NodeId>,
    /// The owners before the first change. `None` after a restore, or if that change was before the finalization.
    #[serde(default, with = "weir_types::tagged::added")]
    pub settled: Option<BTreeSet<NodeId>>,
}

impl PendingMoves {
    /// Records a change of the owners. `before` is the old set, and `version` is the first map with the new
    /// one. `targets` are the targets that are on the map both before and after. Returns `None` if there are
    /// none, because then no objects can be elsewhere.
    pub fn begin(
        earlier: Option<&Self>,
        version: u64,
        before: BTreeSet<NodeId>,
        targets: BTreeSet<NodeId>,
    ) -> Option<Self> {
        let mut sets = earlier.map(|m| m.before.clone()).unwrap_or_default();
        // If the same set of owners occurred earlier, keep only its latest entry.
        sets.retain(|set| *set != before);
        sets.push(before);
        let mut anywhere = earlier.is_some_and(|m| m.anywhere);
        if sets.len() > OWNER_SETS_MAX {
            sets.clear();
            anywhere = true;
        }
        let settled = earlier.and_then(|m| m.settled.clone());
        (!targets.is_empty()).then_some(Self { version, before: sets, anywhere, holders: targets, settled })
    }

    /// Removes a holder that has no foreign objects any more, or has left the map. Returns `None` if no
    /// holder is left.
    #[must_use]
    pub fn without(mut self, target: &str) -> Option<Self> {
        self.holders.remove(target);
        (!self.holders.is_empty()).then_some(self)
    }

    /// Targets that may hold objects of other owners.
    pub fn holders(&self) -> &BTreeSet<NodeId> {
        &self.holders
    }

    /// The targets besides the owner that may hold the object, starting with the most recent owner.
    pub fn holders_of<'m>(&'m self, object_digest: u64, owner: &NodeId) -> Vec<&'m NodeId> {
        let may = |id: &&NodeId| *id != owner && self.holders.contains(id.as_str());
        if self.anywhere {
            return self.holders.iter().filter(may).collect();
        }
        let mut found = Vec::new();
        for set in self.before.iter().rev() {
            let of_set = hrw::pick_node(set.iter(), object_digest);
            if let Some(id) = of_set.filter(may).filter(|id| !found.contains(id)) {
                found.push(id);
            }
        }
        found
    }

    /// The holder that has owned the name under all earlier sets, if there is one.
    pub fn only_holder_of(&self, object_digest: u64) -> Option<&NodeId> {
        let mut owners = self.before.iter().map(|set| hrw::pick_node(set, object_digest));
        let first = owners.next()?.filter(|id| !self.anywhere && self.holders.contains(*id))?;
        owners.all(|owner| owner == Some(first)).then_some(first)
    }
}

impl ClusterView {
    /// Whether objects of an unprotected bucket may be moving between targets. Cached objects under write-back move with
    /// a sync of replicas.
    pub fn may_be_moving(&self, bucket: &Bucket) -> bool {
        self.moving.is_some()
            || !self.write_back.rules(bucket).is_empty()
                && self.bmd.replicas().is_some_and(|all| !all.is_settled())
    }

    /// The number of shares into which this target divides a cache budget. It keeps its share from before a join while
    /// its objects migrate, or it would evict them first.
    pub fn budget_shares(&self) -> usize {
        let active = self.smap.active_targets().count().max(1);
        let (Some(moving), Some(me)) = (&self.moving, &self.me.target) else { return active };
        let jobs = || self.jobs.rebalances_to(moving.version);
        let migrates =
            moving.holders.contains(me) && (jobs().next().is_none() || jobs().any(|job| job.runs()));
        moving
            .before
            .iter()
            .filter(|set| migrates && set.contains(me))
            .map(BTreeSet::len)
            .fold(active, usize::min)
    }

    /// The targets that may have cached a remote object before this one got its key, the most likely one first.
    pub fn previous_owners(&self, bucket: &Bucket, object: &str, digest: u64) -> Vec<&NodeId> {
        if self.witnessed(bucket, object, digest).is_none() {
            return self.holders_of(digest);
        }
        // After a failover, the previous owner is the lost target.
        if self.bmd.replicas().is_none_or(|all| all.is_settled() || all.lost_count() > 0) {
            return Vec::new();
        }
        let others = self.smap.targets.values().filter(|target| target.is_here() && !self.me.is(target));
        hrw::pick_many(
            others.map(|target| (target.id.digest(), &target.id)),
            digest,
            MIGRATION_CANDIDATES_MAX,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(targets: &[usize]) -> BTreeSet<NodeId> {
        targets.iter().map(|n| NodeId::new(format!("target{n:02}")).unwrap()).collect()
    }

    fn owner(of: &BTreeSet<NodeId>, digest: u64) -> &NodeId {
        hrw::pick_node(of.iter(), digest).unwrap()
    }

    /// Changes the owners while moves may stop at any point. Every object must be at its owner, or at a
    /// target that the owner asks.
    #[test]
    fn every_possible_holder_is_asked() {
        let sets = [&[1, 2, 3][..], &[1, 2, 3, 4], &[2, 3, 4], &[1, 2, 3, 4], &[1, 4], &[1, 3, 4]];
        for seed in 0..200u64 {
            let mut now = set(sets[0]);
            // The target that has each object.
            let mut at: Vec<NodeId> = (0..50).map(|d| owner(&now, hrw::mix(d)).clone()).collect();
            let mut moving: Option<PendingMoves> = None;
            for (step, next) in sets.iter().enumerate().skip(1).cycle().take(14) {
                let next = set(next);
                let all = set(&[1, 2, 3, 4]);
                moving = PendingMoves::begin(moving.as_ref(), step as u64, now, all.clone());
                now = next;
                for (d, holder) in at.iter_mut().enumerate() {
                    let digest = hrw::mix(d as u64);
                    // About half of the objects are moved.
                    if hrw::mix(seed ^ hrw::mix((step * 100 + d) as u64)).is_multiple_of(2) {
                        *holder = owner(&now, digest).clone();
                    }
                }
                for target in &all {
                    let clean = at
                        .iter()
                        .enumerate()
                        .all(|(d, holder)| holder != target || owner(&now, hrw::mix(d as u64)) == target);
                    if clean && hrw::mix(seed ^ (step as u64) << 8 ^ target.digest()).is_multiple_of(3) {
                        moving = moving.and_then(|m| m.without(target.as_str()));
                    }
                }
                for (d, holder) in at.iter().enumerate() {
                    let digest = hrw::mix(d as u64);
                    let of_now = owner(&now, digest);
                    let asked = moving.as_ref().map(|m| m.holders_of(digest, of_now)).unwrap_or_default();
                    assert!(
                        holder == of_now || asked.contains(&holder),
                        "seed {seed} step {step} object {d}"
                    );
                    assert!(!asked.contains(&of_now));
                }
            }
        }
    }

    #[test]
    fn it_is_over_when_nobody_holds_objects_of_others() {
        assert!(PendingMoves::begin(None, 3, set(&[]), set(&[])).is_none());
        let moving = PendingMoves::begin(None, 3, set(&[1, 2]), set(&[1, 2])).unwrap();
        let left = moving.without("target01").unwrap();
        let digest = (0..).find(|d| owner(&set(&[1, 2]), *d).as_str() == "target01").unwrap();
        let third = NodeId::new("target03").unwrap();
        assert!(left.holders_of(digest, &third).is_empty(), "who is through is not asked");
        assert_eq!(left.without("target02"), None);
    }

    #[test]
    fn past_the_bound_everybody_is_asked() {
        let mut moving = None;
        for n in 0..=OWNER_SETS_MAX {
            moving = PendingMoves::begin(moving.as_ref(), n as u64, set(&[1, 2, 10 + n]), set(&[1, 2, 3]));
        }
        let moving = moving.unwrap();
        let owner = NodeId::new("target03").unwrap();
        let asked: Vec<&str> = moving.holders_of(7, &owner).into_iter().map(NodeId::as_str).collect();
        assert_eq!(asked, ["target01", "target02"]);
    }
}
