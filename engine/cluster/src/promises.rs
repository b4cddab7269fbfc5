//! Read leases between targets, for times without a quorum (decision 104).
//!
//! An owner without a lease serves a protected key only while each target that could inherit the key has *promised* to
//! change none of the owner's keys. The owner counts from its request and the other target from the request's arrival,
//! so a promise ends for the owner first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use weir_types::Bucket;

use crate::{ClusterView, NodeId, hrw};

/// How long a promise lasts. A new leader waits as long for old leases, so promises from its election delay no failover.
pub const TERM: Duration = Duration::from_secs(3);

/// The promises that this process has made and received.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    made: Expiries,
    received: Expiries,
    /// Until when this process's target counts as a member without a lease.
    membership: Expiries,
    /// When those of this node's previous process have expired.
    inherited_until: std::sync::OnceLock<Instant>,
}

#[derive(Debug, Default)]
struct Expiries(ArcSwap<BTreeMap<NodeId, Instant>>);

impl Expiries {
    fn extend(&self, target: &NodeId, from: Instant) {
        self.0.rcu(|old| {
            let mut new = BTreeMap::clone(old);
            new.retain(|_, until| from < *until);
            let until = new.entry(target.clone()).or_insert(from);
            *until = (from + TERM).max(*until);
            new
        });
    }

    fn holds(&self, target: &NodeId, now: Instant) -> bool {
        self.0.load().get(target).is_some_and(|until| now < *until)
    }
}

impl ClusterView {
    /// Call this at startup. Promises are not stored, so the previous process may have made one to any target.
    pub fn inherit_promises(&self, now: Instant) {
        self.health.promises.inherited_until.get_or_init(|| now + TERM);
    }

    /// Whether this view shows no failover that an owner with this map version may have missed.
    pub fn may_promise(&self, owner: &NodeId, map_version: u64) -> bool {
        self.smap.version <= map_version && self.bmd.replicas().is_some_and(|all| all.has_all(owner.as_str()))
    }

    /// Binds this process. The owner may be told only if a view that is loaded afterwards [allows it](Self::may_promise).
    pub fn promise(&self, owner: &NodeId, now: Instant) {
        self.health.promises.made.extend(owner, now);
    }

    /// Records a target's promise, for which this process sent its request at `asked`.
    pub fn note_promise(&self, target: &NodeId, asked: Instant) {
        self.health.promises.received.extend(target, asked);
    }

    /// Records that this target has got enough [votes](crate::membership), for which it sent its requests at `asked`.
    pub fn note_membership(&self, asked: Instant) {
        self.me.target.iter().for_each(|me| self.health.promises.membership.extend(me, asked));
    }

    /// Whether a target whose keys have failed over may still serve them on this process's promise. This process must
    /// then change no protected key, and must not complete a sync, which could pass the keys on.
    #[inline]
    pub fn is_bound_by_promise(&self, now: impl Fn() -> Instant) -> bool {
        let Some(replicas) = self.bmd.replicas() else { return false };
        replicas.lost().iter().filter(|id| self.me.target.as_ref() != Some(*id)).any(|id| {
            let (Promises { made, inherited_until, .. }, now) = (&self.health.promises, now());
            made.holds(id, now) || inherited_until.get().is_some_and(|until| now < *until)
        })
    }

    /// Whether an owner without a lease may serve the key. A sync may have ended without its knowledge, so the key must
    /// stay here after that sync, and its future holders must have promised too.
    pub fn is_ownership_confirmed(&self, bucket: &Bucket, key: &str, now: Instant) -> bool {
        let (Promises { received, membership, .. }, me) = (&self.health.promises, self.me.target.as_ref());
        let is_member = me.is_some_and(|me| membership.holds(me, now));
        match self.witnessed(bucket, key, hrw::object_digest(bucket, key)) {
            Some(key) => {
                is_member && key.next_owner() == me && key.others().iter().all(|id| received.holds(id, now))
            }
            // The origin revalidates each read of a remote key.
            None => is_member || bucket.is_remote(),
        }
    }
}
