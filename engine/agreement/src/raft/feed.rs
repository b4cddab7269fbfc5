//! Copies the committed log from a gateway to a cache node, which is no member of the Raft group.
//!
//! The cache node hands the entries to its own Raft instance as if a leader had sent them. That is safe because every
//! later leader has every committed entry. So it stores, applies and compacts them with the same code as a member.

use std::io::Cursor;

use openraft::raft::AppendEntriesRequest;
use openraft::{LogIdOptionExt, Snapshot};
use redb::ReadTransaction;
use serde::{Deserialize, Serialize};
use weir_types::limits::COMMANDS_PER_REQUEST_MAX;

use super::db::{self, Db, DbError, LOG, META, key};
use super::history::contradict;
use super::node::{RaftNode, SNAPSHOT_PIECE_BYTES, agreement};
use super::types::{Entry, LogId, SnapshotMeta, Vote};
use crate::ControlError;

/// The part of the log that a cache node needs next.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Feed {
    /// The entries after its last one. There may be none.
    Entries(Vec<Entry>),
    /// A piece of a snapshot, because the gateway has purged those entries.
    Piece {
        meta: SnapshotMeta,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
        is_last: bool,
    },
    /// The cache node has applied an entry that is not in the gateway's history.
    Diverged,
}

/// How much of the log a cache node has.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) applied: Option<LogId>,
    /// The last entry of the snapshot that it is receiving.
    snapshot: Option<LogId>,
    /// The bytes of that snapshot that it has.
    received: usize,
}

/// The pieces of a snapshot that a cache node has received from one gateway.
#[derive(Default)]
pub(crate) struct Pieces {
    snapshot: Option<LogId>,
    bytes: Vec<u8>,
}

fn read(tx: &ReadTransaction, at: Position, committed: u64) -> Result<Feed, DbError> {
    let (log, next) = (tx.open_table(LOG)?, at.applied.next_index());
    let entry = |index| -> Result<Option<Entry>, DbError> {
        log.get(index)?.map(|bytes| db::decode_entry(index, bytes.value())).transpose()
    };
    // Right after the gateway has installed a snapshot, its log ends earlier, perhaps with entries that never committed.
    if log.get(next)?.is_some() && log.get(committed)?.is_some() {
        if let Some(applied) = at.applied
            && entry(applied.index)?.is_some_and(|own| own.log_id != applied)
        {
            return Ok(Feed::Diverged);
        }
        let indexes = next..=committed.min(next + COMMANDS_PER_REQUEST_MAX - 1);
        return indexes
            .map_while(|index| entry(index).transpose())
            .collect::<Result<_, _>>()
            .map(Feed::Entries);
    }
    let meta =
        db::value::<SnapshotMeta>(tx, key::SNAPSHOT_META)?.filter(|meta| meta.last_log_id > at.applied);
    let Some((meta, whole)) = meta.zip(tx.open_table(META)?.get(key::SNAPSHOT)?) else {
        return Ok(Feed::Entries(Vec::new()));
    };
    let offset = if at.snapshot == meta.last_log_id { at.received } else { 0 };
    let rest = whole.value().get(offset..).unwrap_or_default();
    let bytes = rest[..rest.len().min(SNAPSHOT_PIECE_BYTES as usize)].to_vec();
    Ok(Feed::Piece { meta, is_last: bytes.len() == rest.len(), bytes })
}

impl RaftNode {
    /// The gateway's part: reads the log after `at`, at most up to the applied index `committed`.
    pub(crate) async fn read_feed(
        &self,
        db: &Db,
        at: Position,
        committed: u64,
    ) -> Result<Feed, ControlError> {
        let own = self.raft().metrics().borrow().last_applied;
        if own.zip(at.applied).is_some_and(|(own, other)| contradict(own, other)) {
            return Ok(Feed::Diverged);
        }
        if at.applied.index() >= Some(committed) {
            return Ok(Feed::Entries(Vec::new()));
        }
        db.read(move |tx| read(tx, at, committed)).await.map_err(agreement)
    }

    pub(crate) fn position(&self, pieces: &Pieces) -> Position {
        let applied = self.raft().metrics().borrow().last_applied;
        Position { applied, snapshot: pieces.snapshot, received: pieces.bytes.len() }
    }

    /// The cache node's part: stores and applies the response to a request from position `at`.
    pub(crate) async fn apply_feed(
        &self,
        at: Position,
        feed: Feed,
        pieces: &mut Pieces,
    ) -> Result<(), ControlError> {
        let last = match feed {
            Feed::Entries(entries) => {
                let Some(last) = entries.last().map(|entry| entry.log_id) else { return Ok(()) };
                let (vote, prev_log_id) = (self.vote_for(last), at.applied);
                let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit: Some(last) };
                self.raft().append_entries(request).await.map_err(agreement)?;
                last
            }
            Feed::Piece { meta, bytes, is_last } => {
                if std::mem::replace(&mut pieces.snapshot, meta.last_log_id) != meta.last_log_id {
                    pieces.bytes.clear();
                }
                pieces.bytes.extend(bytes);
                let Some(last) = meta.last_log_id.filter(|_| is_last) else { return Ok(()) };
                let whole = Snapshot { meta, snapshot: Box::new(Cursor::new(std::mem::take(pieces).bytes)) };
                self.raft().install_full_snapshot(self.vote_for(last), whole).await.map_err(agreement)?;
                last
            }
            Feed::Diverged => {
                return Err(agreement(
                    "this cache node has changes that the gateway lacks. If the gateway's state is right, empty this \
                     node's directory and disks",
                ));
            }
        };
        self.await_applied(last.index).await
    }

    /// The vote under which Raft accepts a committed entry. It also tells this process who leads.
    fn vote_for(&self, LogId { leader_id, .. }: LogId) -> Vote {
        let (known, of_entry) =
            (self.vitals().ballot.lock().vote, Vote::new_committed(leader_id.term, leader_id.node_id));
        if known > of_entry { known } else { of_entry }
    }
}

#[cfg(test)]
mod tests {
    use openraft::{CommittedLeaderId, EntryPayload};

    use super::*;

    #[test]
    fn a_gateway_sends_only_committed_entries_or_else_its_snapshot_in_pieces() {
        let id = |term, index| LogId::new(CommittedLeaderId::new(term, 1), index);
        let (db, piece) =
            (Db::over(redb::backends::InMemoryBackend::new()).unwrap(), SNAPSHOT_PIECE_BYTES as usize);
        let written = db.write_now(|tx| {
            for index in 10..50 {
                let entry = Entry { log_id: id(2, index), payload: EntryPayload::Blank };
                tx.open_table(LOG)?.insert(index, db::encode_entry(&entry)?.as_slice())?;
            }
            tx.open_table(META)?.insert(key::SNAPSHOT, vec![0; piece + 5].as_slice())?;
            db::put(
                tx,
                key::SNAPSHOT_META,
                &SnapshotMeta { last_log_id: Some(id(3, 60)), ..Default::default() },
            )
        });
        written.unwrap();
        let check = |applied, snapshot, committed, expected: &str| {
            let at = Position { applied: Some(applied), snapshot, received: piece };
            let got = match db.read_now(|tx| read(tx, at, committed)).unwrap() {
                Feed::Entries(entries) => format!("{} from {}", entries.len(), entries[0].log_id.index),
                Feed::Piece { bytes, is_last, .. } => format!("{} bytes, {is_last}", bytes.len()),
                Feed::Diverged => "diverged".into(),
            };
            assert_eq!(got, expected);
        };
        check(id(2, 9), None, 40, "16 from 10");
        check(id(2, 37), None, 40, "3 from 38");
        check(id(1, 37), None, 40, "diverged");
        check(id(2, 37), None, 60, "1048576 bytes, false");
        check(id(2, 8), Some(id(3, 60)), 60, "5 bytes, true");
        check(id(2, 8), Some(id(2, 20)), 60, "1048576 bytes, false");
    }
}
