//! The list of a segment's extents, in the last pages of its slot. A restart reads only this.
//!
//! | bytes | field |
//! |---:|---|
//! | 22 each | an extent: its stripe, its packed place, and its group |
//! | 8 | the serial number of the segment |
//! | 4 | the number of extents |
//! | 4 | CRC32C of all that |
//! | 4 | `WEX1` |

use weir_types::checksum::Crc32c;

use super::place::{Packed, Place, STRIPE_BITS, stripe_of};
use super::{EXTENT_BYTES_MAX, Geometry, PAGE_BYTES, take};
use crate::{Disk, DiskError, DiskErrorKind};

/// The most extents of a segment. Their footer fits into one I/O buffer.
pub(super) const EXTENTS_MAX: usize = 8192;

const MAGIC: &[u8; 4] = b"WEX1";
const ENTRY_BYTES: usize = 22;
const TRAILER_BYTES: usize = 20;
/// The bytes after those that the checksum covers.
const UNCHECKED_BYTES: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Footer {
    pub(super) serial: u64,
    pub(super) places: Vec<Place>,
}

/// The bytes of a footer with this many extents, in whole pages.
pub(super) fn padded_bytes(count: usize) -> usize {
    (count * ENTRY_BYTES + TRAILER_BYTES).next_multiple_of(PAGE_BYTES)
}

/// The number of extents in the footer that ends with these bytes. `None` if there is no footer.
fn count_in(end: &[u8]) -> Option<usize> {
    let trailer = end.last_chunk::<TRAILER_BYTES>().filter(|trailer| trailer.ends_with(MAGIC))?;
    take::<4>(&mut &trailer[8..]).map(|count| count as usize).filter(|count| *count <= EXTENTS_MAX)
}

/// What the end of a slot holds.
pub(super) enum End {
    Footer(Footer),
    /// Zeros, or nothing.
    Blank,
    /// Other bytes, or bytes that cannot be read.
    Damaged,
}

/// Reads the footer of a slot, which begins at `start` in the file.
pub(super) async fn read<D: Disk>(
    disk: &D,
    (file, start): (&D::File, u64),
    slot: u32,
    geometry: Geometry,
) -> Result<End, DiskError> {
    let mut bytes = PAGE_BYTES;
    while let Some(position) = geometry.segment_bytes.checked_sub(bytes) {
        let pages = match disk.read_new(file, start + position as u64, bytes).await? {
            (_, Err(error)) if error.kind != DiskErrorKind::Io => return Err(error),
            (_, Err(_)) => break,
            (pages, Ok(_)) => pages,
        };
        match count_in(&pages).map(padded_bytes) {
            None if pages.iter().all(|byte| *byte == 0) => return Ok(End::Blank),
            Some(all) if all > bytes => bytes = all,
            _ => {
                let footer = Footer::split_last(&pages, geometry).map(|(_, footer)| footer);
                let footer = footer.filter(|footer| footer.places.iter().all(|place| place.slot == slot));
                return Ok(footer.map_or(End::Damaged, End::Footer));
            }
        }
    }
    Ok(End::Damaged)
}

impl Footer {
    /// Fills `pages`, which has [`padded_bytes`].
    pub(super) fn encode(&self, pages: &mut [u8]) {
        let bytes = self.to_bytes();
        let (padding, end) = pages.split_at_mut(pages.len() - bytes.len());
        padding.fill(0);
        end.copy_from_slice(&bytes);
    }

    /// Its bytes without padding.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.places.len() * ENTRY_BYTES + TRAILER_BYTES);
        for place in &self.places {
            bytes.extend((stripe_of(place.digest) as u16).to_le_bytes());
            bytes.extend(place.pack().fields);
            bytes.extend(place.group.to_le_bytes());
        }
        bytes.extend(self.serial.to_le_bytes());
        bytes.extend((self.places.len() as u32).to_le_bytes());
        bytes.extend(Crc32c::of(&bytes).to_le_bytes());
        bytes.extend(MAGIC);
        bytes
    }

    /// The footer at the end of `bytes`, and the bytes before it. `None` if there is none, or if it is damaged.
    pub(super) fn split_last(bytes: &[u8], geometry: Geometry) -> Option<(&[u8], Self)> {
        let own = unpadded(bytes)?;
        let (checked, rest) = own.split_last_chunk::<UNCHECKED_BYTES>()?;
        let is_whole = take::<4>(&mut &rest[..])? == u64::from(Crc32c::of(checked));
        Some((&bytes[..bytes.len() - own.len()], Self::fields(own, geometry).filter(|_| is_whole)?))
    }

    pub(super) fn fields(pages: &[u8], geometry: Geometry) -> Option<Self> {
        let (entries, trailer) = unpadded(pages)?.split_last_chunk::<TRAILER_BYTES>()?;
        let serial = take::<8>(&mut &trailer[..])?;
        let place = |mut entry: &[u8]| {
            let stripe = take::<2>(&mut entry).filter(|stripe| stripe >> STRIPE_BITS == 0)?;
            let (fields, mut group) = entry.split_first_chunk()?;
            let place =
                Packed { fields: *fields, group: take::<4>(&mut group)? as u32 }.unpack(stripe as usize);
            let fits = place.len <= EXTENT_BYTES_MAX
                && place.position + place.stored_bytes() <= geometry.segment_bytes;
            fits.then_some(place)
        };
        let places = entries.chunks_exact(ENTRY_BYTES).map(place).collect::<Option<_>>()?;
        (serial != 0).then_some(Self { serial, places })
    }
}

fn unpadded(pages: &[u8]) -> Option<&[u8]> {
    pages.get(pages.len().checked_sub(count_in(pages)? * ENTRY_BYTES + TRAILER_BYTES)?..)
}
