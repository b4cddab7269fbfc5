//! Keeps a gateway whose state is an old copy from leading. Raft assumes that no voter forgets entries, so it would
//! let such a gateway write a second history under the log IDs of the first.
//!
//! | step | effect |
//! |---|---|
//! | a voter that starts while no other voter answers takes the time as its term | its entries get IDs that no earlier run has used |
//! | each process compares the IDs that a leader sends with its last applied entry | it refuses entries of another history |
//! | a leader that is refused records that, and stops | it does not start again before a restore |
//! | a salvaged gateway holds no election at first | the restored gateway reaches it before it can lead with its old state |

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use openraft::{EntryPayload, Membership};
use redb::ReadableTable;
use weir_work::Backend;

use super::db::{self, Db, DbError, LOG, key};
use super::node::{RaftNode, state_error};
use super::recovery::{PROCEDURE, above};
use super::types::{LogId, Peer, RaftId, SnapshotMeta, Vote};
use crate::peers::{Network, PeerCall};
use crate::{ControlError, Identity, MemberConfig, members, runtime};

/// How long a salvaged gateway holds no election. The restored gateway calls it twice a second. The wait ends, because
/// the operator may start the salvaged nodes without a restore.
const RESTORE_WAIT: Duration = Duration::from_secs(8);
/// Pause between two syncs of the ID of the last committed entry.
const SYNC_PAUSE: Duration = Duration::from_millis(500);

/// Whether no log can have both entries. In one log, the IDs grow with the index.
pub(super) fn contradict(one: LogId, other: LogId) -> bool {
    match one.index.cmp(&other.index) {
        Ordering::Equal => one != other,
        order => one.cmp(&other) != order,
    }
}

/// Raises the stored term to the time, if this process votes and no other voter runs. Call this before Raft starts.
/// Raft allows a higher term at any moment; it costs an election.
pub async fn begin_term(
    db: &Db,
    identity: &Identity,
    config: &MemberConfig,
    network: Option<&dyn Network>,
) -> Result<(), ControlError> {
    let failed = |e: DbError| state_error(config, &e);
    let Some(network) = network.filter(|_| config.roles.may_vote()) else { return Ok(()) };
    let (me, membership) = (identity.gateway.digest(), stored_membership(db).map_err(failed)?);
    if !membership.voter_ids().any(|id| id == me) {
        return Ok(());
    }
    let others = membership.voter_ids().filter(|id| *id != me).filter_map(|id| membership.get_node(&id));
    let others: Vec<&String> = others.map(|peer| &peer.endpoint).collect();
    if members::any_answers(network, &others).await {
        return Ok(());
    }
    let vote = db.value_now::<Vote>(key::VOTE).map_err(failed)?.unwrap_or_default();
    db.put_now(key::VOTE, &Vote::new(above(vote.leader_id.term, crate::runtime::now_ns()), me))
        .map_err(failed)
}

pub(super) fn stored_membership(db: &Db) -> Result<Membership<RaftId, Peer>, DbError> {
    db.read_now(|tx| {
        for row in tx.open_table(LOG)?.iter()?.rev() {
            let (index, bytes) = row?;
            let entry = db::decode_entry(index.value(), bytes.value())?;
            if let EntryPayload::Membership(membership) = entry.payload {
                return Ok(membership);
            }
        }
        let meta = db::value::<SnapshotMeta>(tx, key::SNAPSHOT_META)?;
        Ok(meta.map(|meta| meta.last_membership.membership().clone()).unwrap_or_default())
    })
}

/// Records that `peer` has refused the entries of this leader's `term`. Returns the message for the operator.
pub(super) async fn note_outdated(db: &Db, term: u64, peer: &Peer, why: &str) -> String {
    let message = format!(
        "this gateway's state is an old copy: {} at {} {why}. Keep the directories and disks of all nodes, and \
         {PROCEDURE}",
        peer.node, peer.endpoint
    );
    let stored = message.clone();
    let noted = db.write(move |tx| {
        db::put(tx, key::OUTDATED, &stored)?;
        db::put(tx, key::FORKED, &term)
    });
    if let Err(error) = noted.await {
        tracing::error!("cannot record that the state is an old copy: {error}");
    }
    message
}

impl RaftNode {
    /// The reason to refuse a leader's entries or snapshot, if they do not continue this process's history.
    pub fn other_history(&self, call: &PeerCall) -> Option<String> {
        let (vote, ids): (Vote, Vec<LogId>) = match call {
            PeerCall::Append(rpc) => {
                (rpc.vote, rpc.prev_log_id.into_iter().chain(rpc.entries.iter().map(|e| e.log_id)).collect())
            }
            PeerCall::Snapshot(rpc) => (rpc.vote, rpc.meta.last_log_id.into_iter().collect()),
            _ => return None,
        };
        let metrics = self.raft().metrics();
        let own = metrics.borrow();
        // A former leader may lack committed entries, and Raft tells it so. Every later leader must have them all.
        let applied = own.last_applied.filter(|_| vote >= own.vote)?;
        let is_other = ids.into_iter().any(|id| contradict(id, applied));
        is_other.then(|| format!("has changes up to entry {} that the gateway lacks", applied.index))
    }

    /// Starts the tasks that keep an old copy of the state from replacing a newer one.
    pub fn guard_state(&self, backend: Arc<dyn Backend>) {
        runtime::spawn(self.clone().stop_if_outdated(backend));
        runtime::spawn(self.clone().await_restored_leader());
        runtime::spawn(self.clone().sync_commits_forever());
    }

    /// Lets a salvaged process stand for election again after `RESTORE_WAIT`.
    async fn await_restored_leader(self) {
        let Some(peers_state) = self.peers_state().filter(|_| self.is_salvaged) else { return };
        runtime::sleep(RESTORE_WAIT).await;
        peers_state.awaits_restore.store(false, std::sync::atomic::Ordering::Relaxed);
        if let Err(error) = peers_state.db.write(|tx| db::put(tx, key::SALVAGED, &false)).await {
            tracing::warn!("the next start waits for a restored gateway again: {error}");
        }
    }

    /// Makes the ID of the last committed entry durable soon after each change. Otherwise a crash would leave the last
    /// entry as uncommitted, and a gateway with an old copy could replace it unnoticed.
    async fn sync_commits_forever(self) {
        let Some(peers_state) = self.peers_state() else { return };
        let mut synced = 0;
        loop {
            runtime::sleep(SYNC_PAUSE).await;
            // On a slow disk, another sync beside those of the log would halve its speed.
            if self.vitals().is_writing() {
                continue;
            }
            let applied = self.progress().applied;
            // A durable transaction also syncs the lazy ones before it. After a failure the next round tries again.
            if applied != synced && peers_state.db.write(|_| Ok(())).await.is_ok() {
                synced = applied;
            }
        }
    }

    /// Stops this process once another one has refused its entries.
    async fn stop_if_outdated(self, backend: Arc<dyn Backend>) {
        let Some(mut outdated) = self.peers_state().map(|state| state.outdated.subscribe()) else { return };
        let Ok(Some(why)) = outdated.wait_for(Option::is_some).await.map(|why| why.clone()) else { return };
        tracing::error!("{why}");
        backend.request_stop();
        self.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;

    #[test]
    fn entries_of_two_histories_are_told_apart() {
        let id = |(term, index)| LogId::new(CommittedLeaderId::new(term, 1), index);
        let check = |other, want| {
            assert_eq!(contradict(id((5, 10)), id(other)), want, "{other:?}");
            assert_eq!(contradict(id(other), id((5, 10))), want, "{other:?}");
        };
        [(4, 9), (5, 9), (5, 10), (5, 11), (6, 11)].into_iter().for_each(|other| check(other, false));
        [(6, 9), (6, 10), (4, 10), (4, 11)].into_iter().for_each(|other| check(other, true));
    }
}
