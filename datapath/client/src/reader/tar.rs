//! Follows the headers of a tar to its end, to find zeros that have replaced members.

use std::ops::{Deref, Range};

use weir_types::TarPadding;

use crate::{Error, Result};

pub(super) const BLOCK_BYTES: u64 = 512;
/// Bytes in one request. They hold many headers of small members, and little content of a large one.
const READ_BYTES: u64 = 64 << 10;

/// Fails unless only adjacent members, an end marker and padding lie between the header at offset `at` and `size`.
pub(super) fn padding<B: Deref<Target = [u8]> + Default>(
    mut at: u64,
    size: u64,
    read: impl Fn(Range<u64>) -> Result<B>,
) -> Result<TarPadding> {
    let damaged =
        |at| Error::refused(422, format!("damaged archive: expected a tar header or the end at byte {at}"));
    let (mut start, mut window) = (at, B::default());
    loop {
        if at >= start + window.len() as u64 {
            (start, window) = (at, read(at..at + READ_BYTES)?);
        }
        let block = window[(at - start) as usize..].first_chunk().ok_or_else(|| damaged(at))?;
        if is_zero(block) {
            break;
        }
        at += BLOCK_BYTES + content_bytes(block).ok_or_else(|| damaged(at))?.next_multiple_of(BLOCK_BYTES);
    }
    match TarPadding::of(at, size) {
        Some(padding) if is_zero(&read(at..size)?) => Ok(padding),
        _ => Err(damaged(at)),
    }
}

/// The node has verified the header's checksum. Links, devices and directories have no content, whatever their size.
fn content_bytes(header: &[u8; BLOCK_BYTES as usize]) -> Option<u64> {
    let (size, kind) = (&header[124..136], header[156]);
    match str::from_utf8(size).ok()?.trim_matches([' ', '\0']) {
        digits if digits.is_empty() || matches!(kind, b'1'..=b'6') => Some(0),
        digits => u64::from_str_radix(digits, 8).ok(),
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeroed_headers_are_found() {
        let mut member = [1; 1024];
        member[124..136].copy_from_slice(b"00000000777\0");
        let check = |zeroed: Range<usize>, expected| {
            let mut tar = [member.repeat(102), vec![0; 1024]].concat();
            tar[zeroed.clone()].fill(0);
            let read = |range: Range<u64>| Ok(&tar[range.start as usize..tar.len().min(range.end as usize)]);
            assert_eq!(padding(0, tar.len() as u64, read).ok(), expected, "{zeroed:?}");
        };
        check(512..1024, Some(TarPadding::Default));
        for zeroed in [0..1024, 600..4096, 70 << 10..71 << 10, 101 << 10..102 << 10, 0..102 << 10] {
            check(zeroed, None);
        }
    }
}
