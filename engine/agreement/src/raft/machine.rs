//! The state machine: applies committed entries in memory, publishes each new view, and keeps a snapshot in
//! redb.
//!
//! The state itself is not stored. After a restart it is the snapshot plus the log entries that follow it. A
//! snapshot is one redb transaction, and Raft purges only entries that a stored snapshot covers, so a crash
//! at any point loses nothing.
//!
//! Applying and encoding run on a worker: with thousands of buckets both take longer than Raft's thread may
//! wait.

use std::io::Cursor;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, StorageIOError};
use parking_lot::Mutex;
use weir_cluster::{ClusterView, Ledger, Me, Users};

use super::absence::Absences;
use super::command::Answer;
use super::db::{self, Db, DbError, LOG, META, key, on_worker};
use super::state::State;
use super::types::{Entry, LogId, SnapshotMeta, StorageError, StoredMembership, Types};
use crate::runtime;

/// Receives the users of each view, before the view is published.
pub type UsersFollower = Arc<dyn Fn(&Arc<Users>) + Send + Sync>;

/// The place where views are published. It is empty until the cluster exists.
#[derive(Clone, Default)]
pub struct Published {
    views: Arc<OnceLock<Arc<ArcSwap<ClusterView>>>>,
    me: Arc<Me>,
    absences: Arc<Absences>,
    users: Option<UsersFollower>,
    ledger: Arc<Ledger>,
    health: Arc<weir_cluster::Health>,
    changed: Arc<tokio::sync::Notify>,
}

impl Published {
    /// An empty place for the views of the process `me`.
    pub fn new(me: Me) -> Self {
        Self { me: Arc::new(me), ..Self::default() }
    }

    /// Makes each published view also update the gates' directory of users, through `users`.
    pub fn with_users(self, users: Option<UsersFollower>) -> Self {
        Self { users, ..self }
    }

    /// The nodes of the process that these views belong to.
    pub fn me(&self) -> &Me {
        &self.me
    }

    /// The place from which readers load views; `None` before the first view.
    pub fn views(&self) -> Option<&Arc<ArcSwap<ClusterView>>> {
        self.views.get()
    }

    /// How long nodes have been silent, according to the views published here.
    pub fn absences(&self) -> &Absences {
        &self.absences
    }

    /// Waits for a view after the log index `index`.
    pub(crate) async fn until_after(&self, index: u64) {
        loop {
            let changed = self.changed.notified();
            if self.views().is_some_and(|views| views.load().index > index) {
                return;
            }
            changed.await;
        }
    }

    fn publish(&self, view: &ClusterView) {
        self.users.iter().for_each(|follow| follow(&view.users));
        self.absences.note(&view.smap, runtime::now_ns());
        let view = Arc::new(ClusterView {
            me: self.me.clone(),
            ledger: self.ledger.clone(),
            health: self.health.clone(),
            ..view.clone()
        });
        match self.views.get() {
            #[cfg(debug_assertions)]
            Some(views) if self.lateness().is_some() => {
                let (views, late) = (views.clone(), self.lateness().unwrap_or_default());
                let started = weir_threads::spawn("late-view", weir_threads::Place::Service, move || {
                    std::thread::sleep(late);
                    if views.load().index < view.index {
                        views.store(view);
                    }
                });
                if let Err(error) = started {
                    tracing::error!("a late view is not published: {error}");
                }
            }
            Some(views) => views.store(view),
            None => {
                // This cannot fail: only the state machine publishes views.
                let _ = self.views.set(Arc::new(ArcSwap::new(view)));
            }
        }
        self.changed.notify_waiters();
    }

    /// The delay that an injected bug adds before a view is published here.
    #[cfg(debug_assertions)]
    fn lateness(&self) -> Option<std::time::Duration> {
        let id = self.me.gateway.as_ref().or(self.me.target.as_ref())?;
        crate::runtime::lateness(id.as_str())
    }
}

/// The state, with the log position and the membership that belong to it.
#[derive(Clone, Default)]
struct Current {
    state: State,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl Current {
    /// Applies one committed entry.
    fn apply(&mut self, entry: Entry) -> Answer {
        self.applied = Some(entry.log_id);
        let index = entry.log_id.index;
        match entry.payload {
            EntryPayload::Normal(command) => match self.state.apply(index, command) {
                Ok(applied) => Answer::Applied(applied),
                Err(refused) => Answer::Refused(refused),
            },
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                self.state.advance(index);
                Answer::None
            }
            EntryPayload::Blank => {
                self.state.advance(index);
                Answer::None
            }
        }
    }

    fn snapshot_meta(&self) -> SnapshotMeta {
        let snapshot_id = match self.applied {
            Some(id) => format!("{}-{}", id.leader_id, id.index),
            None => "empty".into(),
        };
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone(), snapshot_id }
    }
}

/// The state machine of this node.
pub(crate) struct Machine {
    db: Db,
    current: Arc<Mutex<Current>>,
    published: Published,
}

impl Machine {
    /// Opens the state machine with the state of the stored snapshot, or with an empty state.
    pub(crate) fn open(db: Db, published: Published) -> Result<Self, DbError> {
        let current = of_snapshot(&db)?;
        if let Some(view) = current.state.view() {
            published.publish(view);
        }
        Ok(Self { db, current: Arc::new(Mutex::new(current)), published })
    }
}

fn of_snapshot(db: &Db) -> Result<Current, DbError> {
    match db.value_now::<SnapshotMeta>(key::SNAPSHOT_META)? {
        Some(meta) => restored(&meta, &db.snapshot_now()?.unwrap_or_default()),
        None => Ok(Current::default()),
    }
}

/// The state of a stopped node after all entries of its log, and the ID of the last one. The node may not know yet
/// that its last entries were committed and acknowledged, so they count too.
pub(super) fn replayed(db: &Db) -> Result<(State, Option<LogId>), DbError> {
    let mut current = of_snapshot(db)?;
    let next = current.applied.map_or(0, |id| id.index + 1);
    db.read_now(|tx| {
        for row in tx.open_table(LOG)?.range(next..)? {
            let (index, bytes) = row?;
            current.apply(db::decode_entry(index.value(), bytes.value())?);
        }
        Ok((current.state, current.applied))
    })
}

fn restored(meta: &SnapshotMeta, bytes: &[u8]) -> Result<Current, DbError> {
    let state = State::decode(bytes).map_err(|error| DbError::Decode { what: "snapshot".into(), error })?;
    Ok(Current { state, applied: meta.last_log_id, membership: meta.last_membership.clone() })
}

/// Stores a snapshot's metadata and bytes in one transaction, unless a newer snapshot is stored. A snapshot
/// of the leader may be installed while this node builds its own. The log is then purged up to the newer one,
/// so the older one must not replace it.
async fn store(db: &Db, meta: SnapshotMeta, bytes: Vec<u8>) -> Result<(), DbError> {
    db.write(move |tx| {
        let stored = db::value_of_write::<SnapshotMeta>(tx, key::SNAPSHOT_META)?;
        if stored.is_some_and(|stored| stored.last_log_id > meta.last_log_id) {
            return Ok(());
        }
        db::put(tx, key::SNAPSHOT_META, &meta)?;
        tx.open_table(META)?.insert(key::SNAPSHOT, bytes.as_slice())?;
        Ok(())
    })
    .await
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        let current = self.current.lock();
        Ok((current.applied, current.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Answer>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let (current, published) = (self.current.clone(), self.published.clone());
        let answers = on_worker(move || {
            let mut current = current.lock();
            let answers: Vec<Answer> = entries.into_iter().map(|entry| current.apply(entry)).collect();
            // Publish before anybody gets an answer: a client that is told of a change must be able to see
            // it.
            if let Some(view) = current.state.view() {
                published.publish(view);
            }
            Ok(answers)
        });
        answers.await.map_err(|e| StorageIOError::write_state_machine(&e).into())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { db: self.db.clone(), current: self.current.lock().clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let failed = |e: DbError| -> StorageError {
            StorageIOError::write_snapshot(Some(meta.signature()), &e).into()
        };
        let (bytes, of) = (snapshot.into_inner(), meta.clone());
        let (next, bytes) = on_worker(move || Ok((restored(&of, &bytes)?, bytes))).await.map_err(failed)?;
        store(&self.db, meta.clone(), bytes).await.map_err(failed)?;
        if let Some(view) = next.state.view() {
            self.published.publish(view);
        }
        *self.current.lock() = next;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError> {
        let read = self.db.read(|tx| {
            let Some(meta) = db::value::<SnapshotMeta>(tx, key::SNAPSHOT_META)? else {
                return Ok(None);
            };
            let bytes =
                tx.open_table(META)?.get(key::SNAPSHOT)?.map(|v| v.value().to_vec()).unwrap_or_default();
            Ok(Some(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) }))
        });
        read.await.map_err(|e| StorageIOError::read_snapshot(None, &e).into())
    }
}

/// Builds a snapshot of the state at the time of the request.
pub(crate) struct Builder {
    db: Db,
    current: Current,
}

impl RaftSnapshotBuilder<Types> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError> {
        let meta = self.current.snapshot_meta();
        let failed = |e: DbError| -> StorageError {
            StorageIOError::write_snapshot(Some(meta.signature()), &e).into()
        };
        let state = self.current.state.clone();
        let encode =
            move || state.encode().map_err(|error| DbError::Encode { what: "snapshot".into(), error });
        let bytes = on_worker(encode).await.map_err(failed)?;
        store(&self.db, meta.clone(), bytes.clone()).await.map_err(failed)?;
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) })
    }
}
