//! The store for small cached objects and cached ranges on one disk. Decision 122 has the reasons and the layout.
//!
//! An *extent* is some bytes of a [`Key`]. Extents are written in [batches](Batch) to *segments*, which lie in *slots* of a few
//! large files, and are found through an index in memory. Any thread finds, reads and appends through [`Extents`]. The disk's one
//! [`Keeper`] loads the index, invalidates keys and reclaims segments.
//!
//! * A read returns the bytes that were appended under its key, or nothing. A crash or damage may lose any extent.
//! * Once [`Keeper::invalidate`] has returned, no extent that was appended before it comes back, even after a power loss.
//!
//! The second promise rests on one invariant: **each extent that a valid footer lists is in the index, is not loaded yet, or has a
//! tombstone.** An invalidation makes all tombstones durable.
//!
//! | file | job |
//! |---|---|
//! | `key` | names an object, or a block of one of its versions |
//! | `place` | where an extent is, in 16 bytes |
//! | `header` | the bytes before an extent's data |
//! | `footer` | the list of a segment's extents |
//! | `tombstones` | the log of extents that must not be loaded |
//! | `index` | the extents by their keys |
//! | `slots` | the files, and the segments that are being written |
//! | `batch` | the extents of one write |
//! | `shared` | lookups, reads and appends |
//! | `keeper` | invalidations, footers and space |
//!
//! This crate knows no clock and no eviction policy. It stores 32 bits of *usage* with each extent, which the policy defines.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod batch;
mod footer;
mod header;
mod index;
mod keeper;
mod key;
mod place;
mod shared;
mod slots;
mod tombstones;

pub use batch::{Batch, Extent, Refused};
pub use keeper::{Keeper, Live, Options};
pub use key::Key;
pub use shared::{Extents, Found, Hit};
pub use slots::{Class, Geometry};

/// The most data of one extent, in bytes. With its header and the alignment of a direct read, it fits into one I/O buffer.
pub const EXTENT_BYTES_MAX: usize = 224 << 10;
/// The most metadata of one extent, in bytes. An object's record fits.
pub const METADATA_BYTES_MAX: usize = 4096;

/// The alignment of direct I/O, in bytes.
const PAGE_BYTES: usize = 4096;

const _: () = assert!(weir_store::RECORD_BYTES_MAX <= METADATA_BYTES_MAX);
const _: () =
    assert!(header::BYTES_MAX + EXTENT_BYTES_MAX + 2 * PAGE_BYTES <= weir_types::limits::IO_BUFFER_BYTES);

/// Parses bytes as a header, a footer and a log of tombstones, for a fuzzer. It skips their checksums, which a fuzzer could not
/// get past. Returns whether one of them is valid.
#[doc(hidden)]
pub fn is_well_formed(bytes: &[u8]) -> bool {
    header::Header::fields(bytes).is_some()
        | footer::Footer::fields(bytes, Geometry::default()).is_some()
        | tombstones::is_record(bytes)
}

/// Takes a little-endian number of `N` bytes from the start of `bytes`.
fn take<const N: usize>(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk::<N>()?;
    let mut all = [0; 8];
    all[..N].copy_from_slice(number);
    *bytes = rest;
    Some(u64::from_le_bytes(all))
}
