//! The leader admits processes in batches: one log entry adds the learners, and another one changes the map.
//!
//! A new process first follows the log as a learner. It goes on the map once it has every acknowledged change, because
//! from then on it owns names and serves them at once. If a step fails, the next keepalive repeats it.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::ChangeMembers;
use weir_cluster::{ClusterView, Node, NodeFlags};
use weir_types::limits::ADMISSIONS_MAX;

use super::PeersState;
use crate::ControlError;
use crate::raft::admission::{Admission, asks_to_cache};
use crate::raft::command::Command;
use crate::raft::node::{RaftNode, agreement};
use crate::raft::types::Peer;
use crate::runtime::{self, Bug, injected};

/// The pause after a batch, for each Raft member. Every member gets each entry, so larger clusters collect larger batches.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(5);
/// The longest such pause.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A process that waits for the next batch.
pub(super) struct Applicant {
    pub(super) admission: Admission,
    /// The term in which the leader has judged it.
    pub(super) term: u64,
    /// Whether it is to become a Raft member.
    pub(super) needs_log: bool,
    /// Whether it is to go on the map.
    pub(super) is_ready: bool,
}

impl PeersState {
    /// Queues a process, unless its admission is in progress or the next batch is full.
    pub(super) fn enqueue(&self, applicant: Applicant) {
        let Some(main) = applicant.admission.nodes.first() else { return };
        let mut queue = self.applicants.lock();
        // Cache nodes leave room for targets, whose keys may be unavailable until they return.
        let max = if asks_to_cache(main) { ADMISSIONS_MAX * 3 / 4 } else { ADMISSIONS_MAX };
        if (applicant.needs_log || applicant.is_ready)
            && queue.len() < max
            && self.admitting.lock().insert(main.id.to_string())
        {
            queue.push(applicant);
            self.has_applicants.notify_one();
        }
    }
}

impl RaftNode {
    /// Admits the queued processes, one batch at a time.
    pub(crate) async fn admit_forever(self) {
        let Some(peers_state) = self.peers_state() else { return };
        loop {
            peers_state.has_applicants.notified().await;
            let batch = std::mem::take(&mut *peers_state.applicants.lock());
            let term = self.term_led();
            let current = Vec::from_iter(batch.iter().filter(|one| Some(one.term) == term));
            if let Some(Err(error)) = self.during_term(self.admit(&current)).await {
                tracing::warn!("cannot admit {} nodes yet: {error}", batch.len());
            }
            for main in batch.iter().filter_map(|one| one.admission.nodes.first()) {
                peers_state.admitting.lock().remove(main.id.as_str());
            }
            let members = self.raft().metrics().borrow().membership_config.nodes().count();
            runtime::sleep((PAUSE_PER_MEMBER * members as u32).min(PAUSE_MAX)).await;
        }
    }

    async fn admit(&self, batch: &[&Applicant]) -> Result<(), ControlError> {
        let ready = Vec::from_iter(batch.iter().filter(|one| one.is_ready).map(|one| one.admission.clone()));
        let learners = Vec::from_iter(
            batch.iter().filter(|one| one.needs_log).filter_map(|one| one.admission.nodes.first()),
        );
        let mapped = self.put_on_map(ready).await;
        mapped.and(self.add_learners(&learners).await)
    }

    async fn put_on_map(&self, batch: Vec<Admission>) -> Result<(), ControlError> {
        let view = self.view()?;
        batch.iter().for_each(|admission| note_successors(&view, &admission.nodes));
        if !batch.is_empty() {
            self.write(Command::Join(batch)).await?;
        }
        Ok(())
    }

    /// Updates a node that is on the map, and clears its away flag. Fails if the node has been removed.
    ///
    /// The view does not show a removal that waits in the log, and [`Command::Admit`] would put the node back with its
    /// old objects. So an empty change of its flags goes first, which is refused after a removal.
    pub(super) async fn admit_again(&self, node: &Node) -> Result<(), ControlError> {
        let Some(peers_state) = self.peers_state() else { return Ok(()) };
        let _alone = peers_state.removing.lock().await;
        let (term, none) = (self.term_led(), NodeFlags::default());
        if !injected(Bug::ReturnAfterRemoval) {
            self.write(Command::SetFlags { node: node.id.clone(), set: none, clear: none }).await?;
        }
        if self.term_led() != term {
            return Err(ControlError::NoAgreement("another gateway became the leader meanwhile".into()));
        }
        self.write(Command::Admit(Box::new(node.clone()))).await.map(drop)
    }

    /// Makes processes Raft members, unless the members are being changed. Raft allows one change at a time.
    async fn add_learners(&self, mains: &[&Node]) -> Result<(), ControlError> {
        let alone = self.peers_state().and_then(|state| state.changing_members.try_lock().ok());
        if mains.is_empty() || alone.is_none() {
            return Ok(());
        }
        let peer = |main: &Node| Peer { node: main.id.to_string(), endpoint: main.intra_control.authority() };
        let peers = BTreeMap::from_iter(mains.iter().map(|main| (main.id.digest(), peer(main))));
        self.raft().change_membership(ChangeMembers::AddNodes(peers), true).await.map(drop).map_err(agreement)
    }
}

/// Warns if a new node has the address of a node on the map, and says what to do. Either an operator emptied
/// the state directory, or the address was given to another node.
fn note_successors(view: &ClusterView, nodes: &[Node]) {
    for new in nodes.iter().filter(|new| view.smap.node(new.id.as_str()).is_none()) {
        let all = view.smap.gateways.values().chain(view.smap.targets.values());
        for old in all
            .filter(|old| !old.is_cache() && old.role == new.role && old.intra_control == new.intra_control)
        {
            tracing::warn!(
                "{} joins at {}, the address of {}. If the state directory of {} is lost, remove that node: \
                 weir cluster remove --lost {}",
                new.id,
                new.intra_control.authority(),
                old.id,
                old.id,
                old.id,
            );
        }
    }
}
