//! The cached sizes that lookups have shown, and that no node has confirmed since. The log keeps them with the tree.

use serde::{Deserialize, Serialize};

use crate::log::Changed;
use crate::{LogId, Source, Stored, Tree, Version, path};

/// A directory and a name, so that the files of one page of a listing are neighbours.
pub(crate) type Key = (Box<str>, Box<str>);

pub(crate) fn key(path: &str) -> Key {
    let (dir, name) = path::split(path);
    (dir.into(), name.into())
}

/// The thread of a record whose process has ended or is unknown.
pub(crate) const NO_THREAD: u32 = u32::MAX;
/// How far the clock of a node or an origin may be ahead.
const CLOCK_SKEW_NS: u64 = 250_000_000;

/// One size of a file, as one thread has got it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Shown {
    pub(crate) thread: u32,
    pub(crate) process: u32,
    pub(crate) version: Version,
    pub(crate) log: Option<LogId>,
    /// Whether a `stat` has returned it. Otherwise its only lookup may still turn out to be part of an `open`.
    pub(crate) is_returned: bool,
    /// Whether a later listing has another size.
    pub(crate) is_outdated: bool,
    /// Whether it stands for calls of `stat` that the kernel has answered from its cache.
    pub(crate) is_assumed: bool,
    /// Whether it stood in for a failed HEAD.
    pub(crate) is_fallback: bool,
    /// The processes that have got a newer size or an error. In those, only `thread` may still rely on this size.
    pub(crate) informed: Vec<u32>,
    /// When it first failed an open, or else when it was recorded, in nanoseconds since 1970.
    pub(crate) wall_ns: u64,
    /// The thread and the request of the last open that it has failed.
    pub(crate) failed: Option<(u32, u64)>,
    /// The time of its last lookup.
    #[serde(skip)]
    pub(crate) at_ns: u64,
    /// The size in the first listing that has contradicted it.
    #[serde(skip)]
    pub(crate) listed_size: Option<u64>,
    /// The time of the last such listing.
    #[serde(skip)]
    pub(crate) listed_ns: u64,
}

impl Shown {
    fn id(&self) -> (u32, u64, bool) {
        (self.thread, self.version.size, self.is_assumed)
    }

    /// Whether so many bytes of this object are a whole version.
    pub(crate) fn fits(&self, object: &Stored) -> bool {
        let Self { version, log, .. } = *self;
        version.size == object.version.size
            || object.contains(&Source { path: "".into(), version, log, is_here: false })
    }

    /// Whether this object existed before the lookup. A later change is a race, as on a local disk.
    pub(crate) fn has_missed(&self, object: &Stored) -> bool {
        object.version.modified_ns < self.wall_ns + CLOCK_SKEW_NS
    }

    pub(crate) fn inform(&mut self, process: u32) {
        if !self.informed.contains(&process) {
            self.informed.push(process);
        }
    }
}

impl Tree {
    pub(crate) fn shown(&self, key: &Key) -> &[Shown] {
        self.shown.get(key).map_or(&[], Vec::as_slice)
    }

    /// The key and the version of a file, unless the table is empty.
    pub(crate) fn shown_file(&self, node: u64) -> Option<(Key, Stored)> {
        let inode = self.get(node).filter(|_| !self.shown.is_empty())?;
        Some((key(inode.path()), inode.object()?))
    }

    /// Keeps the record of an ended process. Of two with one size, an unreported one stays, or else the later one.
    pub(crate) fn add_orphan(&mut self, key: Key, new: Shown) {
        let rank = |shown: &Shown| (shown.failed.is_none(), shown.wall_ns);
        if !self.shown(&key).iter().any(|old| old.id() == new.id() && rank(old) > rank(&new)) {
            self.add_shown(key, new);
        }
    }

    /// Notes a lookup. If the thread's previous one has left a record, no `open` has followed it.
    pub(crate) fn add_shown(&mut self, key: Key, new: Shown) {
        let all = self.shown.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
        match all.iter_mut().find(|old| old.id() == new.id()) {
            Some(old) => *old = Shown { is_returned: new.is_returned || old.failed.is_none(), ..new },
            None => all.push(new),
        }
        self.changed.push(Changed::Shown(key));
    }

    /// Drops the records of a file that this mount changes, because the lookup for that change was no `stat`.
    pub(crate) fn clear_shown(&mut self, path: &str) {
        self.retain_shown(&key(path), |shown| shown.is_assumed);
    }

    /// Changes the records of a file, and drops those for which `keep` returns false.
    pub(crate) fn retain_shown(&mut self, key: &Key, mut keep: impl FnMut(&mut Shown) -> bool) {
        let Some(all) = self.shown.get_mut(key) else { return };
        let mut is_changed = false;
        all.retain_mut(|shown| {
            let (before, is_kept) = (shown.clone(), keep(shown));
            is_changed |= !is_kept || before != *shown;
            is_kept
        });
        if all.is_empty() {
            self.shown.remove(key);
        }
        self.changed.extend(is_changed.then(|| Changed::Shown(key.clone())));
    }
}
