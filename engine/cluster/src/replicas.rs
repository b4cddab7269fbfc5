//! Knows which targets have the replicas of protected buckets. It is a part of the replicated state, without
//! I/O.
//!
//! A protected bucket keeps each object on several targets. At the end of a *sync*, each object is on the first
//! targets in HRW order among the *members*. From then on every acknowledged change has reached those of them
//! that were not lost. So each of them knows the current state of the name, and the first one owns it.
//!
//! | event | effect |
//! |---|---|
//! | a member is lost | each of its names goes to the next target that has a replica |
//! | a target joins, returns, or leaves as planned | changes also go to the newly wanted targets; the owners stay |
//! | a sync ends at all targets | the wanted targets become the members, and none counts as lost |
//! | every process with a lease knows that | the new owners may change their names |
//!
//! A target that returns gets its names back when a sync has ended. Until then nobody asks it for anything, so
//! objects that were deleted while it was away cannot come back.

mod faults;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weir_types::Scheme;

use crate::{Domains, NodeId, hrw};

/// The targets of all protected buckets.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Replicas {
    /// A counter that grows with each event that requires a sync. A sync counts only if this value is the same at its
    /// beginning and its end.
    pub plan: u64,
    /// The targets at the end of the last sync.
    members: BTreeSet<NodeId>,
    /// Members that were lost since the last sync, in the order of their loss.
    lost: Vec<NodeId>,
    /// Lost members that left the cluster for good, or lost objects. Nobody relies on them for the state of a name.
    gone: BTreeSet<NodeId>,
    /// The targets on which replicas are wanted.
    wanted: BTreeSet<NodeId>,
    /// The protected buckets by ID.
    buckets: BTreeMap<u64, Count>,
    /// The map version at which the last sync began. Every object that was committed under an older map has
    /// all its replicas.
    synced: u64,
    /// The map version with which owners last changed.
    changed: u64,
    /// The failure domains at the end of the last sync, and the wanted ones. The snapshot stores them separately.
    #[serde(skip)]
    pub domains: (Domains, Domains),
    /// Whether a sync has changed owners, and a former owner may not know that yet. It would still answer reads, so no
    /// new owner may change a name. The snapshot stores this separately.
    #[serde(skip)]
    pub is_handing_over: bool,
}

/// The number of replicas of each object of a bucket, the owner's included.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Count {
    /// Number at the end of the last sync.
    synced: u8,
    /// Number that the bucket's properties ask for.
    wanted: u8,
}

/// A protected bucket, and the digest of a name in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Protected<'r> {
    replicas: &'r Replicas,
    count: Count,
    digest: u64,
}

impl Replicas {
    /// The initial state, with these targets as members and no protected bucket.
    pub fn new(targets: BTreeSet<NodeId>, map_version: u64) -> Self {
        let (members, wanted) = (targets.clone(), targets);
        Self { members, wanted, synced: map_version, changed: map_version, ..Self::default() }
    }

    /// The placement of the name with this digest in the bucket with this ID. `None` if the bucket is not protected.
    pub fn of(&self, bid: u64, digest: u64) -> Option<Protected<'_>> {
        let count = *self.buckets.get(&bid)?;
        Some(Protected { replicas: self, count, digest })
    }

    /// Whether the bucket is protected, or was and still has replicas.
    pub fn has(&self, bid: u64) -> bool {
        self.buckets.contains_key(&bid)
    }

    /// Whether there are no protected buckets.
    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    /// Protects a bucket, or changes the number of its replicas. `is_empty` says that the bucket has no objects.
    /// An object of an existing bucket has one replica so far, at its owner.
    pub fn protect(&mut self, bid: u64, count: u8, is_empty: bool) {
        let count = count.max(1);
        let synced = if is_empty { count } else { 1 };
        let present = self.buckets.entry(bid).or_insert(Count { synced, wanted: synced });
        if present.wanted != count {
            present.wanted = count;
            self.plan += 1;
        }
    }

    /// Forgets the buckets whose ID `is_there` rejects.
    pub fn keep_only(&mut self, is_there: impl Fn(u64) -> bool) {
        self.buckets.retain(|bid, _| is_there(*bid));
    }

    /// Sets the targets on which replicas are wanted.
    pub fn want(&mut self, targets: BTreeSet<NodeId>) {
        if self.wanted != targets {
            self.wanted = targets;
            self.plan += 1;
        }
    }

    /// Sets the domains over which replicas are to be spread.
    pub fn want_domains(&mut self, domains: &Domains) {
        if self.buckets.is_empty() {
            self.domains = (domains.clone(), domains.clone());
        } else if self.domains.1 != *domains {
            self.domains.1 = domains.clone();
            self.plan += 1;
        }
    }

    /// Whether the first `lost` entries of `self.lost` may have held all `count` replicas of some name. There
    /// must be enough of these members, and they must span as many domains as the replicas of a name do.
    fn may_be_all(&self, lost: usize, count: u8) -> bool {
        let spread = self.domains.0.sizes(&self.members).len().min(count.into());
        lost >= self.members.len().min(count.into())
            && self.domains.0.sizes(self.lost.iter().take(lost)).len() >= spread
    }

    /// Stops protecting buckets that ask for a single replica, once each object is at its owner by the cluster map.
    /// `active` are the targets that own names by the map.
    pub fn release(&mut self, active: &BTreeSet<NodeId>) {
        if self.follows(active) {
            self.buckets.retain(|_, count| count.wanted > 1);
        }
    }

    /// Whether every object of a protected bucket is at its owner by the cluster map. `active` are the targets that
    /// own names by the map. An existing bucket can only become protected in this state.
    pub fn follows(&self, active: &BTreeSet<NodeId>) -> bool {
        self.is_settled() && self.members == *active
    }

    /// Like [`Self::follows`], except for the keys of offline targets, which fail over.
    pub fn follows_online(&self, active: &BTreeSet<NodeId>) -> bool {
        let are_in_sync = self.gone.is_empty() && self.wanted.iter().all(|id| self.has_all(id.as_str()));
        !self.is_handing_over && self.members.is_subset(active) && (are_in_sync || active.len() == 1)
    }

    /// Whether the target is a member and in sync.
    pub fn has_all(&self, target: &str) -> bool {
        self.members.contains(target) && !self.lost.iter().any(|lost| lost.as_str() == target)
    }

    /// The members that were lost since the last sync.
    #[inline]
    pub(crate) fn lost(&self) -> &[NodeId] {
        &self.lost
    }

    /// Number of members that were lost since the last sync.
    pub fn lost_count(&self) -> usize {
        self.lost.len()
    }

    /// Whether the target must not leave the cluster yet, because it may be the only one with the
    /// current state of a name.
    pub fn needs(&self, target: &str) -> bool {
        self.members.contains(target) && !self.is_empty()
    }

    /// Takes the names of a target away, because it is silent or has lost data. `map_version` is the version of
    /// the map that is published with this change. Returns whether the target was in sync.
    pub fn lose(&mut self, target: &NodeId, map_version: u64) -> bool {
        let has_all = self.has_all(target.as_str());
        if has_all {
            self.lost.push(target.clone());
            self.changed = map_version;
            self.plan += 1;
        }
        has_all
    }

    /// Requires a new sync. A sync that is running does not count, because its result would be incomplete.
    pub fn sync_again(&mut self) {
        self.synced = self.synced.min(self.changed.saturating_sub(1));
        self.plan += 1;
    }

    /// Whether the target may own names of the bucket with this ID. Only such targets are asked for its objects.
    pub fn may_own(&self, bid: u64, target: &str) -> bool {
        let Some(count) = self.buckets.get(&bid) else { return true };
        match self.lost.iter().position(|lost| lost.as_str() == target) {
            // A lost target that is wanted again may own names that have no witness. Such a name goes to a wanted
            // target if the last of its targets to be lost is in `gone`.
            Some(_) if self.wanted.contains(target) && !self.gone.is_empty() && self.may_have_lost_all() => {
                true
            }
            Some(at) => self.may_be_all(at + 1, count.synced) && !self.gone.contains(target),
            None => self.members.contains(target) || !self.gone.is_empty(),
        }
    }

    /// Whether a sync would only rebuild the replicas of absent targets that are all expected back.
    /// `may_return` says whether a target is expected back soon, with its objects.
    pub fn waits_for_return(&self, may_return: impl Fn(&NodeId) -> bool) -> bool {
        let mut missing = self.members.difference(&self.wanted).chain(&self.lost).peekable();
        self.wanted.is_subset(&self.members)
            && missing.peek().is_some()
            && missing.all(|id| !self.gone.contains(id) && may_return(id))
            && self.buckets.values().all(|count| count.synced == count.wanted)
    }

    /// Notes that a target will not return with all its objects: it has left the cluster, or has lost a disk.
    pub fn give_up(&mut self, target: &NodeId, map_version: u64) {
        self.lose(target, map_version);
        if self.members.contains(target.as_str()) && self.gone.insert(target.clone()) {
            self.changed = map_version;
            self.plan += 1;
        }
    }

    /// Whether every object has its replicas where they are wanted, and nowhere else.
    pub fn is_settled(&self) -> bool {
        self.members == self.wanted
            && self.lost.is_empty()
            && !self.is_handing_over
            && self.synced >= self.changed
            && self.domains.0 == self.domains.1
            && self.buckets.values().all(|count| count.synced == count.wanted)
    }

    /// Whether any target is left to hold replicas. Without one, no sync may begin: it would end without members, and
    /// nobody would know the state of any name.
    pub fn is_wanted_anywhere(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Whether some name may have had all its replicas on lost members.
    fn may_have_lost_all(&self) -> bool {
        self.buckets.values().any(|count| self.may_be_all(self.lost.len(), count.synced))
    }

    /// Whether nobody may know the current state of some name in the bucket with this ID ([`Protected::is_unsure`]).
    pub fn may_be_unsure(&self, bid: u64) -> bool {
        let Some(count) = self.buckets.get(&bid) else { return false };
        self.lost
            .iter()
            .zip(1..)
            .any(|(id, lost)| self.gone.contains(id) && self.may_be_all(lost, count.synced))
    }

    /// Whether the target has lost a disk that may have the only replica of a name.
    pub fn may_have_lost_last(&self, target: &str) -> bool {
        self.gone.contains(target) && self.may_have_lost_all()
    }

    /// Whether a sync must wait for an absent target, because that target may have the last replica of a name. After
    /// the sync, the replica would count as deleted. `is_absent` says whether a target is on the map and silent.
    pub fn misses_last_replicas(&self, is_absent: impl Fn(&NodeId) -> bool) -> bool {
        let least = self.buckets.values().map(|count| count.synced).min().unwrap_or(1);
        // If all targets of a name are lost, the one that was lost last owns it. So a lost member may own
        // names only if it and the members lost before it may have held all `least` replicas of a name.
        let mut may_own = self.lost.iter().zip(1..).filter(|(_, lost)| self.may_be_all(*lost, least));
        // Wait for such an owner if it is absent. If it is in `gone`, also wait for the absent members that were lost
        // before it: they may have the last replicas.
        may_own.any(|(id, lost)| {
            is_absent(id) || self.gone.contains(id) && self.lost.iter().take(lost).any(&is_absent)
        })
    }

    /// Notes that a sync of this plan ended at all targets, and returns whether owners change. The sync began at map
    /// version `begun`. If owners change, `map_version` is the version of the map that is published with the change.
    pub fn synced(&mut self, begun: u64, map_version: u64) -> bool {
        // If the domains changed or a bucket wants fewer replicas, this sync has left replicas on former witnesses. The
        // next sync removes them.
        let leaves_replicas = self.domains.0 != self.domains.1
            || self.buckets.values().any(|count| count.wanted < count.synced);
        let changes = self.members != self.wanted || !self.lost.is_empty() || leaves_replicas;
        self.is_handing_over |= changes && self.members.union(&self.wanted).count() > 1;
        self.domains.0 = self.domains.1.clone();
        self.members = self.wanted.clone();
        self.lost.clear();
        self.gone.clear();
        self.synced = begun;
        for count in self.buckets.values_mut() {
            count.synced = count.wanted;
        }
        if changes {
            // The former owners may have had writes in progress. Require another sync, which completes those writes.
            self.changed = map_version;
            self.plan += 1;
        }
        changes
    }

    /// The map version at which the last complete sync began.
    pub fn last_sync(&self) -> u64 {
        self.synced
    }

    /// The map version with which owners last changed.
    pub fn changed(&self) -> u64 {
        self.changed
    }
}

impl<'r> Protected<'r> {
    /// The witnesses of the name: the targets that know its current state, the owner first. Empty if all
    /// targets of the name are lost.
    pub fn witnesses(&self) -> Vec<&'r NodeId> {
        let mut placed = self.placed();
        placed.retain(|id| !self.replicas.lost.contains(id));
        placed
    }

    /// The target that owns the name. If all its targets are lost, the owner is the one that was lost last:
    /// only that target is certain to have the last change. `None` if no target is in service.
    pub fn owner(&self) -> Option<&'r NodeId> {
        if self.replicas.lost.is_empty() {
            return hrw::pick_node(self.replicas.members.iter(), self.digest);
        }
        match self.witnesses().first() {
            Some(first) => Some(first),
            None => self.last_lost().or_else(|| self.wanted().first().copied()),
        }
    }

    /// Whether one witness has owned the name all the time since an earlier state. Only a sync can give a name back.
    pub fn has_kept_owner(&self, earlier: &Protected<'_>) -> bool {
        self.replicas.synced == earlier.replicas.synced
            && !self.witnesses().is_empty()
            && self.owner() == earlier.owner()
    }

    /// Whether nobody knows the current state of the name. All its targets were lost, and the last one is gone
    /// or has lost objects. The owner then asks every target, and the greatest commit counts.
    pub fn is_unsure(&self) -> bool {
        self.witnesses().is_empty() && self.last_lost().is_none()
    }

    /// The targets that must have a change before it is acknowledged, without the owner.
    pub fn others(&self) -> Vec<&'r NodeId> {
        let owner = self.owner();
        let mut all = self.witnesses();
        for id in self.wanted() {
            if !all.contains(&id) {
                all.push(id);
            }
        }
        all.retain(|id| Some(*id) != owner);
        all
    }

    /// The target that owns the name after the next sync.
    pub fn next_owner(&self) -> Option<&'r NodeId> {
        self.wanted().first().copied()
    }

    /// The targets that should hold one slice each. `None` if there are too few targets. Also `None` if the
    /// cluster has several domains and one of them would hold more slices than the parity can replace.
    pub fn slice_holders(&self, scheme: Scheme) -> Option<Vec<&'r NodeId>> {
        let domains = &self.replicas.domains.1;
        let owner = self.next_owner()?;
        let others = self.replicas.wanted.iter().filter(|id| *id != owner);
        let holders = domains.place(others, scheme.slices(), self.digest);
        let is_spread =
            domains.sizes(holders.iter().copied()).iter().all(|size| *size <= scheme.parity.into());
        let is_safe = is_spread || domains.sizes(&self.replicas.wanted).len() == 1;
        (is_safe && holders.len() == scheme.slices()).then_some(holders)
    }

    /// The targets that held the slices after the last sync. Slices that were cut later may be on other targets.
    pub fn synced_slice_holders(&self, scheme: Scheme) -> Vec<&'r NodeId> {
        let owner = self.placed().first().copied();
        let others = self.replicas.members.iter().filter(|id| Some(*id) != owner);
        self.replicas.domains.0.place(others, scheme.slices(), self.digest)
    }

    /// Whether the name has fewer replicas than its bucket promises.
    pub fn lacks_replicas(&self) -> bool {
        self.witnesses().len() < usize::from(self.count.wanted)
    }

    /// Whether the target is to keep a replica of the name.
    pub fn is_wanted_at(&self, target: &str) -> bool {
        self.owner().into_iter().chain(self.others()).any(|id| id.as_str() == target)
    }

    /// Whether another witness may have another state than the owner. `version` is the map version of the
    /// owner's commit; `None` if the owner has no object.
    ///
    /// That is possible if a former owner was lost during a change. The owner must bring the others in line
    /// before it shows the state to anybody. Otherwise the next owner might show an older one.
    pub fn may_differ(&self, version: Option<u64>) -> bool {
        let Replicas { synced, changed, .. } = self.replicas;
        if changed <= synced {
            return false;
        }
        let is_old_or_own = version.is_some_and(|version| version < *synced || version >= *changed);
        self.is_unsure() || !is_old_or_own && self.witnesses().len() > 1
    }

    fn wanted(&self) -> Vec<&'r NodeId> {
        self.replicas.domains.1.place(&self.replicas.wanted, self.count.wanted.into(), self.digest)
    }

    fn placed(&self) -> Vec<&'r NodeId> {
        self.replicas.domains.0.place(&self.replicas.members, self.count.synced.into(), self.digest)
    }

    fn last_lost(&self) -> Option<&'r NodeId> {
        let placed = self.placed();
        let last = self.replicas.lost.iter().rev().find(|id| placed.contains(id))?;
        (!self.replicas.gone.contains(last)).then_some(last)
    }
}

#[cfg(test)]
mod tests;
