//! Counts names and adds up their sizes, without building rows for a listing. Partial objects do not count.

use serde::{Deserialize, Serialize};
use weir_types::{Bucket, ChecksumKind, Provider, reserved};

use super::collect::{Collector, Seek};
use super::rows::facts;
use super::{ListQuery, Waiting, from};
use crate::sorted::{Kind, Merge, NO_OBJECT, ReadError, View, key_from};
use crate::{Disk, DiskErrorKind, ListedObject, PendingWriteBack, RecordError, StoreError, Volume};

/// Rows that are copied from each table in memory at a time.
const MEMORY_ROWS: usize = 8192;
/// Page size in names, when a count must fall back to a listing.
const PAGE_NAMES: usize = 10_000;

/// The names to count, in byte order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CountQuery {
    /// Only names with this prefix.
    pub prefix: String,
    /// Only names after this one.
    pub start_after: String,
    /// Only names up to this one, if it is set.
    pub last: Option<String>,
    /// The most names to look at.
    pub names_max: u64,
}

impl CountQuery {
    /// The first page of a listing of the same names.
    pub fn page(&self, limit: usize) -> ListQuery {
        let (prefix, start_after) = (self.prefix.clone(), self.start_after.clone());
        ListQuery { prefix, start_after, limit, ..ListQuery::default() }
    }
}

/// The number of objects, and their sizes in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sizes {
    /// Number of objects.
    pub objects: u64,
    /// Total size of the objects.
    pub bytes: u64,
    /// Total size of all their copies. Blocks count in their own bucket.
    pub on_disk: u64,
    /// Size of the smallest object; `u64::MAX` if there is none.
    pub min: u64,
    /// Size of the largest object.
    pub max: u64,
    /// The number and the total size of those that are stored in blocks. Other nodes do not send them.
    #[serde(skip)]
    pub in_blocks: (u64, u64),
}

impl Default for Sizes {
    fn default() -> Self {
        Self { objects: 0, bytes: 0, on_disk: 0, min: u64::MAX, max: 0, in_blocks: (0, 0) }
    }
}

impl Sizes {
    /// Adds other objects.
    pub fn add(&mut self, other: &Self) {
        self.objects += other.objects;
        self.bytes += other.bytes;
        self.on_disk += other.on_disk;
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        self.in_blocks = (self.in_blocks.0 + other.in_blocks.0, self.in_blocks.1 + other.in_blocks.1);
    }

    /// Adds a listed object, unless it lacks blocks.
    pub fn add_listed(&mut self, object: &ListedObject) {
        self.add_stored(object.size, object.copies, object.partial().map(|_| object.is_complete()));
    }

    /// For a header, `has_all_blocks` says whether its object is complete.
    fn add_stored(&mut self, size: u64, copies: u8, has_all_blocks: Option<bool>) {
        match has_all_blocks {
            None => self.add_object(size, copies),
            Some(true) => self.add(&Self {
                objects: 1,
                bytes: size,
                on_disk: 0,
                min: size,
                max: size,
                in_blocks: (1, size),
            }),
            Some(false) => {}
        }
    }

    /// Adds one object.
    pub fn add_object(&mut self, size: u64, copies: u8) {
        let on_disk = size * u64::from(copies.max(1));
        self.add(&Self { objects: 1, bytes: size, on_disk, min: size, max: size, in_blocks: (0, 0) });
    }
}

/// A count, and the name after which counting must continue. The name is `None` if the count is complete.
pub type Counted = (Sizes, Option<String>);

/// The leading fields of a row's encoded listing metadata. They borrow from the row, so that nothing is copied.
#[derive(Deserialize)]
#[allow(dead_code, reason = "the fields before the number of copies have to be passed over")]
struct Size<'r>(
    u64,
    #[serde(borrow)] Option<(ChecksumKind, &'r [u8])>,
    u64,
    u64,
    #[serde(borrow)] Option<EtagOf<'r>>,
    #[serde(borrow)] Vec<(&'r str, &'r str)>,
    #[serde(borrow)] Option<RemoteOf<'r>>,
    u8,
);

/// Provider, ETag, version and time at the origin.
type RemoteOf<'r> = (Provider, Option<&'r str>, Option<&'r str>, Option<u64>);

#[derive(Deserialize)]
#[allow(dead_code, reason = "only its length matters")]
enum EtagOf<'r> {
    Md5([u8; 16]),
    Multipart([u8; 16], u32),
    Commit(u64),
    Text(&'r str),
}

/// Decodes an object's size, its number of copies and for a header whether it has all blocks, from its encoded listing metadata
/// (`facts`).
fn size_and_copies(facts: &[u8]) -> Option<(u64, u8, Option<bool>)> {
    let Size(size, .., custom, remote, copies) = postcard::from_bytes(facts).ok()?;
    let is_header = remote.is_some() && custom.iter().any(|(key, _)| *key == reserved::BLOCKS);
    Some((size, copies, is_header.then(|| custom.contains(&(reserved::ALL_BLOCKS, "1")))))
}

/// A count that is in progress.
struct Counter<'q, C> {
    query: &'q CountQuery,
    counts: C,
    sizes: Sizes,
    names: u64,
}

impl<C: Fn(&str, u8) -> bool> Counter<'_, C> {
    /// Whether a name is past the last one to count.
    fn is_past(&self, name: &[u8]) -> bool {
        let CountQuery { prefix, last, .. } = self.query;
        !name.starts_with(prefix.as_bytes()) || last.as_ref().is_some_and(|last| name > last.as_bytes())
    }

    /// Adds the next name. Returns whether the count must pause after it.
    fn add(&mut self, name: &[u8], facts: &[u8]) -> Result<bool, ReadError> {
        let name = std::str::from_utf8(name).map_err(|_| ReadError::Damaged)?;
        let (size, copies, has_all_blocks) = size_and_copies(facts).ok_or(ReadError::Damaged)?;
        if (self.counts)(name, copies) {
            self.sizes.add_stored(size, copies, has_all_blocks);
        }
        self.names += 1;
        Ok(self.names >= self.query.names_max)
    }
}

impl<D: Disk> Volume<D> {
    /// Counts objects of a bucket, including every change that was answered before the call. `counts` decides by name
    /// and number of copies whether an object counts here.
    pub async fn count(
        &self,
        bucket: &Bucket,
        query: &CountQuery,
        counts: impl Fn(&str, u8) -> bool,
    ) -> Result<Counted, StoreError> {
        if self.has_extents(bucket) {
            return self.count_by_pages(bucket, query, &counts).await;
        }
        let waiting = self.waiting(bucket, &query.page(usize::MAX));
        match self.count_by_names(bucket, query, &waiting, &counts).await {
            Err(ReadError::Disk(error)) if error.kind != DiskErrorKind::Io => return Err(error.into()),
            // The index is unreadable, but the objects' files may be intact. Fall back to a listing.
            Err(_) => self.mountpath.names.note_damage(),
            Ok(Some(counted)) => return Ok(counted),
            Ok(None) => {}
        }
        self.count_by_pages(bucket, query, &counts).await
    }

    /// Counts from the index of names. `None` if the index cannot answer.
    async fn count_by_names(
        &self,
        bucket: &Bucket,
        query: &CountQuery,
        waiting: &[Waiting],
        counts: &impl Fn(&str, u8) -> bool,
    ) -> Result<Option<Counted>, ReadError> {
        let mut counter = Counter { query, counts, sizes: Sizes::default(), names: 0 };
        let mut seek = Collector::new(&query.page(0)).start();
        let mut waiting = from(waiting, &seek).iter().peekable();
        loop {
            let view =
                self.mountpath.names.view((bucket, Kind::Files), &seek.bound, seek.inclusive, MEMORY_ROWS);
            let Some(View { id, memory, runs, until }) = view else { return Ok(None) };
            let until = until.as_deref().and_then(|key| key.get(id.len()..));
            let mut merge = Merge::new(&self.disk, memory, &runs);
            merge.seek(&key_from(id, &seek.bound, seek.inclusive)).await?;
            loop {
                let row = merge.row().and_then(|(key, facts)| Some((key.strip_prefix(&id)?, facts)));
                let row = row.filter(|(name, _)| until.is_none_or(|end| *name < end));
                let next = waiting.peek().copied().map(|(name, _)| name.as_str().as_bytes());
                let next = next.filter(|name| until.is_none_or(|end| *name < end));
                let Some(name) = row.iter().map(|(name, _)| *name).chain(next).min() else { break };
                if counter.is_past(name) {
                    return Ok(Some((counter.sizes, None)));
                }
                let is_row = row.is_some_and(|(row, _)| row == name);
                let pauses = if next == Some(name) {
                    // The waiting state is newer than the row.
                    match waiting.next() {
                        Some((_, PendingWriteBack::Put { record, .. })) => {
                            counter.add(name, &facts(record))?
                        }
                        _ => false,
                    }
                } else {
                    match row.and_then(|(_, facts)| facts).filter(|facts| *facts != NO_OBJECT) {
                        Some(facts) => counter.add(name, facts)?,
                        None => false,
                    }
                };
                if pauses {
                    let name = std::str::from_utf8(name).map_err(|_| ReadError::Damaged)?;
                    return Ok(Some((counter.sizes, Some(name.to_owned()))));
                }
                if is_row {
                    merge.advance().await?;
                }
            }
            match until {
                Some(end) => seek = Seek { bound: end.to_vec(), inclusive: true },
                None => return Ok(Some((counter.sizes, None))),
            }
        }
    }

    async fn count_by_pages(
        &self,
        bucket: &Bucket,
        query: &CountQuery,
        counts: &impl Fn(&str, u8) -> bool,
    ) -> Result<Counted, StoreError> {
        let mut counter = Counter { query, counts, sizes: Sizes::default(), names: 0 };
        let mut pages = query.page(PAGE_NAMES);
        loop {
            let page = self.list(bucket, &pages).await?;
            for row in page.rows.iter() {
                let malformed = || {
                    let error = RecordError::Malformed { field: "facts" };
                    StoreError::Record { path: row.name.to_owned(), error }
                };
                if counter.is_past(row.name.as_bytes()) {
                    return Ok((counter.sizes, None));
                }
                if counter.add(row.name.as_bytes(), row.facts()).map_err(|_| malformed())? {
                    return Ok((counter.sizes, Some(row.name.to_owned())));
                }
            }
            match page.next {
                Some(next) => pages.start_after = next,
                None => return Ok((counter.sizes, None)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{Checksum, CustomMeta};

    use super::*;
    use crate::{Etag, Record, RemoteIdentity};

    #[test]
    fn size_and_copies_are_those_of_the_record() {
        let mut custom = CustomMeta::default();
        custom.set("key", "value").unwrap();
        let md5 = Checksum::from_hex(ChecksumKind::Md5, "d41d8cd98f00b204e9800998ecf8427e").unwrap();
        let etags = [
            None,
            Some(Etag::Md5([7; 16])),
            Some(Etag::Multipart([200; 16], 9000)),
            Some(Etag::Commit(u64::MAX)),
            Some(Etag::Text("text".into())),
        ];
        for (at, etag) in etags.into_iter().enumerate() {
            let size = [0, 127, 128, 1 << 40, u64::MAX][at];
            let mut record = Record { size, etag, copies: at as u8, version: 300, ..Record::default() };
            assert_eq!(size_and_copies(&facts(&record)), Some((size, at as u8, None)));
            record.checksums = vec![md5.clone()];
            record.custom = custom.clone();
            record.remote = Some(RemoteIdentity {
                provider: Provider::Gcp,
                etag: Some("e".into()),
                version: None,
                modified_ns: Some(1 << 60),
            });
            assert_eq!(size_and_copies(&facts(&record)), Some((size, at as u8, None)));
            record.custom.set(reserved::BLOCKS, "0".repeat(32)).unwrap();
            assert_eq!(size_and_copies(&facts(&record)), Some((size, at as u8, Some(false))));
            record.custom.set(reserved::ALL_BLOCKS, "1").unwrap();
            assert_eq!(size_and_copies(&facts(&record)), Some((size, at as u8, Some(true))));
        }
        assert_eq!(size_and_copies(b"\x01"), None);
    }
}
