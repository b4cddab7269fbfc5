//! The bytes of simulated objects. Each write has a number, which decides its size and its bytes.

use weir_cluster::BucketProps;
use weir_store::sim::SimDisk;
use weir_store::{Attrs, Expected, Object, Prepared, Record, StoreError, Volume, WriteOptions};
use weir_types::limits::SLICED_BYTES_MIN;
use weir_types::{ChecksumKind, Scheme};

use crate::store::{File, Key};

/// Each byte of a simulated object counts as this many, so that small objects are cut into slices.
pub(super) const SCALE: u64 = SLICED_BYTES_MIN / 512;
/// The key of the custom metadata with the number of the write. A stub has no bytes that could tell it.
const WRITE: &str = "write";

/// How much of an object's bytes a file has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Form {
    Whole,
    /// None: they are in slices of this scheme.
    Stub(Scheme),
    /// The slice with this number.
    Slice(usize),
}

impl Form {
    pub(super) fn of(key: &Key, record: &Record) -> Self {
        match record.slices() {
            Some(id) => Self::Stub(id.scheme),
            None if key.0.slices_of().is_some() => Self::Slice(record.slice_number()),
            None => Self::Whole,
        }
    }
}

/// The scheme of the slices of a simulated object.
pub(super) fn scheme(props: &BucketProps, size: u64) -> Option<Scheme> {
    props.scheme(size * SCALE)
}

/// The bytes of a write. Three of four writes are large enough for slices.
pub(super) fn bytes_of(write: u64) -> Vec<u8> {
    let size = if write.is_multiple_of(4) { write % 61 } else { 512 + write % 3 };
    (0..size).map(|at| ((write << 16 | at).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8).collect()
}

/// The metadata of a write.
pub(super) fn attrs_of(write: u64) -> Attrs {
    let mut attrs = Attrs::default();
    attrs.custom.set(WRITE, write.to_string()).expect("the metadata is small");
    attrs
}

/// The write that made an object; 0 for a slice.
pub(super) fn write_of(record: &Record) -> u64 {
    record.custom.get(WRITE).map_or(0, |write| write.parse().expect("a write has a number"))
}

/// Prepares bytes for a commit. With `in_memory` they go through the journal, otherwise through a work file.
pub(super) async fn prepare(
    volume: &Volume<SimDisk>,
    bytes: Vec<u8>,
    in_memory: bool,
) -> Result<Prepared<File>, StoreError> {
    let size = Some(bytes.len() as u64);
    let kinds = &[ChecksumKind::Crc32c];
    let options =
        WriteOptions { size_hint: size, small_in_memory: in_memory, kinds, ..WriteOptions::default() };
    let mut writer = volume.writer(&options).await?;
    writer.write(bytes).await.1?;
    writer.finish(&Expected { size, checksums: Vec::new() }).await
}

/// Reads and verifies all bytes of an object.
pub(super) async fn read_all(object: &Object<SimDisk>) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    for chunk in object.chunks(object.all()) {
        bytes.extend_from_slice(object.read(chunk).await?.bytes());
    }
    Ok(bytes)
}
