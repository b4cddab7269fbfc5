//! Sends keepalives to the leader, and extends this process's lease by the answers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_types::limits::KEEPALIVE_MILLIS;

use super::PeersState;
use super::monitor::PROBE_AFTER;
use super::process::processes;
use crate::peers::{Keepalive, KeepaliveAnswer, NOT_KNOWN, PeerAnswer, PeerCall, PeerError, Report};
use crate::raft::node::RaftNode;
use crate::raft::pure_cache;
use crate::runtime::{self, Bug, injected};
use crate::{ControlError, PROCEDURE};

/// Interval between two keepalives.
const KEEPALIVE: Duration = Duration::from_millis(KEEPALIVE_MILLIS);
/// Interval between two keepalives while this process has no lease.
pub(super) const EAGER: Duration = Duration::from_millis(20);
/// How long the leader may take to answer a keepalive.
const ANSWER_MAX: Duration = Duration::from_millis(1000);
/// How long startup waits for a lease if this process has earlier state. After that it continues without a
/// lease.
const START_MAX: Duration = Duration::from_secs(10);
/// How long startup waits for a lease if this process has no earlier state. After that it fails.
const FIRST_START_MAX: Duration = Duration::from_secs(60);

impl RaftNode {
    /// Sends keepalives for as long as the process runs.
    pub(crate) async fn keep_forever(self) {
        let Some(peers_state) = self.peers_state().cloned() else { return };
        let (mut at, mut leader) = (0, None);
        loop {
            let has_lease = self.lease().holds(runtime::now());
            // A lagging process may be without a lease for hours.
            let is_lagging = self.view().is_ok_and(|view| view.health.is_lagging());
            let unleased = if is_lagging { KEEPALIVE / 4 } else { EAGER };
            runtime::sleep(if has_lease { KEEPALIVE } else { unleased }).await;
            if self.stopped().is_some() {
                return;
            }
            if self.leads() {
                continue;
            }
            let known = self.vitals().ballot.lock().leader();
            if std::mem::replace(&mut leader, known) != known {
                at = 0;
            }
            self.say_hello(&peers_state, &mut at).await;
        }
    }

    /// Sends one keepalive to the leader. While the leader is unknown or does not answer, tries the other
    /// nodes in turn; `at` counts the failed attempts.
    pub(super) async fn say_hello(&self, peers_state: &PeersState, at: &mut usize) {
        let (endpoint, to) = match self.leader() {
            Some(leader) if at.is_multiple_of(2) => leader,
            _ => {
                let others = self.others(peers_state);
                // After a failure, every second attempt goes to the leader.
                let Some(next) = others.get(*at / 2 % others.len().max(1)) else { return };
                next.clone()
            }
        };
        let hello = Keepalive {
            nodes: peers_state.nodes.clone(),
            fresh: peers_state.fresh.load(Ordering::Relaxed),
            applied: self.progress().applied,
            run_id: peers_state.run_id,
            nonce: *peers_state.nonce.lock(),
            report: self.report(peers_state),
        };
        let call = match peers_state.announcing.load(Ordering::Relaxed) {
            true => PeerCall::Stopping(Box::new(hello)),
            false => PeerCall::Keepalive(Box::new(hello)),
        };
        let asked = runtime::now();
        match peers_state.peers.call(&endpoint, &to, &call, ANSWER_MAX).await {
            Ok(PeerAnswer::Keepalive(KeepaliveAnswer::Lease { millis })) => {
                // Record the membership before the lease takes effect. A process that has had a lease may own
                // objects, so it must not be admitted as a new process after it was removed from the map.
                if !self.note_membership(peers_state).await {
                    return;
                }
                let from = if injected(Bug::LeaseFromAnswer) { runtime::now() } else { asked };
                self.lease().extend(runtime::now(), from + Duration::from_millis(millis));
                self.note_lagging(false);
                *peers_state.refused.lock() = None;
                peers_state.lent.notify_waiters();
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
            Ok(_) | Err(_) => *at += 1,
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

    fn refused(&self, peers_state: &PeersState, why: &str) {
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

    /// Endpoints and IDs of all processes that may know the leader.
    fn others(&self, peers_state: &PeersState) -> Vec<(String, String)> {
        let mapped = self.view().map(|view| processes(&view.smap)).unwrap_or_default();
        let own = |id: &str| peers_state.nodes.iter().any(|n| n.id.as_str() == id);
        let mapped =
            mapped.into_iter().filter(|p| !own(p.id.as_str())).map(|p| (p.endpoint, p.id.to_string()));
        let seeds = peers_state.seeds.iter().map(|seed| (seed.clone(), NOT_KNOWN.to_owned()));
        mapped.chain(seeds).collect()
    }

    /// Waits for the first lease. A process with earlier state continues without one after [`START_MAX`]: it
    /// serves its data, reports that the data may be stale, and refuses changes.
    pub(crate) async fn meet(&self, peers_state: &PeersState) -> Result<(), ControlError> {
        let begin = runtime::now();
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
            if runtime::since(begin) > START_MAX && self.is_on_map(peers_state) {
                tracing::warn!("no quorum of gateways: this node serves its objects read-only");
                break;
            }
            if runtime::since(begin) > FIRST_START_MAX {
                return Err(ControlError::NoAgreement("no leader was found".into()));
            }
            // The wait ends early when a lease arrives.
            let _ = runtime::timeout(EAGER, lent).await;
        }
        // A leader of an earlier release admits any target.
        let view = self.view()?;
        let admitted = peers_state.nodes.iter().try_for_each(|node| pure_cache::admit(&view, node));
        admitted.map_err(ControlError::NotTaken)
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

    fn is_on_map(&self, peers_state: &PeersState) -> bool {
        self.view()
            .is_ok_and(|view| peers_state.nodes.iter().any(|n| view.smap.node(n.id.as_str()).is_some()))
    }
}
