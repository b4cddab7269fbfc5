//! The checksum of the bytes that a client has received of a cold download.
//!
//! The origin's checksum is compared only at the object's end. If the download is resumed, that comparison covers the second
//! read. It holds for the client's bytes only if both reads have the same prefix.

use std::cell::{Cell, RefCell};

use weir_origin::OriginError;
use weir_types::checksum::Crc32c;

/// The length and CRC of an object's first bytes.
#[derive(Default)]
pub(crate) struct PrefixSum {
    bytes: Cell<u64>,
    crc: RefCell<Crc32c>,
}

impl PrefixSum {
    pub(crate) fn update(&self, next: &[u8]) {
        self.bytes.update(|bytes| bytes + next.len() as u64);
        self.crc.borrow_mut().update(next);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    /// Fails unless the second read has brought the same bytes.
    pub(crate) fn verify(&self, second: &Self) -> Result<(), OriginError> {
        let [got, expected] =
            [self, second].map(|sum| format!("{:08x} of {} bytes", sum.crc.borrow().finish(), sum.bytes()));
        if got == expected {
            return Ok(());
        }
        let place = "the bytes sent before the download was resumed".into();
        Err(OriginError::Checksum { place, kind: "crc32c", got, expected })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_bytes_pass_however_they_are_split() {
        let sum = |text: &str| {
            let sum = PrefixSum::default();
            text.split('|').for_each(|piece| sum.update(piece.as_bytes()));
            sum
        };
        let passes = |second| sum("ab|c").verify(&sum(second)).is_ok();
        assert_eq!(["abc", "a||bc", "abd", "ab", ""].map(passes), [true, true, false, false, false]);
    }
}
