//! The index of a shard: where each member is. A scanner fills the index as it reads the archive's headers. Of
//! several members with one name the last counts, so only a complete index answers lookups correctly.
//!
//! A row takes 32 bytes plus its name. A hash table of row numbers finds a name without storing a second copy of it.

use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;
use weir_types::limits::MEMBER_NAME_BYTES_MAX;

use crate::text::{escaped, plain};
use crate::{ArchiveError, Kind};

/// A member of an archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Entry<'i> {
    /// Its name. An index has it in UTF-8.
    pub name: &'i [u8],
    /// Its kind.
    pub kind: Kind,
    /// Where its first header begins, in bytes of the unpacked archive.
    pub header: u64,
    /// Where its content begins. For a zip archive this equals `header`: get the real offset from the local header,
    /// with [`crate::zip::data_offset`].
    pub data: u64,
    /// Size of its content in bytes.
    pub size: u64,
    /// Size of its content in the archive. It differs from `size` if the member is compressed.
    pub packed: u64,
    /// crc32c of its content, if the content was read when the index was made.
    pub crc32c: Option<u32>,
}

impl Entry<'_> {
    /// Whether it is a regular file that can be read.
    pub fn is_file(&self) -> bool {
        matches!(self.kind, Kind::File | Kind::Link | Kind::Stored { .. } | Kind::Deflated { .. })
    }

    /// Whether listings show it: all members but directories and global headers.
    pub fn is_listed(&self) -> bool {
        !matches!(self.kind, Kind::Directory | Kind::Global)
    }

    /// The checksum that indexes store: the CRC-32 for a file of a zip archive, and otherwise the crc32c.
    pub(crate) fn sum(&self) -> u32 {
        self.kind.crc32().or(self.crc32c).unwrap_or(0)
    }

    /// This entry without its name, so that it does not borrow from the index.
    pub fn unnamed(self) -> Entry<'static> {
        let Self { name: _, kind, header, data, size, packed, crc32c } = self;
        Entry { name: b"", kind, header, data, size, packed, crc32c }
    }
}

struct Row {
    header: u64,
    size: u64,
    name_end: u32,
    /// Bytes from the first header to the content.
    gap: u32,
    /// See [`Entry::sum`].
    sum: u32,
    /// The number of the [`Kind`].
    kind: u8,
    checked: bool,
}

/// The members of one archive, in its order.
pub struct Index {
    rows: Vec<Row>,
    names: Vec<u8>,
    /// Packed sizes of a zip archive's members. Empty for others.
    packed: Vec<u64>,
    /// Row numbers by member name. If several members have the same name, the table has the last one.
    table: HashTable<u32>,
    hasher: RandomState,
    bytes_max: usize,
}

impl Index {
    /// An empty index that may take this much memory.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            rows: Vec::new(),
            names: Vec::new(),
            packed: Vec::new(),
            table: HashTable::new(),
            hasher: RandomState::new(),
            // Offsets into `names` have 32 bits, which limits the size of the index.
            bytes_max: bytes_max.min(u32::MAX as usize),
        }
    }

    /// Appends a member. The caller may set its `crc32c` later, with [`Index::checked`].
    pub fn add(&mut self, entry: &Entry<'_>) -> Result<(), ArchiveError> {
        let name = escaped(entry.name);
        let entry = &Entry { name: &name, ..*entry };
        if entry.name.len() > MEMBER_NAME_BYTES_MAX {
            return Err(ArchiveError::LongName { got: entry.name.len(), at: entry.header });
        }
        let number = self.rows.len() as u32;
        let gap = u32::try_from(entry.data.saturating_sub(entry.header));
        if self.bytes() + entry.name.len() + size_of::<Row>() > self.bytes_max {
            return Err(ArchiveError::TooMany { members: self.rows.len() });
        }
        let gap =
            gap.map_err(|_| ArchiveError::Damaged { what: "a header is too long", at: entry.header })?;
        self.names.extend_from_slice(entry.name);
        if entry.packed != entry.size && self.packed.is_empty() {
            self.packed = self.rows.iter().map(|row| row.size).collect();
        }
        if entry.packed != entry.size || !self.packed.is_empty() {
            self.packed.push(entry.packed);
        }
        self.rows.push(Row {
            header: entry.header,
            size: entry.size,
            name_end: self.names.len() as u32,
            gap,
            sum: entry.sum(),
            kind: entry.kind.number(),
            checked: entry.crc32c.is_some(),
        });
        if entry.kind != Kind::Global {
            let (rows, names, hasher) = (&self.rows, &self.names, &self.hasher);
            let name = |number: &u32| plain(name_at(rows, names, *number as usize));
            let hash = |number: &u32| hasher.hash_one(name(number));
            self.table.entry(hash(&number), |other| name(other) == plain(entry.name), hash).insert(number);
        }
        Ok(())
    }

    /// Sets the checksum of the member that was added last.
    pub fn checked(&mut self, crc32c: u32) {
        if let Some(row) = self.rows.last_mut() {
            (row.sum, row.checked) = (crc32c, true);
        }
    }

    /// The number of the last member with this name. Leading slashes and `./` are ignored, in both names.
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        let name = escaped(name);
        let name = plain(&name);
        let is_it = |number: &u32| plain(name_at(&self.rows, &self.names, *number as usize)) == name;
        self.table.find(self.hasher.hash_one(name), is_it).map(|number| *number as usize)
    }

    /// A member by its number.
    pub fn get(&self, number: usize) -> Option<Entry<'_>> {
        let row = self.rows.get(number)?;
        Some(Entry {
            name: name_at(&self.rows, &self.names, number),
            kind: Kind::of_number(row.kind, row.sum)?,
            header: row.header,
            data: row.header + u64::from(row.gap),
            size: row.size,
            packed: self.packed.get(number).copied().unwrap_or(row.size),
            crc32c: row.checked.then_some(row.sum),
        })
    }

    /// A member by its number, unless a later member has its name.
    pub fn current(&self, number: usize) -> Option<Entry<'_>> {
        self.get(number).filter(|entry| entry.kind == Kind::Global || self.find(entry.name) == Some(number))
    }

    /// All members, in the order of the archive.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        (0..self.rows.len()).filter_map(|number| self.get(number))
    }

    /// Number of members, global headers included.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether it has no member.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Memory that it takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.rows.capacity() * size_of::<Row>()
            + self.names.capacity()
            + self.packed.capacity() * size_of::<u64>()
            // The hash table has one control byte for each slot.
            + self.table.capacity() * (size_of::<u32>() + 1)
    }

    /// Gives back the memory that was reserved for further members.
    pub fn shrink(&mut self) {
        self.rows.shrink_to_fit();
        self.names.shrink_to_fit();
        self.packed.shrink_to_fit();
    }
}

fn name_at<'n>(rows: &[Row], names: &'n [u8], number: usize) -> &'n [u8] {
    let end = |number: usize| rows.get(number).map_or(0, |row| row.name_end as usize);
    let start = number.checked_sub(1).map_or(0, end);
    names.get(start..end(number)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, header: u64, size: u64) -> Entry<'_> {
        let (data, packed) = (header + 512, size);
        Entry { name: name.as_bytes(), kind: Kind::File, header, data, size, packed, crc32c: None }
    }

    #[test]
    fn the_last_of_a_name_is_found() {
        let mut index = Index::new(1 << 20);
        for (i, name) in ["a", "/d/b", "a", "", "c"].into_iter().enumerate() {
            index.add(&entry(name, i as u64 * 1024, i as u64)).unwrap();
        }
        index.checked(7);
        for (name, expected) in [
            ("a", Some(2)),
            ("/a", Some(2)),
            ("d/b", Some(1)),
            ("/d/b", Some(1)),
            ("./d/b", Some(1)),
            ("c", Some(4)),
            ("b", None),
        ] {
            assert_eq!(index.find(name.as_bytes()), expected, "{name}");
        }
        assert_eq!(index.get(1), Some(entry("/d/b", 1024, 1)));
        assert_eq!(index.get(4), Some(Entry { crc32c: Some(7), ..entry("c", 4096, 4) }));
        assert_eq!((index.current(0), index.current(2)), (None, index.get(2)));
        assert_eq!((index.len(), index.get(5)), (5, None));
    }

    #[test]
    fn packed_sizes_appear_with_the_first_that_differs() {
        let mut index = Index::new(1 << 20);
        index.add(&entry("a", 0, 5)).unwrap();
        index.add(&Entry { packed: 3, kind: Kind::Deflated { crc32: 1 }, ..entry("b", 9, 9) }).unwrap();
        index.add(&entry("c", 20, 7)).unwrap();
        assert_eq!(index.entries().map(|e| e.packed).collect::<Vec<_>>(), [5, 3, 7]);
    }

    #[test]
    fn memory_is_bounded() {
        let mut index = Index::new(100_000);
        let added = (0..).map(|i| index.add(&entry(&format!("name {i}"), i, 1))).take_while(Result::is_ok);
        let added = added.count();
        assert!((500..3000).contains(&added) && index.bytes() <= 200_000, "{added} {}", index.bytes());
    }
}
