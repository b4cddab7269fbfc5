//! Reads the fields of one header block, and the records of a PAX header.

use std::ops::Range;

use crate::{Kind, Unreadable};

pub(super) type Block = [u8; 512];

const NAME: Range<usize> = 0..100;
const SIZE: Range<usize> = 124..136;
const CHECKSUM: Range<usize> = 148..156;
const TYPE: usize = 156;
const LINK: Range<usize> = 157..257;
const MAGIC: Range<usize> = 257..263;
const PREFIX: Range<usize> = 345..500;
/// Offset in the header of the flag "another block of an old GNU sparse map follows". `SPARSE_MORE_AGAIN` is the offset
/// of the same flag in each block of the map.
pub(super) const SPARSE_MORE: usize = 482;
pub(super) const SPARSE_MORE_AGAIN: usize = 504;

/// Whether the block has the checksum that it states. Some old programs added the bytes as signed numbers.
pub(super) fn is_valid(block: &Block) -> bool {
    let Some(stated) = number(&block[CHECKSUM]) else { return false };
    let (mut unsigned, mut signed) = (0u64, 0i64);
    for (at, byte) in block.iter().enumerate() {
        let byte = if CHECKSUM.contains(&at) { b' ' } else { *byte };
        unsigned += u64::from(byte);
        signed += i64::from(byte as i8);
    }
    stated == unsigned || i64::try_from(stated) == Ok(signed)
}

/// Whether the block has the mark of a header, whatever its checksum.
pub(super) fn has_magic(block: &Block) -> bool {
    block[MAGIC].starts_with(b"ustar")
}

/// The name of the member to which a link points.
pub(super) fn link(block: &Block) -> &[u8] {
    until_nul(&block[LINK])
}

pub(super) fn type_of(block: &Block) -> u8 {
    block[TYPE]
}

pub(super) fn size(block: &Block) -> Option<u64> {
    number(&block[SIZE])
}

/// The name in the header. ustar has room for leading directories in a field of its own.
pub(super) fn name(block: &Block) -> Vec<u8> {
    let name = until_nul(&block[NAME]);
    let prefix = if &block[MAGIC] == b"ustar\0" { until_nul(&block[PREFIX]) } else { &[] };
    if prefix.is_empty() { name.to_vec() } else { [prefix, b"/", name].concat() }
}

pub(super) fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// The kind of a member, and whether content follows its header. Links and devices have no content, even if their
/// header states a size.
pub(super) fn kind(of: u8, name: &[u8]) -> (Kind, bool) {
    match of {
        0 if name.ends_with(b"/") => (Kind::Directory, false),
        0 | b'0' | b'7' => (Kind::File, true),
        b'5' => (Kind::Directory, false),
        b'1' => (Kind::Link, false),
        b'2' => (Kind::Unreadable(Unreadable::Symlink), false),
        b'3' | b'4' | b'6' => (Kind::Unreadable(Unreadable::Special), false),
        // The types of GNU tar: a directory of an incremental backup, a sparse file, and the archive's label.
        b'D' => (Kind::Directory, true),
        b'S' => (Kind::Unreadable(Unreadable::Sparse), true),
        b'V' => (Kind::Global, true),
        _ => (Kind::Unreadable(Unreadable::Special), true),
    }
}

/// A number in octal digits, or in binary if the highest bit of its first byte is set (GNU). `None` if it is
/// neither, negative, or too large.
fn number(field: &[u8]) -> Option<u64> {
    if let Some((first, rest)) = field.split_first().filter(|(first, _)| **first & 0x80 != 0) {
        let first = u64::from(first & 0x7f);
        let whole = rest.iter().try_fold(first, |n, byte| Some(n.checked_mul(256)? | u64::from(*byte)));
        return whole.filter(|n| *n <= i64::MAX as u64);
    }
    let is_filling = |byte: &u8| matches!(byte, b' ' | 0);
    let from = field.iter().position(|byte| !is_filling(byte)).unwrap_or(field.len());
    let to = field.iter().rposition(|byte| !is_filling(byte)).map_or(from, |last| last + 1);
    field.get(from..to)?.iter().try_fold(0u64, |n, digit| match digit {
        b'0'..=b'7' => Some(n.checked_mul(8)? + u64::from(digit - b'0')),
        _ => None,
    })
}

/// The values of a PAX header that matter here.
#[derive(Default, Debug, PartialEq, Eq)]
pub(super) struct Pax {
    pub(super) name: Option<Vec<u8>>,
    pub(super) link: Option<Vec<u8>>,
    pub(super) size: Option<u64>,
    pub(super) sparse: bool,
}

impl Pax {
    /// Reads records of the form `LENGTH KEY=VALUE\n`. `None` if one is malformed.
    pub(super) fn read(mut bytes: &[u8]) -> Option<Self> {
        let mut pax = Self::default();
        while !bytes.is_empty() {
            let space = bytes.iter().take(20).position(|byte| *byte == b' ')?;
            let length: usize = std::str::from_utf8(bytes.get(..space)?).ok()?.parse().ok()?;
            let record = bytes.get(space + 1..length)?.strip_suffix(b"\n")?;
            let equals = record.iter().position(|byte| *byte == b'=')?;
            let value = record.get(equals + 1..)?;
            match record.get(..equals)? {
                b"path" if pax.name.is_none() || !pax.sparse => pax.name = Some(value.to_vec()),
                b"linkpath" => pax.link = Some(value.to_vec()),
                b"size" => pax.size = Some(std::str::from_utf8(value).ok()?.parse().ok()?),
                b"GNU.sparse.name" => (pax.name, pax.sparse) = (Some(value.to_vec()), true),
                key if key.starts_with(b"GNU.sparse.") => pax.sparse = true,
                _ => {}
            }
            bytes = bytes.get(length..)?;
        }
        Some(pax)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers() {
        for (field, expected) in [
            (&b"0000644\0"[..], Some(0o644)),
            (b"  644 \0\0", Some(0o644)),
            (b"", Some(0)),
            (b"\0\0\0\0", Some(0)),
            (b"12 3", None),
            (b"128\0", None),
            (b"-1\0", None),
            (b"77777777777777777777777", None),
            (b"\x80\0\0\0\0\0\0\x02\0\0\0\0", Some(2 << 32)),
            (b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff", None),
            (b"\x80\0\0\0\xff\xff\xff\xff\xff\xff\xff\xff", None),
        ] {
            assert_eq!(number(field), expected, "{field:?}");
        }
    }

    #[test]
    fn records() {
        assert_eq!(Pax::read(b""), Some(Pax::default()));
        let pax = Pax::read(b"14 path=d/a=b\n13 size=1234\n11 mtime=1\n").unwrap();
        assert_eq!(pax, Pax { name: Some(b"d/a=b".to_vec()), size: Some(1234), ..Pax::default() });
        assert!(Pax::read(b"22 GNU.sparse.major=1\n").unwrap().sparse);
        for bad in [
            &b"x"[..],
            b"5 a=b",
            b"99 path=a\n",
            b"0 \n",
            b"3 \n\n",
            b"18446744073709551616 a=b\n",
            b"9 size=x\n",
            b"6 a=b\n\0",
        ] {
            assert_eq!(Pax::read(bad), None, "{bad:?}");
        }
    }
}
