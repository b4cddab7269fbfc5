//! The list of an archive's files that one target sends to another: names, offsets and sizes, in archive order.
//!
//! The list has all members of one name. A read by name gives the last of them.

use crate::{Entry, Format, Index, Kind, Unreadable};

/// A file of an archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Listed<'b> {
    /// Its name, as the archive has it.
    pub name: &'b [u8],
    /// Where its content begins in the object. `None` if it must be read by its name.
    pub offset: Option<u64>,
    /// Size of its content in bytes.
    pub size: u64,
    /// The checksum of its content, if the index has one.
    pub crc32c: Option<u32>,
    /// Why its content cannot be read, if it cannot.
    pub unreadable: Option<Unreadable>,
}

/// The offset of a file whose content is not a plain byte range of the object.
const NO_OFFSET: u64 = u64::MAX;
/// The offset of an unreadable member is this number plus the number of its kind. A target that does not know this
/// rule reads beyond the end of the object, and so reports an error.
const UNREADABLE: u64 = 1 << 62;
/// A flag in the size field: if it is set, a checksum follows the size.
const CHECKED: u64 = 1 << 63;

/// Lists the files among at most `most` members, starting at member number `first`. `version` is the object's
/// version. Returns `None` if `first` is greater than 0 and there is no such member.
pub fn list(index: &Index, format: Format, version: &str, first: usize, most: usize) -> Option<Vec<u8>> {
    if first > 0 && first >= index.len() {
        return None;
    }
    let mut out = Vec::new();
    text(&mut out, version.as_bytes());
    let entries = (first..index.len().min(first.saturating_add(most))).filter_map(|number| index.get(number));
    for entry in entries.filter(Entry::is_listed) {
        let is_range = matches!(format, Format::Tar | Format::TfRecord | Format::MsgPack);
        let offset = match entry.kind {
            Kind::Unreadable(_) => UNREADABLE + u64::from(entry.kind.number()),
            _ if is_range => entry.data,
            _ => NO_OFFSET,
        };
        out.extend_from_slice(&offset.to_le_bytes());
        out.extend_from_slice(&(entry.size & !CHECKED | entry.crc32c.map_or(0, |_| CHECKED)).to_le_bytes());
        out.extend(entry.crc32c.into_iter().flat_map(u32::to_le_bytes));
        text(&mut out, entry.name);
    }
    Some(out)
}

fn text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(&(text.len() as u32).to_le_bytes());
    out.extend_from_slice(text);
}

/// Reads the result of [`list`]: the version and the files. `None` if it is malformed.
pub fn listed(bytes: &[u8]) -> Option<(&[u8], Vec<Listed<'_>>)> {
    let mut rest = bytes;
    let version = take_text(&mut rest)?;
    let mut files = Vec::new();
    while !rest.is_empty() {
        let (offset, size) = (u64::from_le_bytes(take(&mut rest)?), u64::from_le_bytes(take(&mut rest)?));
        let unreadable = match offset {
            ..UNREADABLE | NO_OFFSET => None,
            _ => Some(Kind::of_number(u8::try_from(offset - UNREADABLE).ok()?, 0)?.unreadable()?),
        };
        let offset = Some(offset).filter(|offset| *offset < UNREADABLE);
        let crc32c = if size & CHECKED == 0 { None } else { Some(u32::from_le_bytes(take(&mut rest)?)) };
        files.push(Listed { name: take_text(&mut rest)?, offset, size: size & !CHECKED, crc32c, unreadable });
    }
    Some((version, files))
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (number, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*number)
}

fn take_text<'b>(rest: &mut &'b [u8]) -> Option<&'b [u8]> {
    let (len, after) = rest.split_first_chunk()?;
    let (text, after) = after.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *rest = after;
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_round_trip() {
        let mut index = Index::new(1 << 20);
        for (number, (name, kind)) in [
            ("a", Kind::File),
            ("d/", Kind::Directory),
            ("d/b", Kind::File),
            ("l", Kind::Unreadable(Unreadable::Symlink)),
        ]
        .into_iter()
        .enumerate()
        {
            let (header, size) = (number as u64 * 1024, number as u64);
            let (data, crc32c) = (header + 512, (size > 0).then_some(7));
            let entry = Entry { name: name.as_bytes(), kind, header, data, size, packed: size, crc32c };
            index.add(&entry).unwrap();
        }
        let bytes = list(&index, Format::Tar, "v1", 0, 10).unwrap();
        let (version, files) = listed(&bytes).unwrap();
        assert_eq!(version, b"v1");
        let file = |name: &'static str, offset, size| Listed {
            name: name.as_bytes(),
            offset,
            size,
            crc32c: (size > 0).then_some(7),
            unreadable: None,
        };
        let link = Listed { unreadable: Some(Unreadable::Symlink), ..file("l", None, 3) };
        assert_eq!(files, [file("a", Some(512), 0), file("d/b", Some(2560), 2), link]);
        let packed = list(&index, Format::Zip, "", 2, 1).unwrap();
        assert_eq!(listed(&packed).unwrap().1, [file("d/b", None, 2)]);
        assert_eq!(list(&index, Format::Tar, "", 4, 1), None);
        assert_eq!(listed(&bytes[..bytes.len() - 1]), None);
        assert!(list(&Index::new(1), Format::Tar, "v", 0, 1).is_some(), "an empty archive has a version");
    }
}
