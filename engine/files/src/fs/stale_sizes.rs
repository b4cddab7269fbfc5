//! Fails an `open` whose program may rely on a size that was already stale when `stat` returned it.
//!
//! `tarfile.add` reads as many bytes as `stat` has shown. So in a read-only mount the kernel caches no file's name, and each
//! lookup from the mount's cache leaves a [`Shown`]. `fstat` needs no lookup. The record ends with one of these events:
//!
//! | event | meaning |
//! |---|---|
//! | OPEN or ACCESS follows the lookup | the call was no `stat` |
//! | a later HEAD or listing has that size | the size was current. A later change is a race, as on a local disk |
//! | the thread opens a version of that size, or gets a newer size from `stat` | its size and its bytes agree |
//! | the thread opens a version of another size | that call fails |
//! | its process ends | |

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use super::{FileSystem, Request, SECOND_NS};
use crate::inode::is_write_time;
use crate::shown::{Key, Shown, key};
use crate::{Errno, Failure, Inode, PageQuery, Result, Source, Stored, path};

/// One file may have records for each so many inodes of the memory budget.
const INODES_PER_RECORD: usize = 8;
/// Files among which one round looks for an unconfirmed size.
const SEARCHED_MAX: usize = 1024;
/// Listings of one call of [`FileSystem::confirm_sizes`].
const PAGES_MAX: usize = 4;
/// Generations of processes through which a size may be inherited.
const ANCESTORS_MAX: usize = 16;
/// How long another thread may take from its lookup to its OPEN.
const OPEN_FOLLOWS_NS: u64 = SECOND_NS;

impl FileSystem {
    /// Notes that a thread's last lookup has returned no attributes to its program.
    pub fn withdraw_lookup(&self, node: u64, thread: u32) {
        if self.stat_ttl_ns().is_none() {
            return;
        }
        self.stats.lock().end_call(thread);
        let mut tree = self.tree();
        let Some((key, object)) = tree.get(node).and_then(|inode| Some((key(inode.path()), inode.object()?)))
        else {
            return;
        };
        tree.retain_shown(&key, |shown| shown.thread != thread || shown.is_returned || !shown.fits(&object));
    }

    /// Whether an OPEN comes by a way on which the mount sees no `stat`, such as the bind mount of a file.
    pub(super) fn is_untracked(&self, node: u64, request: Request) -> bool {
        let is_traceable = self.stat_ttl_ns().is_some() && request.thread != 0 && !request.is_resent;
        self.options.ttl.is_none() || is_traceable && !self.stats.lock().has_looked_up(request.thread, node)
    }

    /// Assumes a `stat` before an open that finds another size, if a stale one would have left no record.
    pub(super) fn assume_stat(&self, source: &Source, seen: &Stored, thread: u32, is_untracked: bool) {
        let was_hidden = || {
            self.stat_ttl_ns().is_none()
                && self.cluster.caches_metadata()
                && !is_write_time(seen.version.modified_ns)
        };
        if source.version.size != seen.version.size && (is_untracked || was_hidden()) {
            let process = self.host.process_of(thread);
            let shown =
                Shown { thread, process, version: source.version, log: source.log, ..Shown::default() };
            self.tree().add_shown(key(&source.path), Shown { is_returned: true, is_outdated: true, ..shown });
        }
    }

    /// Fails once for each stale size that this thread, its process or an ancestor has got for the opened file.
    pub(super) fn check_shown_size(&self, node: u64, request: Request) -> Result<()> {
        let (thread, mut tree) = (request.thread, self.tree());
        let inode = tree.get(node).filter(|_| !tree.shown.is_empty());
        let Some((key, object)) = inode.map(|inode| key(inode.path())).zip(inode.and_then(Inode::object))
        else {
            return Ok(());
        };
        let is_told = |shown: &Shown| shown.failed.is_some_and(|(by, id)| by == thread && id != request.id);
        tree.retain_shown(&key, |shown| shown.thread != thread || !(shown.fits(&object) || is_told(shown)));
        if tree.shown(&key).iter().all(|shown| shown.fits(&object)) {
            return Ok(());
        }
        drop(tree);
        let parent = |process: &u32| Some(self.host.parent_of(*process)).filter(|parent| *parent != 0);
        let family = Vec::from_iter(
            std::iter::successors(Some(self.host.process_of(thread)), parent).take(ANCESTORS_MAX),
        );
        let is_stale = |shown: &Shown| {
            let is_shared = !shown.is_superseded && shown.failed.is_none_or(|(_, id)| id == request.id);
            !shown.fits(&object) && (shown.thread == thread || is_shared && family.contains(&shown.process))
        };
        let end_ns = self.host.now_ns() + OPEN_FOLLOWS_NS;
        let may_be_open = |shown: &Shown| {
            let is_recent = self.host.now_ns() < end_ns.min(shown.at_ns + OPEN_FOLLOWS_NS);
            is_stale(shown) && shown.thread != thread && !shown.is_returned && is_recent
        };
        while self.tree().shown(&key).iter().any(may_be_open) {
            self.host.sleep(Duration::from_millis(5));
        }
        let mut stale_size = None;
        self.tree().retain_shown(&key, |shown| {
            if is_stale(shown) {
                (shown.failed, stale_size) = (Some((thread, request.id)), Some(shown.version.size));
            }
            true
        });
        let Some(old) = stale_size else { return Ok(()) };
        let (path, new) = (path::join(&key.0, &key.1), object.version.size);
        // The kernel would hide `ESTALE` by a retry of its own.
        Err(Failure::new(
            Errno::EIO,
            format!(
                "{path} was replaced and has {new} bytes, but stat may have shown {old}: repeat both calls"
            ),
        ))
    }

    /// Whether another file's size can be recorded, after one listing to make room.
    pub(super) fn has_room_for_size(&self) -> bool {
        let has_room = || self.tree.lock().shown.len() < self.options.inodes_max / INODES_PER_RECORD;
        has_room() || {
            self.confirm_page(self.host.now_ns());
            has_room()
        }
    }

    /// Drops the records of ended processes, and checks some others against new listings. Call it about once a second.
    pub fn confirm_sizes(&self) {
        let mut ended = BTreeSet::from_iter(self.tree().shown.values().flatten().map(|shown| shown.process));
        ended.retain(|process| *process != 0 && self.host.process_of(*process) == 0);
        if !ended.is_empty() {
            let mut tree = self.tree();
            for key in Vec::from_iter(tree.shown.keys().cloned()) {
                tree.retain_shown(&key, |shown| !ended.contains(&shown.process));
            }
        }
        // Most younger records end with an `open`.
        (0..PAGES_MAX).for_each(|_| self.confirm_page(self.host.now_ns().saturating_sub(SECOND_NS)));
    }

    /// The next file, in turn, that has an unchecked record from before this time.
    fn next_unconfirmed(&self, before_ns: u64) -> Option<Key> {
        let (tree, mut last) = (self.tree(), self.last_confirmed.lock());
        let start = last.clone();
        let files = tree.shown.range::<Key, _>((Excluded(&start), Unbounded));
        files.chain(tree.shown.range::<Key, _>(..=&start)).take(SEARCHED_MAX).find_map(|(key, all)| {
            last.clone_from(key);
            all.iter().any(|shown| !shown.is_outdated && shown.at_ns < before_ns).then(|| key.clone())
        })
    }

    fn confirm_page(&self, before_ns: u64) {
        let Some(first) = self.next_unconfirmed(before_ns) else { return };
        let query = PageQuery::after(&path::before(&first.1));
        let list = || self.cluster.list_fresh(&first.0, &query, self.host.now_ns());
        let Ok(page) = self.unless_down(&self.unconfirmed_until_ns, list) else { return };
        let (is_complete, mut tree) = (self.cluster.lists_all(&first.0), self.tree());
        let keys = tree.shown.range::<Key, _>(&first..).map(|(key, _)| key);
        for key in
            Vec::from_iter(keys.take_while(|(dir, name)| *dir == first.0 && page.reaches(name)).cloned())
        {
            let size = page.get(&key.1).map(|version| version.size);
            tree.retain_shown(&key, |shown| {
                if shown.at_ns >= page.asked_ns {
                    return true;
                }
                // The successor of a deleted file comes after the `stat`.
                shown.is_outdated = size.map_or(!is_complete, |size| size != shown.version.size);
                shown.is_outdated
            });
        }
    }
}
