//! The tables of a mount, and their locks.

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use weir_types::ByteLock;
use weir_types::limits::OBJECT_NAME_BYTES_MAX;

use crate::callers::{Caller, Callers};
use crate::check_budget::CheckBudget;
use crate::path_locks::{Mode, PathLock, PathLocks};
use crate::{
    Cluster, Draft, Entry, Errno, Failure, Host, Inode, Lifetimes, Listings, Outage, Result, SECOND_NS,
    Staging, Tree, path,
};

/// How long a new object of others may stay hidden in a read-only mount, if its TTL is not shorter.
const ABSENCE_MAX: Duration = Duration::from_secs(5);
/// The TTL of facts that never change. The kernel takes no longer one.
pub(super) const FOREVER: Duration = Duration::from_secs(365 * 86_400);
/// Times that a call begins again, because others keep changing its file.
pub(super) const ROUNDS_MAX: usize = 32;
/// How long an optional request is left out, after one of its kind has met an outage.
pub(super) const DOWN_TTL: Duration = Duration::from_secs(30);
/// How long `weir top` shows a notice: an hour.
const NOTICE_TTL_NS: u64 = 3600 * SECOND_NS;
/// The most notices. The mount's log has all.
const NOTICES_MAX: usize = 64;

/// The settings of a mount.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Tells this mount from all others. All its workers have the same.
    pub id: u64,
    /// Whether it takes changes, and so keeps close-to-open consistency.
    pub is_writable: bool,
    /// The TTL of cached metadata. `None` if the objects never change.
    pub ttl: Option<Duration>,
    /// The length of the prefix of all keys.
    pub prefix_bytes: usize,
    /// The memory for listings.
    pub listing_bytes_max: usize,
    /// Beyond this many inodes, a listing creates none.
    pub inodes_max: usize,
}

/// A TTL in nanoseconds.
pub(super) fn nanos(ttl: Option<Duration>) -> u64 {
    ttl.unwrap_or(FOREVER).min(FOREVER).as_nanos() as u64
}

/// A request of the kernel.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// A number that only this request and its repetitions have.
    pub id: u64,
    /// The calling thread, or 0.
    pub thread: u32,
    /// Whether an earlier worker may have carried it out.
    pub is_resent: bool,
}

/// A mounted bucket.
pub struct FileSystem {
    pub(super) options: Options,
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) staging: Arc<dyn Staging>,
    pub(super) host: Arc<dyn Host>,
    pub(super) tree: Mutex<Tree>,
    pub(super) listings: Mutex<Listings>,
    pub(super) locks: PathLocks,
    /// Lookups that need the same page take turns.
    pub(super) listing_turns: Box<[Mutex<()>]>,
    /// By path.
    pub(super) leases: Mutex<HashMap<String, Lease>>,
    /// Requests about the locks on one path take turns.
    pub(super) lease_turns: Box<[Mutex<()>]>,
    pub(super) soft: Soft,
}

/// The locks on a path that a node has, or may have.
pub(super) struct Lease {
    pub(super) ranges: Vec<ByteLock>,
    pub(super) due_ns: u64,
}

/// A pass over the names of a directory with several pages.
#[derive(Default)]
pub(super) struct Survey {
    /// The key after which it goes on. `None` at its end.
    pub(super) after: Option<String>,
    pub(super) digest: u64,
    pub(super) newest_ns: u64,
    /// The digest of the last complete pass.
    pub(super) last: Option<u64>,
    /// When the first pass began, in nanoseconds since 1970.
    pub(super) since_ns: u64,
    /// When a `stat` last continued it.
    pub(super) polled_ns: u64,
}

/// The state that a new worker begins without. No other lock is taken while one of these is held.
#[derive(Default)]
pub(super) struct Soft {
    callers: Mutex<Callers>,
    /// The threads that come again to write a path, and until when its readers wait for them.
    pub(super) reserved: Mutex<HashMap<u32, (String, u64)>>,
    /// For `weir top`: the path, the text and the time of each file that was not stored under its name.
    notices: Mutex<Vec<(String, String, u64)>>,
    /// The paths that may be between the two renames of a swap, and until when.
    pub(super) gaps: Mutex<HashMap<String, u64>>,
    /// When this mount has last changed a name. An earlier page may lack that change.
    pub(super) changed_ns: AtomicU64,
    /// Since when all listings have failed, or 0.
    pub(super) unlisted_since_ns: AtomicU64,
    /// Until then, a listing is not worth an optional request.
    pub(super) undated_until_ns: AtomicU64,
    /// The same for a cached size.
    pub(super) unconfirmed_until_ns: AtomicU64,
    /// The same for the identity of a directory.
    pub(super) unchecked_until_ns: AtomicU64,
    pub(super) check_budget: Mutex<CheckBudget>,
    /// The highest [index](crate::DirStamp::index) that a read-only mount has seen.
    pub(super) last_rename: AtomicU64,
    /// By the inode of the directory.
    pub(super) surveys: Mutex<HashMap<u64, Survey>>,
    /// The sequence number of the last request about locks.
    pub(super) lock_sequence: AtomicU64,
    /// The last directory whose time has taken a listing.
    pub(super) last_dated: Mutex<Option<String>>,
    /// The directories that other hosts have replaced, until the kernel is told.
    pub(super) moved_dirs: Mutex<Vec<String>>,
}

impl FileSystem {
    /// Goes on with the tree of the last worker.
    pub fn new(
        options: Options,
        mut tree: Tree,
        cluster: Arc<dyn Cluster>,
        staging: Arc<dyn Staging>,
        host: Arc<dyn Host>,
    ) -> Self {
        let lifetimes = Lifetimes {
            name_ns: nanos(options.ttl),
            absence_ns: nanos(options.ttl.map(|ttl| ttl.min(ABSENCE_MAX))),
        };
        for node in Vec::from_iter(tree.drafts().map(|(node, ..)| node)) {
            if let Some(draft) = tree.unlogged_draft(node) {
                (draft.len, draft.modified_ns) = (staging.size(draft.file), host.wall_ns());
            }
        }
        Self {
            leases: Mutex::default(),
            lease_turns: (0..256).map(|_| Mutex::default()).collect(),
            tree: Mutex::new(tree),
            listings: Mutex::new(Listings::new(lifetimes, options.listing_bytes_max)),
            listing_turns: (0..256).map(|_| Mutex::default()).collect(),
            locks: PathLocks::default(),
            soft: Soft::default(),
            options,
            cluster,
            staging,
            host,
        }
    }

    /// The tree. Its changes are in the log once the result is dropped.
    pub fn tree(&self) -> TreeGuard<'_> {
        TreeGuard { host: &*self.host, tree: Some(self.tree.lock()) }
    }

    /// Drops expired metadata.
    pub fn expire(&self) {
        let now_ns = self.host.now_ns();
        self.listings.lock().trim(now_ns);
        self.soft.callers.lock().expire(now_ns);
        self.soft.check_budget.lock().expire(now_ns);
        self.soft.reserved.lock().retain(|_, (_, until_ns)| now_ns < *until_ns);
        self.soft.gaps.lock().retain(|_, until_ns| now_ns < *until_ns);
        self.soft.notices.lock().retain(|(.., at_ns)| now_ns < at_ns + NOTICE_TTL_NS);
        let tree = self.tree.lock();
        self.soft.surveys.lock().retain(|node, _| tree.get(*node).is_some());
    }

    /// The texts about recent files that were not stored under their names, the latest first.
    pub fn notices(&self) -> Vec<String> {
        self.soft.notices.lock().iter().map(|(_, text, _)| text.clone()).collect()
    }

    /// Logs such a text, and keeps it for `weir top`.
    pub(super) fn add_notice(&self, path: &str, text: String) {
        self.host.warn(&Failure::new(Errno::ESTALE, &*text));
        let mut all = self.soft.notices.lock();
        all.insert(0, (path.to_owned(), text, self.host.now_ns()));
        all.truncate(NOTICES_MAX);
    }

    /// Ends the notices of a path that is written again, or removed.
    pub(super) fn end_notices(&self, path: &str) {
        self.soft.notices.lock().retain(|(of, ..)| of != path);
    }

    pub(super) fn with_caller<T>(&self, thread: u32, edit: impl FnOnce(&mut Caller) -> T) -> T {
        edit(self.soft.callers.lock().of(thread, self.host.now_ns()))
    }

    pub(super) fn with_inode<T>(&self, node: u64, look: impl FnOnce(&Inode) -> T) -> Result<T> {
        Ok(look(self.tree.lock().get(node).ok_or(Errno::ESTALE)?))
    }

    pub(super) fn with_draft<T>(&self, node: u64, look: impl FnOnce(&Draft) -> T) -> Option<T> {
        self.tree.lock().get(node)?.draft.as_deref().map(look)
    }

    pub(super) fn edit_draft(&self, node: u64, change: impl FnOnce(&mut Draft)) {
        self.tree().edit(node, |inode| inode.draft.as_deref_mut().map(change));
    }

    pub(super) fn path_of(&self, node: u64) -> Result<String> {
        self.with_inode(node, |inode| inode.path().to_owned())
    }

    pub(super) fn fits(&self, key: &str) -> bool {
        self.options.prefix_bytes + key.len() <= OBJECT_NAME_BYTES_MAX
    }

    /// Locks paths. A rename may change them meanwhile, so `paths` is asked again. A read-only mount needs no lock.
    pub(super) fn lock<const N: usize>(
        &self,
        mode: Mode,
        paths: impl Fn() -> Result<[String; N]>,
    ) -> Result<([String; N], Option<PathLock<'_>>)> {
        loop {
            let wanted = paths()?;
            if !self.options.is_writable {
                return Ok((wanted, None));
            }
            let lock = self
                .locks
                .lock(mode, &wanted.each_ref().map(String::as_str), || self.host.is_interrupted(false))?;
            if paths()? == wanted {
                return Ok((wanted, Some(lock)));
            }
        }
    }

    pub(super) fn lock_node(&self, mode: Mode, node: u64) -> Result<Option<PathLock<'_>>> {
        Ok(self.lock(mode, || Ok([self.path_of(node)?]))?.1)
    }

    /// Notes the present meaning of a path.
    pub(super) fn note(&self, path: &str, entry: Option<Entry>) {
        self.listings.lock().note(path, entry, self.host.now_ns());
    }

    /// Advances the time of the directory in which this mount has changed a name.
    pub(super) fn touch_parent(&self, tree: &mut Tree, path: &str) {
        if let Some(dir) = tree.named(path::split(path).0) {
            tree.edit(dir, |dir| dir.modified_ns = self.host.wall_ns().max(dir.modified_ns + 1));
            self.soft.surveys.lock().remove(&dir);
        }
        self.soft.changed_ns.store(self.host.now_ns(), Relaxed);
    }

    /// The idempotency token of a request.
    pub(super) fn token(&self, request: Request) -> u64 {
        self.options.id ^ request.id
    }

    /// Makes two requests in one round trip.
    pub(super) fn together<A: Send + Sync, B: Send + Sync>(
        &self,
        a: impl Fn() -> A + Sync,
        b: impl Fn() -> B + Sync,
    ) -> (A, B) {
        let (of_a, of_b) = (OnceLock::new(), OnceLock::new());
        self.host
            .in_parallel(2, &|at| if at == 0 { _ = of_a.get_or_init(&a) } else { _ = of_b.get_or_init(&b) });
        (of_a.into_inner().unwrap_or_else(a), of_b.into_inner().unwrap_or_else(b))
    }

    /// Repeats a call through an outage or a directory rename.
    pub(super) fn with_waiting<T>(&self, call: impl Fn() -> Result<T>) -> Result<T> {
        let mut backoff = weir_types::Backoff::default();
        loop {
            let failure = match call() {
                Err(failure) => failure,
                done => return done,
            };
            let now = Duration::from_nanos(self.host.now_ns());
            let pause = failure.outage.and_then(|outage| backoff.next(outage == Outage::Rename, now));
            self.host.sleep(pause.ok_or(failure)?);
            if self.host.is_interrupted(true) {
                return Err(Errno::EINTR.into());
            }
        }
    }

    /// Sends a request, unless one of its kind has met an outage within [`DOWN_TTL`].
    pub(super) fn unless_down<T>(
        &self,
        down_until_ns: &AtomicU64,
        request: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        if self.host.now_ns() < down_until_ns.load(Relaxed) {
            return Err(Errno::EIO.into());
        }
        request().inspect_err(|failure| {
            if failure.outage.is_some_and(|outage| outage != Outage::Rename) {
                down_until_ns.store(self.host.now_ns() + DOWN_TTL.as_nanos() as u64, Relaxed);
            }
        })
    }
}

/// The locked tree.
pub struct TreeGuard<'f> {
    host: &'f dyn Host,
    /// `None` only while the guard is dropped.
    tree: Option<MutexGuard<'f, Tree>>,
}

impl Deref for TreeGuard<'_> {
    type Target = Tree;

    fn deref(&self) -> &Tree {
        self.tree.as_ref().expect("only the drop takes it")
    }
}

impl DerefMut for TreeGuard<'_> {
    fn deref_mut(&mut self) -> &mut Tree {
        self.tree.as_mut().expect("only the drop takes it")
    }
}

impl Drop for TreeGuard<'_> {
    fn drop(&mut self) {
        let Some(mut tree) = self.tree.take() else { return };
        self.host.save(&mut tree);
        let freed = tree.take_freed();
        // Freeing a large file takes a while.
        drop(tree);
        freed.into_iter().for_each(|freed| self.host.free(freed));
    }
}
