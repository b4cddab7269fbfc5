//! Leads one request from a faulty node to the next, by the rules of [`weir_cluster::failover`].

use std::borrow::Cow;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_cluster::failover::{
    OutageWatch, RetryBudget, VERDICT_WITHIN, has_successor, is_down, may_have_quorum,
};
use weir_cluster::{ClusterView, NodeId};
use weir_types::{Bucket, ObjectName};

use super::{LOOK, LinkError, failed, is_gone, is_silent, stand_in, unless};
use crate::fail::Failure;
use crate::link::Report;
use crate::metrics::FAILOVERS;
use crate::shard::Shard;
use crate::there::There;

/// The nodes that can answer a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Intent {
    /// Any node can, if it may ask the object's origin.
    Read,
    /// The same for a change that the origin can make alone. It goes to another node only if no node has received it.
    Write,
    /// Only the owner can.
    AtOwner,
}

impl Intent {
    /// Whether a stand-in can answer such a request for this key.
    pub fn allows_stand_in(self, view: &ClusterView, bucket: &Bucket, name: &ObjectName) -> bool {
        match self {
            Self::Read => stand_in::is_allowed(view, bucket, name),
            Self::Write => stand_in::may_write(view, bucket, name),
            Self::AtOwner => false,
        }
    }
}

/// The way of one request. It costs nothing until a node fails.
pub struct Failover<'f> {
    shard: &'f Shard,
    pub(crate) name: &'f ObjectName,
    intent: Intent,
    /// The node to ask.
    pub(crate) there: Cow<'f, There>,
    failed: Vec<NodeId>,
    budget: RetryBudget,
    outage: OutageWatch,
}

impl<'f> Failover<'f> {
    /// Begins at the owner, or at a stand-in if the owner is known to be down.
    pub fn new(shard: &'f Shard, owner: &'f There, name: &'f ObjectName, intent: Intent) -> Self {
        let (there, budget) = (Cow::Borrowed(owner), RetryBudget::new(shard.handle.now()));
        let (failed, outage) = Default::default();
        let mut this = Self { shard, name, intent, there, failed, budget, outage };
        if owner.bucket.is_remote() && owner.node().is_none_or(|node| is_down(&owner.view, node)) {
            this.take_stand_in();
        }
        this
    }

    /// Sends a request that changes nothing, until a node answers it.
    pub async fn read<T>(mut self, ask: impl AsyncFn(&There) -> Result<T, Failure>) -> Result<T, Failure> {
        loop {
            let abandons = || self.abandons() || self.should_resend();
            let asked = unless(self.shard, &self.there.owner, abandons, pin!(ask(&self.there))).await;
            let failure = match asked.unwrap_or_else(|error| Err(failed(&self.there, error))) {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let goes_on = match &failure {
                Failure::Peer { error: LinkError::Answered(503), .. } => Box::pin(self.after_refusal()).await,
                other => stand_in::is_unanswered(other) && Box::pin(self.after_silence()).await,
            };
            if !goes_on {
                return Err(failure);
            }
        }
    }

    /// Whether to stop waiting for the node. This node's own verdict suffices only if a stand-in can answer.
    pub(crate) fn abandons(&self) -> bool {
        let (view, node) = (self.shard.view(), &self.there.owner);
        let is_lost = || view.bmd.replicas().is_some_and(|replicas| !replicas.has_all(node.as_str()));
        let is_restarting = || view.smap.node(node.as_str()).is_some_and(|node| node.is_restarting());
        is_gone(self.shard, node)
            || is_silent(self.shard, node) && self.stand_in().is_some()
            || is_lost() && !is_restarting() && self.has_replicas() && self.has_moved(&view)
    }

    /// Whether to send a read again, because an outage of its owner has ended without a failover.
    pub(crate) fn should_resend(&self) -> bool {
        self.outage.has_recovered(&self.shard.view(), &self.there.owner)
            && self.has_replicas()
            && self.budget.allows_resend(&self.shard.shared.lease, self.shard.handle.now())
    }

    /// Whether the node to ask writes for the key's owner.
    pub(crate) fn writes_for_owner(&self) -> bool {
        self.intent == Intent::Write && !self.failed.is_empty()
    }

    /// Whether another node could serve the key.
    pub(crate) fn has_alternative(&self) -> bool {
        self.has_replicas() || self.stand_in().is_some()
    }

    /// Chooses the next node after this one gave no answer. Returns whether there is one.
    pub(crate) async fn after_silence(&mut self) -> bool {
        self.take_stand_in() || self.has_replicas() && self.wait(LOOK).await && self.take_owner()
    }

    /// The same after a 503. An owner is asked again only if the cluster has changed.
    pub(crate) async fn after_refusal(&mut self) -> bool {
        let pause = if self.has_changed(&self.shard.view()) { Duration::ZERO } else { VERDICT_WITHIN };
        self.take_stand_in()
            || self.has_replicas()
                && self.wait(pause).await
                && self.has_changed(&self.shard.view())
                && self.take_owner()
    }

    /// Delays the failure of a write that cannot be sent again, until the client's own retry can succeed.
    pub(crate) async fn delay_failure(&mut self) {
        if self.has_replicas() {
            self.budget = RetryBudget::new(self.shard.handle.now());
            self.wait(VERDICT_WITHIN).await;
        }
    }

    /// Renews the budget, because the request has made progress.
    pub(crate) fn renew(&mut self) {
        self.budget = RetryBudget::new(self.shard.handle.now());
        self.failed.clear();
    }

    /// Waits up to `pause` for a change of the cluster, and then for a failover that is due. Returns whether a further
    /// attempt has a chance.
    async fn wait(&self, pause: Duration) -> bool {
        let (shard, There { bucket, owner, .. }) = (self.shard, &*self.there);
        shard.links.report(owner.as_str(), Report::Slow);
        let is_due = |view: &ClusterView| shard.awaits_failover(view, bucket, self.name);
        let is_hopeless =
            || is_gone(shard, owner) || !may_have_quorum(&shard.shared.lease, shard.handle.now());
        shard.wait_while(pause, |view| !self.has_moved(view) && !is_due(view) && !is_hopeless()).await;
        let left = self.budget.time_left(shard.handle.now());
        shard.wait_while(left, is_due).await
            && (self.has_moved(&shard.view()) || !left.is_zero() && !is_hopeless())
    }

    fn has_replicas(&self) -> bool {
        has_successor(&self.there.view, &self.there.bucket, self.name.as_str())
    }

    fn has_moved(&self, view: &ClusterView) -> bool {
        view.owner(&self.there.bucket, self.name.as_str()).is_none_or(|owner| owner.id != self.there.owner)
    }

    fn has_changed(&self, view: &ClusterView) -> bool {
        self.has_moved(view) || view.smap.version != self.there.view.smap.version
    }

    fn stand_in(&self) -> Option<There> {
        let failed = [&self.failed[..], std::slice::from_ref(&self.there.owner)].concat();
        stand_in::next(self.shard, (&self.there.bucket, self.name), self.intent, &failed)
    }

    fn take_stand_in(&mut self) -> bool {
        let Some(next) = self.stand_in() else { return false };
        stand_in::report(self.shard, &next.bucket, self.name);
        self.failed.push(self.there.owner.clone());
        self.take(next);
        true
    }

    fn take_owner(&mut self) -> bool {
        let owner = There::of(self.shard.view(), &self.there.bucket, self.name);
        owner.filter(|_| self.budget.take_retry()).map(|owner| self.take(owner)).is_some()
    }

    fn take(&mut self, next: There) {
        FAILOVERS.fetch_add(1, Ordering::Relaxed);
        self.there = Cow::Owned(next);
        self.outage = OutageWatch::default();
    }
}
