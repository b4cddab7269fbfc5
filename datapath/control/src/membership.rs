//! A target without a lease looks for evidence that it has not been removed by force, because others would then write
//! its keys (decision 104).

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use weir_agreement::runtime;
use weir_ais::What;
use weir_cluster::{ClusterView, Node, NodeId, hrw};

use crate::core::ControlCore;
use crate::page;

/// The interval of the questions, and how long a node may take to answer.
const ROUND: Duration = Duration::from_secs(1);
/// How long its kernel may take after that. The evidence outlasts two rounds that wait for a silent host.
const CONNECT_MAX: Duration = Duration::from_millis(300);
/// How often a target looks whether its lease has ended. Reads wait meanwhile.
const LOOK: Duration = Duration::from_millis(250);
/// The other targets that stand for all. Each round asks the same ones, so the verdict does not flap.
const TARGETS_MAX: usize = 8;
/// The gateways that a round asks too.
const GATEWAYS_MAX: usize = 2;

/// The body of a status request that asks whether its sender may have been removed. The response is a boolean. A node of
/// release 0.4.0 sends its status instead.
#[derive(Serialize, Deserialize)]
pub(crate) struct RemovalQuery {
    target: NodeId,
    map_version: u64,
}

impl RemovalQuery {
    /// Whether the target has been removed, or a quorum could remove it at any moment.
    pub(crate) fn answer(&self, core: &ControlCore, view: &ClusterView) -> bool {
        match view.smap.targets.get(&self.target) {
            Some(target) => !target.is_here() && core.raft.lease().holds(Instant::now()),
            None => view.smap.version > self.map_version,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    /// The node knows of no removal, or its process is dead or frozen.
    Clear,
    Removed,
    /// It may be going on without this target.
    Unknown,
}

/// Renews [the evidence](ClusterView::note_membership) while this target has no lease.
pub(crate) async fn confirm_forever(core: Arc<ControlCore>) {
    while let Ok(view) = core.view() {
        let (Some(target), asked) = (view.me.target.clone(), Instant::now()) else { return };
        if core.raft.lease().holds(asked) {
            runtime::sleep(LOOK).await;
            continue;
        }
        let query = RemovalQuery { target, map_version: view.smap.version };
        let (targets, gateways) = join(
            join_all(
                sample(&view, view.smap.targets.values(), TARGETS_MAX).map(|node| ask(&core, node, &query)),
            ),
            join_all(
                sample(&view, view.smap.gateways.values(), GATEWAYS_MAX).map(|node| ask(&core, node, &query)),
            ),
        )
        .await;
        if is_member(&targets, &gateways) {
            view.note_membership(asked);
        }
        runtime::sleep(ROUND.saturating_sub(asked.elapsed())).await;
    }
}

/// Whether no node objects, and this target is on the side of most targets, counting itself.
fn is_member(targets: &[Finding], gateways: &[Finding]) -> bool {
    let clear = targets.iter().filter(|finding| **finding == Finding::Clear).count();
    2 * clear >= targets.len() && targets.iter().chain(gateways).all(|finding| *finding != Finding::Removed)
}

fn sample<'v>(
    view: &ClusterView,
    nodes: impl Iterator<Item = &'v Node>,
    count: usize,
) -> std::vec::IntoIter<&'v Node> {
    let others = nodes.filter(|node| node.is_here() && !node.is_cache() && !view.me.is(node));
    let own = view.me.target.as_ref().map_or(0, NodeId::digest);
    hrw::pick_many(others.map(|node| (node.id.digest(), node)), own, count).into_iter()
}

async fn ask(core: &ControlCore, node: &Node, query: &RemovalQuery) -> Finding {
    let body = serde_json::to_vec(query).unwrap_or_default();
    let is_silent = match runtime::timeout(ROUND, page::ask(core, node, What::NodeStatus, &body)).await {
        Ok(Some(serde_json::Value::Bool(true))) => return Finding::Removed,
        Ok(Some(_)) => return Finding::Clear,
        failed => failed.is_err(),
    };
    match runtime::timeout(CONNECT_MAX, TcpStream::connect(node.intra_control.authority())).await {
        Ok(Ok(_)) if is_silent => Finding::Clear,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Finding::Clear,
        _ => Finding::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::Finding::{Clear, Removed, Unknown};
    use super::is_member;

    #[test]
    fn a_target_needs_most_targets_and_no_objection() {
        assert!(is_member(&[], &[Unknown]) && is_member(&[Clear, Unknown], &[Unknown; 2]));
        assert!(!is_member(&[Unknown], &[Clear]) && !is_member(&[Clear, Unknown, Unknown], &[]));
        assert!(!is_member(&[Clear, Clear, Removed], &[]) && !is_member(&[Clear], &[Removed]));
    }
}
