//! Leads a client's request around a faulty owner, by the rules of [`weir_cluster::failover`]. It stands for
//! `Shard::place`, `Relay::route` and `Failover` in `datapath/shard`, and has their steps and times.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;
use weir_cache::back::may_stand_in;
use weir_cache::bypass;
use weir_cluster::failover::{
    self, Evidence, OutageWatch, RetryBudget, VERDICT_WITHIN, WAIT_MAX, has_successor, is_down,
    may_have_quorum,
};
use weir_cluster::{ClusterView, Node, NodeId};
use weir_store::{FlightError, StoreError};

use crate::cached::Call;
use crate::shard::{Op, Place, Shard};
use crate::store::{Key, digest, owner};
use crate::wire::{LOOK, Reply, Silence, What};
use crate::{content, origin};

/// How often a waiting request looks at the cluster's state.
const POLL: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, Debug)]
pub(super) enum Request {
    Protected(Op),
    Remote(Call),
}

impl Request {
    fn is_read(self) -> bool {
        matches!(self, Self::Protected(Op::Get) | Self::Remote(Call::Get(_) | Call::Head(_)))
    }

    fn allows_stand_in(self, view: &ClusterView, (bucket, name): &Key) -> bool {
        match self {
            Self::Remote(Call::Save(_)) => bypass::is_allowed(view, bucket, name.as_str()),
            _ => self.is_read() && bucket.is_remote() && may_stand_in(view, bucket, name.as_str()),
        }
    }
}

impl Shard {
    /// The view of a process that accepts requests.
    pub(super) fn current(&self) -> Arc<ClusterView> {
        self.view().expect("the process is open")
    }

    /// Carries out one attempt of a client. A stand-in's answer is [`Reply::Read`].
    pub(super) async fn route(&self, key: &Key, request: Request) -> Result<Reply, StoreError> {
        self.wait_for_owner(key, request).await?;
        let place = self.place(key)?;
        let owner = owner(&place.view, key).ok_or(StoreError::Unavailable("no target is in service"))?;
        if place.view.me.is(owner) {
            return self.serve_here(key, request).await;
        }
        let (node, is_down, budget) =
            (owner.id.clone(), is_down(&place.view, owner), RetryBudget::new(runtime::now()));
        let mut way = Failover { place, request, node, failed: Vec::new(), budget };
        if is_down {
            way.take_stand_in();
        }
        way.relay().await
    }

    pub(super) async fn serve_relayed(&self, key: &Key, request: Request) -> Result<Reply, StoreError> {
        self.wait_for_owner(key, request).await?;
        self.serve_here(key, request).await
    }

    async fn serve_here(&self, key: &Key, request: Request) -> Result<Reply, StoreError> {
        let place = self.place(key)?;
        if place.view.health.is_lagging()
            && place.view.witnessed(&key.0, key.1.as_str(), digest(key)).is_some()
        {
            return Err(StoreError::Unavailable("it is marked offline"));
        }
        match request {
            Request::Remote(call @ Call::Save(save)) if save.is_for_stand_in => {
                place.serve_remote(call).await.map(Reply::Read)
            }
            _ if !place.is_own() && request.is_read() && request.allows_stand_in(&place.view, key) => {
                match origin::read(&key.1, None).await {
                    Err(FlightError::NotFound) => Ok(Reply::Read(None)),
                    read => Ok(Reply::Read(Some(content::write_of(&*read?)))),
                }
            }
            Request::Remote(call) => self.serve_remote(key, call).await.map(Reply::Served),
            Request::Protected(op) => {
                let told = self.serve(key, op).await;
                told.found.clone().map(|_| Reply::Told(told))
            }
        }
    }

    /// Waits for a failover that is due, and at the owner for its lease.
    async fn wait_for_owner(&self, key: &Key, request: Request) -> Result<(), StoreError> {
        if !self.place(key)?.is_own() {
            self.wait_while(WAIT_MAX, |view| self.awaits_failover(view, key)).await;
        } else if !request.is_read() {
            self.wait_for_lease().await?;
        } else if has_successor(&self.current(), &key.0, key.1.as_str()) {
            // The worst case of decision 104: no replica confirms the ownership.
            let lease = self.raft.lease();
            self.wait_while(WAIT_MAX, |_| failover::awaits_lease(lease, runtime::now())).await;
            lease.holds(runtime::now()).then_some(()).ok_or(StoreError::NoLease)?;
        }
        Ok(())
    }

    pub(super) async fn wait_for_lease(&self) -> Result<(), StoreError> {
        let (before, awaits) = (self.view()?, || failover::awaits_lease(self.raft.lease(), runtime::now()));
        if !awaits() {
            return Ok(());
        }
        self.wait_while(WAIT_MAX, |_| awaits()).await;
        failover::may_write_after_wait(&before, &self.current()).then_some(()).ok_or(StoreError::NoLease)
    }

    /// Waits while a condition holds, and returns whether it has ended.
    pub(super) async fn wait_while(&self, most: Duration, holds: impl Fn(&ClusterView) -> bool) -> bool {
        let give_up = runtime::now() + most;
        while holds(&self.current()) {
            if runtime::now() >= give_up {
                return false;
            }
            runtime::sleep(POLL).await;
        }
        true
    }

    fn awaits_failover(&self, view: &ClusterView, (bucket, name): &Key) -> bool {
        let outage = |target: &_| self.outage(target);
        failover::awaits_failover(view, (bucket, name.as_str()), self.raft.lease(), outage, runtime::now())
    }
}

/// The way of one relayed request.
struct Failover<'f> {
    /// The key, under the view in which `node` was chosen.
    place: Place<'f>,
    request: Request,
    node: NodeId,
    failed: Vec<NodeId>,
    budget: RetryBudget,
}

impl Failover<'_> {
    async fn relay(mut self) -> Result<Reply, StoreError> {
        loop {
            let outage = OutageWatch::default();
            let abandons = || self.abandons() || self.request.is_read() && self.should_resend(&outage);
            let asked = self.place.exchange(&self.node, What::Relayed(self.request), abandons).await;
            let goes_on = match &asked {
                Ok(Ok(_) | Err(StoreError::NoSpace(_))) => false,
                Ok(Err(_)) | Err(Silence::Unanswered) if !self.request.is_read() => {
                    self.delay_failure().await;
                    false
                }
                Ok(Err(_)) => self.after_refusal().await,
                Err(_) => self.after_silence().await,
            };
            if !goes_on {
                return asked
                    .unwrap_or_else(|why| Err(StoreError::Replicas(format!("{}: {why:?}", self.node))));
            }
        }
    }

    fn abandons(&self) -> bool {
        let (shard, view) = (self.place.shard, self.place.shard.current());
        let is_lost = view.bmd.replicas().is_some_and(|replicas| !replicas.has_all(self.node.as_str()));
        shard.is_gone(&self.node)
            || view.health.is_unreachable(&self.node) && self.stand_in().is_some()
            || is_lost && self.has_replicas() && self.has_moved(&view)
    }

    fn should_resend(&self, outage: &OutageWatch) -> bool {
        let shard = self.place.shard;
        outage.has_recovered(&shard.current(), &self.node)
            && self.has_replicas()
            && self.budget.allows_resend(shard.raft.lease(), runtime::now())
    }

    async fn after_silence(&mut self) -> bool {
        self.take_stand_in() || self.has_replicas() && self.wait(LOOK).await && self.take_owner()
    }

    async fn after_refusal(&mut self) -> bool {
        let pause = if self.has_changed() { Duration::ZERO } else { VERDICT_WITHIN };
        self.take_stand_in()
            || self.has_replicas() && self.wait(pause).await && self.has_changed() && self.take_owner()
    }

    async fn delay_failure(&mut self) {
        if self.has_replicas() {
            self.budget = RetryBudget::new(runtime::now());
            self.wait(VERDICT_WITHIN).await;
        }
    }

    /// Waits up to `pause` for a change of the cluster, and then for a failover that is due. Returns whether a further
    /// attempt has a chance.
    async fn wait(&self, pause: Duration) -> bool {
        let Place { shard, key, .. } = self.place;
        shard.note(&self.node, Evidence::Suspected);
        let is_due = |view: &ClusterView| shard.awaits_failover(view, key);
        let is_hopeless =
            || shard.is_gone(&self.node) || !may_have_quorum(shard.raft.lease(), runtime::now());
        shard.wait_while(pause, |view| !self.has_moved(view) && !is_due(view) && !is_hopeless()).await;
        let left = self.budget.time_left(runtime::now());
        shard.wait_while(left, is_due).await
            && (self.has_moved(&shard.current()) || !left.is_zero() && !is_hopeless())
    }

    fn has_replicas(&self) -> bool {
        has_successor(&self.place.view, &self.place.key.0, self.place.key.1.as_str())
    }

    fn has_moved(&self, view: &ClusterView) -> bool {
        owner(view, self.place.key).is_none_or(|owner| owner.id != self.node)
    }

    fn has_changed(&self) -> bool {
        self.has_moved(&self.place.shard.current()) || self.place.is_outdated()
    }

    fn stand_in(&self) -> Option<NodeId> {
        let (view, key) = (self.place.shard.current(), self.place.key);
        let failed = [&self.failed[..], std::slice::from_ref(&self.node)].concat();
        self.request
            .allows_stand_in(&view, key)
            .then(|| failover::stand_in(&view, digest(key), &failed, true))?
            .cloned()
    }

    fn take_stand_in(&mut self) -> bool {
        let Some(next) = self.stand_in() else { return false };
        self.failed.push(std::mem::replace(&mut self.node, next));
        self.place.view = self.place.shard.current();
        if let Request::Remote(Call::Save(save)) = &mut self.request {
            save.is_for_stand_in = true;
        }
        true
    }

    fn take_owner(&mut self) -> bool {
        self.place.view = self.place.shard.current();
        let Some(Node { id, .. }) = owner(&self.place.view, self.place.key) else { return false };
        self.node = id.clone();
        self.budget.take_retry()
    }
}
