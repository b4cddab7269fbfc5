//! Compares the space used on a disk with the watermarks of AIS's `space` section.

use crate::config::Space;

/// The fill state of a disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Fill {
    /// The disk is below all watermarks.
    #[default]
    Room,
    /// The disk is above `highwm`: objects that may be evicted are removed until it is down to `lowwm`.
    High,
    /// The disk is above `out_of_space`: it refuses clients' writes.
    Out,
}

impl Space {
    /// The fill state of a disk with `used` of `total` bytes in use.
    pub fn fill(&self, used: u64, total: u64) -> Fill {
        match used {
            used if used > share(total, self.out_of_space) => Fill::Out,
            used if used > share(total, self.highwm) => Fill::High,
            _ => Fill::Room,
        }
    }

    /// The used bytes at `lowwm`, `highwm` and `out_of_space`, on a disk of `total` bytes.
    pub fn marks(&self, total: u64) -> [u64; 3] {
        [self.lowwm, self.highwm, self.out_of_space].map(|percent| share(total, percent))
    }

    /// Whether a disk that has refused an object of `bytes` is full. Otherwise the object is too large, and another disk
    /// would probably refuse it too.
    pub fn is_full_for(&self, used: u64, total: u64, bytes: u64) -> bool {
        let counted = if bytes <= total / 4 { bytes } else { 0 };
        bytes <= total && self.fill(used.saturating_add(counted), total) != Fill::Room
    }

    /// Whether a disk has more data than its cache alone would bring it to.
    pub fn is_low(&self, used: u64, total: u64) -> bool {
        let [_, high, out] = self.marks(total);
        used > high.midpoint(out)
    }

    /// Number of bytes to free on a disk: down to the low watermark if it is above the high one, otherwise 0.
    pub fn excess(&self, used: u64, total: u64) -> u64 {
        match self.fill(used, total) {
            Fill::Room => 0,
            Fill::High | Fill::Out => used.saturating_sub(share(total, self.lowwm)),
        }
    }
}

fn share(total: u64, percent: i64) -> u64 {
    let bytes = u128::from(total) * u128::from(percent.unsigned_abs()) / 100;
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_object_does_not_make_a_disk_full() {
        for (used, bytes, is_full) in [
            (960, 0, true),
            (850, 200, true),
            (960, 500, true),
            (600, 500, false),
            (960, 1001, false),
            (10, 1, false),
        ] {
            assert_eq!(Space::default().is_full_for(used, 1000, bytes), is_full, "{used} {bytes}");
        }
    }

    #[test]
    fn watermarks() {
        let space = Space::default();
        for (used, fill, excess) in [
            (0, Fill::Room, 0),
            (900, Fill::Room, 0),
            (901, Fill::High, 151),
            (950, Fill::High, 200),
            (951, Fill::Out, 201),
            (1000, Fill::Out, 250),
        ] {
            assert_eq!((space.fill(used, 1000), space.excess(used, 1000)), (fill, excess), "{used}");
        }
        assert_eq!(space.fill(0, 0), Fill::Room, "nothing is known of it");
        assert_eq!(space.fill(u64::MAX, u64::MAX), Fill::Out);
        let never = Space { out_of_space: 100, ..space };
        assert_eq!(never.fill(u64::MAX, u64::MAX), Fill::High);
    }
}
