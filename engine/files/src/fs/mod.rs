//! Carries out the calls of programs in one mount.
//!
//! Each may come a second time, after a worker has died in the middle of it. So a handle has the number of the request that
//! made it, and a repeated change succeeds if its result is there.
//!
//! A thread locks a path first, then the tree, then the listings. It holds only the path during a request to a node.
//!
//! | file | its part |
//! |---|---|
//! | `lookup` | the meaning and the attributes of a name, also during an outage |
//! | `listing`, `dir_times`, `file_times` | read directories, and find the times that listings lack |
//! | `revalidate`, `stale_sizes` | keep `stat` and `open` consistent in a read-only mount |
//! | `names`, `rename` | create, delete and move names |
//! | `moved`, `held_dirs` | the directory renames of other hosts: files that are being written follow, and held directories fail |
//! | `mount_point` | the same if the mounted prefix itself is replaced |
//! | `cached_dirs`, `survivors` | notice a replaced directory in a read-only mount, and after a failover |
//! | `versions` | when an inode takes a new version, and when it is replaced |
//! | `read`, `open`, `write`, `close` | the life of a handle |
//! | `upload` | sends a draft, and resolves conflicts |
//! | `leases` | the locks that span hosts |
//! | `backlog` | uploads in the background, and keeps failed ones |

mod backlog;
mod cached_dirs;
mod close;
mod dir_times;
mod file_times;
mod held_dirs;
mod leases;
mod listing;
mod lookup;
mod mount_point;
mod moved;
mod names;
mod open;
mod read;
mod rename;
mod revalidate;
mod stale_sizes;
mod survivors;
#[cfg(test)]
mod tests;
mod upload;
mod versions;
mod write;

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use weir_types::limits::OBJECT_NAME_BYTES_MAX;

use crate::check_budget::CheckBudget;
use crate::path_locks::{Mode, PathLock, PathLocks};
use crate::{
    Cluster, Draft, Entry, Errno, Host, Inode, Lifetimes, Listings, Page, ROOT, Result, Staging, Tree, path,
};
pub use listing::Names;
pub use lookup::{Named, Stat};
pub use open::OpenFlags;
pub use read::{Fetcher, Way};
pub use write::Write;

const SECOND_NS: u64 = 1_000_000_000;
/// How long a new object of others may stay hidden in a read-only mount, if its TTL is not shorter.
const ABSENCE_MAX: Duration = Duration::from_secs(5);
/// The TTL of facts that never change. The kernel takes no longer one.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);
/// Times that a call begins again, because others keep changing its file.
const ROUNDS_MAX: usize = 32;

/// The settings of a mount.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Tells this mount from all others. All its workers have the same.
    pub id: u64,
    /// Whether it takes changes, and so keeps close-to-open consistency.
    pub is_writable: bool,
    /// The TTL of cached metadata. `None` if the objects never change.
    pub ttl: Option<Duration>,
    /// Whether the kernel reports `chdir`. If not, any directory may be a working directory.
    pub sees_chdir: bool,
    /// The length of the prefix of all keys.
    pub prefix_bytes: usize,
    /// The memory for listings.
    pub listing_bytes_max: usize,
    /// Beyond this many inodes, a listing creates none.
    pub inodes_max: usize,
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
    options: Options,
    cluster: Arc<dyn Cluster>,
    staging: Arc<dyn Staging>,
    host: Arc<dyn Host>,
    tree: Mutex<Tree>,
    listings: Mutex<Listings>,
    locks: PathLocks,
    leases: Mutex<leases::Leases>,
    /// The threads that come again to write a path, and until when its readers wait for them.
    reserved: Mutex<HashMap<u32, (String, u64)>>,
    /// When each thread's open was sent back for a new version. The kernel retries only once.
    retried: Mutex<HashMap<u32, u64>>,
    /// No other lock is taken while this one is held.
    stats: Mutex<revalidate::Stats>,
    /// The file after which the search for unconfirmed sizes goes on.
    last_confirmed: Mutex<crate::shown::Key>,
    /// The first pages that `opendir` has fetched and nobody has read, by the directory and the thread.
    opened: Mutex<HashMap<(u64, u32), Arc<Page>>>,
    /// Lookups that need the same page take turns.
    listing_turns: Box<[Mutex<()>]>,
    /// Since when all listings have failed. `u64::MAX` after a success.
    unlisted_since_ns: AtomicU64,
    /// Until then, the time of a directory is not worth a listing.
    undated_until_ns: AtomicU64,
    /// Until then, a cached size is not worth a request.
    unconfirmed_until_ns: AtomicU64,
    /// Until then, the identity of a directory is not worth an optional request.
    unchecked_until_ns: AtomicU64,
    check_budget: Mutex<CheckBudget>,
    /// The highest [index](crate::DirStamp::index) that a read-only mount has seen.
    last_rename: AtomicU64,
    /// Whether programs may have seen that the present prefix exists.
    has_shown: AtomicBool,
    /// The last directory whose time has taken a listing.
    last_dated: Mutex<Option<String>>,
    /// The held directories that other hosts have renamed, until the kernel is told.
    moved_dirs: Mutex<Vec<String>>,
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
        let nanos = |ttl: Option<Duration>| ttl.unwrap_or(FOREVER).min(FOREVER).as_nanos() as u64;
        let lifetimes = Lifetimes {
            name_ns: nanos(options.ttl),
            absence_ns: nanos(options.ttl.map(|ttl| ttl.min(ABSENCE_MAX))),
        };
        for node in Vec::from_iter(tree.drafts().map(|(node, ..)| node)) {
            if let Some(draft) = tree.unlogged_draft(node) {
                (draft.len, draft.modified_ns) = (staging.size(draft.file), host.wall_ns());
            }
        }
        let (locks, reserved, retried, opened, stats, last_confirmed, last_dated, moved_dirs) =
            Default::default();
        Self {
            leases: Mutex::new(leases::Leases::of(&tree)),
            has_shown: tree.get(ROOT).is_some_and(|root| root.hold.is_some()).into(),
            tree: Mutex::new(tree),
            listings: Mutex::new(Listings::new(lifetimes, options.listing_bytes_max)),
            listing_turns: (0..256).map(|_| Mutex::default()).collect(),
            unlisted_since_ns: u64::MAX.into(),
            undated_until_ns: 0.into(),
            unconfirmed_until_ns: 0.into(),
            unchecked_until_ns: 0.into(),
            check_budget: Mutex::default(),
            last_rename: 0.into(),
            options,
            cluster,
            staging,
            host,
            locks,
            reserved,
            retried,
            opened,
            stats,
            last_confirmed,
            last_dated,
            moved_dirs,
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
        self.stats.lock().expire(now_ns);
        self.check_budget.lock().expire(now_ns);
        self.opened.lock().retain(|_, page| now_ns < page.asked_ns + SECOND_NS);
        self.retried.lock().retain(|_, at_ns| now_ns < *at_ns + SECOND_NS);
        self.reserved.lock().retain(|_, (_, until_ns)| now_ns < *until_ns);
    }

    fn with_inode<T>(&self, node: u64, look: impl FnOnce(&Inode) -> T) -> Result<T> {
        Ok(look(self.tree.lock().get(node).ok_or(Errno::ESTALE)?))
    }

    fn with_draft<T>(&self, node: u64, look: impl FnOnce(&Draft) -> T) -> Option<T> {
        self.tree.lock().get(node)?.draft.as_deref().map(look)
    }

    fn edit_draft(&self, node: u64, change: impl FnOnce(&mut Draft)) {
        self.tree().edit(node, |inode| inode.draft.as_deref_mut().map(change));
    }

    fn path_of(&self, node: u64) -> Result<String> {
        self.with_inode(node, |inode| inode.path().to_owned())
    }

    /// The path of a name in a directory.
    fn path_in(&self, (dir, name): (u64, &[u8])) -> Result<String> {
        let name = std::str::from_utf8(name).map_err(|_| Errno::EILSEQ)?;
        self.expect_current(dir)?;
        let path = self.with_inode(dir, |dir| path::join(dir.path(), name))?;
        if path::is_name(name) && self.fits(&path) { Ok(path) } else { Err(Errno::ENAMETOOLONG.into()) }
    }

    fn fits(&self, key: &str) -> bool {
        self.options.prefix_bytes + key.len() <= OBJECT_NAME_BYTES_MAX
    }

    /// Locks paths. A rename may change them meanwhile, so `paths` is asked again. A read-only mount needs no lock.
    fn lock<const N: usize>(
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

    fn lock_node(&self, mode: Mode, node: u64) -> Result<Option<PathLock<'_>>> {
        Ok(self.lock(mode, || Ok([self.path_of(node)?]))?.1)
    }

    fn lock_name(&self, mode: Mode, name: (u64, &[u8])) -> Result<(String, Option<PathLock<'_>>)> {
        self.lock(mode, || Ok([self.path_in(name)?])).map(|([path], lock)| (path, lock))
    }

    /// Notes the present meaning of a path.
    fn note(&self, path: &str, entry: Option<Entry>) {
        self.listings.lock().note(path, entry, self.host.now_ns());
    }

    /// Advances the time of the directory in which this mount has changed a name.
    fn touch_parent(&self, tree: &mut Tree, path: &str) {
        if let Some(dir) = tree.named(path::split(path).0) {
            tree.edit(dir, |dir| dir.modified_ns = self.host.wall_ns().max(dir.modified_ns + 1));
            self.opened.lock().retain(|(node, _), _| *node != dir);
        }
    }

    /// The idempotency token of a request.
    fn token(&self, request: Request) -> u64 {
        self.options.id ^ request.id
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
