//! Probes data ports for [`weir_cluster::failover::Detector`]. It stands for `datapath/shard/src/peers/probe.rs`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_agreement::runtime;
use weir_cluster::failover::{Evidence, WAIT_MAX};
use weir_cluster::{Node, NodeId};
use weir_types::limits::{PROBE_SECONDS_MAX, PROBE_TICK_MILLIS};

use crate::net::{Port, carry};
use crate::shard::Shard;
use crate::trace;
use crate::world::World;

impl Shard {
    /// Probes targets, and reports those that do not answer.
    pub(super) async fn monitor_links(self: Arc<Self>) {
        loop {
            runtime::sleep(Duration::from_millis(PROBE_TICK_MILLIS)).await;
            let view = self.current();
            let due = self.detector.lock().step(&view, runtime::now());
            due.iter().for_each(|target| self.probe(&view.smap.targets[target]));
            let unreachable = self.detector.lock().unreachable();
            if unreachable != view.health.symptoms().unreachable {
                trace(format_args!("cannot reach {unreachable:?}"));
                view.health.update(|symptoms| symptoms.unreachable.clone_from(&unreachable));
            }
        }
    }

    /// Only a paused target gets a message. Messages for all probes would be half of a seed's work.
    fn probe(self: &Arc<Self>, target: &Node) {
        let (world, endpoint) = (World::here().expect("a simulation runs"), target.intra_control.authority());
        let Some(place) = world.net.connect(world.place(), &endpoint) else { return };
        if !world.stands(place) {
            return self.note(&target.id, Evidence::Answered);
        }
        self.note(&target.id, Evidence::Connected);
        let (shard, id) = (self.clone(), target.id.clone());
        let answer = carry(&endpoint, Port::Data, |_| async {}).expect("a simulation runs");
        World::spawn_here(async move {
            if matches!(runtime::timeout(Duration::from_secs(PROBE_SECONDS_MAX), answer).await, Ok(Ok(()))) {
                shard.note(&id, Evidence::Answered);
            }
        });
    }

    pub(super) fn note(&self, target: &NodeId, evidence: Evidence) {
        self.detector.lock().note(target, evidence);
    }

    /// Since when a target has been down.
    pub(super) fn outage(&self, target: &NodeId) -> Option<Instant> {
        self.detector.lock().outages().remove(target)
    }

    /// Whether a target is marked offline, or has been unreachable for so long that no mark is to be expected.
    pub(super) fn is_gone(&self, target: &NodeId) -> bool {
        let view = self.current();
        let is_old = || self.outage(target).is_some_and(|since| runtime::since(since) >= WAIT_MAX);
        !view.me.has(target.as_str())
            && (!view.smap.targets.get(target).is_some_and(Node::is_here)
                || view.health.is_unreachable(target) && is_old())
    }
}
