//! Decides which data ports a process probes, and which of them are unreachable.
//!
//! A slow request proves nothing, because it may wait for an origin or a disk. It only has its target probed. The
//! detector measures silence in its own steps, so time in which this process did not run counts against nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use weir_types::limits;

use crate::{ClusterView, NodeId};

const STEP_MAX: Duration = Duration::from_millis(2 * limits::PROBE_TICK_MILLIS);
const INTERVAL: Duration = Duration::from_millis(limits::PROBE_INTERVAL_MILLIS);
const UNCONNECTED_MAX: Duration = Duration::from_millis(limits::UNCONNECTED_MILLIS_MAX);
const UNANSWERED_MAX: Duration = Duration::from_millis(limits::UNANSWERED_MILLIS_MAX);

/// An observation about a target's data port.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Evidence {
    /// A request is slow, or got no response.
    Suspected,
    /// Its kernel has accepted the connection of a probe.
    Connected,
    /// It has answered another request than a probe.
    Progressed,
    /// It has answered a probe.
    Answered,
}

/// The failure detector of one process.
#[derive(Debug, Default)]
pub struct Detector {
    targets: BTreeMap<NodeId, Target>,
    stepped: Option<Instant>,
}

#[derive(Debug, Default)]
struct Target {
    is_suspected: bool,
    probed: Option<Instant>,
    /// `None` if no probe is unanswered.
    silence: Option<Silence>,
    is_unreachable: bool,
    is_offline: bool,
    down_since: Option<Instant>,
}

#[derive(Debug, Default)]
struct Silence {
    unanswered: Duration,
    unconnected: Duration,
}

impl Detector {
    /// Records an observation.
    pub fn note(&mut self, id: &NodeId, evidence: Evidence) {
        let Some(target) = self.targets.get_mut(id) else { return };
        match (evidence, &mut target.silence) {
            (Evidence::Suspected, _) => target.is_suspected = true,
            (Evidence::Answered, _) => (target.silence, target.is_unreachable) = (None, false),
            (Evidence::Connected, Some(silence)) => silence.unconnected = Duration::ZERO,
            (Evidence::Progressed, Some(silence)) => silence.unanswered = Duration::ZERO,
            (Evidence::Connected | Evidence::Progressed, None) => {}
        }
    }

    /// Takes a step, and returns the targets to probe. Call it every [`limits::PROBE_TICK_MILLIS`]. Probes of one target
    /// may overlap, and a failed one needs no report.
    pub fn step(&mut self, view: &ClusterView, now: Instant) -> Vec<NodeId> {
        let passed = now.saturating_duration_since(self.stepped.replace(now).unwrap_or(now)).min(STEP_MAX);
        self.targets.retain(|id, _| view.smap.targets.contains_key(id));
        for node in view.smap.targets.values().filter(|node| !view.me.is(node)) {
            let target = self.targets.entry(node.id.clone()).or_default();
            if target.is_offline && node.is_here() {
                // The unanswered probes may have gone to an earlier process.
                *target = Target { is_suspected: true, ..Target::default() };
            }
            target.is_offline = !node.is_here();
            target.age(passed, now);
        }
        let own = view.me.ids().last();
        let online = || self.targets.iter().filter(|(_, target)| !target.is_offline).map(|(id, _)| id);
        let neighbors = online().filter(|id| Some(*id) > own).chain(online()).take(limits::PROBED_NEIGHBORS);
        let neighbors: Vec<_> = neighbors.cloned().collect();
        // The leader needs current reports to end a mark.
        let is_watched = |id: &NodeId| neighbors.contains(id) || view.smap.targets[id].fault().is_some();
        let mut due: Vec<_> =
            self.targets.iter_mut().filter(|(id, target)| target.is_due(is_watched(id), now)).collect();
        // Verdicts must not run out while their probes wait for a turn.
        due.sort_by_key(|(_, target)| (target.silence.is_none() || target.is_unreachable, target.probed));
        let begin = |(id, target): (&NodeId, &mut Target)| {
            (target.probed, target.is_suspected) = (Some(now), false);
            target.silence.get_or_insert_default();
            id.clone()
        };
        due.into_iter().take(limits::PROBES_PER_TICK_MAX).map(begin).collect()
    }

    /// The value for [`crate::Symptoms::unreachable`].
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.targets.iter().filter(|(_, target)| target.is_unreachable).map(|(id, _)| id.clone()).collect()
    }

    /// The targets that are unreachable or marked offline, and since when.
    pub fn outages(&self) -> BTreeMap<NodeId, Instant> {
        self.targets.iter().filter_map(|(id, target)| Some((id.clone(), target.down_since?))).collect()
    }

    /// Whether a probe is late, so that [`Evidence::Progressed`] is worth collecting.
    pub fn has_doubts(&self) -> bool {
        let reachable = self.targets.values().filter(|target| !target.is_unreachable);
        reachable.filter_map(|target| target.silence.as_ref()).any(|silence| silence.unanswered >= INTERVAL)
    }
}

impl Target {
    fn age(&mut self, passed: Duration, now: Instant) {
        if let Some(Silence { unanswered, unconnected }) = &mut self.silence {
            *unanswered += passed;
            *unconnected += passed;
            self.is_unreachable |= *unanswered >= UNANSWERED_MAX || *unconnected >= UNCONNECTED_MAX;
        }
        self.down_since = (self.is_unreachable || self.is_offline).then(|| self.down_since.unwrap_or(now));
    }

    fn is_due(&self, is_watched: bool, now: Instant) -> bool {
        (is_watched || self.is_suspected || self.silence.is_some())
            && self.probed.is_none_or(|at| now.saturating_duration_since(at) >= INTERVAL)
    }
}
