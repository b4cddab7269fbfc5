//! Finds the meaning of a name. A read-only mount answers from listings within their TTL. A writable one asks the cluster,
//! except during a scan, and so does any mount whose listing fails.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::recent::digest;
use super::state::{FOREVER, FileSystem, ROUNDS_MAX, nanos};
use crate::callers::{Step, Visit};
use crate::inode::Mtime;
use crate::path_locks::Mode;
use crate::{
    Entry, Errno, Failure, Found, Inode, Outage, Page, PageQuery, Result, Retry, SECOND_NS, Stored, Tree,
    Version, path,
};

/// How long listings must have failed before an old one may say that a directory is absent. A failover is over by then.
const UNLISTED_MIN_NS: u64 = 10 * SECOND_NS;
/// A table of more bytes is data, or already a log.
const NEW_TABLE_BYTES_MAX: u64 = 64 << 10;
/// So is an older one: a day.
const NEW_TABLE_AGE_MAX_NS: u64 = 86_400 * SECOND_NS;

/// The attributes of an inode.
#[derive(Clone, Copy, Default, Debug)]
pub struct Stat {
    /// `st_ino`.
    pub number: u64,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Size in bytes.
    pub size: u64,
    /// Nanoseconds since 1970. 0 if it is unknown.
    pub modified_ns: u64,
    /// Whether it was deleted.
    pub is_removed: bool,
    /// How long the kernel may cache these attributes.
    pub ttl: Duration,
}

/// The answer about a name. The kernel gives each inode back with [`Tree::forget`].
#[derive(Clone, Copy, Default, Debug)]
pub struct Named {
    /// Its inode, or 0.
    pub node: u64,
    /// How long the kernel may cache the name.
    pub ttl: Duration,
    /// The inode's attributes.
    pub stat: Stat,
    /// When the listing that has given this answer expires, or 0.
    pub(super) listed_until_ns: u64,
}

impl Named {
    pub(super) fn is_file(&self) -> bool {
        self.node != 0 && !self.stat.is_dir
    }
}

/// The cluster's answer about a path.
pub(super) enum Meaning {
    Absent,
    /// With its first page, unless listings fail.
    Dir(Option<Arc<Page>>),
    File(Stored),
}

impl FileSystem {
    pub(super) fn find(&self, name: (u64, &[u8]), path: &str, thread: u32) -> Result<Named> {
        let attempt = || match (!self.options.is_writable).then(|| self.look_up_listed(path)) {
            Some(Err(Failure { outage: Some(_), .. })) | None => self.look_up_now(name, path, thread),
            Some(named) => named,
        };
        loop {
            let found = self.through_rename(path, attempt);
            let is_missing =
                matches!(found, Ok(Named { node: 0, .. }) | Err(Failure { errno: Errno::ESTALE, .. }));
            if !is_missing || !self.wait_in_gap(path) {
                return found;
            }
        }
    }

    fn look_up_listed(&self, path: &str) -> Result<Named> {
        let began_ns = self.host.now_ns();
        for _ in 0..ROUNDS_MAX {
            self.learn(path, began_ns)?;
            if let Some(named) = self.enter_listed(&mut self.tree(), path, began_ns) {
                return Ok(named);
            }
        }
        Err(Failure::new(
            Errno::EIO,
            format!("{ROUNDS_MAX} pages of its directory do not tell whether {path} exists"),
        ))
    }

    /// Makes sure that the listings know a path, for a call that began at `began_ns`.
    fn learn(&self, path: &str, began_ns: u64) -> Result<()> {
        let (dir, name) = path::split(path);
        let find = || self.listings.lock().find(dir, name, began_ns);
        let (mut found, mut may_list) = (find(), true);
        if let Found::Ask(query) = &found {
            let place = digest(&[dir, &query.after].concat());
            let _turn = self.listing_turns[place as usize % self.listing_turns.len()].lock();
            if let Found::Ask(query) = find() {
                match self.fetch_page(dir, &query, Retry::Never) {
                    Err(failure) if failure.errno == Errno::EACCES => may_list = false,
                    page => drop(page?),
                }
            }
            found = find();
        }
        // A user who may not list the directory may still have permissions for the name, or below it.
        if !may_list || matches!(found, Found::Known(None, _)) && !self.cluster.lists_all(dir) {
            self.note(path, self.resolve(path)?.entry());
        }
        Ok(())
    }

    /// Counts an answer about a path, if the listings know its meaning. No new version can come between the two, because an
    /// open notes one in the listings while it holds the tree.
    pub(super) fn enter_listed(&self, tree: &mut Tree, path: &str, began_ns: u64) -> Option<Named> {
        let (dir, name) = path::split(path);
        let Found::Known(entry, until_ns) = self.listings.lock().find(dir, name, began_ns) else {
            return None;
        };
        let node = tree.enter(path, entry).unwrap_or(0);
        if let Some(Entry::File(version)) = entry {
            self.note_listed_time(tree, node, (dir, name), version.modified_ns);
        }
        Some(Named {
            listed_until_ns: until_ns,
            ttl: Duration::from_nanos(until_ns.saturating_sub(self.host.now_ns())),
            ..self.named(tree, node)
        })
    }

    fn look_up_now(&self, name: (u64, &[u8]), path: &str, thread: u32) -> Result<Named> {
        self.with_caller(thread, |caller| (caller.step, caller.page) = (Step::Unknown, None));
        self.follow_renames(path, Retry::Never)?;
        self.catch_up(path)?;
        let mut tree = self.tree();
        // This needs no lock, so that it does not wait for the file's upload.
        if tree.own(path).is_some() {
            return Ok(self.enter(&mut tree, path, &Meaning::Absent));
        }
        drop(tree);
        let (path, _lock) = self.lock_name(Mode::Lookup, name)?;
        if let Some(named) = self.options.is_writable.then(|| self.look_up_scanned(&path, thread)).flatten() {
            return Ok(named);
        }
        let (asked_ns, meaning) = (self.host.now_ns(), self.resolve(&path)?);
        let named = self.enter(&mut self.tree(), &path, &meaning);
        self.with_caller(thread, |caller| match meaning {
            Meaning::Absent if named.node == 0 => caller.absent = Some((digest(&path), asked_ns)),
            Meaning::Dir(page) => caller.page = page.map(|page| (named.node, page)),
            // The last listing has stood in for the origin.
            Meaning::File(stored) if stored.etag.is_empty() && self.cluster.is_remote() => {}
            _ => caller.step = Step::Confirmed(named.node),
        });
        Ok(named)
    }

    /// Answers a thread that scans a directory, as `ls -l` does, from a listing of the last second.
    fn look_up_scanned(&self, path: &str, thread: u32) -> Option<Named> {
        let ((dir, name), now_ns, ttl_ns) = (path::split(path), self.host.now_ns(), nanos(self.options.ttl));
        let page = self
            .listings
            .lock()
            .page_of(dir, name)
            .filter(|page| ttl_ns > 0 && page.get(name).is_some())?
            .clone();
        let place = xxh3_64_with_seed(page.after.as_bytes(), digest(dir));
        let ((visit, is_scanning), (asked_ns, arrived_ns)) = self.with_caller(thread, |caller| {
            (caller.scan.note(place, page.position(name)), caller.scan.fetched_ns)
        });
        if !is_scanning && (visit == Visit::Later || !self.is_as_listed(path, thread)) {
            return None;
        }
        // A slow origin must not use up that second.
        let age_ns = ttl_ns.min(SECOND_NS);
        let mut oldest_ns =
            now_ns.saturating_sub(age_ns).min(if now_ns < arrived_ns + age_ns { asked_ns } else { now_ns });
        if page.asked_ns < oldest_ns || visit == Visit::Later {
            let fetch = || self.fetch_page(dir, &PageQuery::after(&page.after), Retry::Never);
            (visit != Visit::Repeated).then(|| self.unless_down(&self.soft.undated_until_ns, fetch))?.ok()?;
            self.with_caller(thread, |caller| caller.scan.fetched_ns = (now_ns, self.host.now_ns()));
            oldest_ns = now_ns;
        }
        let (mut tree, began_ns) = (self.tree(), oldest_ns + ttl_ns);
        let Found::Known(Some(entry @ Entry::File(_)), _) = self.listings.lock().find(dir, name, began_ns)
        else {
            return None;
        };
        // The mount may know a later version than the listing.
        let is_later = |inode: &Inode| !inode.is(entry) && inode.using.checked_ns >= oldest_ns;
        let known = tree.named(path).and_then(|node| tree.get(node));
        if known.is_some_and(|inode| inode.is_dir || inode.is_in_use() || is_later(inode)) {
            return None;
        }
        self.enter_listed(&mut tree, path, began_ns).map(|named| Named { ttl: Duration::ZERO, ..named })
    }

    /// Counts an answer about a path.
    pub(super) fn enter(&self, tree: &mut Tree, path: &str, meaning: &Meaning) -> Named {
        let mut entry = meaning.entry().or_else(|| tree.has_own_below(path).then_some(Entry::Dir));
        if let (Meaning::File(stored), Some(node)) = (meaning, tree.named(path))
            && self.advance(tree, node, stored)
        {
            entry = tree.get(node).and_then(|inode| inode.stored).map(Entry::File);
        }
        self.note_meaning(tree, path, entry);
        let node = tree.enter(path, entry).unwrap_or(0);
        match meaning {
            Meaning::File(stored) => _ = self.advance(tree, node, stored),
            Meaning::Dir(Some(page)) => self.note_page(tree, node, page),
            _ => {}
        }
        self.named(tree, node)
    }

    /// Asks the cluster about a path, once. Under write-back, the last listing stands in for the answers that an outage withholds.
    fn resolve(&self, path: &str) -> Result<Meaning> {
        let last = self.last_known(path);
        let head = || self.cluster.look_up(path);
        // A directory hides an object of its name, but a known file is not worth a listing for each open.
        let list = || self.first_page(path, Retry::Never);
        let (page, object) = match last {
            Some(Some(Entry::File(_))) => match head() {
                Ok(Some(stored)) => return Ok(Meaning::File(stored)),
                object => (list(), Some(object)),
            },
            Some(None) | None if self.options.is_writable && self.cluster.is_remote() => {
                let (page, object) = self.together(list, head);
                (page, Some(object))
            }
            _ => (list(), None),
        };
        let unlisted = match page {
            Ok(page) if !page.is_void() => return Ok(Meaning::Dir(Some(page))),
            Ok(_) | Err(Failure { errno: Errno::EACCES, .. }) => None,
            Err(failure) if failure.ends_optional_request() => {
                return Err(failure);
            }
            Err(_) if last == Some(Some(Entry::Dir)) => return Ok(Meaning::Dir(None)),
            Err(failure) => Some(failure),
        };
        let (failure, may_use_last) = match (object.unwrap_or_else(head), unlisted) {
            (Ok(Some(stored)), _) => return Ok(Meaning::File(stored)),
            (Ok(None), None) => return Ok(Meaning::Absent),
            (Err(Failure { errno: Errno::EACCES, .. }), None) => return self.resolve_unreadable(path),
            (Err(Failure { outage: Some(Outage::Origin), .. }), Some(failure)) => match last {
                Some(Some(Entry::File(version))) => {
                    return Ok(Meaning::File(Stored { version, ..Stored::default() }));
                }
                _ => (failure, true),
            },
            (Ok(None), Some(failure)) => (
                failure,
                (1..self.host.now_ns().saturating_sub(UNLISTED_MIN_NS))
                    .contains(&self.soft.unlisted_since_ns.load(Relaxed)),
            ),
            (Err(failure), _) => return Err(failure),
        };
        match self.cluster.head(&path::marker(path), false, Retry::Never) {
            Ok(Some(_)) => Ok(Meaning::Dir(None)),
            _ if may_use_last && last.is_some() => Ok(Meaning::Absent),
            _ => Err(failure),
        }
    }

    /// A user may list an object, and even replace it, without the permission to read it.
    fn resolve_unreadable(&self, path: &str) -> Result<Meaning> {
        let (dir, name) = path::split(path);
        let version = self.fetch_page(dir, &PageQuery::after(&path::before(name)), Retry::Never)?.get(name);
        Ok(version.map_or(Meaning::Absent, |version| Meaning::File(Stored { version, ..Stored::default() })))
    }

    /// The meaning of a path, of any age.
    fn last_known(&self, path: &str) -> Option<Option<Entry>> {
        let (tree, (dir, name)) = (self.tree(), path::split(path));
        match (tree.named(path).and_then(|node| tree.get(node)), self.listings.lock().last_known(dir, name)) {
            (Some(inode), _) if inode.is_dir => Some(Some(Entry::Dir)),
            (Some(inode), _) => Some(inode.stored.map(Entry::File)),
            (None, listed) => listed,
        }
    }

    pub(super) fn named(&self, tree: &Tree, node: u64) -> Named {
        let stat = tree.get(node).map(|inode| self.stat_of(inode)).unwrap_or_default();
        // A path through a directory needs no request. `stat` and `opendir` revalidate it.
        let ttl = self.options.ttl.filter(|_| stat.is_dir).unwrap_or_default().min(FOREVER);
        Named { node, stat, ttl, ..Named::default() }
    }

    pub(super) fn stat_of(&self, inode: &Inode) -> Stat {
        let stored_ns = inode.stored.map_or(inode.modified_ns, |stored| stored.modified_ns);
        let ttl = match self.options.is_writable {
            // A directory's time takes a listing, which only `stat` is worth.
            _ if inode.is_dir || inode.draft.is_some() => Duration::ZERO,
            _ if inode.using.mtime == Mtime::OfUpload => Duration::ZERO,
            // An inode keeps its version unless it is a log, and the kernel asks again for the name.
            false if !(inode.may_grow() || self.is_new_table(inode)) || self.options.ttl.is_none() => FOREVER,
            _ => Duration::from_secs(1),
        };
        Stat {
            number: inode.number,
            is_dir: inode.is_dir,
            size: inode.size(),
            modified_ns: inode.changed().map_or(stored_ns, |draft| draft.modified_ns),
            is_removed: inode.is_removed,
            ttl,
        }
    }

    /// Loggers save a table's header and first rows, and then append. A passed file would not show that.
    pub(super) fn is_new_table(&self, inode: &Inode) -> bool {
        let is_new = |stored: Version| {
            stored.size <= NEW_TABLE_BYTES_MAX
                && self.host.wall_ns() < stored.modified_ns.saturating_add(NEW_TABLE_AGE_MAX_NS)
        };
        self.options.ttl.is_some() && path::is_table_name(inode.path()) && inode.stored.is_some_and(is_new)
    }
}

impl Meaning {
    pub(super) fn entry(&self) -> Option<Entry> {
        match self {
            Self::Absent => None,
            Self::Dir(_) => Some(Entry::Dir),
            Self::File(stored) => Some(Entry::File(stored.version)),
        }
    }
}
