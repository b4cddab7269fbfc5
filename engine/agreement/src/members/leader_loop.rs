//! The leader's periodic work: it updates the primary on the map, marks silent and faulty nodes, and chooses the
//! voters.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use std::time::Instant;

use futures_util::future::join_all;
use openraft::{ChangeMembers, ServerState};
use weir_cluster::{ClusterView, Fault};

use super::PeersState;
use super::keepalive_server::is_on;
use super::leader_state::LeaderState;
use super::monitor::Mark;
use super::process::{self, Process, processes_with, voters};
use crate::ControlError;
use crate::raft::command::Command;
use crate::raft::node::RaftNode;
use crate::raft::types::{Peer, RaftId};
use crate::runtime::{self, Bug, injected};

/// Pause between two checks of the other processes.
const TEND: Duration = Duration::from_millis(100);
/// How long a change that the leader makes by itself may take.
const CHANGE_MAX: Duration = Duration::from_secs(3);

impl RaftNode {
    /// Whether this process leads, as far as it knows. Also creates its table of the other processes when a
    /// term begins, and drops the table when the leadership ends.
    pub fn leads(&self) -> bool {
        let Some(peers_state) = self.peers_state() else { return self.term_led().is_some() };
        // Workers ask too. A term that was read before the lock could drop the table of a later term.
        let mut leading = peers_state.leading.lock();
        match self.term_led() {
            None => *leading = None,
            Some(term) if leading.as_ref().is_none_or(|l| l.term != term) => {
                let new = leading.insert(LeaderState::new(term, self.progress().last_log, runtime::now()));
                new.monitor.predecessor = self.vitals().ballot.lock().followed.take();
            }
            Some(_) => {}
        }
        leading.is_some()
    }

    /// Whether this process leads and no other process can lead at this moment.
    pub fn surely_leads(&self) -> bool {
        let Some(peers_state) = self.peers_state() else { return self.term_led().is_some() };
        self.leads() && peers_state.leading.lock().as_ref().is_some_and(|l| l.is_sure(runtime::now()))
    }

    /// The result of [`Self::surely_leads`] at `now`, without its side effects.
    pub fn would_lead(&self, now: Instant) -> bool {
        let term = self.term_led();
        let Some(peers_state) = self.peers_state() else { return term.is_some() };
        let leading = peers_state.leading.lock();
        leading.as_ref().is_some_and(|l| Some(l.term) == term && l.is_sure(now))
    }

    /// The term in which this process leads; `None` if it does not lead.
    pub(super) fn term_led(&self) -> Option<u64> {
        let (runs, metrics) = (self.stopped().is_none(), self.raft().metrics());
        let m = metrics.borrow();
        let leads = runs && m.state == ServerState::Leader && m.current_leader == Some(m.id);
        // Raft does not learn of a successor while its disk hangs.
        (leads && self.vitals().ballot.lock().vote <= m.vote).then_some(m.current_term)
    }

    /// While this process leads: keeps the primary, the away flags and the set of voters up to date.
    pub(crate) async fn tend_forever(self) {
        let Some(peers_state) = self.peers_state().cloned() else { return };
        while !self.follows_gateway() {
            runtime::sleep(TEND).await;
            // A new entry would delay the election of a successor.
            if self.surely_leads() && peers_state.leading.lock().as_ref().is_some_and(|l| !l.handing_over) {
                self.tend(&peers_state).await;
            }
        }
    }

    async fn tend(&self, peers_state: &PeersState) {
        let (Ok(view), Some(me)) = (self.view(), peers_state.nodes.first()) else { return };
        if let Some(migration) = self.migration() {
            return self.change(migration).await;
        }
        let all = self.lease_candidates(&view);
        let is_new_primary = view.smap.primary != me.id && view.smap.gateways.contains_key(&me.id);
        if is_new_primary && !self.would_delay_failover(peers_state) {
            self.change(Command::SetPrimary { gateway: me.id.clone() }).await;
        }
        // The leader sends no keepalives, so it corrects its own entries. It may have been marked away before
        // it was elected, or its address may have changed.
        let known = peers_state.nodes.iter().filter(|n| view.smap.node(n.id.as_str()).is_some());
        for node in known.filter(|n| !is_on(&view, n)) {
            in_time(self.admit_again(node)).await;
        }
        let others: Vec<Process> = all.into_iter().filter(|p| p.id != me.id).collect();
        let marks = {
            let mut leading = peers_state.leading.lock();
            let Some(leading) = leading.as_mut() else { return };
            let (Ok(view), now) = (self.view(), runtime::now()) else { return };
            leading.keep_only(&others, now);
            leading.marks(&view, self.raft_id(), now, self.vitals().awake())
        };
        self.commit_marks(peers_state, marks).await;
        // The failover goes first, because requests wait for it.
        let Ok(view) = self.view() else { return };
        self.tend_replicas(peers_state, &view, &others).await;
        let Ok(view) = self.view() else { return };
        self.end_restarts(&view).await;
        self.tend_caches(peers_state, &view).await;
        self.arrange_votes(peers_state);
        self.tend_moves(&view).await;
    }

    /// Waits for the marks until the term ends. After a timeout, the next round would judge the cap without them.
    async fn commit_marks(&self, peers_state: &PeersState, marks: Vec<Mark>) {
        marks.iter().for_each(log_mark);
        let commands = marks.into_iter().flat_map(|mark| mark.commands);
        let writes: Vec<_> = commands.map(|command| self.write(command)).collect();
        let Some(results) = self.during_term(join_all(writes)).await else { return };
        let last = results.iter().flatten().map(|applied| applied.index).max();
        let index = last.unwrap_or_else(|| self.progress().last_log);
        if let Some(leading) = peers_state.leading.lock().as_mut() {
            leading.note_marked(index);
        }
        let errors = results.into_iter().filter_map(Result::err);
        errors.for_each(|error| tracing::warn!("the map is not changed: {error}"));
    }

    /// Runs `work` until this leader's term ends. Raft may never answer the writes of a deposed leader.
    pub(super) async fn during_term<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (term, mut work) = (self.term_led()?, pin!(work));
        while self.term_led() == Some(term) {
            if let Ok(output) = runtime::timeout(TEND, &mut work).await {
                return Some(output);
            }
        }
        None
    }

    /// The processes that may hold a lease of a leader. After a migration, a cache node stays a Raft member until
    /// its last such lease has ended.
    pub(super) fn lease_candidates(&self, view: &ClusterView) -> Vec<Process> {
        let stored = self.raft().metrics().borrow().membership_config.clone();
        processes_with(&view.smap, |cache| stored.membership().get_node(&cache.id.digest()).is_some())
    }

    /// Makes a change on the leader's own initiative. If the change fails, the next round tries again.
    pub(super) async fn change(&self, command: Command) {
        in_time(self.write(command)).await;
    }

    /// Corrects the set of voters, and removes Raft members that are not on the map. Runs in the background,
    /// because joint consensus waits for other processes.
    fn arrange_votes(&self, peers_state: &PeersState) {
        let (now, members) = self.membership();
        let Ok(view) = self.view() else { return };
        let domains =
            peers_state.leading.lock().as_ref().and_then(|leading| leading.monitor.domains(&view.smap));
        let Some(domains) = domains else { return };
        let wanted = voters(&view.smap, &domains, &now, self.raft_id());
        let all = BTreeSet::from_iter(process::members(&view).iter().map(Process::raft_id));
        let stays = |id: RaftId, Peer { node, .. }: &Peer| {
            all.contains(&id)
                || peers_state.leading.lock().as_ref().is_none_or(|leading| {
                    leading.is_joining(node)
                        || view.smap.node(node).is_some() && runtime::now() < leading.lent_until(node)
                })
        };
        let gone: BTreeSet<RaftId> =
            members.iter().filter(|(id, peer)| !stays(**id, peer)).map(|(id, _)| *id).collect();
        // A voter must be a Raft member first.
        let ready = wanted.iter().all(|id| members.contains_key(id));
        // A change has two steps, and a timeout or an election may end it after the first. Until the second, every
        // commit needs a majority of the old voters too, which may be a single gateway.
        let is_half_done = self.is_joint() && !injected(Bug::JointForEver);
        let change: ChangeMembers<RaftId, _> = if (wanted != now || is_half_done) && ready {
            ChangeMembers::ReplaceAllVoters(wanted)
        } else if let Some(gone) = Some(gone).filter(|g| !g.is_empty() && g.is_disjoint(&now)) {
            ChangeMembers::RemoveNodes(gone)
        } else {
            return;
        };
        let Ok(alone) = peers_state.changing_members.clone().try_lock_owned() else { return };
        let node = self.clone();
        runtime::spawn(async move {
            let changed = runtime::timeout(CHANGE_MAX, node.raft().change_membership(change, true)).await;
            if let Ok(Err(e)) = changed {
                tracing::warn!("voters are not changed: {e}");
            }
            drop(alone);
        });
    }

    /// Whether a change of the voters is half done: the old and the new set both count.
    pub fn is_joint(&self) -> bool {
        self.raft().metrics().borrow().membership_config.membership().get_joint_config().len() > 1
    }

    /// The voters, and all members.
    pub(super) fn membership(&self) -> (BTreeSet<RaftId>, BTreeMap<RaftId, crate::raft::types::Peer>) {
        let metrics = self.raft().metrics();
        let m = metrics.borrow();
        let membership = m.membership_config.membership();
        (membership.voter_ids().collect(), membership.nodes().map(|(id, n)| (*id, n.clone())).collect())
    }

    /// Endpoint and ID of the leader, as far as this process knows. `None` if this process leads.
    pub fn leader(&self) -> Option<(String, String)> {
        let leader = self.vitals().ballot.lock().leader()?;
        if leader == self.raft_id() {
            return None;
        }
        let member = self.raft().metrics().borrow().membership_config.membership().get_node(&leader).cloned();
        let mapped = self.view().ok().and_then(|view| {
            let node = match &member {
                Some(peer) => view.smap.node(&peer.node),
                None => view.smap.gateways.values().find(|node| node.id.digest() == leader),
            };
            node.map(|node| (node.intra_control.authority(), node.id.to_string()))
        });
        mapped.or(member.map(|peer| (peer.endpoint, peer.node)))
    }
}

fn log_mark(mark: &Mark) {
    let Process { id, endpoint, .. } = &mark.process;
    let what = match mark.fault {
        _ if mark.is_silent => return tracing::warn!("lost contact with {id} at {endpoint}: marked offline"),
        None => return tracing::info!("{id} at {endpoint} has recovered: back in service"),
        Some(Fault::Lagging) => "does not keep up with the Raft log: marked offline",
        Some(Fault::Unreachable) => "has broken data links: marked offline",
        Some(Fault::DiskStalled) => "has a disk that hangs: its replicas fail over",
        Some(Fault::DiskFull) => "has a full disk: its replicas fail over",
    };
    tracing::warn!("{id} at {endpoint} {what}");
}

/// Waits for a change that the leader makes by itself, and logs its failure.
async fn in_time<T>(change: impl Future<Output = Result<T, ControlError>>) {
    match runtime::timeout(CHANGE_MAX, change).await {
        Ok(Ok(_)) => {}
        Ok(Err(e)) => tracing::warn!("the map is not changed: {e}"),
        Err(_) => tracing::warn!("the map is not changed: no quorum"),
    }
}
