//! A cache node polls one gateway for the log and for its sublease, and moves on if that gateway fails.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use weir_cluster::{Node, hrw};

use super::{Follow, Followed};
use crate::members::PeersState;
use crate::members::backoff::{ANSWER_MAX, Backoff, KEEPALIVE, patience};
use crate::peers::{KeepaliveAnswer, NOT_KNOWN, PeerAnswer, PeerCall, PeerError};
use crate::raft::feed::Pieces;
use crate::raft::node::RaftNode;
use crate::runtime;

/// The gateways that a cache node tries before the leader and the seeds. This bounds its connections during an outage.
const CHOICES_MAX: usize = 8;
/// One of this many failures in a row is logged.
const FAILURES_PER_WARNING: usize = 25;

/// A cache node's time with one gateway.
#[derive(Default)]
struct Session {
    /// The gateway's endpoint and ID.
    gateway: (String, String),
    number: u64,
    /// The end of the last sublease.
    until: Option<Instant>,
    is_catching_up: bool,
    pieces: Pieces,
}

impl RaftNode {
    /// Whether this process is a cache node that follows a gateway.
    pub(crate) fn follows_gateway(&self) -> bool {
        self.peers_state().is_some_and(|state| state.is_cache())
    }

    /// The gateway that has last given this cache node a sublease. `None` for a Raft member.
    pub fn followed_gateway(&self) -> Option<Node> {
        let (view, followed) = (self.view().ok()?, self.peers_state()?.followed.lock().clone()?);
        let at_endpoint =
            || view.smap.gateways.values().find(|node| node.intra_control.authority() == followed.0);
        view.smap.node(&followed.1).or_else(at_endpoint).cloned()
    }

    /// Polls for as long as the process runs.
    pub(crate) async fn follow_forever(&self, peers_state: &PeersState) {
        let (mut session, mut former) = (Session::default(), Vec::new());
        let (mut choices, mut chosen_at) = (Vec::new(), None);
        let (mut backoff, mut failures) = (Backoff::default(), 0_usize);
        // Counted by gateway, so that the quick refusals during an election do not lengthen the wait for a dead one.
        let mut timeouts = BTreeMap::new();
        while self.stopped().is_none() {
            let version = self.view().map_or(0, |view| view.smap.version);
            // A map from the middle of the log may name gateways that are long gone.
            if !session.is_catching_up && chosen_at.replace(version) != Some(version) {
                choices = self.choose_gateways(peers_state);
            }
            let Some(gateway) = choices.first().cloned() else { return };
            if gateway != session.gateway {
                let number = u64::from_le_bytes(runtime::random());
                former
                    .push(std::mem::replace(&mut session, Session { gateway, number, ..Session::default() }));
            }
            let timed_out = timeouts.remove(&session.gateway.0).unwrap_or(0);
            let (asked, timeout) = (runtime::now(), KEEPALIVE + patience(timed_out / 2));
            let polled = self.poll(peers_state, &mut session, timeout).await;
            release(peers_state, &mut former, &session);
            let Err(why) = polled else {
                (backoff, failures, timeouts) = Default::default();
                continue;
            };
            if runtime::now() >= asked + ANSWER_MAX {
                timeouts.insert(session.gateway.0.clone(), timed_out + 1);
            }
            failures += 1;
            if failures.is_multiple_of(FAILURES_PER_WARNING) {
                tracing::warn!(
                    "no gateway gives this cache node a lease; the last, {}: {why}",
                    session.gateway.0
                );
            }
            choices.rotate_left(1);
            runtime::sleep(backoff.pause()).await;
        }
    }

    /// The endpoints and IDs to try, in order. Rendezvous hashing spreads the cache nodes, and moves few at a change.
    fn choose_gateways(&self, peers_state: &PeersState) -> Vec<(String, String)> {
        let mut choices = Vec::new();
        if let Ok(view) = self.view() {
            let is_fit = |node: &&Node| !node.is_cache() && node.is_here() && node.id != view.smap.primary;
            let fit = view.smap.gateways.values().filter(is_fit).map(|node| (node.id.digest(), node));
            let ranked =
                hrw::pick_many(fit, self.raft_id(), CHOICES_MAX).into_iter().chain(view.smap.primary_node());
            choices.extend(ranked.map(|node| (node.intra_control.authority(), node.id.to_string())));
        }
        let seeds = peers_state
            .seeds
            .iter()
            .map(|seed| (hrw::digest(seed.as_bytes()), (seed.clone(), NOT_KNOWN.into())));
        choices.extend(hrw::pick_many(seeds, self.raft_id(), usize::MAX));
        choices
    }

    /// Sends one request and applies the response. Fails with the reason to try another gateway.
    async fn poll(
        &self,
        peers_state: &PeersState,
        session: &mut Session,
        timeout: Duration,
    ) -> Result<(), String> {
        let node = peers_state.nodes.first().ok_or("this process has no node")?.clone();
        let (position, asked, key) =
            (self.position(&session.pieces), runtime::now(), *peers_state.key.lock());
        // A node that an operator has just removed gets the rest of its sublease to stop.
        let may_join = self.is_on_map(peers_state) || !self.lease().holds(asked);
        let call =
            PeerCall::Follow(Box::new(Follow { node, key, session: session.number, position, may_join }));
        let (endpoint, id) = &session.gateway;
        let answer = peers_state.peers.call(endpoint, id, &call, timeout).await;
        if answer.is_ok() {
            *peers_state.answered_at.lock() = runtime::now();
        }
        let refused = |why: String| {
            self.refused(peers_state, &why);
            Err(why)
        };
        let Followed { feed, index, sublease, is_healthy } = match answer {
            Ok(PeerAnswer::Followed(followed)) => *followed,
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Refused(why))) => return refused(why),
            Err(PeerError::Refused(why)) if id == NOT_KNOWN => return refused(why),
            Ok(PeerAnswer::Failed(why)) => return Err(why),
            Ok(other) => return Err(format!("unexpected response {other:?}")),
            Err(error) => return Err(error.to_string()),
        };
        self.apply_feed(position, feed, &mut session.pieces).await.map_err(|error| error.to_string())?;
        session.is_catching_up = self.progress().applied < index;
        if let Some(sublease) = sublease.filter(|_| !session.is_catching_up) {
            session.until = session.until.max(Some(asked + sublease));
            *peers_state.followed.lock() = Some(session.gateway.clone());
            self.take_lease(peers_state, asked + sublease).await;
        }
        if is_healthy { Ok(()) } else { Err("it has no contact with a quorum".into()) }
    }
}

/// Ends the former sessions whose subleases the current one covers. Otherwise changes would wait until they expire.
fn release(peers_state: &PeersState, former: &mut Vec<Session>, current: &Session) {
    former.retain(|old| old.until > Some(runtime::now()));
    for Session { gateway: (endpoint, id), number, .. } in
        former.extract_if(.., |old| old.until <= current.until)
    {
        let (peers, call) = (peers_state.peers.clone(), PeerCall::Unfollow { session: number });
        runtime::spawn(async move { drop(peers.call(&endpoint, &id, &call, ANSWER_MAX).await) });
    }
}
