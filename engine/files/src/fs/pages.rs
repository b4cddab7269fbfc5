//! Fetches the pages of directories.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::state::{FileSystem, ROUNDS_MAX};
use crate::{Errno, Page, PageQuery, Result, Retry, path};

impl FileSystem {
    fn list(&self, dir: &str, query: &PageQuery, retry: Retry) -> Result<Arc<Page>> {
        for _ in 0..ROUNDS_MAX {
            let asked_ns = self.host.now_ns();
            let page = self.cluster.list(dir, query, asked_ns, retry);
            let page = page.inspect_err(|_| {
                _ = self.soft.unlisted_since_ns.compare_exchange(0, asked_ns, Relaxed, Relaxed)
            })?;
            self.soft.unlisted_since_ns.store(0, Relaxed);
            let admit = || Ok(self.admit_page(dir, &page)? && self.expect_prefix(dir, &page).map(|()| true)?);
            let is_usable = if retry == Retry::Never { admit()? } else { self.with_waiting(admit)? };
            if is_usable {
                return Ok(Arc::new(page));
            }
        }
        Err(Errno::ESTALE.into())
    }

    pub(super) fn fetch_page(&self, dir: &str, query: &PageQuery, retry: Retry) -> Result<Arc<Page>> {
        self.list(dir, query, retry).inspect(|page| self.listings.lock().add(dir, page.clone()))
    }

    /// The first page of a path that may be no directory.
    pub(super) fn first_page(&self, path: &str, retry: Retry) -> Result<Arc<Page>> {
        if !self.fits(&path::marker(path)) {
            return Ok(Arc::new(Page::new(("", None), 0, [])));
        }
        let page = self.list(path, &PageQuery::after(""), retry)?;
        if !page.is_void() || path.is_empty() {
            self.listings.lock().add(path, page.clone());
        }
        Ok(page)
    }

    /// Waits only for a rename.
    pub(super) fn try_fetch_page(&self, dir: &str, after: &str) -> Result<Option<Arc<Page>>> {
        let fetch = || self.fetch_page(dir, &PageQuery::after(after), Retry::Never);
        self.with_waiting(|| match self.unless_down(&self.soft.undated_until_ns, fetch) {
            Err(failure) if failure.ends_optional_request() => Err(failure),
            page => Ok(page.ok()),
        })
    }
}
