//! Copies an object's content into memory that threads can share.

use std::hint::black_box;
use std::sync::Arc;

/// Like `Arc::from`, which is 18 times slower for buffers that begin at a page on AMD's Zen 3.
///
/// The bytes of an `Arc` begin 16 bytes after its allocation. The C library copies with `rep movsb`, and that
/// processor moves single bytes if the destination is 1 to 31 bytes further into its page than the source.
pub fn shared_copy(bytes: &[u8]) -> Arc<[u8]> {
    // The compiler would replace a plain loop with a call of the library.
    let zero = black_box(0);
    bytes.iter().map(|byte| byte | zero).collect()
}
