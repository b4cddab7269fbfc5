//! Decides whether this process is *in service*: on the map, caught up, and with its share of the replicas.
//!
//! Kubernetes and systemd wait for this state before they restart the next node. The loss of the quorum does not end it at once: all
//! nodes would leave their load balancer together, although they serve reads. But no process enters it without a quorum.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use weir_ais::NodeHealth;
use weir_cluster::{ClusterView, Node};

use crate::core::ControlCore;

/// Why a process is not in service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotInService {
    /// Its shards take no requests.
    #[error("this node is starting or stopping")]
    NotListening,
    /// It has had no lease since its start, so its state may be very old.
    #[error("this node has no contact with a quorum of gateways")]
    NoLease,
    /// It has no lease, and other nodes probably have.
    #[error("this node has lost contact with the leader, or lags behind it")]
    CutOff,
    /// It has had no lease for so long that it refuses clients.
    #[error(
        "this node refuses clients, because it has had no contact with a quorum for too long to check permissions"
    )]
    Expired,
    /// Its peers refuse it for its clock.
    #[error(
        "this node refuses clients, because its clock is too far from those of the other hosts: synchronize the clocks"
    )]
    Clock,
    /// The map lacks one of its nodes, or marks one as away.
    #[error("the cluster map does not show this node as online")]
    NotOnMap,
    /// It could not answer any request for an object.
    #[error("the cluster has no target yet")]
    NoTarget,
    /// The loss of a further target might lose objects.
    #[error("the replicas of protected buckets are not in sync yet")]
    Replicas,
    /// The same, and it may last until an operator acts.
    #[error("the replicas of protected buckets are not in sync, and a target is offline")]
    TargetAway,
}

/// The facts about this process that its view does not have.
#[derive(Default)]
pub(crate) struct Service {
    /// Whether the replicas have been settled once since this process began. From then on, the loss of another target does
    /// not take this one out of service.
    has_settled: AtomicBool,
    /// The verdict of [`crate::contact`].
    pub(crate) is_cut_off: AtomicBool,
}

impl ControlCore {
    /// This process's own account of its health.
    pub(crate) fn health(&self, view: &ClusterView) -> NodeHealth {
        NodeHealth {
            has_lease: self.raft.lease().holds(Instant::now()),
            symptoms: (*view.health.symptoms()).clone(),
            broken_control_links: self.links.broken(),
            clock_step_seconds: self.expiry_clock.behind().as_secs(),
        }
    }

    pub(crate) fn is_clock_refused(&self, view: &ClusterView) -> bool {
        view.health.is_clock_refused() && !self.raft.lease().holds(Instant::now())
    }

    /// Fails unless the process runs, has targets, and has a view that is as new as any that a client could get.
    pub(crate) fn is_current(&self, view: &ClusterView) -> Result<(), NotInService> {
        match self.raft.lease().over_for(Instant::now()) {
            _ if !self.backend.is_ready() => Err(NotInService::NotListening),
            _ if self.is_clock_refused(view) => Err(NotInService::Clock),
            _ if view.health.is_lagging() => Err(NotInService::CutOff),
            None => Err(NotInService::NoLease),
            Some(over) if !over.is_zero() && view.health.is_expired() => Err(NotInService::Expired),
            Some(over) if !over.is_zero() && self.service.is_cut_off.load(Ordering::Relaxed) => {
                Err(NotInService::CutOff)
            }
            Some(_) if view.smap.active_targets().next().is_none() => Err(NotInService::NoTarget),
            Some(_) => Ok(()),
        }
    }

    /// Fails unless a load balancer should send clients here. A faulty process keeps them if no other gateway is left.
    pub(crate) fn takes_clients(&self, view: &ClusterView) -> Result<(), NotInService> {
        self.is_current(view)?;
        let mut own = view.me.ids().filter_map(|id| view.smap.node(id.as_str()));
        let is_faulty = own.any(|node| node.fault().is_some() && !node.is_here());
        let is_better = |node: &Node| node.is_here() && !node.is_cache() && !view.me.is(node);
        if is_faulty && view.smap.gateways.values().any(is_better) {
            Err(NotInService::NotOnMap)
        } else {
            Ok(())
        }
    }

    pub(crate) fn in_service(&self) -> Result<(), NotInService> {
        // The lease vouches only for a view that is loaded after it.
        let view = || self.view().map_err(|_| NotInService::NotListening);
        self.is_current(&*view()?)?;
        let view = view()?;
        if !view.me.ids().all(|id| view.smap.node(id.as_str()).is_some_and(|node| node.is_here())) {
            return Err(NotInService::NotOnMap);
        }
        match self.has_replicas(&view) {
            true => Ok(()),
            false if view.smap.active_targets().all(|target| target.is_here()) => Err(NotInService::Replicas),
            false => Err(NotInService::TargetAway),
        }
    }

    fn has_replicas(&self, view: &ClusterView) -> bool {
        let Some(target) = view.me.target.as_ref().and_then(|id| view.smap.targets.get(id)) else {
            return true;
        };
        let replicas = view.bmd.replicas();
        let lacks_some =
            replicas.is_some_and(|replicas| target.is_active() && !replicas.has_all(target.id.as_str()));
        if lacks_some || self.backend.lost_data().is_some() {
            self.service.has_settled.store(false, Ordering::Relaxed);
            return false;
        }
        let is_settled = replicas.is_none_or(|replicas| replicas.is_settled());
        self.service.has_settled.fetch_or(is_settled, Ordering::Relaxed) || is_settled
    }
}
