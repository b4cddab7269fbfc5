//! A process without a lease asks other nodes whether the cluster goes on without it. The answers decide whether it stays
//! ready, admits clients, and serves keys that can fail over (decision 104).

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use weir_agreement::runtime;
use weir_ais::{NodeHealth, What};
use weir_cluster::{ClusterView, Node, NodeId, failover, hrw};

use crate::core::ControlCore;
use crate::page;
use crate::service::NotInService;

/// Pause between two rounds of questions. The leases of healthy nodes begin and end closer together than this.
const ROUND: Duration = Duration::from_secs(1);
/// How long a node may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long a target may take to promise. A promise outlasts two rounds that wait for a silent target.
const PROMISE_WAIT_MAX: Duration = Duration::from_millis(1400);
/// The gateways that a round asks, and as many targets.
const ASKED_MAX: usize = 2;
/// Rounds that must find this process cut off. One may be a race with the election of a leader.
const ROUNDS_TO_LEAVE: u32 = 2;
/// Rounds in a row that must find no lease, to undo that. One may have asked only nodes that are cut off too.
const ROUNDS_TO_RETURN: u32 = 3;
/// A process that reaches nobody, and has lost this many targets, suspects itself. With fewer it may be the last host alive.
const LOST_TARGETS_MIN: usize = 3;

/// The fields of a node's status that these questions need. The others cost a look at each disk.
#[derive(Serialize, Deserialize)]
pub(crate) struct LeaseStatus {
    health: Option<NodeHealth>,
}

impl LeaseStatus {
    /// The body of a request for only these fields.
    pub(crate) const SELECTOR: &[u8] = b"lease";

    pub(crate) fn of(core: &ControlCore, view: &ClusterView) -> Self {
        Self { health: Some(core.health(view)) }
    }
}

/// The body of a status request with which an owner asks for a [promise](ClusterView::promise). The response is a
/// boolean.
#[derive(Serialize, Deserialize)]
pub(crate) struct PromiseRequest {
    owner: NodeId,
    map_version: u64,
}

impl PromiseRequest {
    /// Returns whether this process promises. With a lease it does not, because the owner's keys are about to fail over.
    pub(crate) fn grant(&self, core: &ControlCore) -> bool {
        let allowing = || core.view().ok().filter(|view| view.may_promise(&self.owner, self.map_version));
        let Some(view) = allowing().filter(|_| !core.raft.lease().holds(Instant::now())) else {
            return false;
        };
        view.promise(&self.owner, Instant::now());
        allowing().is_some()
    }
}

/// The findings since the lease ended.
#[derive(Default)]
struct Evidence {
    cut_off: u32,
    no_quorum: u32,
}

impl Evidence {
    /// Takes a round: whether each node that answered has a lease. Returns whether this process is cut off.
    fn note(&mut self, leases: &[bool], is_isolated: bool) -> bool {
        if leases.contains(&true) || leases.is_empty() && is_isolated {
            *self = Self { cut_off: self.cut_off.saturating_add(1), no_quorum: 0 };
        } else if !leases.is_empty() {
            self.no_quorum += 1;
            if self.no_quorum >= ROUNDS_TO_RETURN {
                *self = Self::default();
            }
        }
        self.cut_off >= ROUNDS_TO_LEAVE
    }
}

/// Keeps [`crate::service::Service`] and the expiry of the view current. It sends nothing while the process has a lease.
pub(crate) async fn watch_forever(core: Arc<ControlCore>) {
    let (mut suspicion, mut proof) = <(Evidence, Evidence)>::default();
    while let Ok(view) = core.view() {
        let had_lease = core.raft.lease().holds(Instant::now());
        let (is_cut_off, is_proven) = if had_lease {
            // This notes that the replicas have settled, even if no probe asks at that time.
            let _ = core.in_service();
            (suspicion, proof) = Default::default();
            (false, false)
        } else {
            let others = some_others(&view);
            let answers = join_all(others.iter().map(|node| status(&core, node))).await;
            let is_isolated = answers.iter().all(Option::is_none) && seems_isolated(&view, &others).await;
            let leases = || answers.iter().flatten().map(has_lease);
            (
                suspicion.note(&Vec::from_iter(leases().map(|lease| lease != Some(false))), is_isolated),
                proof.note(&Vec::from_iter(leases().flatten()), false),
            )
        };
        core.service.is_cut_off.store(is_cut_off, Ordering::Relaxed);
        let stale = core.raft.lease().stale_for(Instant::now());
        let is_expired = stale.is_some_and(|stale| is_expired(stale, core.config.stale_max, is_proven));
        if is_expired && !view.health.is_expired() {
            tracing::error!("{}", NotInService::Expired);
        }
        view.health.set_expired(is_expired);
        // This round's requests have read the clocks of other nodes.
        let is_refused = !had_lease && crate::clock::clocks(&view).is_own_refused();
        if is_refused && !view.health.is_clock_refused() {
            tracing::error!("{}", NotInService::Clock);
        }
        view.health.set_clock_refused(is_refused);
        runtime::sleep(ROUND).await;
    }
}

/// Whether a process that has had no lease for `stale` must refuse clients. Others may get their leases first during a failover.
fn is_expired(stale: Duration, stale_max: Option<Duration>, others_have_leases: bool) -> bool {
    stale_max.is_some_and(|max| stale >= max) || others_have_leases && stale >= failover::WAIT_MAX
}

/// While this target has no lease, collects the evidence for [`ClusterView::is_ownership_confirmed`].
pub(crate) async fn confirm_forever(core: Arc<ControlCore>) {
    while let Ok(view) = core.view() {
        let Some(owner) = view.me.target.clone() else { return };
        let asked = Instant::now();
        // Most elections are over before all targets would ask each other.
        let is_due = core.raft.lease().stale_for(asked).is_some_and(|stale| stale >= ROUND);
        if is_due && view.bmd.replicas().is_some() {
            let request = PromiseRequest { owner, map_version: view.smap.version };
            let others = view.smap.targets.values().filter(|node| !view.me.is(node));
            join_all(others.map(|node| ask_for_promise(&core, &view, node, &request))).await;
        }
        runtime::sleep(ROUND.saturating_sub(asked.elapsed())).await;
    }
}

async fn ask_for_promise(core: &ControlCore, view: &ClusterView, node: &Node, request: &PromiseRequest) {
    let (body, asked) = (serde_json::to_vec(request).unwrap_or_default(), Instant::now());
    let answer = page::ask(core, node, What::NodeStatus, &body);
    if let Ok(Some(true)) = runtime::timeout(PROMISE_WAIT_MAX, answer).await {
        view.note_promise(&node.id, asked);
    }
}

/// Waits for this time, and returns whether another node then has a lease while this process has none.
pub(crate) async fn is_cut_off_after(core: &ControlCore, view: &ClusterView, time: Duration) -> bool {
    runtime::sleep(time.saturating_sub(ANSWER_MAX)).await;
    let answers = join_all(some_others(view).into_iter().map(|node| status(core, node)));
    let (answers, ()) = join(answers, runtime::sleep(ANSWER_MAX)).await;
    !core.raft.lease().holds(Instant::now())
        && answers.iter().flatten().any(|status| has_lease(status) == Some(true))
}

/// A few gateways and targets, at random.
pub(crate) fn some_others(view: &ClusterView) -> Vec<&Node> {
    let mut picked = Vec::new();
    for nodes in [&view.smap.gateways, &view.smap.targets] {
        let is_other = |node: &&Node| node.is_here() && !node.is_cache() && !view.me.is(node);
        let others = nodes.values().filter(is_other).map(|node| (node.id.digest(), node));
        picked.extend(hrw::pick_many(others, u64::from_le_bytes(runtime::random()), ASKED_MAX));
    }
    picked
}

async fn status(core: &ControlCore, node: &Node) -> Option<LeaseStatus> {
    runtime::timeout(ANSWER_MAX, page::ask(core, node, What::NodeStatus, LeaseStatus::SELECTOR)).await.ok()?
}

fn has_lease(status: &LeaseStatus) -> Option<bool> {
    status.health.as_ref().map(|health| health.has_lease)
}

/// Whether this process should suspect itself if no node answers. In a small cluster without replicas it does not, because
/// it can serve as many reads as the last host alive could.
async fn seems_isolated(view: &ClusterView, others: &[&Node]) -> bool {
    view.health.symptoms().unreachable.len() >= LOST_TARGETS_MIN
        || view.bmd.replicas().is_some()
            && !others.is_empty()
            && !join_all(others.iter().map(|node| reaches_host(node))).await.contains(&true)
}

/// Whether the network leads to the node's host. Its kernel also responds for a process that is dead or frozen.
async fn reaches_host(node: &Node) -> bool {
    let connected = runtime::timeout(ROUND, TcpStream::connect(node.intra_control.authority())).await;
    connected
        .is_ok_and(|result| result.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each round finds a lease (`+`), none (`-`), or nobody (`?`). An `x` is the verdict "cut off".
    fn check(rounds: &str, is_isolated: bool, expected: &str) {
        let mut evidence = Evidence::default();
        let leases = |round| match round {
            '+' => vec![false, true],
            '-' => vec![false],
            _ => Vec::new(),
        };
        let verdict = |round| if evidence.note(&leases(round), is_isolated) { 'x' } else { '.' };
        assert_eq!(String::from_iter(rounds.chars().map(verdict)), expected, "{rounds}");
    }

    #[test]
    fn a_view_expires_at_its_limit_or_soon_after_others_have_leases() {
        let expiry = |max: Option<u64>, others| {
            (0..1000)
                .find(|stale| is_expired(Duration::from_secs(*stale), max.map(Duration::from_secs), others))
        };
        assert_eq!([Some(5), Some(600), None].map(|max| expiry(max, false)), [Some(5), Some(600), None]);
        assert_eq!([Some(5), Some(600), None].map(|max| expiry(max, true)), [Some(5), Some(15), Some(15)]);
    }

    #[test]
    fn a_node_is_cut_off_only_on_evidence() {
        check("+----+", true, "......");
        check("????", false, "....");
        check("????", true, ".xxx");
        check("++????", false, ".xxxxx");
        check("+-+--+---", false, "..xxxxxx.");
    }
}
