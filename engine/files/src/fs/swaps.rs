//! Another host publishes a directory by swapping it with its successor. A read-only mount must not mix the cached names and
//! bytes of the two, and no call should fail because it has waited for the first of two renames.
//!
//! Each listing carries a [`DirStamp`], with which the cluster can tell later whether the directory was replaced. The mount
//! then drops all that it has cached below it.
//!
//! | the mount checks | so that |
//! |---|---|
//! | before it uses a page or a version that a successor could have given | no program gets an old file after a new one |
//! | before an open from the cache, within a [budget](crate::check_budget) or after any rename | a program that starts after a swap gets no old file |
//!
//! A page with an old file needs no check, so the scan of a dataset costs none.

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::state::FileSystem;
use crate::{DirStamp, Errno, Failure, Outage, Page, Result, SECOND_NS, Stored, path};

/// A file must be older than a stamp by this much to prove that its directory is the same. The clocks of nodes and origins differ.
const SKEW_NS: u64 = 5 * SECOND_NS;
/// How long an open from the cache waits for its check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// For this long after such a check has failed, opens ask for their files instead.
const UNCHECKED_NS: u64 = 4 * SECOND_NS;
/// How long a lookup waits in the gap between the two renames of a swap.
const GAP_NS: u64 = SECOND_NS;
/// Pause between two of its attempts.
const GAP_POLL: Duration = Duration::from_millis(50);

/// The facts of a response that bear on the identity of the directories above it.
#[derive(Clone, Copy)]
struct Evidence {
    /// The index of the last rename, or 0.
    index: u64,
    /// The time of its oldest file, or `u64::MAX` if it has found nothing. `None` if it has only directories.
    oldest_ns: Option<u64>,
}

impl Evidence {
    fn may_be_of_successor(self, since: DirStamp) -> bool {
        self.index > since.index || self.oldest_ns.is_some_and(|ns| is_after(since, ns))
    }
}

/// Whether a file of this time may have been written or renamed after a stamp.
pub(super) fn is_after(since: DirStamp, file_ns: u64) -> bool {
    file_ns.saturating_add(SKEW_NS) > since.time_ns
}

impl FileSystem {
    /// Whether the mount answers from cached listings of directories that may be replaced.
    pub(super) fn caches_dirs(&self) -> bool {
        !self.options.is_writable && self.options.ttl.is_some()
    }

    /// Checks the directories above a new page. Returns whether the page is usable: after a replacement, it may be of either.
    pub(super) fn admit_page(&self, dir: &str, page: &Page) -> Result<bool> {
        let Some(stamp) = page.stamp.filter(|_| self.caches_dirs()) else { return Ok(true) };
        let evidence = Evidence { index: stamp.index, oldest_ns: page.oldest_ns() };
        self.soft.last_rename.fetch_max(stamp.index, Relaxed);
        let mut listings = self.listings.lock();
        if evidence.oldest_ns.is_some()
            && listings.stamp(dir).is_some_and(|old| !evidence.may_be_of_successor(old))
        {
            listings.confirm(dir, stamp);
        }
        drop(listings);
        self.check_above(dir, evidence).map(|is_replaced| !is_replaced)
    }

    /// The same before the mount uses the present object of an inode's path, or its absence.
    pub(super) fn admit_version(&self, node: u64, seen: Option<&Stored>) -> Result<()> {
        if !self.caches_dirs() {
            return Ok(());
        }
        let is_known = |version| seen.is_some_and(|seen| seen.version.is_same(&version));
        if !self.with_inode(node, |inode| inode.readable().is_some_and(is_known))? {
            let time_ns = seen.map(|seen| seen.version.modified_ns).filter(|ns| *ns != 0).unwrap_or(u64::MAX);
            let (path, evidence) = (self.path_of(node)?, Evidence { index: 0, oldest_ns: Some(time_ns) });
            self.with_waiting(|| self.check_above(path::split(&path).0, evidence))?;
        }
        Ok(())
    }

    /// Returns whether it has found a replacement.
    fn check_above(&self, dir: &str, evidence: Evidence) -> Result<bool> {
        self.check_listings(dir, None, |since| evidence.may_be_of_successor(since))
    }

    /// Checks the nearest listed directory at or above `dir`, and after a replacement the next one. Returns whether there was one.
    /// With a timeout, it also returns `true` if it cannot tell.
    fn check_listings(
        &self,
        dir: &str,
        timeout: Option<Duration>,
        is_due: impl Fn(DirStamp) -> bool,
    ) -> Result<bool> {
        // A whole bucket cannot be replaced.
        let root = self.has_prefix().then_some("");
        let below = path::ancestors(dir).chain(Some(dir).filter(|dir| !dir.is_empty()));
        let dirs = Vec::from_iter(root.into_iter().chain(below));
        let mut is_replaced = false;
        for dir in dirs.into_iter().rev() {
            let Some(since) = self.listings.lock().stamp(dir) else { continue };
            if !is_replaced && !is_due(since) {
                break;
            }
            match self.renew_stamp(dir, since, timeout) {
                Ok(now) => self.listings.lock().confirm(dir, now),
                Err(Failure { errno: Errno::EREMCHG, .. }) => {
                    self.listings.lock().forget_within(dir, self.host.now_ns());
                    self.note_gap(dir);
                    is_replaced = true;
                    continue;
                }
                Err(failure) if failure.ends_optional_request() => return Err(failure),
                Err(_) => is_replaced |= timeout.is_some(),
            }
            break;
        }
        Ok(is_replaced)
    }

    /// Fails with `EREMCHG` if the directory was replaced, or if the cluster may have missed that.
    fn renew_stamp(&self, dir: &str, since: DirStamp, timeout: Option<Duration>) -> Result<DirStamp> {
        let (began_ns, last_rename) = (self.host.now_ns(), self.soft.last_rename.load(Relaxed));
        if timeout.is_some() && began_ns < self.soft.unchecked_until_ns.load(Relaxed) {
            return Err(Errno::EIO.into());
        }
        let renewed = match self.cluster.check_dir(dir, Some(since), timeout) {
            Err(failure) if failure.outage == Some(Outage::Cluster) && timeout.is_some() => {
                self.soft.unchecked_until_ns.store(self.host.now_ns() + UNCHECKED_NS, Relaxed);
                Err(failure)
            }
            // Each open would add a denial to the audit log.
            Err(Failure { errno: Errno::EACCES, .. }) => Ok(since),
            Ok(checked) if checked.has_gap => Err(Errno::EREMCHG.into()),
            checked => checked.map(|checked| checked.now),
        }?;
        self.soft.last_rename.fetch_max(renewed.index, Relaxed);
        // The cluster's index falls when it forgets its last rename.
        Ok(DirStamp { index: renewed.index.max(last_rename), ..renewed })
    }

    /// Before a thread gets a directory's names from the cache. Returns whether it must ask the cluster instead,
    /// because the directory was replaced or cannot be checked.
    pub(super) fn check_cached(&self, dir: &str, thread: u32) -> Result<bool> {
        let now_ns = self.host.now_ns();
        let is_admitted = now_ns < self.soft.unchecked_until_ns.load(Relaxed)
            || self.soft.check_budget.lock().admit(thread, dir, now_ns);
        let is_behind = |stamp: DirStamp| stamp.index < self.soft.last_rename.load(Relaxed);
        if !is_admitted && !self.listings.lock().stamp(dir).is_some_and(is_behind) {
            return Ok(false);
        }
        self.with_waiting(|| self.check_listings(dir, Some(CHECK_TIMEOUT), |_| true))
    }

    /// Whether the root can be replaced. A whole bucket cannot.
    pub(super) fn has_prefix(&self) -> bool {
        self.options.prefix_bytes > 0
    }

    /// Fails if a new page shows that another host has removed the prefix. `rsync --delete` would mirror an empty directory.
    pub(super) fn expect_prefix(&self, dir: &str, page: &Page) -> Result<()> {
        if !self.has_prefix() {
            return Ok(());
        }
        if !page.is_void() {
            self.tree().set_last_filled(page.stamp);
            return Ok(());
        }
        let since = self.tree.lock().last_filled.filter(|_| dir.is_empty() && page.after.is_empty());
        match since.map(|since| self.cluster.check_dir("", Some(since), None)) {
            Some(Err(failure)) if failure.errno == Errno::EREMCHG => {
                Err(Failure::new(Errno::ESTALE, "another host has renamed or removed the mounted prefix"))
            }
            Some(Err(failure)) if failure.outage.is_some() || failure.errno == Errno::EINTR => Err(failure),
            _ => Ok(()),
        }
    }

    /// Notes that a path may be between the two renames of a swap.
    pub(super) fn note_gap(&self, path: &str) {
        self.soft.gaps.lock().insert(path.to_owned(), self.host.now_ns() + GAP_NS);
    }

    /// Like [`Self::with_waiting`], for a call about a path. A wait for a rename often ends in that gap.
    pub(super) fn through_rename<T>(&self, path: &str, call: impl Fn() -> Result<T>) -> Result<T> {
        let has_waited = Cell::new(false);
        let note =
            |failure: &Failure| has_waited.set(has_waited.get() || failure.outage == Some(Outage::Rename));
        let outcome = self.with_waiting(|| call().inspect_err(note));
        if has_waited.get() {
            self.note_gap(path);
        }
        outcome
    }

    /// Pauses and returns `true`, if a missing path may be about to get a successor.
    pub(super) fn wait_in_gap(&self, path: &str) -> bool {
        let ((dir, name), now_ns) = (path::split(path), self.host.now_ns());
        let is_in_gap =
            |path: &str| self.soft.gaps.lock().get(path).is_some_and(|until_ns| now_ns < *until_ns);
        let is_void = || self.listings.lock().page_of(dir, name).is_none_or(|page| page.is_void());
        let waits = is_in_gap(path) || path::ancestors(path).chain([""]).any(is_in_gap) && is_void();
        waits.then(|| self.host.sleep(GAP_POLL)).is_some()
    }
}
