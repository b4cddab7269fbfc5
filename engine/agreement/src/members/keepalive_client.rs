//! Sends keepalives to the leader, and extends this process's lease by the answers.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::PeersState;
use super::backoff::{ANSWER_MAX, Backoff, KEEPALIVE, patience};
use super::monitor::PROBE_AFTER;
use crate::peers::{Keepalive, KeepaliveAnswer, NOT_KNOWN, PeerAnswer, PeerCall, PeerError, Report};
use crate::raft::node::RaftNode;
use crate::runtime::{self, Bug, injected};
use crate::{ControlError, PROCEDURE};

/// How long startup waits for a lease if this process has earlier state. After that it continues without a
/// lease.
const START_MAX: Duration = Duration::from_secs(10);
/// How long startup waits for any response if this process has no earlier state. After that it fails.
const FIRST_START_MAX: Duration = Duration::from_secs(60);

impl RaftNode {
    /// Sends keepalives for as long as the process runs.
    pub(crate) async fn keep_forever(self) {
        let Some(peers_state) = self.peers_state().cloned() else { return };
        let (mut at, mut leader, mut backoff) = (0, None, Backoff::default());
        let mut pause = backoff.pause();
        while !self.follows_gateway() {
            let _ = runtime::timeout(pause, peers_state.has_new_leader.notified()).await;
            pause = KEEPALIVE;
            if self.stopped().is_some() {
                return;
            }
            // A leader that has restarted at a new address would never hear of its successor.
            if self.leads() && !self.has_moved(&peers_state) {
                continue;
            }
            let known = self.vitals().ballot.lock().leader();
            if std::mem::replace(&mut leader, known) != known {
                (at, backoff) = Default::default();
                *peers_state.redirect.lock() = None;
            }
            let before = self.lease().end();
            self.say_hello(&peers_state, &mut at).await;
            if self.lease().end() > before.max(runtime::now() + KEEPALIVE) {
                backoff = Backoff::default();
            } else {
                pause = backoff.pause();
            }
        }
        self.follow_forever(&peers_state).await;
    }

    /// Sends one keepalive to the leader. While the leader is unknown or does not answer, tries the other
    /// nodes in turn; `at` counts the failed attempts.
    pub(super) async fn say_hello(&self, peers_state: &PeersState, at: &mut usize) {
        let redirect = peers_state.redirect.lock().clone();
        // After a failure, every second attempt goes to the leader.
        let leader = redirect.or_else(|| self.leader().filter(|_| at.is_multiple_of(2)));
        let Some((endpoint, to)) = leader.or_else(|| self.other(peers_state, *at / 2)) else { return };
        let hello = Keepalive {
            nodes: peers_state.nodes.clone(),
            fresh: peers_state.fresh.load(Ordering::Relaxed),
            applied: self.progress().applied,
            run_id: peers_state.run_id,
            nonce: *peers_state.nonce.lock(),
            report: self.report(peers_state),
            key: *peers_state.key.lock(),
            caches: self.cache_report(peers_state),
        };
        let call = match peers_state.announcing.load(Ordering::Relaxed) {
            true => PeerCall::Stopping(Box::new(hello)),
            false => PeerCall::Keepalive(Box::new(hello)),
        };
        let asked = runtime::now();
        // On the map, a long wait for one lost response would count as silence.
        let within = if self.is_on_map(peers_state) { ANSWER_MAX } else { patience(*at / 2) };
        let answer = peers_state.peers.call(&endpoint, &to, &call, within).await;
        if answer.is_ok() {
            *peers_state.answered_at.lock() = runtime::now();
        }
        match answer {
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Lease { millis })) => {
                let from = if injected(Bug::LeaseFromAnswer) { runtime::now() } else { asked };
                self.take_lease(peers_state, from + Duration::from_millis(millis)).await;
            }
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Redirect(endpoint, id))) => {
                let named = Some((endpoint, id)).filter(|named| Some(named) != self.leader().as_ref());
                *peers_state.redirect.lock() = named;
                *at += 1;
            }
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Challenge { nonce })) => {
                *peers_state.nonce.lock() = Some(nonce)
            }
            // The leader knows this process, and needs a moment before it can grant a lease.
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Wait)) => {}
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Lagging)) => self.note_lagging(true),
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Refused(why))) => self.refused(peers_state, &why),
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Removed)) => {
                let why = format!(
                    "it was removed from the cluster, or the gateways have an old state. Keep its directory and disks, and \
                     {PROCEDURE}. With another directory and other disks it joins as a new node"
                );
                self.refused(peers_state, &why);
            }
            // Only a refusal by a seed counts. An address from the map may have passed to a process of
            // another cluster, whose refusal says nothing about this cluster.
            Err(PeerError::Refused(why)) if to == NOT_KNOWN => self.refused(peers_state, &why),
            Ok(_) | Err(_) => {
                *peers_state.redirect.lock() = None;
                *at += 1;
            }
        }
    }

    pub(super) async fn take_lease(&self, peers_state: &PeersState, until: Instant) {
        // Record the membership before the lease takes effect. A process that has had a lease may own
        // objects, so it must not be admitted as a new process after it was removed from the map.
        if self.note_membership(peers_state).await {
            self.lease().extend(runtime::now(), until);
            self.note_lagging(false);
            *peers_state.refused.lock() = None;
            peers_state.lent.notify_waiters();
        }
    }

    /// This process's account of its own health.
    pub(super) fn report(&self, peers_state: &PeersState) -> Report {
        let vitals = self.vitals();
        Report {
            symptoms: self.view().map(|view| (*view.health.symptoms()).clone()).unwrap_or_default(),
            is_stalled: vitals.is_stalled(),
            is_uncalled: vitals.awake().since(*vitals.called_at.lock()) >= PROBE_AFTER,
            domain: peers_state.domain.clone(),
        }
    }

    fn note_lagging(&self, is_lagging: bool) {
        let Ok(view) = self.view() else { return };
        if is_lagging && !view.health.is_lagging() {
            tracing::warn!(
                "the leader has taken this node out of service, because it does not keep up with the Raft log: \
                 check the disk of its state directory and its control port"
            );
        }
        view.health.set_lagging(is_lagging);
    }

    pub(super) fn refused(&self, peers_state: &PeersState, why: &str) {
        let mut refused = peers_state.refused.lock();
        if refused.as_deref() != Some(why) {
            tracing::error!("the cluster refuses this node: {why}");
            *refused = Some(why.to_owned());
        }
    }

    /// Records durably that this process has been on the map, and returns whether that is recorded. After that it
    /// is never admitted as a new process.
    async fn note_membership(&self, peers_state: &PeersState) -> bool {
        if !peers_state.fresh.load(Ordering::Relaxed) {
            return true;
        }
        let noted = peers_state.db.note_membership().await;
        match &noted {
            Ok(()) => peers_state.fresh.store(false, Ordering::Relaxed),
            Err(e) => tracing::error!("cannot record the membership: {e}"),
        }
        noted.is_ok()
    }

    /// Endpoint and ID of a process that may know the leader. The gateways and the seeds take turns.
    fn other(&self, peers_state: &PeersState, turn: usize) -> Option<(String, String)> {
        let view = self.view().ok();
        let gateways = Vec::from_iter(view.iter().flat_map(|view| {
            view.smap.gateways.values().filter(|node| !node.is_cache() && !view.me.is(node))
        }));
        let turn = turn.checked_rem(gateways.len() + peers_state.seeds.len())?;
        Some(match gateways.get(turn) {
            Some(node) => (node.intra_control.authority(), node.id.to_string()),
            None => (peers_state.seeds[turn - gateways.len()].clone(), NOT_KNOWN.to_owned()),
        })
    }

    /// Waits for the first lease. A process with earlier state continues without one after [`START_MAX`]: it
    /// serves its data, reports that the data may be stale, and refuses changes.
    pub(crate) async fn meet(&self, peers_state: &PeersState) -> Result<(), ControlError> {
        let (begin, mut backoff, mut warn_after) = (runtime::now(), Backoff::default(), START_MAX);
        loop {
            let lent = peers_state.lent.notified();
            if let Some(why) = peers_state.outdated.borrow().clone() {
                return Err(ControlError::NotTaken(why));
            }
            if self.lease().holds(runtime::now()) && self.is_on_map(peers_state) {
                break;
            }
            if let Some(why) = peers_state.refused.lock().clone() {
                return Err(ControlError::NotTaken(why));
            }
            if runtime::since(begin) > START_MAX && self.is_on_map(peers_state) && !peers_state.joins() {
                tracing::warn!("no quorum of gateways: this node serves its objects read-only");
                break;
            }
            if runtime::since(*peers_state.answered_at.lock()) > FIRST_START_MAX {
                return Err(ControlError::NoAgreement("no leader was found".into()));
            }
            if runtime::since(begin) > warn_after {
                warn_after *= 2;
                tracing::warn!(
                    "this node still waits for its admission: the leader is busy, has no quorum, or cannot reach this \
                     node's control port"
                );
            }
            // The wait ends early when a lease arrives.
            let _ = runtime::timeout(backoff.pause(), lent).await;
        }
        Ok(())
    }

    /// Asks the seeds whether they belong to the cluster that this process leads alone. Fails if a seed
    /// refuses, because two clusters must not take each other's place. A seed that does not answer does not
    /// count.
    pub(crate) async fn ask_seeds(&self, peers_state: &PeersState) -> Result<(), ControlError> {
        let own = peers_state.nodes.iter().map(|n| n.intra_control.authority()).next().unwrap_or_default();
        let asked = peers_state.seeds.iter().filter(|seed| **seed != own).map(|seed| async move {
            peers_state.peers.call(seed, NOT_KNOWN, &PeerCall::Who, ANSWER_MAX).await
        });
        for answer in futures_util::future::join_all(asked).await {
            if let Err(PeerError::Refused(why)) = answer {
                return Err(ControlError::NotTaken(why));
            }
        }
        Ok(())
    }

    /// Whether the map shows this process at another control address.
    fn has_moved(&self, peers_state: &PeersState) -> bool {
        let (Ok(view), Some(main)) = (self.view(), peers_state.nodes.first()) else { return false };
        view.smap.node(main.id.as_str()).is_some_and(|mapped| mapped.intra_control != main.intra_control)
    }

    pub(super) fn is_on_map(&self, peers_state: &PeersState) -> bool {
        self.view()
            .is_ok_and(|view| peers_state.nodes.iter().any(|n| view.smap.node(n.id.as_str()).is_some()))
    }
}
