//! The leader keeps the cache nodes on the map up to date, from the reports of their gateways.

use std::collections::BTreeMap;

use weir_cluster::{ClusterView, Node};
use weir_types::limits::CACHE_AWAY_SECONDS_MAX;

use super::{CacheReport, is_admitted};
use crate::members::admission::Applicant;
use crate::members::backoff::KEEPALIVE;
use crate::members::leader_state::LEASE;
use crate::members::{AWAY_AFTER, LeaderState, PeersState};
use crate::raft::admission::asks_to_cache;
use crate::raft::command::Command;
use crate::raft::node::RaftNode;

/// Cache nodes that one log entry marks offline. It removes at most as many.
const DROPPED_MAX: usize = 4096;

impl RaftNode {
    /// Notes a gateway's report, which may be the leader's own.
    pub(crate) fn hear_caches(
        &self,
        peers_state: &PeersState,
        leading: &mut LeaderState,
        report: CacheReport,
    ) {
        let Ok(view) = self.view() else { return };
        let now = self.vitals().awake();
        leading.caches.extend(report.online.into_iter().map(|id| (id, now)));
        for admission in report.joining {
            let [node] = &admission.nodes[..] else { continue };
            // Two processes with one ID must not take the entry from each other all the time.
            let is_elsewhere = view
                .smap
                .node(node.id.as_str())
                .is_some_and(|known| known.intra_control != node.intra_control)
                && leading.caches.get(&node.id.digest()).is_some_and(|at| now.since(*at) < LEASE);
            if asks_to_cache(node) && !is_elsewhere && !is_admitted(&view, node) {
                peers_state.enqueue(Applicant {
                    admission,
                    term: leading.term,
                    needs_log: false,
                    is_ready: true,
                });
            }
        }
    }

    /// Marks the cache nodes offline that no gateway reports, and later removes them. Such hosts come and go without an
    /// operator.
    pub(crate) async fn tend_caches(&self, peers_state: &PeersState, view: &ClusterView) {
        let due = peers_state.leading.lock().as_mut().and_then(|leading| self.due_for_caches(leading, view));
        if let Some(command) = due {
            self.change(command).await;
        }
    }

    fn due_for_caches(&self, leading: &mut LeaderState, view: &ClusterView) -> Option<Command> {
        let (now, caches) =
            (self.vitals().awake(), || view.smap.gateways.values().filter(|node| node.is_cache()));
        if now.since(leading.caches_tended_at) < KEEPALIVE {
            return None;
        }
        leading.caches_tended_at = now;
        let is_lost = |node: &&Node| {
            self.published().absences().silent_for(&node.id).as_secs() >= CACHE_AWAY_SECONDS_MAX
        };
        let lost = caches().filter(is_lost).map(|node| node.id.clone()).inspect(|id| {
            tracing::info!("the cache node {id} is still offline: removed from the cluster");
        });
        let (mut heard, mut offline) = (BTreeMap::new(), Vec::new());
        for Node { id, intra_control, .. } in caches().filter(|node| node.is_here()) {
            let heard_at = leading.caches.get(&id.digest()).copied().unwrap_or(now);
            if now.since(heard_at) >= AWAY_AFTER && offline.len() < DROPPED_MAX {
                tracing::warn!("lost contact with {id} at {}: marked offline", intra_control.authority());
                offline.push(id.clone());
            } else {
                heard.insert(id.digest(), heard_at);
            }
        }
        leading.caches = heard;
        let removed = Vec::from_iter(lost.take(DROPPED_MAX));
        (offline.len() + removed.len() > 0).then_some(Command::DropCaches { offline, removed })
    }
}
