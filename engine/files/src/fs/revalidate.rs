//! Revalidates the `stat` of a file from cached metadata where that is cheap, so that few opens meet a
//! [stale size](super::stale_sizes).
//!
//! A lookup does not say whether it is for `stat` or `open`. A *probe* is an answer whose attributes expire at once: only a
//! `stat` then sends GETATTR. Each thread has a token bucket for probes and their HEADs. A thread that empties it is scanning,
//! and gets listings that are no older than its scan.

use std::collections::HashMap;
use std::time::Duration;

use super::lookup::Meaning;
use super::{FOREVER, FileSystem, Named, SECOND_NS, TreeGuard};
use crate::path_locks::Mode;
use crate::shown::{Key, Shown, key};
use crate::{Errno, Found, Inode, Result, Retry, path};

/// The size of a token bucket, as the time in which it refills.
const BURST_NS: u64 = 16 * SECOND_NS;
/// The tokens for a HEAD: about 30 in a burst, and then two a second.
const HEAD_NS: u64 = SECOND_NS / 2;
/// The tokens for a probe, which costs the `fstat` after an `open` one request of the kernel.
const PROBE_NS: u64 = SECOND_NS / 20;
/// How long each lookup of a replaced file takes a HEAD. The kernel repeats a lookup that finds a new inode, and the
/// repetition must not count as a `stat`.
const REPLACED_NS: u64 = 10 * SECOND_NS;
/// The most threads, and the most replaced files. A full table starts again, which costs only requests or a failed `open`.
const ENTRIES_MAX: usize = 4096;

/// The recent lookups.
#[derive(Default)]
pub(super) struct Stats {
    callers: HashMap<u32, Caller>,
    /// Until when each path counts as replaced.
    replaced: HashMap<String, u64>,
}

#[derive(Default)]
struct Caller {
    process: u32,
    /// The time of its first lookup since its token bucket was full.
    since_ns: u64,
    /// When that bucket is full again.
    refilled_ns: u64,
    uses_stat: bool,
    /// The inode of its last lookup.
    node: u64,
    step: Step,
}

/// How far a thread's last call has come.
#[derive(Default)]
enum Step {
    #[default]
    Unknown,
    Probed {
        node: u64,
        needs_head: bool,
    },
    /// GETATTR has shown this size. If OPEN follows, it was only the kernel's check of the mode.
    Answered(Key, u64),
}

impl Stats {
    pub(super) fn expire(&mut self, now_ns: u64) {
        self.callers.retain(|_, caller| now_ns < caller.refilled_ns + BURST_NS);
        self.replaced.retain(|_, until_ns| now_ns < *until_ns);
    }

    pub(super) fn note_replaced(&mut self, path: &str, now_ns: u64) {
        if self.replaced.len() >= ENTRIES_MAX {
            self.replaced.clear();
        }
        self.replaced.insert(path.to_owned(), now_ns + REPLACED_NS);
    }

    pub(super) fn has_looked_up(&self, thread: u32, node: u64) -> bool {
        self.callers.get(&thread).is_some_and(|caller| caller.node == node)
    }

    pub(super) fn end_call(&mut self, thread: u32) {
        self.advance(thread, Step::Unknown, 0);
    }

    fn advance(&mut self, thread: u32, step: Step, cost_ns: u64) {
        if let Some(caller) = self.callers.get_mut(&thread) {
            (caller.step, caller.refilled_ns) = (step, caller.refilled_ns + cost_ns);
        }
    }
}

impl FileSystem {
    /// How long the mount caches a size. `None` if each lookup asks the cluster, or the objects never change.
    pub(super) fn stat_ttl_ns(&self) -> Option<u64> {
        let ttl = self.options.ttl.filter(|ttl| !self.options.is_writable && !ttl.is_zero());
        ttl.map(|ttl| ttl.min(FOREVER).as_nanos() as u64)
    }

    /// Looks a name up with `find`. A file's size is then either current or recorded.
    pub(super) fn look_up_tracked(
        &self,
        (path, thread): (&str, u32),
        find: impl Fn() -> Result<Named>,
    ) -> Result<Named> {
        let (began_ns, before) = (self.host.now_ns(), self.tree.lock().named(path));
        let mut named = find()?;
        if !named.is_file() {
            return Ok(named);
        }
        let caller = self.begin_lookup(thread, began_ns);
        let has_tokens = caller.refilled_ns < began_ns + BURST_NS;
        let ttl_ns = self.stat_ttl_ns();
        if ttl_ns.is_none() && self.is_verified(path, &named) {
            return Ok(self.end_lookup(thread, named));
        }
        if !has_tokens
            && caller.uses_stat
            && ttl_ns.is_some_and(|ttl_ns| self.relist(path, &named, caller.since_ns + ttl_ns))
        {
            self.tree().forget(named.node, 1);
            named = find()?;
            if !named.is_file() {
                return Ok(named);
            }
        }
        if before.is_some_and(|before| before != named.node) {
            self.stats.lock().note_replaced(path, began_ns);
        }
        let is_replaced = self.stats.lock().replaced.contains_key(path);
        let is_fresh = |ttl_ns| !is_replaced && named.listed_until_ns >= began_ns + ttl_ns;
        let mut is_current = ttl_ns.map_or(!named.is_fallback, is_fresh) && !self.cluster.caches_metadata();
        let is_full = !is_current && !self.has_room_for_size();
        // The GETATTR of an open file may be an `fstat`, which must not fail.
        let is_open = has_tokens && self.with_inode(named.node, |inode| inode.using.handles > 0)?;
        let asks = !is_current && (is_replaced || is_full || is_open);
        match asks.then(|| self.revalidate_file(named.node, path, has_tokens.then_some(thread), is_full)) {
            Some(Ok((mut tree, meaning))) => {
                let cached = std::mem::replace(&mut named, self.enter(&mut tree, path, &meaning));
                tree.forget(cached.node, 1);
                is_current = true;
            }
            Some(Err(failure)) if is_full => {
                self.tree().forget(named.node, 1);
                return Err(failure);
            }
            _ => {}
        }
        let shown = Shown {
            thread,
            process: caller.process,
            at_ns: self.host.now_ns(),
            wall_ns: self.host.wall_ns(),
            is_fallback: named.is_fallback,
            ..Shown::default()
        };
        if self.note_lookup(path, &named, shown, is_current) || has_tokens {
            let step = Step::Probed { node: named.node, needs_head: has_tokens && !is_current && !asks };
            self.stats.lock().advance(thread, step, if has_tokens { PROBE_NS } else { 0 });
            named.stat.ttl = Duration::ZERO;
        }
        Ok(self.end_lookup(thread, named))
    }

    /// Whether the cluster's answer about a file needs no record, and supersedes none.
    fn is_verified(&self, path: &str, named: &Named) -> bool {
        let (is_cached, tree) = (named.is_fallback || self.cluster.caches_metadata(), self.tree());
        tree.get(named.node).is_some_and(|inode| inode.draft.is_some())
            || !is_cached && (tree.shown.is_empty() || tree.shown(&key(path)).is_empty())
    }

    fn end_lookup(&self, thread: u32, named: Named) -> Named {
        self.stats.lock().callers.entry(thread).and_modify(|caller| caller.node = named.node);
        Named { ttl: Duration::ZERO, ..named }
    }

    /// Records a size that may be stale. Returns whether another size is on record.
    fn note_lookup(&self, path: &str, named: &Named, shown: Shown, is_current: bool) -> bool {
        let (key, size, mut tree) = (key(path), named.stat.size, self.tree());
        let differs = tree.shown(&key).iter().any(|old| old.version.size != size);
        match tree.get(named.node).and_then(|inode| Some((inode.readable()?, inode.log))) {
            Some((version, log)) if !is_current => tree.add_shown(key, Shown { version, log, ..shown }),
            _ => tree.retain_shown(&key, |old| old.thread != shown.thread || old.version.size != size),
        }
        differs
    }

    /// A thread's process, which stays cached for a moment.
    pub(super) fn process_of_caller(&self, thread: u32) -> u32 {
        let known = self.stats.lock().callers.get(&thread).map(|caller| caller.process);
        let (process, mut stats) = (known.unwrap_or_else(|| self.host.process_of(thread)), self.stats.lock());
        if known.is_none() && stats.callers.len() >= ENTRIES_MAX {
            stats.callers.clear();
        }
        stats.callers.entry(thread).or_default().process = process;
        process
    }

    /// Ends a thread's previous call, and returns its state.
    fn begin_lookup(&self, thread: u32, now_ns: u64) -> Caller {
        let (process, mut stats) = (self.process_of_caller(thread), self.stats.lock());
        let caller = stats.callers.entry(thread).or_insert_with(|| Caller { process, ..Caller::default() });
        if caller.refilled_ns < now_ns {
            (caller.since_ns, caller.refilled_ns) = (now_ns, now_ns);
        }
        caller.uses_stat |= matches!(caller.step, Step::Answered(..));
        let caller = Caller { step: std::mem::take(&mut caller.step), ..*caller };
        drop(stats);
        // All threads outside the mount's PID namespace have the ID 0, so another one may have got the old size.
        if let (Step::Answered(key, size), 1..) = (&caller.step, thread) {
            self.tree().retain_shown(key, |shown| {
                let is_superseded = shown.version.size != *size;
                if is_superseded {
                    shown.inform(process);
                }
                !(is_superseded && shown.thread == thread)
            });
        }
        caller
    }

    /// Fetches a file's page again if that expires before this time. Returns whether it has.
    fn relist(&self, path: &str, named: &Named, until_ns: u64) -> bool {
        if named.listed_until_ns >= until_ns || self.listings.lock().is_crowded(self.host.now_ns()) {
            return false;
        }
        let (dir, name) = path::split(path);
        let Found::Ask(query) = self.listings.lock().find(dir, name, until_ns) else { return false };
        self.cluster.lists_all(dir)
            && self
                .unless_down(&self.unconfirmed_until_ns, || self.fetch_page(dir, &query, Retry::Never))
                .is_ok()
    }

    /// Sends a HEAD at the cost of `payer`, and takes the inode's name if it has another meaning.
    fn revalidate_file(
        &self,
        node: u64,
        path: &str,
        payer: Option<u32>,
        is_required: bool,
    ) -> Result<(TreeGuard<'_>, Meaning)> {
        let lock = self.options.is_writable.then(|| self.lock_node(Mode::Lookup, node)).transpose()?;
        let (asked_ns, epoch) = (self.host.now_ns(), self.with_inode(node, |inode| inode.using.epoch)?);
        let head = |retry| self.cluster.head(path, self.cluster.caches_metadata(), retry);
        let answer = match is_required {
            true => head(Retry::UntilTimeout),
            false => self.unless_down(&self.unconfirmed_until_ns, || head(Retry::Never)),
        };
        drop(lock);
        if let Some(thread) = payer {
            // A slow origin must not refill the bucket.
            self.stats.lock().advance(thread, Step::Unknown, HEAD_NS + self.host.now_ns() - asked_ns);
        }
        let answer = answer?;
        self.admit_version(node, answer.as_ref())?;
        let (meaning, mut tree) = (answer.map_or(Meaning::Absent, Meaning::File), self.tree());
        let is_unchanged = |inode: &Inode| {
            inode.using.epoch == epoch && tree.named(path) == Some(node) && inode.draft.is_none()
        };
        if self.options.is_writable && !tree.get(node).is_some_and(is_unchanged) {
            // A change in this mount has overtaken the answer.
            return Err(Errno::ESTALE.into());
        }
        match &meaning {
            Meaning::File(stored) if self.adopt(&mut tree, node, stored) => {
                tree.retain_shown(&key(path), |shown| shown.at_ns >= asked_ns || !shown.fits(stored));
            }
            _ => {
                self.note(path, meaning.entry());
                self.stats.lock().note_replaced(path, self.host.now_ns());
                tree.edit(node, Inode::unname);
            }
        }
        Ok((tree, meaning))
    }

    /// Returns whether a GETATTR follows a probe. After `ESTALE`, the kernel repeats the call and finds the new version.
    pub(super) fn answer_probe(&self, node: u64, thread: u32) -> Result<bool> {
        let needs_head = match self.stats.lock().callers.get(&thread).map(|caller| &caller.step) {
            Some(Step::Probed { node: probed, needs_head }) if *probed == node => *needs_head,
            _ => return Ok(false),
        };
        let (path, is_idle) =
            self.with_inode(node, |inode| (inode.path().to_owned(), inode.using.handles == 0))?;
        let is_revalidated =
            needs_head && is_idle && self.revalidate_file(node, &path, Some(thread), false).is_ok();
        if self
            .with_inode(node, |inode| is_revalidated && !inode.is_named() || is_idle && inode.is_retired)?
        {
            self.withdraw_lookup(node, thread);
            // The call may be an `open` whose mode the kernel checks.
            self.retried.lock().insert(thread, self.host.now_ns());
            return Err(Errno::ESTALE.into());
        }
        let size = self.with_inode(node, Inode::size)?;
        self.stats.lock().advance(thread, Step::Answered(key(&path), size), 0);
        Ok(true)
    }
}
