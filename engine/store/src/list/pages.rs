//! Reads pages from the index of names on the disk, in bounded memory and without opening an object.

use weir_types::Bucket;

use super::collect::{Collector, Seek, Then};
use super::rows::{Row, Rows};
use super::{ListQuery, Page, Waiting, from, step};
use crate::sorted::{Kind, Merge, NO_OBJECT, ReadError, View, key_from};
use crate::{Disk, DiskErrorKind, StoreError, Volume};

/// Rows that a page first copies from each in-memory table. If the page needs more, each further copy is four times as
/// large.
const MEMORY_ROWS: usize = 256;
/// Rows that a listing with a delimiter reads at a time, before it skips to the next common prefix. That is a few more
/// rows than a small directory has.
const ROWS_PER_PREFIX: usize = 32;

/// Rows in order, and the name at which the search for more rows continues. `None`: there are no more.
struct Chunk {
    rows: Rows,
    next: Option<Vec<u8>>,
}

impl<D: Disk> Volume<D> {
    /// A page from the index of names. `None`: the index cannot answer, so the bucket must be walked.
    pub(crate) async fn page_by_names(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        waiting: &[Waiting],
        kind: Kind,
    ) -> Result<Option<Page>, StoreError> {
        match self.try_page_by_names(bucket, query, waiting, kind).await {
            Err(ReadError::Disk(error)) if error.kind != DiskErrorKind::Io => Err(error.into()),
            // The index is unreadable, but the objects' files may be intact. Fall back to a walk.
            Err(_) => {
                self.mountpath.names.note_damage();
                Ok(None)
            }
            Ok(page) => Ok(page),
        }
    }

    async fn try_page_by_names(
        &self,
        bucket: &Bucket,
        query: &ListQuery,
        waiting: &[Waiting],
        kind: Kind,
    ) -> Result<Option<Page>, ReadError> {
        let mut collector = Collector::new(query);
        let mut seek = Some(collector.start());
        let mut memory_rows = MEMORY_ROWS;
        while let Some(start) = seek.take() {
            let view = self.mountpath.names.view((bucket, kind), &start.bound, start.inclusive, memory_rows);
            let Some(View { id, memory, runs, until }) = view else { return Ok(None) };
            memory_rows *= 4;
            let until = until.as_deref().and_then(|key| key.get(id.len()..));
            let mut merge = Merge::new(&self.disk, memory, &runs);
            let mut next = Some(start);
            while let Some(seek) = next.take_if(|seek| until.is_none_or(|end| seek.bound.as_slice() < end)) {
                merge.seek(&key_from(id, &seek.bound, seek.inclusive)).await?;
                let rows_max = match query.delimiter.is_empty() {
                    true => collector.left() + 1,
                    false => ROWS_PER_PREFIX,
                };
                let chunk = read_chunk(&mut merge, id, until, rows_max).await?;
                next = take_chunk(&mut collector, &chunk, waiting, seek);
            }
            seek = next;
        }
        Ok(Some(collector.finish()))
    }
}

async fn read_chunk<D: Disk>(
    merge: &mut Merge<D>,
    id: [u8; 4],
    until: Option<&[u8]>,
    rows_max: usize,
) -> Result<Chunk, ReadError> {
    let mut rows = Rows::default();
    while let Some((key, facts)) = merge.row() {
        let Some(name) = key.strip_prefix(&id) else { break };
        if until.is_some_and(|end| name >= end) {
            break;
        }
        if rows.len() >= rows_max {
            return Ok(Chunk { rows, next: Some(name.to_vec()) });
        }
        if let Some(facts) = facts.filter(|facts| *facts != NO_OBJECT) {
            rows.push(Row::new(std::str::from_utf8(name).map_err(|_| ReadError::Damaged)?, facts));
        }
        merge.advance().await?;
    }
    Ok(Chunk { rows, next: until.map(<[u8]>::to_vec) })
}

/// Adds the rows of a chunk to the page, together with the waiting names between them. Returns where the next
/// chunk must begin; `None` if the page is complete.
fn take_chunk(
    collector: &mut Collector<'_>,
    chunk: &Chunk,
    waiting: &[Waiting],
    mut seek: Seek,
) -> Option<Seek> {
    let next = chunk.next.as_deref();
    let waiting = match next {
        Some(end) => waiting.split_at(waiting.partition_point(|(name, _)| name.as_str().as_bytes() < end)).0,
        None => waiting,
    };
    loop {
        let first = chunk.rows.first(|name| seek.admits(name));
        let mut filed = (first..chunk.rows.len()).filter_map(|at| chunk.rows.get(at)).peekable();
        let mut waiting = from(waiting, &seek).iter().peekable();
        let mut then = Then::Next;
        while then == Then::Next && (filed.peek().is_some() || waiting.peek().is_some()) {
            then = step(collector, &mut filed, &mut waiting);
        }
        match then {
            Then::Done => return None,
            Then::Jump(to) if next.is_none_or(|end| to.bound.as_slice() < end) => seek = to,
            Then::Jump(to) => return Some(to),
            Then::Next => return Some(Seek { bound: next?.to_vec(), inclusive: true }),
        }
    }
}
