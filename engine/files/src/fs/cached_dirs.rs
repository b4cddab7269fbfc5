//! Keeps a read-only mount from mixing a directory's cached names and bytes with those of its successor.
//!
//! Each listing carries a [`DirStamp`], with which the cluster can tell later whether the directory was replaced. The mount
//! then drops all that it has cached below it, and [held directories](super::held_dirs) fail.
//!
//! | the mount checks | so that |
//! |---|---|
//! | before it uses a page or a version that a successor could have given | no program gets an old file after a new one |
//! | before an open from the cache, within a [budget](crate::check_budget) or after any rename | a program that starts after a swap gets no old file |
//!
//! A page with an old file needs no check, so the scan of a dataset costs none.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::{FileSystem, SECOND_NS};
use crate::{DirCheck, DirStamp, Errno, Failure, Outage, Page, PageQuery, ROOT, Result, Retry, Stored, path};

/// A file must be older than a stamp by this much to prove that its directory is the same. The clocks of nodes and origins differ.
const SKEW_NS: u64 = 5 * SECOND_NS;
/// How long an open from the cache waits for its check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// For this long after such a check has failed, opens ask for their files instead.
const UNCHECKED_NS: u64 = 4 * SECOND_NS;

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
        self.index > since.index
            || self.oldest_ns.is_some_and(|ns| ns.saturating_add(SKEW_NS) > since.time_ns)
    }
}

impl FileSystem {
    /// Whether the mount answers from cached listings of directories that may be replaced.
    pub(super) fn caches_dirs(&self) -> bool {
        !self.options.is_writable && self.options.ttl.is_some()
    }

    /// Whether any directory may be a working directory.
    pub(super) fn hides_chdir(&self) -> bool {
        self.caches_dirs() && !self.options.sees_chdir
    }

    /// Before a lookup that may be for a `chdir`: retires the path's directory if that was replaced.
    pub(super) fn check_entered(&self, path: &str, thread: u32) -> Result<()> {
        if self.listings.lock().stamp(path).is_some() {
            return self.check_cached(path, thread).map(drop);
        }
        let node = self.tree().named(path);
        node.map_or(Ok(()), |node| self.with_waiting(|| self.try_check_hold(node)))
    }

    /// After a lookup in such a directory. The stamp of its listing would be lost with the worker, or to free memory.
    pub(super) fn hold_entered(&self, node: u64, dir: &str) {
        let is_unheld = self.with_inode(node, |inode| inode.hold.is_none()).unwrap_or(false);
        if is_unheld && self.listings.lock().stamp(dir).is_some() {
            drop(self.hold(node, |_| ()));
        }
    }

    /// Checks the directories above a new page. Returns whether the page is usable: after a replacement, it may be of either.
    pub(super) fn admit_page(&self, dir: &str, page: &Page) -> Result<bool> {
        let Some(stamp) = page.stamp.filter(|_| self.caches_dirs()) else { return Ok(true) };
        let evidence = Evidence { index: stamp.index, oldest_ns: page.oldest_ns() };
        self.last_rename.fetch_max(stamp.index, Relaxed);
        let old = self.listings.lock().stamp(dir);
        match (old, evidence.oldest_ns) {
            (Some(old), Some(_)) if !evidence.may_be_of_successor(old) => {
                self.listings.lock().confirm(dir, stamp)
            }
            // No file renews this directory's stamp, with which a hold would begin.
            (Some(_), None) if self.check_listings(dir, None, |_| true)? => return Ok(false),
            _ => {}
        }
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
        self.expect_current(node)
    }

    /// Returns whether it has found a replacement. The listings come first, so that a hold which begins meanwhile gets no old file.
    fn check_above(&self, dir: &str, evidence: Evidence) -> Result<bool> {
        let mut is_replaced = self.check_listings(dir, None, |since| evidence.may_be_of_successor(since))?;
        while let Some((node, hold)) = self.nearest_hold(dir)
            && hold.confirmed().is_none_or(|since| evidence.may_be_of_successor(since))
        {
            let epoch = self.with_inode(node, |dir| dir.using.epoch).ok();
            self.try_check_hold(node)?;
            if self.with_inode(node, |dir| dir.is_named() && Some(dir.using.epoch) == epoch).unwrap_or(false)
            {
                let time_ns = evidence.oldest_ns.filter(|time_ns| *time_ns != u64::MAX);
                time_ns.map_or(Ok(()), |time_ns| self.expect_predecessor(dir, time_ns))?;
                break;
            }
            is_replaced = true;
        }
        Ok(is_replaced)
    }

    /// Checks the nearest listed directory at or above `dir`, and after a replacement the next one. Returns whether there was one.
    /// With a timeout, it also returns `true` if it cannot tell.
    fn check_listings(
        &self,
        dir: &str,
        timeout: Option<Duration>,
        is_due: impl Fn(DirStamp) -> bool,
    ) -> Result<bool> {
        let dirs = Vec::from_iter(self.replaceable_dirs(dir));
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
                    if dir.is_empty() {
                        // Otherwise a program that enters now would count as having been in the old prefix.
                        self.try_check_hold(ROOT)?;
                    } else if !self.options.sees_chdir {
                        self.retire_dir(&mut self.tree(), dir);
                    }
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

    /// Fails with `EREMCHG` if the directory was replaced.
    fn renew_stamp(&self, dir: &str, since: DirStamp, timeout: Option<Duration>) -> Result<DirStamp> {
        let (began_ns, last_rename) = (self.host.now_ns(), self.last_rename.load(Relaxed));
        if timeout.is_some() && began_ns < self.unchecked_until_ns.load(Relaxed) {
            return Err(Errno::EIO.into());
        }
        let renewed = match self.cluster.check_dir(dir, Some(since), timeout) {
            Err(failure) if failure.outage == Some(Outage::Cluster) => {
                match timeout {
                    Some(_) => self.unchecked_until_ns.store(self.host.now_ns() + UNCHECKED_NS, Relaxed),
                    None => _ = self.close_gap(dir, Some(since), DirCheck { now: since, has_gap: true })?,
                }
                Err(failure)
            }
            // Each open would add a denial to the audit log.
            Err(Failure { errno: Errno::EACCES, .. }) => Ok(since),
            checked => self.close_gap(dir, Some(since), checked?).map(|checked| checked.now),
        }?;
        self.last_rename.fetch_max(renewed.index, Relaxed);
        // The cluster's index falls when it forgets its last rename.
        Ok(DirStamp { index: renewed.index.max(last_rename), ..renewed })
    }

    /// Before a thread gets a directory's names or a file in it from the cache. Returns whether it must ask the cluster instead,
    /// because the directory was replaced or cannot be checked.
    pub(super) fn check_cached(&self, dir: &str, thread: u32) -> Result<bool> {
        let now_ns = self.host.now_ns();
        let is_admitted = now_ns < self.unchecked_until_ns.load(Relaxed)
            || self.check_budget.lock().admit(thread, dir, now_ns);
        let is_behind = |stamp: DirStamp| stamp.index < self.last_rename.load(Relaxed);
        if !is_admitted && !self.listings.lock().stamp(dir).is_some_and(is_behind) {
            return Ok(false);
        }
        self.with_waiting(|| self.check_listings(dir, Some(CHECK_TIMEOUT), |_| true))
    }

    /// Before an `opendir` or `chdir`: makes sure that the directory has a current first page, unless listings fail.
    /// Returns that page if it has fetched it.
    pub(super) fn revalidate_cached_dir(&self, node: u64, thread: u32) -> Result<Option<Arc<Page>>> {
        self.expect_current(node)?;
        let dir = self.path_of(node)?;
        let cached = self.listings.lock().page_after(&dir, "", self.host.now_ns());
        if cached.is_ok_and(|page| !page.is_void()) && !self.check_cached(&dir, thread)? || node == ROOT {
            return Ok(None);
        }
        let page = self.try_fetch_page(&dir, "")?;
        // Some origins have empty directories, which only their parents list.
        let (parent, key) = (path::split(&dir).0, path::marker(path::split(&dir).1));
        if page.as_ref().is_some_and(|page| page.is_void())
            && self.cluster.lists_all(parent)
            && let Some(above) = self.try_fetch_page(parent, &path::before(path::split(&dir).1))?
            && above.reaches(&key)
            && above.get(&key).is_none()
        {
            return Err(Errno::ESTALE.into());
        }
        self.expect_current(node).map(|()| page)
    }

    /// Waits only for a rename.
    fn try_fetch_page(&self, dir: &str, after: &str) -> Result<Option<Arc<Page>>> {
        let fetch = || self.fetch_page(dir, &PageQuery::after(after), Retry::Never);
        self.with_waiting(|| match self.unless_down(&self.undated_until_ns, fetch) {
            Err(failure) if failure.ends_optional_request() => Err(failure),
            page => Ok(page.ok()),
        })
    }
}
