//! The list of a segment's extents, in the last pages of its slot. A restart reads only this.
//!
//! | bytes | field |
//! |---:|---|
//! | 18 each | an extent: its stripe, and its packed place |
//! | 8 | the serial number of the segment |
//! | 4, 2 | the number of extents, and the class |
//! | 4 | CRC32C of all that |
//! | 4 | `WEX1` |

use weir_types::checksum::Crc32c;

use crate::place::{Place, STRIPE_BITS};
use crate::slots::{Class, Geometry};
use crate::{EXTENT_BYTES_MAX, PAGE_BYTES, take};

/// The most extents of a segment. Their footer fits into one I/O buffer.
pub(crate) const EXTENTS_MAX: usize = 8192;

const MAGIC: &[u8; 4] = b"WEX1";
const ENTRY_BYTES: usize = 18;
const TRAILER_BYTES: usize = 22;
/// The bytes after those that the checksum covers.
const UNCHECKED_BYTES: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Footer {
    pub(crate) serial: u64,
    pub(crate) class: Class,
    /// In the order of their appends.
    pub(crate) places: Vec<Place>,
}

/// The bytes of a footer with this many extents, in whole pages.
pub(crate) fn padded_bytes(count: usize) -> usize {
    (count * ENTRY_BYTES + TRAILER_BYTES).next_multiple_of(PAGE_BYTES)
}

/// The number of extents in the footer that ends with these bytes. `None` if there is no footer.
pub(crate) fn count_in(end: &[u8]) -> Option<usize> {
    let trailer = end.last_chunk::<TRAILER_BYTES>().filter(|trailer| trailer.ends_with(MAGIC))?;
    take::<4>(&mut &trailer[8..]).map(|count| count as usize).filter(|count| *count <= EXTENTS_MAX)
}

impl Footer {
    /// Fills `pages`, which has [`padded_bytes`].
    pub(crate) fn encode(&self, pages: &mut [u8]) {
        let mut bytes = Vec::with_capacity(pages.len());
        for place in &self.places {
            bytes.extend((place.stripe() as u16).to_le_bytes());
            bytes.extend(place.pack().to_le_bytes());
        }
        bytes.extend(self.serial.to_le_bytes());
        bytes.extend((self.places.len() as u32).to_le_bytes());
        bytes.extend(self.class.0.to_le_bytes());
        bytes.extend(Crc32c::of(&bytes).to_le_bytes());
        bytes.extend(MAGIC);
        let (padding, end) = pages.split_at_mut(pages.len() - bytes.len());
        padding.fill(0);
        end.copy_from_slice(&bytes);
    }

    /// The footer at the end of `pages`. `None` if there is none, or if it is damaged or was written for another slot.
    pub(crate) fn parse(pages: &[u8], slot: u32, geometry: Geometry) -> Option<Self> {
        let (checked, mut rest) = unpadded(pages)?
            .split_last_chunk::<UNCHECKED_BYTES>()
            .map(|(checked, rest)| (checked, &rest[..]))?;
        let is_whole = take::<4>(&mut rest)? == u64::from(Crc32c::of(checked));
        Self::fields(pages, geometry)
            .filter(|footer| is_whole && footer.places.iter().all(|place| place.slot == slot))
    }

    pub(crate) fn fields(pages: &[u8], geometry: Geometry) -> Option<Self> {
        let (entries, trailer) = unpadded(pages)?.split_last_chunk::<TRAILER_BYTES>()?;
        let trailer = &mut &trailer[..];
        let (serial, _count, class) = (take::<8>(trailer)?, take::<4>(trailer)?, take::<2>(trailer)?);
        let place = |mut entry: &[u8]| {
            let stripe = take::<2>(&mut entry).filter(|stripe| stripe >> STRIPE_BITS == 0)?;
            let place = Place::unpack(stripe as usize, u128::from_le_bytes(entry.try_into().ok()?));
            let fits = place.len <= EXTENT_BYTES_MAX
                && place.position + place.stored_bytes() <= geometry.segment_bytes;
            fits.then_some(place)
        };
        let places = entries.chunks_exact(ENTRY_BYTES).map(place).collect::<Option<_>>()?;
        (serial != 0).then_some(Self { serial, class: Class(class as u16), places })
    }
}

fn unpadded(pages: &[u8]) -> Option<&[u8]> {
    pages.get(pages.len().checked_sub(count_in(pages)? * ENTRY_BYTES + TRAILER_BYTES)?..)
}
