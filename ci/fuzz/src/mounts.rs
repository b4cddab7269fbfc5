//! The requests that a mount gets from the kernel.

use weir_fuse::Request;

pub(crate) fn request(input: &[u8]) -> bool {
    Request::parse(input).is_ok()
}

fn message(code: u32, body: &[u8]) -> Vec<u8> {
    [&[0; 4][..], &code.to_ne_bytes(), &[1; 32], body].concat()
}

/// Each operation, with empty names and zeroes in all fields.
pub(crate) fn requests() -> Vec<Vec<u8>> {
    (1..=45).map(|code| message(code, &[0; 96])).collect()
}

/// A list of inodes to forget that is longer than the message, and a name without an end.
pub(crate) fn costly(size: usize) -> Vec<Vec<u8>> {
    [42, 1].map(|code| message(code, &vec![0xff; size - 40])).into()
}
