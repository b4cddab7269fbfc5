//! Keeps a read-only mount from mixing a directory's cached names and bytes with those of its successor.
//!
//! Each listing carries a [`DirStamp`], with which the cluster can tell later whether the directory was replaced. The mount
//! then drops all that it has cached below it, and [held directories](super::held_dirs) fail.
//!
//! | the mount checks | so that |
//! |---|---|
//! | before it uses a page or a version that a successor could have given | no program gets an old file after a new one |
//! | before an open from the cache, if the thread has paused | a program that starts after a swap gets no old file |
//!
//! A page with an old file needs no check, so the scan of a dataset costs none.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::{FileSystem, SECOND_NS};
use crate::{DirStamp, Errno, Failure, Page, PageQuery, ROOT, Result, Retry, Stored, path};

/// A file must be older than a stamp by this much to prove that its directory is the same. The clocks of nodes and origins differ.
const SKEW_NS: u64 = 5 * SECOND_NS;
/// No directory is replaced within a shorter pause.
const PAUSE_NS: u64 = SECOND_NS / 200;
/// The size of a thread's token bucket, as the time in which it refills.
const BURST_NS: u64 = 16 * SECOND_NS;
/// The tokens for a check: about 30 in a burst, and then two a second.
const CHECK_NS: u64 = SECOND_NS / 2;
/// How long an open from the cache waits for its check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The most threads. A full table starts again, which costs only requests.
const THREADS_MAX: usize = 4096;

/// The threads that have opened something from the cache.
#[derive(Default)]
pub(super) struct Openers(HashMap<u32, Opener>);

#[derive(Default)]
struct Opener {
    /// When its token bucket is full again.
    refilled_ns: u64,
    last_ns: u64,
    /// The digest of the directory of that open.
    last_dir: u64,
}

impl Openers {
    /// Notes an open, and returns whether it gets a check.
    fn admit(&mut self, thread: u32, dir: &str, now_ns: u64) -> bool {
        if self.0.len() >= THREADS_MAX {
            self.0.clear();
        }
        let (opener, dir) = (self.0.entry(thread).or_default(), xxh3_64(dir.as_bytes()));
        let is_scanning = opener.last_dir == dir && now_ns < opener.last_ns + PAUSE_NS;
        let is_due = opener.refilled_ns < now_ns + if is_scanning { 0 } else { BURST_NS };
        (opener.last_ns, opener.last_dir) = (now_ns, dir);
        if is_due {
            opener.refilled_ns = opener.refilled_ns.max(now_ns) + CHECK_NS;
        }
        is_due
    }
}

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

    /// Checks the directories above a new page. Returns whether the page is usable: after a replacement, it may be of either.
    pub(super) fn admit_page(&self, dir: &str, page: &Page) -> Result<bool> {
        let Some(stamp) = page.stamp.filter(|_| self.caches_dirs()) else { return Ok(true) };
        let evidence = Evidence { index: stamp.index, oldest_ns: page.oldest_ns() };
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
        self.expect_current(node)
    }

    /// Returns whether it has found a replacement. The listings come first, so that a hold which begins meanwhile gets no old file.
    fn check_above(&self, dir: &str, evidence: Evidence) -> Result<bool> {
        let mut is_replaced = self.check_listings(dir, None, |since| evidence.may_be_of_successor(since))?;
        while let Some((node, hold)) = self.nearest_hold(dir)
            && hold.confirmed().is_none_or(|since| evidence.may_be_of_successor(since))
        {
            self.try_check_hold(node)?;
            if self.expect_current(node).is_ok() {
                evidence.oldest_ns.map_or(Ok(()), |time_ns| self.expect_predecessor(dir, time_ns))?;
                break;
            }
            is_replaced = true;
        }
        Ok(is_replaced)
    }

    /// Checks the nearest listed directory at or above `dir`, and after a replacement the next one. Returns whether there was one.
    /// During an outage, the TTL applies.
    fn check_listings(
        &self,
        dir: &str,
        timeout: Option<Duration>,
        is_due: impl Fn(DirStamp) -> bool,
    ) -> Result<bool> {
        // A whole bucket cannot be replaced.
        let top = (self.options.prefix_bytes > 0).then_some("");
        let mut dirs = Vec::from_iter(top.into_iter().chain(path::ancestors(dir)));
        dirs.extend(Some(dir).filter(|dir| !dir.is_empty()));
        let mut is_replaced = false;
        for dir in dirs.into_iter().rev() {
            let Some(since) = self.listings.lock().stamp(dir) else { continue };
            if !is_replaced && !is_due(since) {
                break;
            }
            match self
                .unless_down(&self.unchecked_until_ns, || self.cluster.check_dir(dir, Some(since), timeout))
            {
                Ok(checked) => self.listings.lock().confirm(dir, checked.now),
                Err(Failure { errno: Errno::EREMCHG, .. }) => {
                    self.listings.lock().forget_within(dir, self.host.now_ns());
                    if !self.options.sees_chdir && !dir.is_empty() {
                        self.retire_dir(&mut self.tree(), dir);
                    }
                    is_replaced = true;
                    continue;
                }
                Err(failure) if failure.ends_optional_request() => return Err(failure),
                Err(_) => {}
            }
            break;
        }
        Ok(is_replaced)
    }

    /// Before a thread gets a directory's names or a file in it from the cache. Returns whether the directory was replaced.
    pub(super) fn check_cached(&self, dir: &str, thread: u32) -> Result<bool> {
        if !self.openers.lock().admit(thread, dir, self.host.now_ns()) {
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
