//! Looks names up. A read-only mount answers from listings within their TTL. A writable one asks the cluster each time,
//! and so does any mount whose listing fails.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::dir_times::UNDATED_TTL;
use super::{FOREVER, FileSystem, ROUNDS_MAX, SECOND_NS};
use crate::inode::Mtime;
use crate::path_locks::Mode;
use crate::{
    Entry, Errno, Failure, Found, Inode, Outage, Page, PageQuery, ROOT, Result, Retry, Stored, Tree, path,
};

/// How long listings must have failed before an old one may say that a directory is absent. A failover is over by then.
const UNLISTED_MIN_NS: u64 = 10 * SECOND_NS;
/// How long the kernel caches the name of a directory, if only its lookup can keep a `chdir` out of a replaced one.
const UNSEEN_CHDIR_TTL: Duration = Duration::from_secs(1);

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
    /// Whether a listing or an earlier answer stands in for a failed HEAD.
    pub(super) is_fallback: bool,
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
    /// Looks a name up in a directory.
    pub fn look_up(&self, name: (u64, &[u8]), thread: u32) -> Result<Named> {
        let path = match self.path_in(name) {
            Err(failure) if failure.errno == Errno::EILSEQ => return Err(Errno::ENOENT.into()),
            path => path?,
        };
        let may_be_chdir = self.hides_chdir();
        if may_be_chdir {
            self.check_entered(&path, thread)?;
        }
        let mut named = match self.options.ttl {
            Some(_) => self.look_up_tracked((&path, thread), || self.find(name, &path))?,
            None => self.find(name, &path)?,
        };
        if may_be_chdir {
            self.hold_entered(name.0, path::split(&path).0);
            if named.stat.is_dir {
                named.ttl = named.ttl.min(UNSEEN_CHDIR_TTL);
            }
        }
        // The lookup itself may have found the directory replaced.
        self.expect_current(name.0).map(|()| named).inspect_err(|_| {
            self.withdraw_lookup(named.node, thread);
            self.tree().forget(named.node, 1);
        })
    }

    fn find(&self, name: (u64, &[u8]), path: &str) -> Result<Named> {
        self.with_waiting(|| match (!self.options.is_writable).then(|| self.look_up_listed(path)) {
            Some(Err(Failure { outage: Some(_), .. })) | None => self.look_up_now(name, path),
            Some(named) => named,
        })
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
            let digest = xxh3_64([dir, &query.after].concat().as_bytes());
            let _turn = self.listing_turns[digest as usize % self.listing_turns.len()].lock();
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
        self.retire_unless_dir(tree, path, entry);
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

    fn look_up_now(&self, name: (u64, &[u8]), path: &str) -> Result<Named> {
        self.follow_renames(path, Retry::Never)?;
        self.check_held(name.0, path)?;
        self.catch_up(path)?;
        let mut tree = self.tree();
        // This needs no lock, so that it does not wait for the file's upload.
        if tree.own(path).is_some() {
            return Ok(self.enter(&mut tree, path, &Meaning::Absent));
        }
        drop(tree);
        let (path, _lock) = self.lock_name(Mode::Lookup, name)?;
        let meaning = self.resolve(&path)?;
        let known = self.tree().named(&path).unwrap_or(0);
        if let Meaning::File(Stored { version, .. }) = meaning
            && !self.with_inode(known, |inode| inode.is(Entry::File(version))).unwrap_or(false)
        {
            self.expect_predecessor(&path, version.modified_ns)?;
        }
        Ok(self.enter(&mut self.tree(), &path, &meaning))
    }

    /// Counts an answer about a path.
    pub(super) fn enter(&self, tree: &mut Tree, path: &str, meaning: &Meaning) -> Named {
        let mut entry = meaning.entry().or_else(|| tree.has_own_below(path).then_some(Entry::Dir));
        if let (Meaning::File(stored), Some(node)) = (meaning, tree.named(path))
            && self.advance(tree, node, stored)
        {
            entry = tree.get(node).and_then(|inode| inode.stored).map(Entry::File);
        }
        self.retire_unless_dir(tree, path, entry);
        let node = tree.enter(path, entry).unwrap_or(0);
        match meaning {
            Meaning::File(stored) => _ = self.advance(tree, node, stored),
            Meaning::Dir(Some(page)) => self.note_page(tree, node, page),
            _ => {}
        }
        let is_fallback = matches!(meaning, Meaning::File(stored) if stored.etag.is_empty());
        Named { is_fallback, ..self.named(tree, node) }
    }

    /// Asks the cluster about a path, once. The last listing stands in for the answers that an outage withholds.
    fn resolve(&self, path: &str) -> Result<Meaning> {
        let last = self.last_known(path);
        let head = || self.cluster.look_up(path);
        // A directory hides an object of its name, but a known file is not worth a listing for each open.
        let object = matches!(last, Some(Some(Entry::File(_)))).then(head);
        if let Some(Ok(Some(stored))) = object {
            return Ok(Meaning::File(stored));
        }
        let unlisted = match self.first_page(path, Retry::Never) {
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
                self.host.now_ns().saturating_sub(self.unlisted_since_ns.load(Relaxed)) > UNLISTED_MIN_NS,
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
        match (tree.named(path).and_then(|node| tree.get(node)), self.listings.lock().find(dir, name, 0)) {
            (Some(inode), _) if inode.is_dir => Some(Some(Entry::Dir)),
            (Some(inode), _) => Some(inode.stored.map(Entry::File)),
            (None, Found::Known(entry, _)) => Some(entry),
            (None, Found::Ask(_)) => None,
        }
    }

    /// The attributes of an inode. After `ESTALE`, the kernel looks the name up again.
    pub fn stat(&self, node: u64, thread: u32) -> Result<Stat> {
        if self.with_inode(node, |inode| inode.is_dir)? {
            return self.stat_dir(node, thread);
        }
        // After a lookup, the kernel would retry only once.
        let is_looked_up = self.answer_probe(node, thread)? || self.options.is_writable;
        self.follow(node);
        self.date_file(node);
        let is_valid = |inode: &Inode| {
            inode.is_named() || inode.using.handles > 0 || is_looked_up && inode.stored.is_some()
        };
        self.with_inode(node, |inode| is_valid(inode).then(|| self.stat_of(inode)))?
            .ok_or_else(|| Errno::ESTALE.into())
    }

    fn stat_dir(&self, node: u64, thread: u32) -> Result<Stat> {
        let opened = self.opened.lock().get(&(node, thread)).cloned();
        let lacks_time = match opened {
            _ if !self.options.is_writable => true,
            Some(page) => page.undated.is_some(),
            None => {
                self.revalidate_dir(node)?.is_some_and(|page| page.newest_ns == 0 || page.undated.is_some())
            }
        };
        let estimate_ns = if lacks_time { self.date_dir(node) } else { Ok(None) };
        self.expect_current(node)?;
        let ttl = match estimate_ns {
            _ if self.options.is_writable || node == ROOT && self.watches_root() => Duration::ZERO,
            Ok(None) => self.options.ttl.unwrap_or(FOREVER).min(FOREVER),
            _ => UNDATED_TTL,
        };
        let stat = self.with_inode(node, |dir| self.stat_of(dir))?;
        Ok(Stat { ttl, modified_ns: stat.modified_ns.max(estimate_ns.ok().flatten().unwrap_or(0)), ..stat })
    }

    pub(super) fn named(&self, tree: &Tree, node: u64) -> Named {
        let stat = tree.get(node).map(|inode| self.stat_of(inode)).unwrap_or_default();
        self.has_shown.fetch_or(node != 0, Relaxed);
        // A path through a directory needs no request. `stat` and `opendir` revalidate it.
        let ttl = self.options.ttl.filter(|_| stat.is_dir).unwrap_or_default().min(FOREVER);
        Named { node, stat, ttl, ..Named::default() }
    }

    fn stat_of(&self, inode: &Inode) -> Stat {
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
