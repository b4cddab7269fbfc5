//! The requests that a mount gets from the kernel, and those about locks that it sends to a node.

use weir_fuse::Request;
use weir_types::LockRequest;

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

/// A mount's request about locks. It must read back from its text.
pub(crate) fn lock(input: &[u8]) -> bool {
    let request = str::from_utf8(input).ok().and_then(LockRequest::parse);
    request
        .inspect(|request| assert_eq!(LockRequest::parse(&request.to_string()).as_ref(), Some(request)))
        .is_some()
}

pub(crate) fn locks() -> Vec<Vec<u8>> {
    crate::texts(&["renew 7 1", "take 7 2 w0-99 r200-9223372036854775807", "test 7 3 r0-0"])
}
