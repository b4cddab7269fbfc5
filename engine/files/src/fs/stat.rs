//! Answers the kernel's lookups, and its requests for attributes.
//!
//! Programs such as `tarfile` read as many bytes as `stat` has shown. So a read-only mount revalidates a cached size where that
//! is cheap, although the contract does not demand it. A *probe* is an answer whose attributes expire at once: only a `stat` then
//! sends GETATTR. Each thread has a token bucket for probes and their HEADs. A thread that empties it is scanning, and gets
//! listings that are no older than its scan.

use std::sync::Arc;
use std::time::Duration;

use super::lookup::{Meaning, Named, Stat};
use super::state::{DOWN_TTL, FileSystem, TreeGuard, nanos};
use crate::callers::{HEAD_NS, PROBE_NS, Step};
use crate::{Errno, Found, Inode, Page, Result, Retry, path};

impl FileSystem {
    /// Looks a name up in a directory.
    pub fn look_up(&self, name: (u64, &[u8]), thread: u32) -> Result<Named> {
        let path = match self.path_in(name) {
            Err(failure) if failure.errno == Errno::EILSEQ => return Err(Errno::ENOENT.into()),
            path => path?,
        };
        let find = || self.find(name, &path, thread);
        if self.caches_dirs() && self.options.ttl != Some(Duration::ZERO) {
            return self.look_up_cached((&path, thread), find);
        }
        let known = self.tree.lock().named(&path);
        let named = find()?;
        if self.options.is_writable
            && self.with_inode(named.node, |dir| dir.is_dir && dir.stamp.is_none()).unwrap_or(false)
        {
            drop(self.check_stamp(named.node));
        } else if named.is_file()
            && known != Some(named.node)
            && self.may_mislead(&path, named.stat.modified_ns)
        {
            drop(self.check_stamp(name.0));
        }
        // That may have found the parent replaced.
        self.expect_reachable(name.0).map(|()| named).inspect_err(|_| self.tree().forget(named.node, 1))
    }

    fn look_up_cached(&self, (path, thread): (&str, u32), find: impl Fn() -> Result<Named>) -> Result<Named> {
        let (began_ns, ttl_ns, mut named) = (self.host.now_ns(), nanos(self.options.ttl), find()?);
        if !named.is_file() {
            return Ok(named);
        }
        let (has_tokens, scan_ns) = self.with_caller(thread, |caller| caller.begin_lookup(began_ns));
        if scan_ns.is_some_and(|scan_ns| self.relist(path, &named, scan_ns + ttl_ns)) {
            self.tree().forget(named.node, 1);
            named = find()?;
        }
        if has_tokens {
            let is_fresh = named.listed_until_ns >= began_ns + ttl_ns && !self.cluster.caches_metadata();
            // The GETATTR of an open file may be an `fstat`, which must not fail.
            let is_open = self.with_inode(named.node, |inode| inode.using.handles > 0)?;
            if is_open
                && !is_fresh
                && let Ok((mut tree, meaning)) = self.revalidate_file(named.node, path, thread)
            {
                let cached = std::mem::replace(&mut named, self.enter(&mut tree, path, &meaning));
                tree.forget(cached.node, 1);
            }
            self.with_caller(thread, |caller| {
                caller.step = Step::Probed { node: named.node, needs_head: !is_fresh && !is_open };
                caller.refilled_ns += PROBE_NS;
            });
            named.stat.ttl = Duration::ZERO;
        }
        Ok(Named { ttl: Duration::ZERO, ..named })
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
                .unless_down(&self.soft.unconfirmed_until_ns, || self.fetch_page(dir, &query, Retry::Never))
                .is_ok()
    }

    /// Sends a HEAD at the cost of a thread, and takes the inode's name if that has another meaning.
    fn revalidate_file(&self, node: u64, path: &str, thread: u32) -> Result<(TreeGuard<'_>, Meaning)> {
        let asked_ns = self.host.now_ns();
        let head = || self.cluster.head(path, self.cluster.caches_metadata(), Retry::Never);
        let answer = self.unless_down(&self.soft.unconfirmed_until_ns, head);
        // A slow origin must not refill the bucket.
        self.with_caller(thread, |caller| caller.refilled_ns += HEAD_NS + self.host.now_ns() - asked_ns);
        let answer = answer?;
        self.admit_version(node, answer.as_ref())?;
        let (meaning, mut tree) = (answer.map_or(Meaning::Absent, Meaning::File), self.tree());
        if !matches!(&meaning, Meaning::File(stored) if self.adopt(&mut tree, node, stored)) {
            self.note(path, meaning.entry());
            tree.edit(node, Inode::unname);
        }
        Ok((tree, meaning))
    }

    /// Returns whether a GETATTR follows a probe. After `ESTALE`, the kernel repeats the call and finds the new version.
    fn answer_probe(&self, node: u64, thread: u32) -> Result<bool> {
        let needs_head = self.with_caller(thread, |caller| match caller.step {
            Step::Probed { node: probed, needs_head } if probed == node => {
                caller.step = Step::Answered;
                Some(!std::mem::take(&mut caller.repeats_stat) && needs_head)
            }
            _ => None,
        });
        let (path, is_idle) =
            self.with_inode(node, |inode| (inode.path().to_owned(), inode.using.handles == 0))?;
        let is_due = needs_head == Some(true) && is_idle;
        if is_due && !self.cluster.caches_metadata() && self.is_as_listed(&path, thread) {
            self.with_caller(thread, |caller| caller.refilled_ns += HEAD_NS);
        } else if is_due
            && let Ok((tree, meaning)) = self.revalidate_file(node, &path, thread)
            && !tree.get(node).is_some_and(Inode::is_named)
        {
            // The call may also be an `open` whose mode the kernel checks.
            self.with_caller(thread, |caller| {
                (caller.repeats_stat, caller.sent_back_ns) = (meaning.entry().is_some(), self.host.now_ns());
            });
            return Err(Errno::ESTALE.into());
        }
        Ok(needs_head.is_some())
    }

    /// The attributes of an inode. After `ESTALE`, the kernel looks the name up again.
    pub fn stat(&self, node: u64, thread: u32) -> Result<Stat> {
        if self.with_inode(node, |inode| inode.is_dir)? {
            return self.stat_dir(node, thread);
        }
        // After a lookup, the kernel would retry only once.
        let is_looked_up = self.options.is_writable || self.answer_probe(node, thread)?;
        self.follow(node);
        self.date_file(node);
        let is_valid = |inode: &Inode| {
            inode.is_named() || inode.using.handles > 0 || is_looked_up && inode.stored.is_some()
        };
        self.with_inode(node, |inode| is_valid(inode).then(|| self.stat_of(inode)))?
            .ok_or_else(|| Errno::ESTALE.into())
    }

    fn stat_dir(&self, node: u64, thread: u32) -> Result<Stat> {
        let lacks_time = !self.options.is_writable || {
            // An open directory keeps its page for `readdir`.
            let is_open = self.with_inode(node, |dir| dir.using.handles > 0)?;
            let lacks_time = |page: Arc<Page>| {
                self.check_if_new(node, &page);
                page.newest_ns == 0 || page.undated.is_some()
            };
            match self.fetched_page(node, thread, !is_open) {
                Some(page) if is_open => page.undated.is_some(),
                Some(page) => lacks_time(page),
                None => self.revalidate_dir(node)?.is_some_and(lacks_time),
            }
        };
        let estimate_ns = if lacks_time { self.date_dir(node) } else { Ok(None) };
        self.poll_survey(node);
        self.expect_current(node)?;
        let ttl = match estimate_ns {
            _ if self.options.is_writable => Duration::ZERO,
            Ok(None) => Duration::from_nanos(nanos(self.options.ttl)),
            _ => DOWN_TTL,
        };
        let stat = self.with_inode(node, |dir| self.stat_of(dir))?;
        Ok(Stat { ttl, modified_ns: stat.modified_ns.max(estimate_ns.ok().flatten().unwrap_or(0)), ..stat })
    }
}
