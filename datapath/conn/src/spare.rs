//! The buffers that a thread's connections have given back. A new buffer would have to be cleared for each request.

use std::cell::RefCell;

use weir_ring::Buf;

use crate::full;

/// The size of the largest small buffer, in bytes. A head and a small body fit, and so does a TLS record.
pub(crate) const SMALL_BYTES_MAX: usize = 24 << 10;
/// The size of the largest buffer that is kept, in bytes. A batch of TLS records fits.
pub(crate) const BYTES_MAX: usize = 132 << 10;
/// For each class of buffers: their largest size in bytes, and how many a thread keeps. The classes see to it that an
/// inbox of 64 KiB gets no larger buffer.
const CLASSES: [(usize, usize); 3] = [(SMALL_BYTES_MAX, 64), (64 << 10, 16), (BYTES_MAX, 32)];
/// The most memory that a thread keeps, in bytes.
pub const KEPT_BYTES_MAX: usize =
    CLASSES[0].0 * CLASSES[0].1 + CLASSES[1].0 * CLASSES[1].1 + CLASSES[2].0 * CLASSES[2].1;

thread_local! {
    /// The buffers of each class. The last one is the most likely to be in the processor's cache.
    static SPARE: RefCell<[Vec<Buf>; 3]> = const { RefCell::new([const { Vec::new() }; 3]) };
}

fn class(bytes: usize) -> Option<usize> {
    CLASSES.iter().position(|(largest, _)| bytes <= *largest)
}

/// A buffer of at least `bytes`. It may have the bytes of an earlier request.
pub fn take(bytes: usize) -> Buf {
    // One that is too small is dropped, so the kept ones grow to the sizes in demand.
    let kept = class(bytes).and_then(|class| SPARE.with_borrow_mut(|spare| spare[class].pop()));
    full(kept.filter(|buf| buf.capacity() >= bytes).unwrap_or_else(|| Buf::heap(bytes)))
}

/// Keeps a buffer of [`take`] for the next caller, if there is room.
pub fn give_back(buf: Buf) {
    let Some(class) = class(buf.capacity()) else { return };
    SPARE.with_borrow_mut(|spare| {
        if spare[class].len() < CLASSES[class].1 {
            spare[class].push(buf);
        }
    });
}
