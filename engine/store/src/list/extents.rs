//! Adds the rows of a bucket's extents to a page of its files.

use weir_types::Bucket;

use super::collect::{Collector, Then};
use super::{ListQuery, Page, Row};
use crate::sorted::Kind;
use crate::{Disk, StoreError, Volume};

impl<D: Disk> Volume<D> {
    pub(crate) fn has_extents(&self, bucket: &Bucket) -> bool {
        bucket.holds_copies() && self.mountpath.names.group_of(bucket).is_some()
    }

    pub(crate) async fn list_extents(&self, bucket: &Bucket, query: &ListQuery) -> Result<Page, StoreError> {
        if !self.has_extents(bucket) {
            return Ok(Page::default());
        }
        match self.page_by_names(bucket, query, &[], Kind::Extents).await? {
            Some(page) => Ok(page),
            // The committer drops the extents once it has noticed the damage.
            None if self.has_extents(bucket) => {
                Err(StoreError::Unavailable("the disk's index of names is damaged"))
            }
            None => Ok(Page::default()),
        }
    }
}

/// The first names of two pages for the same query. If both have a name, the file counts.
pub(super) fn union(query: &ListQuery, files: Page, extents: Page) -> Page {
    let is_empty = |page: &Page| page.rows.is_empty() && page.common_prefixes.is_empty();
    match (is_empty(&files), is_empty(&extents)) {
        (_, true) => return files,
        (true, false) => return extents,
        (false, false) => {}
    }
    let mut all = Vec::new();
    for page in [&files, &extents] {
        all.extend(page.rows.iter().chain(page.common_prefixes.iter().map(|prefix| Row::new(prefix, &[]))));
    }
    all.sort_by_key(|row| row.name);
    all.dedup_by_key(|row| row.name);
    let mut collector = Collector::new(query);
    let taken = all.iter().take_while(|row| collector.take(**row) != Then::Done).count();
    let has_more = taken < all.len() || files.next.is_some() || extents.next.is_some();
    let next = all[..taken].last().filter(|_| has_more).map(|row| row.name.to_owned());
    Page { next, ..collector.finish() }
}
