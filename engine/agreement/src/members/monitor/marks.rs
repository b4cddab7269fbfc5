//! Decides which nodes the map marks, and for which fault.
//!
//! | cause | flags | lease | ends |
//! |---|---|---|---|
//! | silence | `AWAY` on all nodes of the process | no | with its next healthy keepalive, by admission |
//! | [`Fault::Lagging`] | `AWAY` and the fault on all its nodes | no | after the hold-down |
//! | [`Fault::Unreachable`] | `AWAY` and the fault on its target | yes | after the hold-down |
//! | a data disk | only the fault, on its target | yes | after the hold-down |

use std::collections::BTreeMap;
use std::time::Duration;

use weir_cluster::{ClusterView, Fault, Node, NodeFlags, NodeId, Role, Symptoms};

use super::{GAP, LAPSES, Monitor, Watched};
use crate::members::leader_state::{AWAY_AFTER, LEASE};
use crate::members::process::Process;
use crate::raft::command::Command;
use crate::raft::types::RaftId;
use crate::raft::vitals::Awake;
use crate::runtime::{Bug, injected};

/// How long a process must be healthy before its first mark is cleared. Each relapse doubles it.
const HOLD_DOWN: Duration = Duration::from_secs(5);
/// The longest hold-down.
const HOLD_DOWN_MAX: Duration = Duration::from_secs(60);
/// A mark within this time of the last return is a relapse.
const RELAPSE_WITHIN: Duration = Duration::from_secs(600);
/// After this long a silent process loses its fault, and is merely offline. A stuttering one is heard earlier.
const FAULT_KEPT: Duration = Duration::from_secs(20);

/// A change of the flags of one process.
#[derive(Debug)]
pub(crate) struct Mark {
    pub(crate) process: Process,
    pub(crate) is_silent: bool,
    /// Its fault afterwards.
    pub(crate) fault: Option<Fault>,
    /// The target's command comes first, because the failover waits for it.
    pub(crate) commands: Vec<Command>,
}

/// Delays the return of a marked process.
#[derive(Debug, Default)]
pub(super) struct HoldDown {
    healthy_since: Awake,
    returned_at: Option<Awake>,
    time: Duration,
}

impl HoldDown {
    pub(super) fn restart(&mut self, now: Awake) {
        self.healthy_since = now;
    }

    fn begin(&mut self, now: Awake) {
        let is_relapse = self.returned_at.take().is_some_and(|at| now.since(at) < RELAPSE_WITHIN);
        self.time = if is_relapse { (self.time() * 2).min(HOLD_DOWN_MAX) } else { HOLD_DOWN };
    }

    fn time(&self) -> Duration {
        if injected(Bug::NoHoldDown) { Duration::ZERO } else { self.time.max(HOLD_DOWN) }
    }
}

/// Whether the node is offline for a fault. Only the monitor lets it return, and not its keepalives.
pub(crate) fn is_held(node: &Node) -> bool {
    !node.is_here() && node.fault().is_some_and(takes_offline)
}

fn takes_offline(fault: Fault) -> bool {
    matches!(fault, Fault::Lagging | Fault::Unreachable)
}

/// Whether the cluster can do without the node: protection bears its loss, and half of the targets stay online.
fn can_spare(view: &ClusterView, node: &Node) -> bool {
    if node.role == Role::Gateway || injected(Bug::MarksUncapped) {
        return true;
    }
    let online = view.smap.active_targets().filter(|target| target.is_here() && target.id != node.id);
    2 * online.count() >= view.smap.active_targets().count() && view.bears_loss_of(&node.id)
}

impl Monitor {
    /// The changes that are due. The caller applies them before it calls again: at most one process gets a new fault,
    /// because the cap is judged by `view`.
    pub(crate) fn marks(
        &mut self,
        view: &ClusterView,
        leader: RaftId,
        may_hold_lease: impl Fn(&NodeId) -> bool,
        now: Awake,
    ) -> Vec<Mark> {
        self.track(view, now);
        let is_deaf = self.is_leader_deaf(now);
        let is_silent = |(id, watched): &(&RaftId, &Watched)| {
            let is_deposed = self.predecessor == Some(**id) && watched.keepalives.is_none();
            **id != leader
                && now.since(watched.heard_at()) >= if is_deposed { LEASE } else { AWAY_AFTER }
                && !may_hold_lease(&watched.process.id)
                && !(is_deaf && watched.cannot_call_leader(now))
        };
        let silent =
            self.all.iter().filter(is_silent).filter_map(|(_, watched)| watched.mark_silent(view, now));
        let mut marks: Vec<Mark> = silent.collect();
        if !marks.is_empty() {
            return marks;
        }
        for (id, observed) in self.faults(view, leader, now) {
            let Some(watched) = self.all.get_mut(&id) else { continue };
            marks.extend(watched.mark_fault(view, observed, id == leader, now));
            if marks.last().is_some_and(|mark| mark.fault.is_some()) {
                break;
            }
        }
        marks
    }

    /// For each process that is heard or stutters, its most severe fault that the cap allows to be marked.
    fn faults(&self, view: &ClusterView, leader: RaftId, now: Awake) -> Vec<(RaftId, Option<Fault>)> {
        let suspects = self.suspects(view, now);
        let heard = || {
            let heard = self.all.iter().filter(move |(_, watched)| watched.is_heard(now));
            heard.filter_map(move |(id, watched)| Some((*id, watched, watched.main_node(view)?)))
        };
        let symptoms: BTreeMap<&NodeId, &Symptoms> =
            heard().map(|(_, watched, node)| (&node.id, &watched.evidence.report.symptoms)).collect();
        let fault = |id: RaftId, watched: &Watched, node: &Node| {
            let is_target = node.role == Role::Target;
            let may_leave = || !node.is_here() || can_spare(view, node);
            let stays_behind = node.fault() == Some(Fault::Lagging)
                && watched.has_shown(watched.evidence.stuck_since, LEASE);
            let is_unreachable = suspects.get(&id).is_some_and(|is_proven| *is_proven || is_held(node));
            if (watched.is_lagging() || stays_behind) && may_leave() {
                Some(Fault::Lagging)
            } else if is_unreachable && (is_target || id != leader) && may_leave() {
                Some(Fault::Unreachable)
            } else if is_target {
                let flags = view.disk_mark(&node.id, |target| symptoms.get(target).copied());
                Fault::ALL.into_iter().find(|fault| flags.any(fault.flag()))
            } else {
                None
            }
        };
        // Requests wait during a lapse, so the mark does not wait for its end.
        let lapsed = self.all.iter().filter(|(_, watched)| {
            !watched.is_heard(now)
                && watched.lapses_at(now) >= LAPSES
                && !self.is_leader_deaf(now)
                && watched.main_node(view).is_some_and(|node| node.is_here() && can_spare(view, node))
        });
        let lapsed = lapsed.map(|(id, _)| (*id, Some(Fault::Lagging)));
        lapsed.chain(heard().map(|(id, watched, node)| (id, fault(id, watched, node)))).collect()
    }
}

impl Watched {
    /// The process's target, or else its gateway.
    pub(super) fn main_node<'v>(&self, view: &'v ClusterView) -> Option<&'v Node> {
        view.smap.node(self.process.nodes.last()?.as_str())
    }

    fn mark_silent(&self, view: &ClusterView, now: Awake) -> Option<Mark> {
        let keeps_fault = now.since(self.heard_at()) < FAULT_KEPT;
        let is_meant = |node: &Node| !keeps_fault || !is_held(node);
        let mut mark = self.mark(view, true, None, |node| is_meant(node).then_some(NodeFlags::AWAY))?;
        if self.main_node(view).is_some_and(Node::is_here) {
            // Each log entry costs a sync at the leader, and then one at a follower.
            let nodes =
                self.process.nodes.iter().filter(|id| view.smap.node(id.as_str()).is_some_and(is_meant));
            mark.commands = vec![Command::FailOver { nodes: nodes.cloned().collect() }];
        }
        Some(mark)
    }

    fn mark_fault(
        &mut self,
        view: &ClusterView,
        observed: Option<Fault>,
        leads: bool,
        now: Awake,
    ) -> Option<Mark> {
        let main = self.main_node(view)?;
        let awaits_admission = !main.is_here() && !is_held(main);
        if main.is_restarting() || awaits_admission && observed != Some(Fault::Lagging) {
            return None;
        }
        let fault = match main.fault() {
            Some(marked) if observed.is_none_or(|observed| observed > marked) => {
                // The return is urgent if another target has failed meanwhile.
                let mut out = view.smap.active_targets().filter(|target| !target.holds_replicas());
                let time =
                    if out.all(|target| can_spare(view, target)) { self.hold_down.time() } else { GAP };
                let is_over = self.has_shown(Some(self.hold_down.healthy_since), time)
                    || leads && marked == Fault::Lagging;
                if is_over { observed } else { Some(marked) }
            }
            _ => {
                self.hold_down.restart(now);
                observed
            }
        };
        match (main.fault(), fault) {
            (None, Some(_)) => self.hold_down.begin(now),
            (Some(_), None) => self.hold_down.returned_at = Some(now),
            _ => {}
        }
        self.mark(view, false, fault, |node| {
            match fault.filter(|fault| node.id == main.id || *fault == Fault::Lagging) {
                Some(fault) if takes_offline(fault) => Some(fault.flag().with(NodeFlags::AWAY)),
                Some(fault) => Some(fault.flag()),
                None => node.fault().map(|_| NodeFlags::default()),
            }
        })
    }

    /// The change that gives each node its `wanted` flags, if any differ. A node without wanted flags keeps its own.
    fn mark(
        &self,
        view: &ClusterView,
        is_silent: bool,
        fault: Option<Fault>,
        wanted: impl Fn(&Node) -> Option<NodeFlags>,
    ) -> Option<Mark> {
        let clear = NodeFlags::FAULTS.with(NodeFlags::AWAY);
        let command = |id: &NodeId| {
            let node = view.smap.node(id.as_str())?;
            let set = wanted(node).filter(|set| node.flags.without(clear).with(*set) != node.flags)?;
            Some(Command::SetFlags { node: id.clone(), set, clear })
        };
        let commands: Vec<Command> = self.process.nodes.iter().rev().filter_map(command).collect();
        (!commands.is_empty()).then(|| Mark { process: self.process.clone(), is_silent, fault, commands })
    }
}
