//! Keeps `stat` and `open` of a read-only mount in agreement. `tarfile.add` copies as many bytes as `stat` has shown, so a
//! cached size would truncate a file that a larger one has replaced.
//!
//! A request for each `stat` would slow every scan of a dataset. So `stat` revalidates within a budget. Beyond it, the
//! thread's next `open` fails if it finds more bytes.

use std::collections::HashMap;
use std::time::Duration;

use super::{FileSystem, SECOND_NS};
use crate::{Entry, Errno, Failure, Inode, Result, Retry};

/// A thread that calls `stat` for more files without opening one is scanning a directory.
const UNOPENED_MAX: u32 = 4;
/// Revalidation may take one of this many parts of the time.
const TIME_PARTS: u64 = 50;
/// The least and the most that one request takes out of the token bucket.
const COST_NS: [u64; 2] = [SECOND_NS / 10, 40 * SECOND_NS];
/// The size of that bucket.
const BURST_NS: u64 = 10 * SECOND_NS;
/// The TTL of attributes that were just validated. It covers the `fstat` calls of one `open`.
const VALIDATED_TTL: Duration = Duration::from_millis(1);

/// A thread's last `stat` or `open`.
#[derive(Default)]
struct LastCall {
    path: String,
    at_ns: u64,
    is_open: bool,
    /// The size that `stat` has shown without revalidating it.
    cached_size: Option<u64>,
    /// Whether it has done so twice. If the kernel enforces the modes, each attempt to open asks for them once.
    is_repeated: bool,
    /// Calls of `stat` since the last `open`.
    unopened: u32,
}

/// The calls of the last second, and the budget.
#[derive(Default)]
pub(super) struct RecentCalls {
    threads: HashMap<u32, LastCall>,
    /// When the token bucket is full again.
    refilled_ns: u64,
}

impl RecentCalls {
    pub(super) fn expire(&mut self, now_ns: u64) {
        self.threads.retain(|_, last| now_ns < last.at_ns + SECOND_NS);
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
    /// An outdated inode loses its name.
    pub(super) fn revalidate_attributes(&self, node: u64, thread: u32) -> Result<Duration> {
        let (inode, now_ns) = (self.with_inode(node, Inode::clone)?, self.host.now_ns());
        let (using, is_retry) = (inode.using, self.retried.lock().contains_key(&thread));
        let mut recent = self.recent.lock();
        let has_budget = recent.refilled_ns < now_ns + BURST_NS;
        let last = recent.threads.entry(thread).or_default();
        let is_same_path = last.path == inode.path();
        let is_opener = using.opener == Some(thread) || is_same_path && last.is_open;
        if using.handles > 0 && is_opener || self.is_trusted(&inode) || !inode.is_named() {
            return Ok(VALIDATED_TTL);
        }
        if is_retry && is_same_path && (last.is_repeated || last.cached_size.is_none() && !last.is_open) {
            return Ok(Duration::ZERO);
        }
        *last = LastCall {
            path: inode.path().into(),
            at_ns: now_ns,
            is_open: false,
            cached_size: Some(inode.size()),
            is_repeated: is_same_path && last.cached_size == Some(inode.size()),
            unopened: last.unopened.saturating_add((!is_same_path).into()),
        };
        // A program that polls a file expects it to change.
        let is_poll = is_opener && now_ns < using.checked_ns + SECOND_NS;
        if using.handles > 0 || !is_poll && (!has_budget || last.unopened > UNOPENED_MAX) {
            return Ok(Duration::ZERO);
        }
        drop(recent);
        Ok(if self.revalidate_size(node, &inode, thread) { VALIDATED_TTL } else { Duration::ZERO })
    }

    /// Returns whether the cluster has answered.
    fn revalidate_size(&self, node: u64, inode: &Inode, thread: u32) -> bool {
        let began_ns = self.host.now_ns();
        let found = self.cluster.head(inode.path(), false, Retry::Never);
        let (now_ns, mut tree, mut recent) = (self.host.now_ns(), self.tree(), self.recent.lock());
        let cost_ns = ((now_ns - began_ns) * TIME_PARTS).clamp(COST_NS[0], COST_NS[1]);
        recent.refilled_ns = recent.refilled_ns.clamp(now_ns, now_ns + BURST_NS) + cost_ns;
        let Ok(Some(stored)) = found else { return false };
        if stored.version.size != inode.size() && !self.advance(&mut tree, node, &stored) {
            self.note(inode.path(), Some(Entry::File(stored.version)));
            tree.edit(node, Inode::unname);
            self.retried.lock().insert(thread, now_ns);
        }
        recent.threads.entry(thread).and_modify(|last| (last.cached_size, last.is_repeated) = (None, false));
        true
    }

    /// Notes an `open`. Fails if the thread's `stat` has shown a smaller version. Any prefix of a log is one of its versions.
    pub(super) fn expect_shown_size(&self, inode: &Inode, thread: u32) -> Result<()> {
        let (path, at_ns) = (inode.path(), self.host.now_ns());
        self.retried.lock().remove(&thread);
        let open = LastCall { path: path.into(), at_ns, is_open: true, ..LastCall::default() };
        let last = self.recent.lock().threads.insert(thread, open).filter(|last| last.path == path);
        match last.and_then(|last| last.cached_size) {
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
