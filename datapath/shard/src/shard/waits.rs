//! Requests wait for a failover or a lease, because the retries of common clients are over before either comes.

use std::pin::pin;
use std::time::Duration;

use weir_cluster::{ClusterView, failover};
use weir_store::StoreError;
use weir_types::meter::{self, Cause};
use weir_types::{Bucket, ObjectName, limits};

use super::{Busy, Shard};

/// How often a waiting request looks at the cluster's state.
const LOOK: Duration = Duration::from_millis(40);

impl Shard {
    /// Waits while a condition holds, and returns whether it has ended. Gives up after `most`, if too many requests
    /// wait, or if this node stops.
    pub(crate) async fn wait_while(&self, most: Duration, holds: impl Fn(&ClusterView) -> bool) -> bool {
        self.wait_because(Cause::Peer, most, holds).await
    }

    /// The same, for another cause than the state of other nodes.
    pub(crate) async fn wait_because(
        &self,
        cause: Cause,
        most: Duration,
        holds: impl Fn(&ClusterView) -> bool,
    ) -> bool {
        let has_room = self.waiters.replace(self.waiters.get() + 1) < limits::FAILOVER_WAITERS_MAX;
        let (_counted, give_up) = (Busy(&self.waiters), self.handle.now() + most);
        while holds(&self.view()) {
            if !has_room || self.handle.now() >= give_up || self.is_draining() {
                return false;
            }
            meter::waiting(cause, "", pin!(self.handle.sleep(LOOK))).await;
        }
        true
    }

    /// Whether the key's owner is down, and a replica is about to take over.
    pub fn awaits_failover(&self, view: &ClusterView, bucket: &Bucket, name: &ObjectName) -> bool {
        let outage = |target: &_| self.shared.reports.outage(target);
        failover::awaits_failover(
            view,
            (bucket, name.as_str()),
            &self.shared.lease,
            outage,
            self.handle.now(),
        )
    }

    /// Waits until the key has failed over, if it is about to.
    pub async fn wait_for_failover(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        self.wait_while(failover::WAIT_MAX, |view| self.awaits_failover(view, bucket, name)).await
    }

    pub(crate) fn awaits_lease(&self) -> bool {
        failover::awaits_lease(&self.shared.lease, self.handle.now())
    }

    /// Whether no other target can be serving the keys that this one owns by `view`.
    #[inline]
    pub(crate) fn is_undisputed(&self, view: &ClusterView) -> bool {
        let now = self.handle.now();
        self.shared.lease.holds(now) && !view.is_bound_by_promise(|| now)
    }

    /// Whether a former owner may still serve the key on this target's promise. Replication checks that too, but some
    /// writes of write-back keys go straight to the origin.
    pub(crate) fn is_promised(&self, view: &ClusterView, bucket: &Bucket, name: &ObjectName) -> bool {
        view.is_bound_by_promise(|| self.handle.now()) && view.write_back.of(bucket, name.as_str()).is_some()
    }

    /// Whether a key that this target owns by its view cannot have failed over.
    pub(crate) fn is_ownership_confirmed(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        let now = self.handle.now();
        self.shared.lease.holds(now) || self.view().is_ownership_confirmed(bucket, name.as_str(), now)
    }

    /// Lets a read wait until [that](Self::is_ownership_confirmed) holds, for as long as a write would wait for a lease.
    pub(crate) async fn wait_for_confirmation(&self, bucket: &Bucket, name: &ObjectName) {
        self.wait_while(failover::WAIT_MAX, |_| {
            self.awaits_lease() && !self.is_ownership_confirmed(bucket, name)
        })
        .await;
    }

    /// Lets a write wait for this node's lease. If none comes, the committer refuses the write.
    pub(crate) async fn wait_for_lease(&self) -> Result<(), StoreError> {
        let before = self.view();
        self.wait_while(failover::WAIT_MAX, |_| self.awaits_lease()).await;
        match failover::may_write_after_wait(&before, &self.view()) {
            true => Ok(()),
            false => Err(StoreError::NoLease),
        }
    }
}
