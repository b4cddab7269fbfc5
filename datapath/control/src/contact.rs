//! Finds out whether a process without a lease is alone with that. If other nodes have leases, clients are better off there.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use weir_agreement::runtime;
use weir_ais::{NodeStatus, What};
use weir_cluster::{ClusterView, Node, hrw};

use crate::core::ControlCore;
use crate::page;

/// Pause between two rounds of questions. The leases of healthy nodes begin and end closer together than this.
const ROUND: Duration = Duration::from_secs(1);
/// The gateways that a round asks, and as many targets.
const ASKED_MAX: usize = 2;
/// Rounds that must find this process cut off. One may be a race with the election of a leader.
const ROUNDS_TO_LEAVE: u32 = 2;
/// Rounds in a row that must find no lease, to undo that. One may have asked only nodes that are cut off too.
const ROUNDS_TO_RETURN: u32 = 3;
/// A process that reaches nobody, and has lost this many targets, suspects itself. With fewer it may be the last host alive.
const LOST_TARGETS_MIN: usize = 3;

/// The findings since the lease ended.
#[derive(Default)]
struct Evidence {
    cut_off: u32,
    no_quorum: u32,
}

impl Evidence {
    /// Takes a round: whether each node that answered has a lease. Returns whether this process is cut off.
    fn note(&mut self, leases: &[bool], lost_targets: usize) -> bool {
        if leases.contains(&true) || leases.is_empty() && lost_targets >= LOST_TARGETS_MIN {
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

/// Keeps [`crate::service::Service`] current. It sends nothing while the process has a lease.
pub(crate) async fn watch_forever(core: Arc<ControlCore>) {
    let mut evidence = Evidence::default();
    while let Ok(view) = core.view() {
        let is_cut_off = if core.raft.lease().holds(Instant::now()) {
            // This notes that the replicas have settled, even if no probe asks at that time.
            let _ = core.in_service();
            evidence = Evidence::default();
            false
        } else {
            let leases = leases_of_others(&core, &view).await;
            evidence.note(&leases, view.health.symptoms().unreachable.len())
        };
        core.service.is_cut_off.store(is_cut_off, Ordering::Relaxed);
        runtime::sleep(ROUND).await;
    }
}

async fn leases_of_others(core: &ControlCore, view: &ClusterView) -> Vec<bool> {
    let mut asked = Vec::new();
    for nodes in [&view.smap.gateways, &view.smap.targets] {
        let is_other = |node: &&Node| node.is_here() && !node.is_cache() && !view.me.is(node);
        let others = nodes.values().filter(is_other).map(|node| (node.id.digest(), node));
        for node in hrw::pick_many(others, u64::from_le_bytes(runtime::random()), ASKED_MAX) {
            asked.push(page::ask::<NodeStatus>(core, node, What::NodeStatus, &[]));
        }
    }
    // A node of release 0.4.0 does not say whether it has a lease, so it may have one.
    let has_lease = |status: NodeStatus| status.health.is_none_or(|health| health.has_lease);
    join_all(asked).await.into_iter().flatten().map(has_lease).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each round finds a lease (`+`), none (`-`), or nobody (`?`). An `x` is the verdict "cut off".
    fn check(rounds: &str, lost_targets: usize, expected: &str) {
        let mut evidence = Evidence::default();
        let leases = |round| match round {
            '+' => vec![false, true],
            '-' => vec![false],
            _ => Vec::new(),
        };
        let verdict = |round| if evidence.note(&leases(round), lost_targets) { 'x' } else { '.' };
        assert_eq!(String::from_iter(rounds.chars().map(verdict)), expected, "{rounds}");
    }

    #[test]
    fn a_node_is_cut_off_only_on_evidence() {
        check("+----+", 9, "......");
        check("????", 2, "....");
        check("????", 3, ".xxx");
        check("++????", 0, ".xxxxx");
        check("+-+--+---", 0, "..xxxxxx.");
    }
}
