//! Listings: pages of a bucket, sorted by the bytes of the whole names. Escaped names appear at their usual
//! position.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::iter::Peekable;
use std::ops::ControlFlow;

use weir_types::{Bucket, ObjectName};

use crate::{Disk, PendingWriteBack, StoreError, Volume};

mod collect;
mod count;
mod extents;
mod index;
mod pages;
mod rows;
mod unreadable;
mod walk;

use collect::{Collector, Seek, Then};
pub use count::{CountQuery, Counted, Sizes};
pub(crate) use index::Index;
use index::State;
pub use rows::{ListedObject, Row, Rows};
pub(crate) use rows::{Packed, facts};

/// The parameters of a listing. Names are compared as bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListQuery {
    /// Only names with this prefix.
    pub prefix: String,
    /// Only names (and common prefixes) after this one.
    pub start_after: String,
    /// Names that contain this text after the prefix are grouped into a common prefix. Empty: no grouping.
    /// AIS's non-recursive listing uses `/`.
    pub delimiter: String,
    /// The most objects and common prefixes together. 0 gives an empty page.
    pub limit: usize,
}

/// A page of a listing: objects and common prefixes, each in byte order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// Objects.
    pub rows: Rows,
    /// Common prefixes, including the delimiter.
    pub common_prefixes: Vec<String>,
    /// The `start_after` of the next page. `None`: this is the last page.
    pub next: Option<String>,
}

/// A name with an acknowledged state that waits for write-back.
pub(crate) type Waiting = (ObjectName, PendingWriteBack);

impl<D: Disk> Volume<D> {
    /// Returns one page of a bucket. The page includes every change that was answered before the call.
    ///
    /// The page comes from the index of names, if the mountpath keeps one. Without it, or while it is built, the
    /// committer keeps an index in memory. A new bucket gets that index with its first object. For other buckets, the
    /// first listing builds it by one walk. A bucket that is too large for an index in memory is walked for each page,
    /// in bounded memory.
    pub async fn list(&self, bucket: &Bucket, query: &ListQuery) -> Result<Page, StoreError> {
        if query.limit == 0 {
            return Ok(Page::default());
        }
        // An object may go from an extent to a file, but not back. So in this order it is on one of the pages.
        let extents = self.list_extents(bucket, query).await?;
        Ok(extents::union(query, self.list_files(bucket, query).await?, extents))
    }

    async fn list_files(&self, bucket: &Bucket, query: &ListQuery) -> Result<Page, StoreError> {
        let waiting = self.waiting(bucket, query);
        if let Some(page) = self.page_by_names(bucket, query, &waiting, crate::sorted::Kind::Files).await? {
            return Ok(page);
        }
        loop {
            match self.mountpath.index.state(bucket).await {
                State::Ready => {
                    let page = self.mountpath.index.read(bucket, |filed| collect(query, &waiting, filed));
                    if let Some(page) = page {
                        return Ok(page);
                    }
                }
                State::Build(build) => self.walk_into_index(bucket, build).await?,
                State::TooLarge => return self.walk_page(bucket, query, &waiting).await,
            }
        }
    }

    /// Copies the names that wait for write-back, as far as the page may need them. Tens of thousands may wait, and
    /// copying all would cost many times as much as the page. The copy stops once the waiting objects alone would fill
    /// the page, because further rows can only make the page end earlier.
    ///
    /// Call this before the index is read. A name that is written back in between is then found in at least one of the
    /// two.
    fn waiting(&self, bucket: &Bucket, query: &ListQuery) -> Vec<Waiting> {
        let mut alone = Collector::new(query);
        let (mut seek, mut waiting) = (alone.start(), Vec::new());
        let first = query.prefix.as_str().max(&query.start_after);
        self.mountpath.acknowledged().visit_from(bucket, first, |name, state| {
            if !name.as_str().starts_with(&query.prefix) {
                return ControlFlow::Break(());
            }
            if seek.admits(name.as_str().as_bytes()) {
                waiting.push((name.clone(), state.clone()));
                match state.listed().map(|_| alone.take(Row::new(name.as_str(), &[]))) {
                    Some(Then::Done) => return ControlFlow::Break(()),
                    Some(Then::Jump(to)) => seek = to,
                    Some(Then::Next) | None => {}
                }
            }
            ControlFlow::Continue(())
        });
        waiting
    }

    async fn walk_page(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        waiting: &[Waiting],
    ) -> Result<Page, StoreError> {
        let mut collector = Collector::new(query);
        let mut files = walk::Rows::new(self, bucket, &query.prefix)?;
        let (mut seek, mut filed) = (collector.start(), None);
        loop {
            let used = |row: &Packed| row.row().is_none_or(|row| !seek.admits(row.name.as_bytes()));
            if filed.as_ref().is_none_or(used) {
                filed = files.next(&seek).await?;
            }
            let mut one = filed.as_ref().and_then(Packed::row).into_iter().peekable();
            let mut waiting = from(waiting, &seek).iter().peekable();
            let names = [one.peek().map(|row| row.name), waiting.peek().map(|(name, _)| name.as_str())];
            let Some(name) = names.into_iter().flatten().min() else { break };
            let after = Seek::after(name);
            seek = match step(&mut collector, &mut one, &mut waiting) {
                Then::Next => after,
                Then::Jump(to) => to,
                Then::Done => break,
            };
        }
        Ok(collector.finish())
    }
}

fn collect(query: &ListQuery, waiting: &[Waiting], filed: &BTreeSet<Packed>) -> Page {
    let mut collector = Collector::new(query);
    let mut seek = collector.start();
    loop {
        let mut filed = filed.range::<[u8], _>(seek.range()).filter_map(Packed::row).peekable();
        let mut waiting = from(waiting, &seek).iter().peekable();
        let mut then = Then::Next;
        while then == Then::Next {
            then = step(&mut collector, &mut filed, &mut waiting);
        }
        match then {
            Then::Jump(to) => seek = to,
            _ => return collector.finish(),
        }
    }
}

/// The waiting names that `seek` admits.
fn from<'w>(waiting: &'w [Waiting], seek: &Seek) -> &'w [Waiting] {
    let at = waiting.partition_point(|(name, _)| !seek.admits(name.as_str().as_bytes()));
    waiting.get(at..).unwrap_or_default()
}

/// Passes the smaller of the next names of `filed` and `waiting` to the collector. If both lists have the name, the
/// state in `waiting` is newer and wins.
fn step<'r>(
    collector: &mut Collector<'_>,
    filed: &mut Peekable<impl Iterator<Item = Row<'r>>>,
    waiting: &mut Peekable<std::slice::Iter<'_, Waiting>>,
) -> Then {
    let order = match (filed.peek(), waiting.peek()) {
        (None, None) => return Then::Done,
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (Some(row), Some((name, _))) => row.name.cmp(name.as_str()),
    };
    let row = if order == Ordering::Greater { None } else { filed.next() };
    if let (Ordering::Less, Some(row)) = (order, row) {
        return collector.take(row);
    }
    match waiting.next() {
        Some((name, PendingWriteBack::Put { record, .. })) => {
            collector.take(Row::new(name.as_str(), &facts(record)))
        }
        // The name is removed, even if the disk still has its file.
        Some((_, PendingWriteBack::Deleted)) | None => Then::Next,
    }
}
