//! The index of a shard as pages for the disk. docs/FORMAT.md describes them.
//!
//! Page 0 is the head. The *list* follows, with all members in the order of the archive. The *table* comes last. It is
//! a hash table of the members' names, so a lookup usually reads one page, however many members the archive has.
//!
//! The same archive always gives the same pages. So two threads may write them at the same time.

use xxhash_rust::xxh3::xxh3_128;

use crate::text::plain;
use crate::{Entry, Format, Index, Kind};

/// Bytes of a page. With its checksum it has 4 KiB.
pub const PAGE_BYTES: usize = 4092;
const MAGIC: &[u8; 8] = b"WEIRIX02";
/// Bytes of a member's entry, without its name or hash.
const ENTRY_BYTES: usize = 38;
/// Members that fit into a page of the table.
const ROWS_MAX: usize = (PAGE_BYTES - size_of::<u16>()) / (size_of::<u128>() + ENTRY_BYTES);
/// Members in an average page of the table. About one page in a hundred is full, and continues in the next one.
const ROWS_MEAN: usize = 56;
/// The version of [`MAGIC`] in a stamp. A new index overwrites an old one without a sync, so a crash may mix their
/// pages. With this part of the stamp, a reader accepts only pages of its own version.
const STAMP_VERSION: u32 = 2 << 8;

/// The number that identifies a shard's format on disk. Each page's checksum includes this number.
pub fn stamp(format: Format) -> u32 {
    let number = match format {
        Format::Tar => 1,
        Format::TarGz => 2,
        Format::TarLz4 => 3,
        Format::Zip => 4,
        Format::TfRecord => 5,
        Format::TfRecordGz => 6,
        Format::MsgPack => 7,
        Format::TarZst => 8,
    };
    STAMP_VERSION | number
}

/// Page 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Head {
    /// The offset at which new members can be appended, in bytes of the unpacked archive.
    pub end: u64,
    /// Number of members that are files.
    pub files: u64,
    list_pages: u64,
    table_pages: u64,
}

impl Head {
    /// The head of an index that stores only the archive's end offset, and no members.
    pub fn without_members(end: u64) -> Self {
        Self { end, ..Self::default() }
    }

    /// Whether the list and the table follow.
    pub fn has_members(&self) -> bool {
        self.table_pages > 0
    }

    /// Encodes the head as the content of page 0.
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.end, self.files, self.list_pages, self.table_pages].map(u64::to_le_bytes);
        [MAGIC, numbers.as_flattened()].concat()
    }

    /// Reads page 0. `None` if it has another version.
    pub fn decode(page: &[u8]) -> Option<Self> {
        let mut rest = page.strip_prefix(MAGIC)?;
        let mut number = || take(&mut rest).map(u64::from_le_bytes);
        let head = Self { end: number()?, files: number()?, list_pages: number()?, table_pages: number()? };
        u32::try_from(head.list_pages.max(head.table_pages)).is_ok().then_some(head)
    }

    /// The numbers of the list's pages.
    pub fn list(&self) -> std::ops::Range<u64> {
        1..1 + self.list_pages
    }

    /// The numbers of the pages in which to look for a name, in order.
    pub fn pages_of(&self, name: &[u8]) -> impl Iterator<Item = u64> + use<> {
        let first = self.list().end;
        probes(hash(name), self.table_pages).map(move |page| first + page)
    }
}

fn hash(name: &[u8]) -> u128 {
    xxh3_128(plain(name))
}

/// The numbers of all table pages in probing order, starting at the hash's home page.
fn probes(hash: u128, pages: u64) -> impl Iterator<Item = u64> {
    let home = (hash as u64).checked_rem(pages).unwrap_or(0);
    (home..pages).chain(0..home)
}

/// Encodes an index one page at a time, so that a large index does not block the thread.
pub struct Encoder {
    head: Head,
    /// The number of the next member of the list.
    member: usize,
    /// For each page of the table, the numbers of the members that it holds.
    table: Vec<Vec<u32>>,
    has_ended: bool,
}

impl Encoder {
    /// Starts to encode a complete index. For `end`, see [`Head::end`].
    pub fn new(index: &Index, end: u64) -> Self {
        let table = vec![Vec::new(); index.len() / ROWS_MEAN + 1];
        Self { head: Head::without_members(end), member: 0, table, has_ended: false }
    }

    /// The next page with its number. The head comes last, so a reader that finds it also finds the others.
    pub fn next_page(&mut self, index: &Index) -> Option<(u64, Vec<u8>)> {
        if self.member < index.len() {
            self.head.list_pages += 1;
            return Some((self.head.list_pages, self.list_page(index)));
        }
        let Some(members) = self.table.get(self.head.table_pages as usize) else {
            return (!std::mem::replace(&mut self.has_ended, true)).then(|| (0, self.head.encode()));
        };
        let mut page = (members.len() as u16).to_le_bytes().to_vec();
        for entry in members.iter().filter_map(|number| index.get(*number as usize)) {
            page.extend_from_slice(&hash(entry.name).to_le_bytes());
            put_entry(&mut page, &entry);
        }
        self.head.table_pages += 1;
        Some((self.head.list_pages + self.head.table_pages, page))
    }

    fn list_page(&mut self, index: &Index) -> Vec<u8> {
        let (first, mut rows) = (self.member, Vec::with_capacity(PAGE_BYTES));
        while let Some(entry) = index.get(self.member)
            && rows.len() + 2 * size_of::<u16>() + ENTRY_BYTES + entry.name.len() <= PAGE_BYTES
        {
            put_entry(&mut rows, &entry);
            rows.extend_from_slice(&(entry.name.len() as u16).to_le_bytes());
            rows.extend_from_slice(entry.name);
            if index.find(entry.name) == Some(self.member) {
                let mut pages = probes(hash(entry.name), self.table.len() as u64).map(|page| page as usize);
                let page = pages.find(|page| self.table[*page].len() < ROWS_MAX);
                self.table[page.expect("the table has more rows than members")].push(self.member as u32);
            }
            self.head.files += u64::from(entry.is_file());
            self.member += 1;
        }
        assert!(self.member > first, "an index has no name that is longer than a page");
        [&((self.member - first) as u16).to_le_bytes(), &rows[..]].concat()
    }
}

/// The result of a lookup in one page of the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lookup {
    /// The member, without its name.
    Found(Entry<'static>),
    /// The archive has no such member.
    Absent,
    /// The page is full, so the next one may have the member.
    Full,
}

/// Looks for a name in a page of the table. `None` if the page is malformed.
pub fn look_up(mut page: &[u8], name: &[u8]) -> Option<Lookup> {
    let (count, wanted) = (usize::from(u16::from_le_bytes(take(&mut page)?)), hash(name).to_le_bytes());
    let mut rows = page.chunks_exact(wanted.len() + ENTRY_BYTES).take(count);
    match rows.find_map(|row| row.strip_prefix(&wanted)) {
        Some(mut entry) => take_entry(&mut entry).map(Lookup::Found),
        None => Some(if count < ROWS_MAX { Lookup::Absent } else { Lookup::Full }),
    }
}

/// Adds the members of a page of the list to an index. `None` if the page is malformed.
pub fn load(mut page: &[u8], index: &mut Index) -> Option<()> {
    for _ in 0..u16::from_le_bytes(take(&mut page)?) {
        let entry = take_entry(&mut page)?;
        let len = usize::from(u16::from_le_bytes(take(&mut page)?));
        index.add(&Entry { name: page.split_off(..len)?, ..entry }).ok()?;
    }
    Some(())
}

fn put_entry(out: &mut Vec<u8>, entry: &Entry<'_>) {
    out.extend_from_slice(
        [entry.header, entry.data, entry.size, entry.packed].map(u64::to_le_bytes).as_flattened(),
    );
    out.extend_from_slice(&entry.sum().to_le_bytes());
    out.extend_from_slice(&[u8::from(entry.crc32c.is_some()), entry.kind.number()]);
}

fn take_entry(rest: &mut &[u8]) -> Option<Entry<'static>> {
    let mut number = || take(rest).map(u64::from_le_bytes);
    let (header, data, size, packed) = (number()?, number()?, number()?, number()?);
    let (sum, [has_sum, kind]) = (u32::from_le_bytes(take(rest)?), take(rest)?);
    let kind = Kind::of_number(kind, sum)?;
    Some(Entry { name: b"", kind, header, data, size, packed, crc32c: (has_sum == 1).then_some(sum) })
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn pages_answer_like_the_index() {
        for count in [0, 1, 55, 56, 20_000] {
            let mut index = Index::new(usize::MAX);
            // Some names occur twice, and some have the maximum length.
            let name = |n: u64| format!("/{:0>1$}", n % 19_000, if n % 500 == 7 { 1023 } else { 1 });
            for n in 0..count {
                let kind = Kind::all(n as u32)[if n % 20 < 12 { n as usize % 20 } else { 0 }];
                let crc32c = (n % 3 > 0 && kind.crc32().is_none()).then_some(n as u32);
                let (header, size) = (n << 30, n << 20);
                let name = name(n).into_bytes();
                index
                    .add(&Entry { name: &name, kind, header, data: header + 512, size, packed: n, crc32c })
                    .unwrap();
            }
            let mut encoder = Encoder::new(&index, 77);
            let pages: BTreeMap<_, _> = std::iter::from_fn(|| encoder.next_page(&index)).collect();
            assert!(pages.values().all(|page| page.len() <= PAGE_BYTES));
            let head = Head::decode(&pages[&0]).unwrap();
            assert_eq!((head.end, head.files), (77, index.entries().filter(Entry::is_file).count() as u64));

            let mut loaded = Index::new(usize::MAX);
            head.list().for_each(|page| load(&pages[&page], &mut loaded).unwrap());
            assert!(loaded.entries().eq(index.entries()));
            assert!(count < 2 || loaded.get(1).unwrap().kind == Kind::Deflated { crc32: 1 });
            for name in (0..count + 10).map(name) {
                let name = &name.as_bytes()[1..];
                let mut answers = head.pages_of(name).map(|page| look_up(&pages[&page], name).unwrap());
                let expected = index.find(name).map(|at| Lookup::Found(index.get(at).unwrap().unnamed()));
                assert_eq!(answers.find(|answer| *answer != Lookup::Full), expected.or(Some(Lookup::Absent)));
            }
        }
    }

    #[test]
    fn a_full_page_continues_in_the_next() {
        let of_last_page = |name: &Vec<u8>| probes(hash(name), 2).next() == Some(1);
        let names: Vec<_> =
            (0..).map(|n| format!("{n}").into_bytes()).filter(of_last_page).take(100).collect();
        let mut index = Index::new(usize::MAX);
        let entry =
            Entry { name: b"", kind: Kind::File, header: 0, data: 0, size: 0, packed: 0, crc32c: None };
        names.iter().for_each(|name| index.add(&Entry { name, ..entry }).unwrap());
        let mut encoder = Encoder::new(&index, 0);
        let pages: BTreeMap<_, _> = std::iter::from_fn(|| encoder.next_page(&index)).collect();
        let asked = Head::decode(&pages[&0]).unwrap().pages_of(&names[99]);
        let answers: Vec<_> = asked.filter_map(|page| look_up(&pages[&page], &names[99])).collect();
        assert_eq!(answers, [Lookup::Full, Lookup::Found(entry)]);
    }
}
