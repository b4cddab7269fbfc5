//! Tells a slow target from a silent one, and routes clients' requests around a broken control link.
//!
//! A request that fails or takes a second starts a probe, which the target's control thread answers however busy its
//! workers and disks are. If only the leader reaches the target, no mark will come, so the leader forwards the requests.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use weir_agreement::{PeerAnswer, PeerCall, PeerError, RaftNode, runtime};
use weir_cluster::{Node, NodeId};
use weir_work::peer::{ListingCall, PendingQuestion};

use crate::removal::TARGET_MAX;

/// A request that takes longer starts a probe. Also the pause between two probes.
const SLOW: Duration = Duration::from_secs(1);
/// A probe's time limit is counted in these steps, so that a pause of this process costs only one.
const STEP: Duration = Duration::from_millis(250);
/// The steps after which a probe has failed.
const PROBE_STEPS: u32 = 6;
/// A broken link is forgotten if no request has needed it for this long.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// Any running process answers this at once. [`PeerCall::Who`] would count as a call of the leader, and so hide that the
/// leader cannot reach the target.
const PING: PeerCall = PeerCall::Applied { index: 0 };

type Sent = Result<PeerAnswer, PeerError>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Route {
    Direct,
    ThroughLeader,
    SilentSince(Instant),
}

struct Link {
    route: Route,
    used: Instant,
}

/// The control links to targets that are in doubt. Each has one task that probes it.
#[derive(Clone, Default)]
pub struct Links(Arc<Mutex<BTreeMap<NodeId, Link>>>);

impl Links {
    /// The targets that this process reaches only through the leader.
    pub fn broken(&self) -> Vec<NodeId> {
        let links = self.0.lock();
        links
            .iter()
            .filter(|(_, link)| link.route == Route::ThroughLeader)
            .map(|(id, _)| id.clone())
            .collect()
    }

    /// For how long the target has answered no probe. `None` if it answers, or was never in doubt.
    pub(crate) fn silent_for(&self, target: &NodeId) -> Option<Duration> {
        match self.route(target) {
            Route::SilentSince(since) => Some(runtime::since(since)),
            Route::Direct | Route::ThroughLeader => None,
        }
    }

    fn route(&self, target: &NodeId) -> Route {
        self.0.lock().get_mut(target).map_or(Route::Direct, |link| {
            link.used = runtime::now();
            link.route
        })
    }

    /// Sends a request to another process.
    pub(crate) async fn send(
        &self,
        raft: &RaftNode,
        target: &Node,
        call: &PeerCall,
        within: Duration,
    ) -> Sent {
        if !may_forward(call) {
            return direct(raft, target, call, within).await;
        }
        if self.route(&target.id) != Route::ThroughLeader {
            let (mut sent, mut wait) = (pin!(direct(raft, target, call, within)), SLOW);
            loop {
                match runtime::timeout(wait, &mut sent).await {
                    Ok(done) => return done.inspect_err(|_| self.doubt(raft, &target.id)),
                    Err(_) if self.route(&target.id) == Route::ThroughLeader => break,
                    Err(_) => self.doubt(raft, &target.id),
                }
                wait = STEP;
            }
            if !may_repeat(call) {
                return Err(PeerError::Failed("the link to its control port is broken".into()));
            }
        }
        through_leader(raft, target, call, within).await
    }

    /// Sends a request directly and through the leader at once, because its caller has no time for probes. Returns
    /// whether the target has carried it out.
    pub async fn deliver(raft: &RaftNode, target: &Node, call: &PeerCall, within: Duration) -> bool {
        assert!(may_repeat(call), "the target may get the request twice");
        let is_done = |sent: Sent| matches!(sent, Ok(PeerAnswer::Done));
        let forwarded = pin!(through_leader(raft, target, call, within));
        match select(pin!(direct(raft, target, call, within)), forwarded).await {
            Either::Left((first, other)) => is_done(first) || is_done(other.await),
            Either::Right((first, other)) => is_done(first) || is_done(other.await),
        }
    }

    fn doubt(&self, raft: &RaftNode, target: &NodeId) {
        self.0.lock().entry(target.clone()).or_insert_with(|| {
            runtime::spawn(self.clone().probe(raft.clone(), target.clone()));
            Link { route: Route::Direct, used: runtime::now() }
        });
    }

    /// Probes a link until it works, or nobody needs it.
    async fn probe(self, raft: RaftNode, id: NodeId) {
        while let Some(target) = raft.view().ok().and_then(|view| view.smap.targets.get(&id).cloned()) {
            let route = if answers(ping(&raft, &target)).await {
                Route::Direct
            } else if answers(through_leader(&raft, &target, &PING, TARGET_MAX)).await {
                Route::ThroughLeader
            } else {
                Route::SilentSince(runtime::now())
            };
            let is_used = self.0.lock().get_mut(&id).is_some_and(|link| {
                if !matches!((link.route, route), (Route::SilentSince(_), Route::SilentSince(_))) {
                    link.route = route;
                }
                runtime::since(link.used) < UNUSED_MAX
            });
            runtime::sleep(SLOW).await;
            if route == Route::Direct || !is_used {
                break;
            }
        }
        self.0.lock().remove(&id);
    }
}

/// Whether a client may wait for the request, and the target may get it twice.
fn may_repeat(call: &PeerCall) -> bool {
    match call {
        PeerCall::List { .. }
        | PeerCall::Count { .. }
        | PeerCall::Uploads { .. }
        | PeerCall::IsEmpty(_)
        | PeerCall::HasNoObjects { .. }
        | PeerCall::Settle(_)
        | PeerCall::RemoveData(_)
        | PeerCall::DropCopies(_)
        | PeerCall::Applied { .. }
        | PeerCall::Bypassed(_)
        | PeerCall::Space => true,
        PeerCall::Listing(call) => {
            !matches!(**call, ListingCall::Span(_) | ListingCall::DestroyInventory { .. })
        }
        PeerCall::Pending(call) => !matches!(call.what, PendingQuestion::Retry),
        _ => false,
    }
}

/// None of these requests depends on the identity of its sender.
fn may_forward(call: &PeerCall) -> bool {
    may_repeat(call) || matches!(call, PeerCall::Remove { .. })
}

async fn answers(probe: impl Future<Output = Sent>) -> bool {
    let mut probe = pin!(probe);
    for _ in 0..PROBE_STEPS {
        if let Ok(answer) = runtime::timeout(STEP, &mut probe).await {
            return matches!(answer, Ok(PeerAnswer::Done));
        }
    }
    false
}

async fn direct(raft: &RaftNode, to: &Node, call: &PeerCall, within: Duration) -> Sent {
    let state = raft.peers_state().ok_or_else(|| unsent("this node has no peers"))?;
    state.peers.call(&to.intra_control.authority(), to.id.as_str(), call, within).await
}

/// Runs on the control thread, because Raft shares the connection.
async fn ping(raft: &RaftNode, target: &Node) -> Sent {
    let (own, target) = (raft.clone(), target.clone());
    let sent = async move { direct(&own, &target, &PING, TARGET_MAX).await };
    raft.thread().run(Box::pin(sent)).await.map_err(unsent)?
}

async fn through_leader(raft: &RaftNode, target: &Node, call: &PeerCall, within: Duration) -> Sent {
    let view = raft.view().map_err(unsent)?;
    let can_help = |leader: &&Node| !view.me.is(leader) && leader.intra_control != target.intra_control;
    let leader =
        view.smap.primary_node().filter(can_help).ok_or_else(|| unsent("no leader can forward it"))?;
    let call = PeerCall::Forward { to: target.id.clone(), call: call.encode().map_err(unsent)? };
    direct(raft, leader, &call, within).await
}

/// Carries out [`PeerCall::Forward`].
pub(crate) async fn forward(raft: &RaftNode, to: &NodeId, call: &[u8]) -> Sent {
    let view = raft.view().map_err(unsent)?;
    let target =
        view.smap.targets.get(to).ok_or_else(|| unsent(format!("the leader knows no target {to}")))?;
    let call = PeerCall::decode(call).map_err(unsent)?;
    match call {
        PeerCall::Applied { index: 0 } => ping(raft, target).await,
        _ if may_forward(&call) => direct(raft, target, &call, TARGET_MAX).await,
        _ => Err(unsent(format!("the request {} cannot be forwarded", call.name()))),
    }
}

fn unsent(why: impl std::fmt::Display) -> PeerError {
    PeerError::Unreachable(why.to_string())
}
