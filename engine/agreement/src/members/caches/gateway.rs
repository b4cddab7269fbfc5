//! A gateway answers its cache nodes, and speaks for them to the leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_cluster::Node;
use weir_types::limits::{CACHE_NODES_PER_GATEWAY_MAX, COMMANDS_PER_REQUEST_MAX};

use super::subleases::Standing;
use super::{CacheReport, Follow, Followed, LEASE_LEFT_MIN, is_admitted};
use crate::members::PeersState;
use crate::members::backoff::KEEPALIVE;
use crate::peers::{KeepaliveAnswer, PeerAnswer};
use crate::raft::admission::{Admission, expect_room};
use crate::raft::node::RaftNode;
use crate::runtime::{self, Bug, injected};

/// Pause between two checks whether the cache nodes have applied a change.
const LOOK: Duration = Duration::from_millis(5);

impl RaftNode {
    /// Answers a cache node. If there is no news for it, the response waits for some, or for one keepalive interval.
    pub(crate) async fn answer_follow(&self, follow: Follow) -> PeerAnswer {
        let (Follow { node, key, session, position, may_join }, received) = (follow, runtime::now());
        let (Some(peers_state), Ok(view)) =
            (self.peers_state().filter(|state| state.may_sublease()), self.view())
        else {
            return PeerAnswer::Failed("it is not a gateway of the cluster yet".into());
        };
        let is_online = is_admitted(&view, &node);
        let standing = match expect_room(&view, std::slice::from_ref(&node)) {
            Err(why) if self.is_healthy(peers_state) => {
                return PeerAnswer::Keepalive(KeepaliveAnswer::Refused(why));
            }
            _ if is_online => Standing::Online(node.id.digest()),
            _ if !may_join => Standing::Leaving,
            _ => Standing::Joining(Admission {
                nodes: vec![node.clone()],
                is_new: true,
                key,
                domain: String::new(),
            }),
        };
        let applied = position.applied.map_or(0, |id| id.index);
        if !peers_state.subleases.lock().hear(session, standing, applied, received) {
            return PeerAnswer::Failed(format!(
                "it serves {CACHE_NODES_PER_GATEWAY_MAX} cache nodes already: add gateways"
            ));
        }
        let is_due =
            is_online && applied <= view.index && !peers_state.subleases.lock().holds(session, received);
        if !is_due && self.is_healthy(peers_state) {
            let _ = runtime::timeout(KEEPALIVE, self.published().until_after(applied)).await;
        }
        // No await separates the index from the grant, so this gateway has reported no later index to the leader.
        let (until, index, now) = (self.lease().end(), self.progress().applied, runtime::now());
        let is_granted = now < until
            && index.checked_sub(applied).is_some_and(|behind| behind <= COMMANDS_PER_REQUEST_MAX)
            && self.view().is_ok_and(|view| is_admitted(&view, &node))
            && peers_state.subleases.lock().grant(session, index, until, now);
        let (sublease, is_healthy) = (is_granted.then(|| until - received), self.is_healthy(peers_state));
        match self.read_feed(&peers_state.db, position, index).await {
            Ok(feed) => PeerAnswer::Followed(Box::new(Followed { feed, index, sublease, is_healthy })),
            Err(error) => PeerAnswer::Failed(error.to_string()),
        }
    }

    fn is_healthy(&self, peers_state: &PeersState) -> bool {
        self.lease().holds(runtime::now() + LEASE_LEFT_MIN) && !peers_state.stopping.load(Ordering::Relaxed)
    }

    /// Forgets a session whose cache node has a longer sublease from another gateway.
    pub(crate) fn answer_unfollow(&self, session: u64) -> PeerAnswer {
        self.peers_state().inspect(|peers_state| peers_state.subleases.lock().release(session));
        PeerAnswer::Done
    }

    pub(crate) fn cache_report(&self, peers_state: &PeersState) -> CacheReport {
        let applied = self.applied_by_caches();
        CacheReport { applied, ..peers_state.subleases.lock().report(runtime::now()) }
    }

    /// See [`CacheReport::applied`]. After a restart the holders are unknown, until their subleases must have ended.
    fn applied_by_caches(&self) -> Option<u64> {
        let peers_state =
            self.peers_state().filter(|state| state.may_sublease() && !injected(Bug::SubleasesIgnored))?;
        let has_unknown = runtime::now() < peers_state.old_subleases_end
            && !injected(Bug::OldSubleasesForgotten)
            && self.view().is_ok_and(|view| view.smap.gateways.values().any(Node::is_cache));
        if has_unknown { Some(0) } else { peers_state.subleases.lock().applied(runtime::now()) }
    }

    /// Waits until every holder of a sublease has applied `index`, which this process must have applied.
    pub(crate) async fn await_caches(&self, index: u64) {
        while self.applied_by_caches().is_some_and(|applied| applied < index) {
            runtime::sleep(LOOK).await;
        }
    }
}
