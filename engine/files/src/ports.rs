//! Everything that a `FileSystem` needs from outside. All calls block.

use std::ops::Range;
use std::time::Duration;

use weir_types::{ByteLock, LockRequest};

use crate::{DirStamp, Expect, Failure, Freed, LogId, Page, PageQuery, Result, Source, Stored, Tree};

/// Whether a request is retried during an outage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// As [`Backoff`](weir_types::Backoff) says.
    UntilTimeout,
    /// No: the caller has a fallback, or retries by itself.
    Never,
}

/// A range of a staging file on its way into an object.
pub struct Upload<'u> {
    /// The object.
    pub path: &'u str,
    /// The staging file.
    pub file: u64,
    /// The bytes to send.
    pub range: Range<u64>,
    /// The size of the object to which they are appended. With 0 they replace it.
    pub offset: u64,
    /// The precondition.
    pub expect: Expect,
    /// Set if readers should follow the object.
    pub log: Option<LogId>,
    /// When the name was created, if the upload rewrites a file.
    pub created_ns: Option<u64>,
    /// Whether the object keeps its metadata.
    pub keeps_metadata: bool,
    /// If a directory above the path was renamed after this [index](Allowance::index), the upload fails with `EREMCHG`.
    pub opened: Option<u64>,
    /// Gets the ID of a multipart upload when it begins, and `None` when it has ended.
    pub note_id: &'u (dyn Fn(Option<&str>) + Sync),
}

impl<'u> Upload<'u> {
    /// The first `len` bytes of a staging file as a whole, plain object.
    pub(crate) fn whole(path: &'u str, file: u64, len: u64, expect: Expect) -> Self {
        Self {
            path,
            file,
            range: 0..len,
            offset: 0,
            expect,
            log: None,
            created_ns: None,
            keeps_metadata: false,
            opened: None,
            note_id: &|_| (),
        }
    }
}

/// The cluster's consent to a write.
#[derive(Clone, Copy, Default, Debug)]
pub struct Allowance {
    /// The largest size that the quota allows, in bytes. `None` without a quota.
    pub room: Option<u64>,
    /// The log index of the bucket's last directory rename.
    pub index: Option<u64>,
}

/// The answer that the cluster knows of no replacement of a directory.
#[derive(Clone, Copy, Debug)]
pub struct DirCheck {
    /// The present moment.
    pub now: DirStamp,
    /// Whether it may have missed a removal, because the marker's owner has restarted or changed.
    pub has_gap: bool,
}

/// The call that creates an empty object, with its idempotency token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Creator {
    /// Its marker begins a new directory, which [`Cluster::check_dir`] tells from an earlier one.
    Mkdir(u64),
    /// An exclusive open, or a call that gives an existing directory a marker.
    Other(u64),
}

/// A server-side copy.
#[derive(Clone, Copy, Debug)]
pub struct Transfer<'t> {
    /// The source.
    pub from: &'t str,
    /// The destination.
    pub to: &'t str,
    /// The expected size in bytes, for the timeout.
    pub size: u64,
    /// Whether an existing destination fails it with `EEXIST`.
    pub is_exclusive: bool,
    /// Whether it deletes the source.
    pub is_move: bool,
    /// If a directory above either path was renamed after this [index](Allowance::index), the copy fails with `EREMCHG`.
    pub since: Option<u64>,
}

/// The mounted bucket. Paths are relative to the mount's prefix.
pub trait Cluster: Send + Sync {
    /// Whether the bucket has an origin.
    fn is_remote(&self) -> bool;
    /// Whether a listing of this directory shows all its objects. That of a web server shows only the cached ones.
    fn lists_all(&self, dir: &str) -> bool;
    /// A page of a directory. `asked_ns` is the present time.
    fn list(&self, dir: &str, query: &PageQuery, asked_ns: u64, retry: Retry) -> Result<Page>;
    /// Whether a HEAD that is not fresh, or a listing, may miss a direct change at the origin.
    fn caches_metadata(&self) -> bool;
    /// The present version of an object. For a remote one, `is_fresh` has its origin answer.
    fn head(&self, path: &str, is_fresh: bool, retry: Retry) -> Result<Option<Stored>>;
    /// When the cluster accepted an object, in nanoseconds since 1970. Makes one attempt.
    fn write_time_ns(&self, path: &str) -> Result<Option<u64>> {
        Ok(self.head(path, false, Retry::Never)?.map(|stored| stored.version.modified_ns))
    }
    /// Like one attempt of [`Cluster::head`], but first recalls another mount's delegation.
    fn look_up(&self, path: &str) -> Result<Option<Stored>>;
    /// Whether a remote key's owner is sure that it has had no write through the cluster for this long. The origin is not asked.
    fn is_unwritten(&self, path: &str, time: Duration) -> bool;
    /// Takes or renews the delegation of a file that was opened at this index. `false` means: upload now.
    fn delegate(&self, path: &str, opened: Option<u64>) -> bool;
    /// Returns the delegation, if this mount has it. After a failure it expires.
    fn return_delegation(&self, path: &str);
    /// Makes one attempt. Returns a lock of another mount that is in the way.
    fn lock(&self, path: &str, request: &LockRequest) -> Result<Option<ByteLock>>;
    /// The new path of a file that was opened at this index, if it has moved, and the present index.
    /// If that path is denied, the result is the old key [outside](crate::path::OUTSIDE) the mount, and `opened`.
    fn locate(&self, path: &str, opened: u64, retry: Retry) -> Result<(Option<String>, u64)>;
    /// The paths to which recent renames have moved objects from this path, the latest first.
    fn destinations(&self, path: &str) -> Result<Vec<String>>;
    /// Fails with `EREMCHG` if a directory was renamed or replaced since a stamp. Makes one attempt.
    fn check_dir(&self, dir: &str, since: Option<DirStamp>, timeout: Option<Duration>) -> Result<DirCheck>;
    /// Makes those checks fail for a directory that this mount has removed.
    fn report_removal(&self, dir: &str) -> Result<()>;
    /// Passes a range to `take`, piece by piece. Fails with `ESTALE` if those bytes are gone.
    fn download(
        &self,
        source: &Source,
        range: Range<u64>,
        take: &mut dyn FnMut(&[u8]) -> Result<()>,
    ) -> Result<()>;
    /// Fails as an upload of this size would.
    fn check(&self, path: &str, size: u64, retry: Retry) -> Result<Allowance>;
    /// Creates an empty object. Fails with `EEXIST` if the key has one of another creator.
    fn create(&self, path: &str, creator: Creator) -> Result<Stored>;
    /// Fails with `ESTALE` if the precondition does not hold.
    fn upload(&self, upload: &Upload<'_>, retry: Retry) -> Result<Stored>;
    /// Aborts a multipart upload, if possible.
    fn abort(&self, path: &str, id: &str);
    /// Returns the new object, and the ETag of the version that was copied.
    fn copy(&self, transfer: Transfer<'_>) -> Result<(Stored, String)>;
    /// Success means that the expected object is gone, so another one may be there. `since` is as in [`Transfer`].
    fn delete(&self, path: &str, expect: &Expect, since: Option<u64>) -> Result<()>;
    /// Moves all objects of a directory. Calls with the same token are one rename. `since` is as in [`Transfer`].
    fn rename_dir(&self, from: &str, to: &str, token: u64, since: Option<u64>) -> Result<()>;
}

/// The staging files, by their IDs. A file is empty until it is written.
pub trait Staging: Send + Sync {
    /// Fills `room` from an offset.
    fn read(&self, file: u64, offset: u64, room: &mut [u8]) -> Result<()>;
    /// Writes all of `bytes`.
    fn write(&self, file: u64, offset: u64, bytes: &[u8]) -> Result<()>;
    /// The size in bytes.
    fn size(&self, file: u64) -> u64;
    /// Truncates or extends a file.
    fn resize(&self, file: u64, size: u64) -> Result<()>;
    /// Reserves the space of a range, and keeps the size.
    fn reserve(&self, file: u64, range: Range<u64>) -> Result<()>;
    /// The free space in bytes.
    fn free_bytes(&self) -> u64;
    /// Makes a file durable with a manifest, which a later mount passes to `FileSystem::recover`.
    /// `None` removes the manifest.
    fn set_manifest(&self, file: u64, manifest: Option<&[u8]>) -> Result<()>;
}

/// The operating system.
pub trait Host: Send + Sync {
    /// A monotonic clock that is never 0.
    fn now_ns(&self) -> u64;
    /// Nanoseconds since 1970.
    fn wall_ns(&self) -> u64;
    /// A random number.
    fn random(&self) -> u64;
    /// Blocks the thread.
    fn sleep(&self, time: Duration);
    /// Runs optional work for each index below `count`, on behalf of this thread's caller, and waits for it.
    fn in_parallel(&self, count: usize, work: &(dyn Fn(usize) + Sync));
    /// Whether a signal ends the wait of the program that this thread serves. A handled signal does so only in an outage.
    fn is_interrupted(&self, is_outage: bool) -> bool;
    /// Logs a failure that no program gets.
    fn warn(&self, failure: &Failure);
    /// Writes the tree's changes to the log.
    fn save(&self, tree: &mut Tree);
    /// Releases a resource.
    fn free(&self, freed: Freed);
    /// Invalidates the kernel's attributes of an inode.
    fn invalidate(&self, node: u64);
    /// Invalidates its cached pages too. The caller holds no lock that a read needs.
    fn drop_pages(&self, node: u64);
    /// Raises the kernel's size of an inode. `sendfile` uses that size without revalidating it.
    fn extend(&self, node: u64, size: u64);
    /// The `st_ino` of the working directory of the program that this thread serves. `None` if the mount cannot inspect it.
    fn working_dir(&self) -> Option<u64>;
    /// The process of a thread, or 0 if the mount cannot see it.
    fn process_of(&self, thread: u32) -> u32;
    /// Whether a signal is ending a thread's process.
    fn is_killed(&self, thread: u32) -> bool;
    /// Whether a thread has a descriptor that can write the file with this `st_ino`.
    fn can_write(&self, thread: u32, number: u64) -> bool;
}
