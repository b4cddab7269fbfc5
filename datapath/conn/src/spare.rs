//! The small buffers that a thread's connections have given back. A new buffer would have to be cleared for each request.

use std::cell::RefCell;

use weir_ring::Buf;

use crate::full;

/// Most buffers that a thread keeps, and the size of the largest in bytes: 1.5 MiB together.
const BUFFERS_MAX: usize = 64;
pub(crate) const BYTES_MAX: usize = 24 << 10;

thread_local! {
    /// The last one is the most likely to be in the processor's cache.
    static SPARE: RefCell<Vec<Buf>> = const { RefCell::new(Vec::new()) };
}

/// A buffer of at least `bytes`. It may have the bytes of an earlier request.
pub(crate) fn take(bytes: usize) -> Buf {
    // One that is too small is dropped, so the kept ones grow to the sizes in demand.
    let kept = SPARE.with_borrow_mut(|spare| spare.pop_if(|_| bytes <= BYTES_MAX));
    full(kept.filter(|buf| buf.capacity() >= bytes).unwrap_or_else(|| Buf::heap(bytes)))
}

pub(crate) fn give_back(buf: Buf) {
    SPARE.with_borrow_mut(|spare| {
        if spare.len() < BUFFERS_MAX && buf.capacity() <= BYTES_MAX {
            spare.push(buf);
        }
    });
}
