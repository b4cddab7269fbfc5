//! The only file in a node's state directory. It holds Raft's log, vote and snapshot, and the node's identity.
//!
//! Every access runs on a blocking worker, so that Raft's thread never waits for a disk. A write transaction is durable
//! when its future resolves, because redb syncs before it returns. The exception is the ID of the last committed entry,
//! which becomes durable with the next durable transaction. That ID is only a hint: Raft can find it again by itself.

use std::cell::Cell;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::panic::{self, UnwindSafe};
use std::path::Path;
use std::sync::{Arc, Once};

use redb::{
    Database, DatabaseError, Durability, ReadTransaction, ReadableDatabase, ReadableTable, StorageError,
    TableDefinition, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use weir_cluster::Format;
use weir_types::tagged;

use super::types::Entry;
use super::vitals::Vitals;
use crate::{ControlError, runtime};

/// Name of the file in the state directory.
pub(crate) const FILE_NAME: &str = "control.redb";
/// Raft log: index to the entry, in either encoding.
pub(super) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// Single values in postcard. [`key`] lists their keys.
pub(super) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// Keys of [`META`].
pub(super) mod key {
    /// The newest format that this file may contain. A release that does not support it refuses the file.
    pub(crate) const FORMAT: &str = "format";
    /// This node's IDs and its cluster's UUID.
    pub(crate) const IDENTITY: &str = "identity";
    /// Whether the node joined an existing cluster. Absent if it created its own.
    pub(crate) const JOINS: &str = "joins";
    /// Whether a node that joins has been on the map. A node joins only once.
    pub(crate) const MEMBER: &str = "member";
    /// Raft's vote.
    pub(crate) const VOTE: &str = "vote";
    /// Last log ID known to be committed.
    pub(crate) const COMMITTED: &str = "committed";
    /// Last log ID that was purged.
    pub(crate) const PURGED: &str = "purged";
    /// Metadata of the snapshot.
    pub(crate) const SNAPSHOT_META: &str = "snapshot_meta";
    /// The snapshot's bytes.
    pub(crate) const SNAPSHOT: &str = "snapshot";
    /// The message with which a gateway refuses to start, after another process has shown a newer state.
    pub(crate) const OUTDATED: &str = "outdated";
    /// The term in which that happened.
    pub(crate) const FORKED: &str = "forked";
    /// Whether the node was salvaged, and has yet to wait for a restored gateway.
    pub(crate) const SALVAGED: &str = "salvaged";
    /// The vote that the last restore wrote, and the state that it replaced.
    pub(crate) const BEFORE_RESTORE: &str = "before_restore";
}

/// redb's page cache in bytes. It can be small, because the state is small and held in memory anyway.
const CACHE_BYTES: usize = 8 << 20;
/// For a damaged file.
const REMEDY: &str =
    "Move its directory aside, and follow \"Disaster recovery\" in the operations guide for a lost `dir`";

/// Errors of the state file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DbError {
    /// An error of redb.
    #[error(transparent)]
    Redb(Box<redb::Error>),
    /// A value cannot be decoded: the file was written by another version, or is damaged.
    #[error("{what}: cannot decode: {error}")]
    Decode { what: String, error: tagged::Error },
    /// A value cannot be encoded.
    #[error("{what}: cannot encode: {error}")]
    Encode { what: String, error: tagged::Error },
    /// The file was written by another version.
    #[error(
        "format {got}, expected at most {}: the cluster was finalized by a later release, so run that one",
        Format::NEWEST
    )]
    Format { got: Format },
    /// The worker thread panicked or was cancelled.
    #[error("storage worker failed: {0}")]
    Worker(String),
}

impl<E: Into<redb::Error>> From<E> for DbError {
    fn from(error: E) -> Self {
        Self::Redb(Box::new(error.into()))
    }
}

/// Opens the file, and verifies the checksums of an existing one. redb trusts a file that was closed cleanly, and panics
/// at its damage.
fn open_checked(path: &Path, is_new: bool) -> Result<Database, ControlError> {
    let failed = |what: String| ControlError::State { path: path.to_owned(), what };
    let damaged = |why: &str| failed(format!("the file is damaged ({why}). {REMEDY}"));
    // redb would take it for a new file, and the node would forget its votes.
    if fs::metadata(path).is_ok_and(|file| file.len() == 0) {
        return Err(damaged("it is empty"));
    }
    let opened = catch_quietly(|| {
        let mut database = Database::builder().set_cache_size(CACHE_BYTES).create(path)?;
        if !is_new {
            database.check_integrity()?;
        }
        Ok(database)
    });
    opened.ok_or_else(|| damaged("it is truncated or inconsistent"))?.map_err(|error| match error {
        DatabaseError::DatabaseAlreadyOpen => ControlError::Locked { path: path.to_owned() },
        DatabaseError::Storage(StorageError::Corrupted(why)) => damaged(&why),
        DatabaseError::Storage(StorageError::Io(error))
            if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
        {
            damaged(&error.to_string())
        }
        error => failed(error.to_string()),
    })
}

/// Returns `None` if `work` panics, and prints nothing about it.
fn catch_quietly<T>(work: impl FnOnce() -> T + UnwindSafe) -> Option<T> {
    thread_local!(static IS_QUIET: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_QUIET.get() {
                print(info);
            }
        }));
    });
    IS_QUIET.set(true);
    let result = panic::catch_unwind(work);
    IS_QUIET.set(false);
    result.ok()
}

/// Encodes `value` in postcard. `what` names it in the error.
pub(super) fn encode<T: Serialize>(what: &str, value: &T) -> Result<Vec<u8>, DbError> {
    postcard::to_stdvec(value).map_err(|error| DbError::Encode { what: what.into(), error: error.into() })
}

/// Decodes postcard. `what` names the value in the error.
pub(super) fn decode<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, DbError> {
    postcard::from_bytes(bytes).map_err(|error| DbError::Decode { what: what.into(), error: error.into() })
}

/// Decodes a value of [`LOG`].
pub(super) fn decode_entry(index: u64, bytes: &[u8]) -> Result<Entry, DbError> {
    tagged::decode_either(bytes)
        .map_err(|error| DbError::Decode { what: format!("log entry {index}"), error })
}

/// Encodes a value of [`LOG`].
pub(super) fn encode_entry(entry: &Entry) -> Result<Vec<u8>, DbError> {
    tagged::encode(entry).map_err(|error| DbError::Encode { what: "log entry".into(), error })
}

/// The open file, shared by clones. redb holds a lock on it, so a second process cannot open it.
#[derive(Clone)]
pub struct Db {
    database: Arc<Database>,
    pub(crate) vitals: Arc<Vitals>,
}

impl Db {
    /// Opens the file in `dir`. Creates both if they are absent.
    pub fn open(dir: &Path) -> Result<Self, ControlError> {
        let path = dir.join(FILE_NAME);
        let wrap = |what: String| ControlError::State { path: path.clone(), what };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(|e| wrap(e.to_string()))?;
        let fresh = !path.exists();
        // redb cannot open a file whose creation was interrupted. So a new file gets its name when it is complete.
        let at = if fresh { path.with_added_extension("new") } else { path.clone() };
        if fresh && at.exists() {
            fs::remove_file(&at).map_err(|e| wrap(e.to_string()))?;
        }
        let database = open_checked(&at, fresh)?;
        let db = Self { database: Arc::new(database), vitals: Arc::default() };
        db.prepare().map_err(|e| wrap(e.to_string()))?;
        if fresh {
            fs::rename(&at, &path).map_err(|e| wrap(e.to_string()))?;
            // A new file's name is durable only after its directory is synced.
            let sync = |at: &Path| fs::File::open(at).and_then(|d| d.sync_all());
            sync(dir).map_err(|e| wrap(e.to_string()))?;
            if let Some(parent) = dir.parent().filter(|p| !p.as_os_str().is_empty()) {
                sync(parent).map_err(|e| wrap(e.to_string()))?;
            }
        }
        Ok(db)
    }

    /// Opens a database over a backend that is not a file, for the simulation.
    pub fn over(file: impl redb::StorageBackend) -> Result<Self, ControlError> {
        let failed = |error: DbError| ControlError::State { path: FILE_NAME.into(), what: error.to_string() };
        let database = Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(file);
        let db = Self {
            database: Arc::new(database.map_err(|error| failed(error.into()))?),
            vitals: Arc::default(),
        };
        db.prepare().map_err(failed)?;
        Ok(db)
    }

    /// Creates the tables and checks the format, so that later reads find both.
    fn prepare(&self) -> Result<(), DbError> {
        let tx = self.database.begin_write()?;
        tx.open_table(LOG)?;
        match value_of_write(&tx, key::FORMAT)? {
            Some(got) if got > Format::NEWEST => return Err(DbError::Format { got }),
            Some(_) => return Ok(()),
            None => {}
        }
        tx.commit()?;
        Ok(())
    }

    /// Runs `read` on a worker.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<T, DbError> + Send + 'static,
    ) -> Result<T, DbError> {
        let database = self.database.clone();
        on_worker(move || read(&database.begin_read()?)).await
    }

    /// Runs `write` on a worker and makes it durable. An error leaves the file as it was.
    pub(super) async fn write(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), DbError> + Send + 'static,
    ) -> Result<(), DbError> {
        self.transact(Durability::Immediate, write).await
    }

    /// Like [`Db::write`], but the change becomes durable only with a later durable write.
    pub(super) async fn write_lazily(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), DbError> + Send + 'static,
    ) -> Result<(), DbError> {
        self.transact(Durability::None, write).await
    }

    /// Records that this process has been on the map of the cluster it joined.
    pub(crate) async fn note_membership(&self) -> Result<(), DbError> {
        self.write(|tx| put(tx, key::MEMBER, &true)).await
    }

    async fn transact(
        &self,
        durability: Durability,
        write: impl FnOnce(&WriteTransaction) -> Result<(), DbError> + Send + 'static,
    ) -> Result<(), DbError> {
        let is_durable = matches!(durability, Durability::Immediate);
        let _pending = self.vitals.begin_write(is_durable);
        runtime::wait_for_disk(is_durable).await;
        let database = self.database.clone();
        on_worker(move || {
            let mut tx = database.begin_write()?;
            tx.set_durability(durability)?;
            write(&tx)?;
            commit(tx)
        })
        .await
    }

    /// Reads a single value on the caller's thread: for startup, before Raft runs.
    pub(super) fn value_now<T: DeserializeOwned>(&self, key: &'static str) -> Result<Option<T>, DbError> {
        value(&self.database.begin_read()?, key)
    }

    /// Reads the snapshot's bytes on the caller's thread: for startup, before Raft runs.
    pub(super) fn snapshot_now(&self) -> Result<Option<Vec<u8>>, DbError> {
        let table = self.database.begin_read()?.open_table(META)?;
        Ok(table.get(key::SNAPSHOT)?.map(|v| v.value().to_vec()))
    }

    /// Writes a single value durably on the caller's thread: for startup, before Raft runs.
    pub(super) fn put_now<T: Serialize>(&self, key: &'static str, value: &T) -> Result<(), DbError> {
        self.write_now(|tx| put(tx, key, value))
    }

    /// Runs `read` on the caller's thread, while Raft does not run.
    pub(super) fn read_now<T>(
        &self,
        read: impl FnOnce(&ReadTransaction) -> Result<T, DbError>,
    ) -> Result<T, DbError> {
        read(&self.database.begin_read()?)
    }

    /// Runs `write` on the caller's thread and makes it durable: on a worker, or while Raft does not run.
    pub(super) fn write_now(
        &self,
        write: impl FnOnce(&WriteTransaction) -> Result<(), DbError>,
    ) -> Result<(), DbError> {
        let tx = self.database.begin_write()?;
        write(&tx)?;
        commit(tx)
    }
}

/// Commits a transaction. Releases that do not know the newest format refuse the file afterwards.
fn commit(tx: WriteTransaction) -> Result<(), DbError> {
    if value_of_write(&tx, key::FORMAT)? < Some(Format::NEWEST) {
        put(&tx, key::FORMAT, &Format::NEWEST)?;
    }
    Ok(tx.commit()?)
}

pub(super) async fn on_worker<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DbError> + Send + 'static,
) -> Result<T, DbError> {
    runtime::on_worker(work).await.map_err(|error| DbError::Worker(error.to_string()))?
}

/// Reads a single value of [`META`].
pub(super) fn value<T: DeserializeOwned>(tx: &ReadTransaction, key: &str) -> Result<Option<T>, DbError> {
    let table = tx.open_table(META)?;
    let found = table.get(key)?;
    found.map(|v| decode(key, v.value())).transpose()
}

/// Reads a single value of [`META`] within a write transaction.
pub(super) fn value_of_write<T: DeserializeOwned>(
    tx: &WriteTransaction,
    key: &str,
) -> Result<Option<T>, DbError> {
    let table = tx.open_table(META)?;
    let found = table.get(key)?;
    found.map(|v| decode(key, v.value())).transpose()
}

/// Writes a single value of [`META`].
pub(super) fn put<T: Serialize>(tx: &WriteTransaction, key: &str, value: &T) -> Result<(), DbError> {
    tx.open_table(META)?.insert(key, encode(key, value)?.as_slice())?;
    Ok(())
}
