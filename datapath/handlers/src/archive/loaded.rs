//! Verified bytes in memory. Where possible they stay in the buffer that they were read into, and are encrypted there.

use std::ops::{Deref, Range};

use weir_conn::{BULK_BYTES_MIN, spare};
use weir_ring::{Buf, BufPool, Extra};

/// Free bytes at the start of a buffer, in which a sender can put its headers before the content.
pub(crate) const HEADROOM: usize = 2048;

/// The content of an item, in order.
pub(crate) type Loaded = Vec<Segment>;

/// Consecutive bytes of an item.
pub(crate) enum Segment {
    Copied(Vec<u8>),
    /// A range of a buffer. A buffer of the pool comes with the permit to hold it.
    InPlace(Buf, Range<usize>, Option<Extra>),
}

impl Segment {
    /// Keeps a range of a buffer for as long as a client takes. The reads of earlier items may need the pool's buffers,
    /// so the bytes are copied unless they are many and the pool can spare theirs.
    pub(super) fn keep(pool: &BufPool, buf: Buf, range: Range<usize>) -> Self {
        let permit = (buf.pooled() && range.len() > BULK_BYTES_MIN).then(|| pool.extra()).flatten();
        match buf.pooled() && permit.is_none() {
            true => Self::Copied(buf[range].to_vec()),
            false => Self::InPlace(buf, range, permit),
        }
    }

    /// Makes the buffer available to the next read.
    pub(crate) fn recycle(self) {
        if let Self::InPlace(buf, _, None) = self {
            spare::give_back(buf);
        }
    }
}

impl Deref for Segment {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Copied(bytes) => bytes,
            Self::InPlace(buf, range, _) => &buf[range.clone()],
        }
    }
}
