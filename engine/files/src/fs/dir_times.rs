//! Derives the time of a directory from listings: it is that of its last new name. Programs sort checkpoints by it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::large_dirs::STEP_NS;
use super::state::FileSystem;
use crate::{Errno, Page, ROOT, Result, Retry, Tree, path};

/// A deletion in a directory with more keys needs no listing to know that the directory stays.
pub(super) const MANY_KEYS: u32 = 64;
/// The most listings for the time of one directory.
const DATED_DEPTH_MAX: usize = 4;
/// Directories that are listed in parallel for a program that walks through their parent.
const PREFETCHED_MAX: usize = 32;

impl FileSystem {
    /// Takes a directory's time from its first page. A deletion leaves no time, so it advances that by the least step.
    pub(super) fn note_page(&self, tree: &mut Tree, node: u64, page: &Page) {
        let digest = page.digest("");
        let newest_ns = if node == ROOT { page.listed_ns() } else { page.newest_ns };
        tree.edit(node, |dir| {
            let has_changed = dir.using.digest.replace(digest).is_some_and(|last| last != digest);
            dir.modified_ns = match dir.modified_ns {
                0 if has_changed && page.listed_ns() == 0 => self.host.wall_ns(),
                last_ns => newest_ns.max(last_ns + if has_changed { STEP_NS } else { 0 }),
            };
            dir.is_made &= page.is_void();
            // A marker vouches only for the listed files. Any others may be those of a new directory without one.
            dir.using.keys = page.count() as u32 + if page.has_marker { MANY_KEYS } else { 0 };
            dir.using.counted_ns = page.asked_ns;
        });
        self.begin_survey(tree, node, page);
    }

    /// Takes a directory's time from listings within their TTL. During an outage it may return an estimate instead,
    /// which the inode must not keep, because its time never goes back.
    pub(super) fn date_dir(&self, node: u64) -> Result<Option<u64>> {
        // Nobody compares the root with a sibling, and `mountpoint` must answer during an outage.
        if node == ROOT {
            return Ok(None);
        }
        let dir = self.path_of(node)?;
        if !self.options.is_writable {
            self.prefetch_siblings(&dir);
        }
        let page = self.page_for_time(&dir)?;
        if !self.options.is_writable {
            self.note_page(&mut self.tree(), node, &page);
        }
        let (dir, page) = self.page_with_files(dir, page)?;
        let Some(newest_ns) = self.newest_ns(&dir, &page) else { return Ok(Some(page.listed_ns())) };
        self.tree().edit(node, |dir| dir.modified_ns = dir.modified_ns.max(newest_ns));
        Ok(None)
    }

    /// A directory without files has the time of its last subdirectory.
    fn page_with_files(&self, mut dir: String, mut page: Arc<Page>) -> Result<(String, Arc<Page>)> {
        for _ in 1..DATED_DEPTH_MAX {
            let last = page.keys_after("").last().and_then(|key| key.strip_suffix('/'));
            let Some(name) = last.filter(|_| page.listed_ns() == 0) else { break };
            dir = path::join(&dir, name);
            page = self.page_for_time(&dir)?;
        }
        Ok((dir, page))
    }

    /// The latest write time of a page, for at most one request. `None` during an outage.
    fn newest_ns(&self, dir: &str, page: &Page) -> Option<u64> {
        let Some(file) = &page.undated else { return Some(page.newest_ns) };
        if file.written_ns.get().is_none() {
            let path = path::marker(dir) + &*file.key;
            let written_ns =
                match self.unless_down(&self.soft.undated_until_ns, || self.cluster.write_time_ns(&path)) {
                    Err(failure) if failure.errno == Errno::EACCES => file.uploaded_ns,
                    answer => answer.ok()??,
                };
            file.written_ns.get_or_init(|| written_ns);
        }
        Some(page.newest_ns.max(*file.written_ns.get()?))
    }

    /// If a program asks for two uncached directories in the order of their listing, lists the following ones too.
    fn prefetch_siblings(&self, dir: &str) {
        let (now_ns, (parent, _), listings) = (self.host.now_ns(), path::split(dir), self.listings.lock());
        let is_uncached = |dir: &str| listings.page_after(dir, "", now_ns).is_err();
        if !is_uncached(dir)
            || listings.is_crowded(now_ns)
            || now_ns < self.soft.undated_until_ns.load(Relaxed)
        {
            return;
        }
        let Some(last) = self.soft.last_dated.lock().replace(dir.to_owned()) else { return };
        let (last_parent, name) = path::split(&last);
        let Some(page) = listings.page_after(parent, name, now_ns).ok().filter(|_| last_parent == parent)
        else {
            return;
        };
        let siblings =
            page.keys_after(name).filter_map(|key| Some(path::join(parent, key.strip_suffix('/')?)));
        let wanted = Vec::from_iter(siblings.filter(|dir| is_uncached(dir)).take(PREFETCHED_MAX));
        drop(listings);
        if wanted.first().is_none_or(|next| next != dir) {
            return;
        }
        self.host.in_parallel(wanted.len(), &|at| {
            let dir = wanted[at].clone();
            if let Ok((dir, page)) = self.page_for_time(&dir).and_then(|page| self.page_with_files(dir, page))
            {
                self.newest_ns(&dir, &page);
            }
        });
    }

    /// During an outage, a page of any age will do.
    fn page_for_time(&self, dir: &str) -> Result<Arc<Page>> {
        let (now_ns, cached) = (self.host.now_ns(), |at_ns| self.listings.lock().page_after(dir, "", at_ns));
        let fetch = |query| {
            self.unless_down(&self.soft.undated_until_ns, || self.fetch_page(dir, &query, Retry::Never))
        };
        cached(now_ns).or_else(fetch).or_else(|failure| cached(0).map_err(|_| failure))
    }
}
