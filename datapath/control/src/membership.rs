//! Carries out [the rules of membership](weir_cluster::membership): a target without a lease collects votes, and a forced
//! removal waits until the target can have too few.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};
use weir_agreement::{ControlError, PeerCall, Refused, runtime};
use weir_ais::What;
use weir_cluster::membership::{Committee, WITH_MAJORITY};
use weir_cluster::{ClusterView, JobId, NodeAction, NodeId, PROMISE_TERM};
use weir_jobs::{Core, Links, node_actions};

use crate::core::ControlCore;
use crate::page;

/// The interval of the requests for votes, and how long a member may take to answer.
const ROUND: Duration = Duration::from_secs(1);
/// How often a target looks whether its lease has ended. Reads wait meanwhile.
const LOOK: Duration = Duration::from_millis(250);
/// How long a member may take to confirm that it knows of a removal.
const CONFIRM_MAX: Duration = Duration::from_secs(5);
/// Added to a removal's wait: the last lease, the last votes, and 1 s of clock drift.
const MARGIN: Duration = Duration::from_secs(7);

/// The body of a status request that asks for a vote. The response is a boolean.
#[derive(Serialize, Deserialize)]
pub(crate) struct RemovalQuery {
    target: NodeId,
}

impl RemovalQuery {
    /// Whether the target's removal may have begun. Before its first lease, this process may know less than the previous one.
    pub(crate) fn answer(&self, core: &ControlCore) -> bool {
        core.raft.lease().over_for(Instant::now()).is_none()
            || !core.view().is_ok_and(|view| view.may_vote_for(&self.target))
    }
}

/// Renews [the proof](ClusterView::note_membership) while this target has no lease. A process that has never had one gets
/// no proof, because it cannot tell how long the target has been offline.
pub(crate) async fn confirm_forever(core: Arc<ControlCore>) {
    loop {
        let asked = Instant::now();
        let stale = core.raft.lease().over_for(asked).filter(|stale| !stale.is_zero());
        let Ok(view) = core.view() else { return };
        let Some(target) = view.me.target.clone() else { return };
        let Some((stale, committee)) = stale.and_then(|stale| Some((stale, view.committee(&target)?))) else {
            runtime::sleep(LOOK).await;
            continue;
        };
        let body = serde_json::to_vec(&RemovalQuery { target }).unwrap_or_default();
        let mut answers =
            FuturesUnordered::from_iter(committee.others.iter().map(|id| gets_vote(&core, &view, id, &body)));
        let mut votes = 0;
        loop {
            if stale < committee.allows(votes) {
                view.note_membership(asked);
            }
            let Some(is_vote) = answers.next().await else { break };
            votes += usize::from(is_vote);
        }
        runtime::sleep(ROUND.saturating_sub(asked.elapsed())).await;
    }
}

async fn gets_vote(core: &ControlCore, view: &ClusterView, member: &NodeId, query: &[u8]) -> bool {
    let answer = page::ask(core, &view.smap.targets[member], What::NodeStatus, query);
    matches!(runtime::timeout(ROUND, answer).await, Ok(Some(false)))
}

/// Carries out an action on nodes. A forced removal takes effect only once the target has stopped serving.
pub(crate) async fn act(core: &Arc<Core>, action: &NodeAction) -> Result<Option<JobId>, ControlError> {
    node_actions::act_with_fence(core, action, |target| fence(core, target)).await
}

/// Waits until the members that this process cannot reach are too few for the target. Fails if that takes too long for a request.
async fn fence(core: &Core, target: NodeId) -> Result<(), ControlError> {
    let view = core.view()?;
    let committees = view.possible_committees(&target);
    let members = BTreeSet::from_iter(committees.iter().flat_map(|one| one.others.iter().copied()));
    let confirmed = join_all(members.into_iter().map(|id| has_applied(core, &view, id))).await;
    let allowed = |one: &Committee<'_>| {
        one.allows(one.others.iter().filter(|id| !confirmed.contains(&Some(**id))).count())
    };
    let left = match committees.iter().map(allowed).max() {
        None => return Ok(()),
        Some(Duration::ZERO) => Duration::ZERO,
        Some(allowed) => (allowed + MARGIN).saturating_sub(offline_for(core, &target)),
    };
    if left > WITH_MAJORITY + MARGIN {
        return Err(Refused::Invalid(format!(
            "{target} may still serve its objects together with the other offline targets: bring a quarter of the \
             targets back, or retry in {} min",
            left.as_secs().div_ceil(60)
        ))
        .into());
    }
    // The members have voted until they learned of the removal.
    runtime::sleep(if view.may_vote_for(&target) { left } else { left.max(PROMISE_TERM) }).await;
    Ok(())
}

/// Returns the member if it has this view, or a later one.
async fn has_applied<'m>(core: &Core, view: &ClusterView, member: &'m NodeId) -> Option<&'m NodeId> {
    let node = view.smap.targets.get(member).filter(|node| node.is_here())?;
    let call = PeerCall::Applied { index: view.index };
    (view.me.is(node) || Links::deliver(&core.raft, node, &call, CONFIRM_MAX).await).then_some(member)
}

/// For how long the target has been offline. Without a lease, this process may have missed its return.
fn offline_for(core: &Core, target: &NodeId) -> Duration {
    let leased = core.raft.lease().resumed_at().map_or(Duration::MAX, runtime::since);
    core.raft.published().absences().offline_for(target).min(leased)
}
