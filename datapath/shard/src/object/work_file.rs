//! Writes the bytes of a new object to a work file, which a commit then gives its name.

use weir_conn::full;
use weir_disks::{RingFile, uring::RingBuf};
use weir_store::{Buffer as _, Durability, Expected, Prepared, WriteOptions};
use weir_types::{ByteRange, ChecksumKind, limits};

use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::room;
use crate::peers::Fetched;

/// The kinds of checksums that a PUT computes: the bucket's first, then the others, each once.
pub fn kinds(place: &Place, more: impl IntoIterator<Item = ChecksumKind>) -> Vec<ChecksumKind> {
    let mut kinds = vec![place.info().props.checksum_kind()];
    for kind in more {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    kinds
}

/// Options for writing the bytes of an object, whose size may be known.
pub fn options(size_hint: Option<u64>, durability: Durability, kinds: &[ChecksumKind]) -> WriteOptions<'_> {
    WriteOptions { size_hint, durability, cached: false, small_in_memory: true, kinds }
}

/// Stores an object of another target in a work file. It is always written durably, because the original is
/// then deleted.
pub(crate) async fn receive_moved(
    fetched: Fetched<'_>,
    to: &Place,
    parts: Vec<u64>,
) -> Result<Prepared<RingFile>, Failure> {
    let range = fetched.range();
    let kinds: Vec<ChecksumKind> = fetched.record().checksums.iter().map(|sum| sum.kind).collect();
    receive(fetched, range, to, (&kinds, Durability::Durable), parts).await
}

/// Stores a range of an object that another target sends.
pub(crate) async fn receive(
    mut fetched: Fetched<'_>,
    range: ByteRange,
    to: &Place,
    (kinds, durability): (&[ChecksumKind], Durability),
    parts: Vec<u64>,
) -> Result<Prepared<RingFile>, Failure> {
    let volume = to.volume();
    let mut writer = volume.writer(&options(Some(range.len), durability, kinds)).await?;
    // From the heap, not the pool. Otherwise two nodes could each hold their last pool buffer and wait for
    // each other.
    let bytes = range.len.clamp(1, limits::IO_BUFFER_BYTES as u64) as usize;
    let mut buf = volume.disk().clone().heap(bytes);
    loop {
        let n;
        let filled;
        (filled, n) = fetched.fill(full(buf.0)).await?;
        buf = RingBuf(filled);
        buf.set_len(n);
        if n == 0 {
            break;
        }
        let (back, written) = writer.write(buf).await;
        written?;
        room::note_written(to, n);
        buf = back;
    }
    let whole = range.len == fetched.record().size;
    let sums = fetched.record().checksums.iter().filter(|sum| whole && kinds.contains(&sum.kind));
    let expected = Expected { size: Some(range.len), checksums: sums.cloned().collect() };
    fetched.close();
    Ok(writer.finish_parts(&expected, parts).await?)
}
