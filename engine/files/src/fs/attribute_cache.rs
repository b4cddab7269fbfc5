//! Keeps `stat` and `open` of a read-only mount in agreement. `tarfile.add` copies as many bytes as `stat` has shown, so a
//! cached size would truncate a file that a larger one has replaced.
//!
//! A request for each `stat` would slow every scan of a dataset. So `stat` revalidates within a budget. Beyond it, the
//! thread's next `open` fails if it finds more bytes.

use std::collections::HashMap;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::{FileSystem, SECOND_NS};
use crate::{Entry, Errno, Failure, Inode, Result, Retry};

/// A thread that calls `stat` for more files without opening one is scanning a directory.
const UNOPENED_MAX: u32 = 4;
/// A thread that returns to a file within so many opens is polling it, and expects it to change.
const POLLED_FILES_MAX: usize = 8;
/// Revalidation may take one of this many parts of the time.
const TIME_PARTS: u64 = 50;
/// The least and the most that one request takes out of the token bucket.
const COST_NS: [u64; 2] = [SECOND_NS / 10, 40 * SECOND_NS];
/// The size of that bucket.
const BURST_NS: u64 = 3 * SECOND_NS;
/// The TTL of attributes that were just validated. It covers the `fstat` calls of one `open`.
const VALIDATED_TTL: Duration = Duration::from_millis(1);
/// A request for attributes so soon after the thread's `open` is its `fstat`.
const FSTAT_WITHIN_NS: u64 = SECOND_NS / 100;
/// Longer than an `open` waits for the cluster.
const OPEN_MAX_NS: u64 = 600 * SECOND_NS;

/// A thread's last `stat` or `open`.
#[derive(Default)]
struct LastCall {
    path: String,
    at_ns: u64,
    /// Whether an `open` of the path has begun since.
    is_opening: bool,
    is_open: bool,
    /// The size that `stat` has shown without revalidating it.
    cached_size: Option<u64>,
    /// Whether it has done so twice. If the kernel enforces the modes, each attempt to open asks for them once.
    is_repeated: bool,
    /// Calls of `stat` since the last `open`.
    unopened: u32,
    /// The digests of the paths of its latest opens.
    opened: [u64; POLLED_FILES_MAX],
}

/// The calls of the last second, and the budget.
#[derive(Default)]
pub(super) struct RecentCalls {
    threads: HashMap<(u32, u64), LastCall>,
    /// When the token bucket is full again.
    refilled_ns: u64,
}

impl RecentCalls {
    pub(super) fn expire(&mut self, now_ns: u64) {
        self.threads
            .retain(|_, last| now_ns < last.at_ns + if last.is_opening { OPEN_MAX_NS } else { SECOND_NS });
    }

    /// All threads of other PID namespaces have the ID 0, so only their paths tell them apart.
    fn last(&mut self, thread: u32, path: &str) -> &mut LastCall {
        self.threads.entry((thread, if thread == 0 { xxh3_64(path.as_bytes()) } else { 0 })).or_default()
    }
}

impl FileSystem {
    /// Whether a lookup may show another version than the next `open` finds.
    pub(super) fn caches_attributes(&self) -> bool {
        !self.options.is_writable && self.options.ttl.is_some_and(|ttl| !ttl.is_zero())
    }

    /// How long the kernel may cache a file's attributes: as long as an `open` gets the same version without a request.
    pub(super) fn attribute_ttl(&self, inode: &Inode) -> Duration {
        let until_ns = if self.is_trusted(inode) { inode.using.trusted_until_ns } else { 0 };
        Duration::from_nanos(until_ns.saturating_sub(self.host.now_ns()))
    }

    /// Revalidates a file for `stat` if the budget allows, and returns the least TTL of its attributes.
    pub(super) fn revalidate_attributes(&self, node: u64, thread: u32) -> Result<Duration> {
        let (inode, now_ns) = (self.with_inode(node, Inode::clone)?, self.host.now_ns());
        let (path, using) = (inode.path(), inode.using);
        let opened_ns = Some(self.recent.lock().last(thread, path))
            .and_then(|last| (last.is_open && last.path == path).then_some(last.at_ns));
        let is_fstat = using.handles > 0 && opened_ns.is_some_and(|at_ns| now_ns < at_ns + FSTAT_WITHIN_NS);
        if is_fstat || self.is_trusted(&inode) || !inode.is_named() {
            return Ok(VALIDATED_TTL);
        }
        // The kernel sends the same request for a descriptor, which must keep its version.
        let is_by_path = using.handles == 0 || self.host.is_stat_by_path(thread, inode.number);
        let is_opener = using.opener == Some(thread) || opened_ns.is_some();
        if !is_by_path && is_opener {
            return Ok(VALIDATED_TTL);
        }
        if self.note_stat(&inode, thread) && is_by_path {
            return self.revalidate_size(node, &inode, thread);
        }
        Ok(Duration::ZERO)
    }

    /// Notes that the thread gets a cached size. Returns whether a request should revalidate it.
    fn note_stat(&self, inode: &Inode, thread: u32) -> bool {
        let (now_ns, is_retry) = (self.host.now_ns(), self.retried.lock().contains_key(&thread));
        let mut recent = self.recent.lock();
        let has_budget = recent.refilled_ns < now_ns + BURST_NS;
        let last = recent.last(thread, inode.path());
        let is_same_path = last.path == inode.path();
        if is_retry && is_same_path && (last.is_repeated || last.cached_size.is_none() && !last.is_open) {
            return false;
        }
        *last = LastCall {
            path: inode.path().into(),
            at_ns: now_ns,
            cached_size: Some(inode.size()),
            is_repeated: is_same_path && last.cached_size == Some(inode.size()),
            unopened: last.unopened.saturating_add((!is_same_path).into()),
            opened: last.opened,
            ..LastCall::default()
        };
        let is_poll = last.opened.contains(&xxh3_64(last.path.as_bytes()));
        !last.is_repeated && (is_poll || has_budget && last.unopened <= UNOPENED_MAX)
    }

    /// After `ESTALE`, the kernel looks the name up again.
    fn revalidate_size(&self, node: u64, inode: &Inode, thread: u32) -> Result<Duration> {
        let began_ns = self.host.now_ns();
        let found = self.cluster.head(inode.path(), false, Retry::Never);
        let (now_ns, mut tree, mut recent) = (self.host.now_ns(), self.tree(), self.recent.lock());
        let cost_ns = ((now_ns - began_ns) * TIME_PARTS).clamp(COST_NS[0], COST_NS[1]);
        recent.refilled_ns = recent.refilled_ns.clamp(now_ns, now_ns + BURST_NS) + cost_ns;
        let Ok(Some(stored)) = found else { return Ok(Duration::ZERO) };
        recent.last(thread, inode.path()).cached_size = None;
        if stored.version.size != inode.size() && !self.advance(&mut tree, node, &stored) {
            self.note(inode.path(), Some(Entry::File(stored.version)));
            tree.edit(node, Inode::unname);
            self.retried.lock().insert(thread, now_ns);
            return Err(Errno::ESTALE.into());
        }
        Ok(VALIDATED_TTL)
    }

    /// Keeps the thread's last `stat` on record while its `open` waits for the cluster.
    pub(super) fn note_opening(&self, inode: &Inode, thread: u32) {
        let mut recent = self.recent.lock();
        let last = recent.last(thread, inode.path());
        last.is_opening = last.cached_size.is_some() && last.path == inode.path();
    }

    /// Notes an `open`. Fails if the thread's `stat` has shown a smaller version. Any prefix of a log is one of its versions.
    pub(super) fn expect_shown_size(&self, inode: &Inode, thread: u32) -> Result<()> {
        let (path, at_ns) = (inode.path(), self.host.now_ns());
        self.retried.lock().remove(&thread);
        let mut recent = self.recent.lock();
        let last = recent.last(thread, path);
        let mut opened = last.opened;
        opened.rotate_right(1);
        opened[0] = xxh3_64(path.as_bytes());
        let open = LastCall { path: path.into(), at_ns, is_open: true, opened, ..LastCall::default() };
        let last = std::mem::replace(last, open);
        match last.cached_size.filter(|_| last.path == path) {
            Some(shown) if shown < inode.size() && inode.log.is_none() => Err(Failure::new(
                Errno::EAGAIN,
                format!(
                    "{path} was replaced, and `stat` has shown its cached size: retry, or mount with `--ttl 0`"
                ),
            )),
            _ => Ok(()),
        }
    }
}
