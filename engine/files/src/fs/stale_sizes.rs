//! Fails an `open` whose program may rely on a size that was already stale when `stat` returned it.
//!
//! `tarfile.add` reads as many bytes as `stat` has shown. So the kernel caches no file's name, and each
//! lookup from cached metadata leaves a [`Shown`]. `fstat` needs no lookup. The record ends with one of these events:
//!
//! | event | meaning |
//! |---|---|
//! | OPEN or ACCESS follows the lookup | the call was no `stat` |
//! | a later HEAD or listing has that size | the size was current. A later change is a race, as on a local disk |
//! | the thread opens a version of that size, or gets a newer size from `stat` | its size and its bytes agree |
//! | the thread opens a version of another size | that call fails |
//! | this mount changes the file | a race, as on a local disk |
//! | its process has ended, and the file changes again | a race, as on a local disk |
//! | its process has ended, it has failed an open, and the table is full | it is reported |
//!
//! A size can be passed on, so other programs fail too, each at most once.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use super::{FileSystem, Request, SECOND_NS};
use crate::inode::is_write_time;
use crate::shown::{Key, NO_THREAD, Shown, key};
use crate::{Errno, Failure, PageQuery, Result, Source, Stored, path};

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
/// The interval between the listings for a record that is known to be stale.
const RECHECK_NS: u64 = 3600 * SECOND_NS;

/// The caller of an open.
struct Opener {
    request: Request,
    /// Its process, and then that one's ancestors.
    family: Vec<u32>,
    program: u32,
    /// When the program started, in nanoseconds since 1970.
    started_ns: u64,
}

impl Opener {
    /// A program that starts after a failure may be the retry of the failed one.
    fn may_rely_on(&self, shown: &Shown, object: &Stored) -> bool {
        let is_informed = |process| shown.informed.contains(&process);
        if shown.thread == self.request.thread || shown.failed.is_some_and(|(_, id)| id == self.request.id) {
            true
        } else if is_informed(self.family[0]) {
            false
        } else if self.family.contains(&shown.process) {
            !is_informed(shown.process)
        } else {
            let may_have_size = shown.failed.is_none() || self.started_ns < shown.wall_ns;
            may_have_size && !is_informed(self.program) && (shown.is_assumed || shown.has_missed(object))
        }
    }

    fn fail(&self, shown: &mut Shown, wall_ns: u64) {
        if shown.failed.replace((self.request.thread, self.request.id)).is_none() {
            shown.wall_ns = wall_ns;
        }
        shown.inform(if self.family.contains(&shown.process) { shown.process } else { self.program });
    }
}

impl FileSystem {
    /// Notes that a thread's last lookup has returned no attributes to its program.
    pub fn withdraw_lookup(&self, node: u64, thread: u32) {
        if self.options.ttl.is_none() {
            return;
        }
        self.stats.lock().end_call(thread);
        let mut tree = self.tree();
        let Some((key, object)) = tree.shown_file(node) else { return };
        tree.retain_shown(&key, |shown| shown.thread != thread || shown.is_returned || !shown.fits(&object));
    }

    /// Whether an OPEN comes by a way on which the mount sees no `stat`, such as the bind mount of a file.
    pub(super) fn is_untracked(&self, node: u64, request: Request) -> bool {
        let is_traceable = request.thread != 0 && !request.is_resent;
        self.options.ttl.is_none() || is_traceable && !self.stats.lock().has_looked_up(request.thread, node)
    }

    /// Assumes a `stat` before such an open, if that finds another size.
    pub(super) fn assume_stat(&self, source: &Source, seen: &Stored) {
        let shown = Shown {
            thread: NO_THREAD,
            version: source.version,
            log: source.log,
            is_returned: true,
            is_outdated: true,
            is_assumed: true,
            wall_ns: self.host.wall_ns(),
            ..Shown::default()
        };
        if !shown.fits(seen) {
            self.tree().add_shown(key(&source.path), shown);
        }
    }

    fn opener(&self, request: Request) -> Opener {
        let process = self.host.process_of(request.thread);
        let parent = |process: &u32| Some(self.host.parent_of(*process)).filter(|parent| *parent != 0);
        let family = Vec::from_iter(std::iter::successors(Some(process), parent).take(ANCESTORS_MAX));
        let (program, age) = self.host.program_of(process);
        let started_ns = Duration::from_nanos(self.host.wall_ns()).saturating_sub(age).as_nanos() as u64;
        Opener { request, family, program, started_ns }
    }

    /// Fails once for each stale size of the opened file that the caller may have got.
    pub(super) fn check_shown_size(&self, node: u64, request: Request, is_untracked: bool) -> Result<()> {
        let (thread, mut tree) = (request.thread, self.tree());
        let Some((key, object)) = tree.shown_file(node) else { return Ok(()) };
        let is_told = |shown: &Shown| shown.failed.is_some_and(|(by, id)| by == thread && id != request.id);
        tree.retain_shown(&key, |shown| shown.thread != thread || !(shown.fits(&object) || is_told(shown)));
        // The cluster's answer to a lookup can miss only a direct write at the origin.
        let may_be_missed = self.stat_ttl_ns().is_some() || !is_write_time(object.version.modified_ns);
        let conflicts = |shown: &Shown| {
            !shown.fits(&object)
                && if shown.is_assumed { is_untracked } else { may_be_missed || shown.is_fallback }
        };
        if !tree.shown(&key).iter().any(conflicts) {
            return Ok(());
        }
        drop(tree);
        let opener = self.opener(request);
        let is_stale = |shown: &Shown| conflicts(shown) && opener.may_rely_on(shown, &object);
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
                opener.fail(shown, self.host.wall_ns());
                stale_size = Some(shown.version.size);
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
        !self.is_table_full() || {
            self.confirm_page(self.host.now_ns());
            !self.is_table_full()
        }
    }

    fn is_table_full(&self) -> bool {
        self.tree.lock().shown.len() >= self.options.inodes_max / INODES_PER_RECORD
    }

    /// Merges the records of ended processes into one for each size, and evicts the reported ones from a full table.
    fn expire_sizes(&self) {
        let is_full = self.is_table_full();
        let is_expired = |shown: &Shown| is_full && shown.thread == NO_THREAD && shown.failed.is_some();
        let (mut ended, mut has_expired) = (BTreeSet::new(), false);
        for shown in self.tree().shown.values().flatten() {
            ended.extend(shown.informed.iter().copied().chain([shown.process]));
            has_expired |= is_expired(shown);
        }
        ended.retain(|process| *process != 0 && self.host.process_of(*process) == 0);
        if ended.is_empty() && !has_expired {
            return;
        }
        let mut tree = self.tree();
        for key in Vec::from_iter(tree.shown.keys().cloned()) {
            let mut orphans = Vec::new();
            tree.retain_shown(&key, |shown| {
                let (has_ended, has_learned) =
                    (ended.contains(&shown.process), shown.informed.contains(&shown.process));
                shown.informed.retain(|process| !ended.contains(process));
                if has_ended && !has_learned {
                    orphans.push(Shown { thread: NO_THREAD, process: 0, is_returned: true, ..shown.clone() });
                }
                !has_ended && !is_expired(shown)
            });
            orphans.into_iter().for_each(|orphan| tree.add_orphan(key.clone(), orphan));
        }
    }

    /// Checks some records against new listings. Call it about once a second.
    pub fn confirm_sizes(&self) {
        self.expire_sizes();
        // Most younger records end with an `open`.
        (0..PAGES_MAX).for_each(|_| self.confirm_page(self.host.now_ns().saturating_sub(SECOND_NS)));
    }

    /// The next file, in turn, that has a record whose check was due before this time.
    fn next_unconfirmed(&self, before_ns: u64) -> Option<Key> {
        let (tree, mut last) = (self.tree(), self.last_confirmed.lock());
        let start = last.clone();
        let is_due = |shown: &Shown| match shown.is_outdated {
            true => !shown.is_assumed && shown.listed_ns + RECHECK_NS < before_ns,
            false => shown.at_ns < before_ns,
        };
        let files = tree.shown.range::<Key, _>((Excluded(&start), Unbounded));
        files.chain(tree.shown.range::<Key, _>(..=&start)).take(SEARCHED_MAX).find_map(|(key, all)| {
            last.clone_from(key);
            all.iter().any(is_due).then(|| key.clone())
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
                if shown.at_ns >= page.asked_ns || shown.is_assumed {
                    return true;
                }
                // The successor of a deleted file comes after the `stat`.
                shown.is_outdated = size.map_or(!is_complete, |size| size != shown.version.size);
                (shown.listed_size, shown.listed_ns) = (shown.listed_size.or(size), page.asked_ns);
                let has_changed_again = size.is_some() && size != shown.listed_size;
                shown.is_outdated && !(shown.thread == NO_THREAD && has_changed_again)
            });
        }
    }
}
