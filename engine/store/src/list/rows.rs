//! The rows of a listing in one piece of memory. An index stores rows in this form, and disks and targets
//! pass them on unchanged. Only the node that answers the client decodes them.

use serde::{Deserialize, Serialize};
use weir_types::{Checksum, CustomMeta, ObjectName};

use crate::{CommitId, Etag, Record, RecordError, RemoteIdentity, StoreError};

/// Bytes before a row's name: the name's length, the length of the listing metadata, and [`Row::place`], 16 bits each.
const HEAD_BYTES: usize = 6;

/// The part of an object's record that listings show.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct ListedObject {
    /// Size in bytes.
    pub size: u64,
    /// Checksum of the bucket's kind, if it is kept.
    pub checksum: Option<Checksum>,
    /// Version; 0 if it has none.
    pub version: u64,
    /// Last change of the content, nanoseconds since 1970.
    pub modified_ns: u64,
    /// ETag.
    pub etag: Option<Etag>,
    /// Custom metadata, with digests in the place of long tags.
    pub custom: CustomMeta,
    /// Identity at the origin, for a copy of a remote object.
    pub remote: Option<RemoteIdentity>,
    /// Copies on its target.
    pub copies: u8,
    /// Whether the object was made of multipart parts.
    pub in_parts: bool,
    /// The ID of the change that made this state.
    pub commit: CommitId,
}

/// The fields of [`ListedObject`], borrowed from a record for encoding.
#[derive(Serialize)]
struct Facts<'r> {
    size: u64,
    checksum: Option<&'r Checksum>,
    version: u64,
    modified_ns: u64,
    etag: Option<&'r Etag>,
    custom: &'r CustomMeta,
    remote: Option<&'r RemoteIdentity>,
    copies: u8,
    in_parts: bool,
    commit: CommitId,
}

impl ListedObject {
    /// The time of the last change that clients see: the origin's for a copy of a remote object.
    pub fn last_modified_ns(&self) -> u64 {
        self.remote.as_ref().and_then(|r| r.modified_ns).unwrap_or(self.modified_ns)
    }
}

/// Encodes the *facts* of an object: the part of its record that listings show.
pub(crate) fn facts(record: &Record) -> Vec<u8> {
    let short = record.tags_file.map(|_| record.custom.with_digests_of_tags());
    let facts = Facts {
        size: record.size,
        checksum: record.checksums.first(),
        version: record.version,
        modified_ns: record.modified_ns,
        etag: record.etag.as_ref(),
        custom: short.as_ref().unwrap_or(&record.custom),
        remote: record.remote.as_ref(),
        copies: record.copies,
        in_parts: record.parts_beside || !record.part_runs.is_empty(),
        commit: record.commit,
    };
    // Writing to memory cannot fail.
    postcard::to_stdvec(&facts).unwrap_or_default()
}

/// Names in byte order, each with the encoded metadata that listings show.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rows {
    bytes: Vec<u8>,
    /// The offset of each row.
    starts: Vec<usize>,
}

/// One row of [`Rows`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Row<'r> {
    /// The object's name.
    pub name: &'r str,
    /// A number that says where the object is stored. The code that fills the rows defines its meaning.
    pub place: u16,
    facts: &'r [u8],
}

impl<'r> Row<'r> {
    pub(crate) fn new(name: &'r str, facts: &'r [u8]) -> Self {
        Self { name, place: 0, facts }
    }

    /// The encoded facts, as [`facts`] returns them.
    pub(crate) fn facts(&self) -> &'r [u8] {
        self.facts
    }

    /// The same row with another place.
    pub fn at(self, place: u16) -> Self {
        Self { place, ..self }
    }

    /// Decodes the object's facts.
    pub fn object(&self) -> Result<ListedObject, StoreError> {
        postcard::from_bytes(self.facts).map_err(|_| self.malformed("facts"))
    }

    /// Whether this is a later commit of the other row's object.
    pub fn supersedes(&self, other: &Self) -> bool {
        let commit = |row: &Self| row.object().ok().map(|object| object.commit);
        self.facts != other.facts && self.name == other.name && commit(self) > commit(other)
    }

    /// The row's name as an object name, or an error if it is not a valid one.
    pub fn object_name(&self) -> Result<ObjectName, StoreError> {
        ObjectName::new(self.name).map_err(|_| self.malformed("name"))
    }

    fn malformed(&self, field: &'static str) -> StoreError {
        StoreError::Record { path: self.name.to_owned(), error: RecordError::Malformed { field } }
    }

    /// Reads a row. Returns it with the remaining bytes, or `None` if the bytes are no row.
    fn read(bytes: &'r [u8]) -> Option<(Self, &'r [u8])> {
        let (&[n0, n1, f0, f1, p0, p1], rest) = bytes.split_first_chunk()?;
        let (name, rest) = rest.split_at_checked(u16::from_le_bytes([n0, n1]).into())?;
        let (facts, rest) = rest.split_at_checked(u16::from_le_bytes([f0, f1]).into())?;
        let name = std::str::from_utf8(name).ok()?;
        Some((Self { name, place: u16::from_le_bytes([p0, p1]), facts }, rest))
    }

    /// Writes the row. Returns `false` if its name or metadata is too long for a 16-bit length.
    fn write(&self, out: &mut Vec<u8>) -> bool {
        let (Ok(name), Ok(facts)) = (u16::try_from(self.name.len()), u16::try_from(self.facts.len())) else {
            return false;
        };
        let head = [name.to_le_bytes(), facts.to_le_bytes(), self.place.to_le_bytes()];
        out.extend_from_slice(head.as_flattened());
        out.extend_from_slice(self.name.as_bytes());
        out.extend_from_slice(self.facts);
        true
    }
}

impl Rows {
    /// Reserves memory for a number of rows of this length.
    pub fn with_capacity(rows: usize, row_bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(rows * row_bytes), starts: Vec::with_capacity(rows) }
    }

    /// Reads rows from the bytes that [`Rows::into_bytes`] returned. `None` if the bytes are no rows.
    pub fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
        let (mut starts, mut rest) = (Vec::new(), bytes.as_slice());
        while !rest.is_empty() {
            starts.push(bytes.len() - rest.len());
            (_, rest) = Row::read(rest)?;
        }
        Some(Self { bytes, starts })
    }

    /// The bytes of all rows, in order.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.starts.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// The row at an index, which starts at 0.
    pub fn get(&self, at: usize) -> Option<Row<'_>> {
        Some(Row::read(self.bytes.get(*self.starts.get(at)?..)?)?.0)
    }

    /// The bytes of the name of the row at an index.
    pub fn name(&self, at: usize) -> Option<&[u8]> {
        name_of(self.bytes.get(*self.starts.get(at)?..)?)
    }

    /// The last row.
    pub fn last(&self) -> Option<Row<'_>> {
        self.get(self.len().checked_sub(1)?)
    }

    /// All rows, in order.
    pub fn iter(&self) -> impl Iterator<Item = Row<'_>> {
        let mut rest = self.bytes.as_slice();
        std::iter::from_fn(move || {
            let row;
            (row, rest) = Row::read(rest)?;
            Some(row)
        })
    }

    /// The index of the first row whose name `is_wanted` accepts. `is_wanted` must also accept all later names.
    pub(crate) fn first(&self, is_wanted: impl Fn(&[u8]) -> bool) -> usize {
        let name = |start: &usize| self.bytes.get(*start..).and_then(name_of).unwrap_or_default();
        self.starts.partition_point(|start| !is_wanted(name(start)))
    }

    /// Adds a row.
    pub fn push(&mut self, row: Row<'_>) {
        let start = self.bytes.len();
        if row.write(&mut self.bytes) {
            self.starts.push(start);
        }
    }

    /// Removes the last row.
    pub fn pop(&mut self) {
        if let Some(start) = self.starts.pop() {
            self.bytes.truncate(start);
        }
    }

    /// Adds the row of an object.
    pub fn push_record(&mut self, name: &str, place: u16, record: &Record) {
        self.push(Row { name, place, facts: &facts(record) });
    }

    /// Keeps the first rows that together have at most `bytes_max` bytes, but at least one row.
    pub fn truncate_to_bytes(&mut self, bytes_max: usize) {
        let ends = self.starts.iter().skip(1).copied().chain([self.bytes.len()]);
        let fits = ends.take_while(|end| *end <= bytes_max).count().max(1);
        if let Some(end) = self.starts.get(fits).copied() {
            self.starts.truncate(fits);
            self.bytes.truncate(end);
        }
    }
}

/// A single row, as an index stores it. Rows are ordered by name.
#[derive(Clone, Debug)]
pub(crate) struct Packed(Box<[u8]>);

impl Packed {
    pub(crate) fn new(name: &str, facts: &[u8]) -> Self {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + name.len() + facts.len());
        Row::new(name, facts).write(&mut bytes);
        Self(bytes.into_boxed_slice())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn row(&self) -> Option<Row<'_>> {
        Some(Row::read(&self.0)?.0)
    }

    pub(crate) fn name(&self) -> &[u8] {
        name_of(&self.0).unwrap_or_default()
    }
}

fn name_of(row: &[u8]) -> Option<&[u8]> {
    let (&[n0, n1], _) = row.split_first_chunk()?;
    row.get(HEAD_BYTES..HEAD_BYTES + usize::from(u16::from_le_bytes([n0, n1])))
}

impl PartialEq for Packed {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}
impl Eq for Packed {}
impl PartialOrd for Packed {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Packed {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.name().cmp(other.name())
    }
}
impl std::borrow::Borrow<[u8]> for Packed {
    fn borrow(&self) -> &[u8] {
        self.name()
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{ChecksumKind, Provider};

    use super::*;

    fn full() -> Record {
        let mut custom = CustomMeta::default();
        custom.set("k", "v").unwrap();
        Record {
            size: 7,
            checksums: vec![Checksum::from_hex(ChecksumKind::XxHash2, "26c7827d889f6da3").unwrap()],
            version: 3,
            modified_ns: 9,
            etag: Some(Etag::Multipart([1; 16], 4)),
            custom,
            remote: Some(RemoteIdentity {
                provider: Provider::Aws,
                etag: Some("e".into()),
                version: None,
                modified_ns: Some(5),
            }),
            copies: 2,
            parts_beside: true,
            commit: CommitId { map_version: 4, sequence: 1 << 50 },
            ..Record::default()
        }
    }

    #[test]
    fn a_row_tells_what_the_record_says() {
        let (record, mut rows) = (full(), Rows::default());
        rows.push_record("a", 1, &record);
        for etag in [Etag::Md5([2; 16]), Etag::Commit(6), Etag::Text("t".into())] {
            rows.push_record("b", 0, &Record { etag: Some(etag), ..Record::default() });
        }
        let object = rows.get(0).unwrap().object().unwrap();
        let expected = ListedObject {
            size: 7,
            checksum: record.checksums.first().cloned(),
            version: 3,
            modified_ns: 9,
            etag: record.etag.clone(),
            custom: record.custom.clone(),
            remote: record.remote.clone(),
            copies: 2,
            in_parts: true,
            commit: record.commit,
        };
        assert_eq!((object.last_modified_ns(), object), (5, expected));
        let etags: Vec<_> = rows.iter().skip(1).map(|row| row.object().unwrap().etag).collect();
        assert_eq!(etags, [Some(Etag::Md5([2; 16])), Some(Etag::Commit(6)), Some(Etag::Text("t".into()))]);
        assert_eq!(rows.last().unwrap(), rows.get(3).unwrap());
        assert!(rows.get(4).is_none());
    }

    #[test]
    fn rows_arrive_as_they_were_and_other_bytes_are_none() {
        let mut rows = Rows::default();
        assert_eq!(Rows::from_bytes(Vec::new()), Some(Rows::default()));
        ["a", "ж/я", &"n".repeat(1024)].iter().for_each(|name| rows.push_record(name, 9, &full()));
        let bytes = rows.clone().into_bytes();
        assert_eq!(Rows::from_bytes(bytes.clone()), Some(rows.clone()));
        let whole = |end| rows.starts.contains(&end) || end == bytes.len();
        for end in 0..=bytes.len() {
            assert_eq!(Rows::from_bytes(bytes[..end].to_vec()).is_some(), whole(end), "{end}");
        }
        let not_text = [1, 0, 0, 0, 0, 0, 0xff];
        assert_eq!(Rows::from_bytes(not_text.to_vec()), None);
        assert!(Row::new("a", b"").object().is_err());
    }

    #[test]
    fn a_cut_leaves_one_at_least() {
        let mut all = Rows::default();
        ["a", "b", "c"].iter().for_each(|name| all.push_record(name, 0, &Record::default()));
        let row = all.bytes.len() / 3;
        for (bytes_max, left) in [(0, 1), (row, 1), (2 * row, 2), (3 * row - 1, 2), (3 * row, 3)] {
            let mut rows = all.clone();
            rows.truncate_to_bytes(bytes_max);
            assert_eq!((rows.len(), rows.iter().count()), (left, left), "{bytes_max}");
        }
    }

    #[test]
    fn an_index_orders_by_names() {
        let of = |name| Packed::new(name, b"facts");
        assert!(of("a") < of("ab") && of("ab") < of("b") && of("Z") < of("a"));
        assert_eq!(Packed::new("a", b"1"), Packed::new("a", b"22"));
        assert_eq!(of("a").row().unwrap(), Row::new("a", b"facts"));
    }
}
