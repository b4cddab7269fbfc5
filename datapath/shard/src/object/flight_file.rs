//! The work file of a flight: the leader writes it as the bytes arrive, and tells the followers how far they can read.

use std::iter::repeat_n;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join;
use weir_disks::{RingDisk, RingFile, uring::RingBuf};
use weir_store::{
    Attrs, Buffer as _, Change, Durability, Flight, FlightError, FlightHead, Lead, Prepared, Put, StoreError,
    Terms, WriteOptions, Writer,
};
use weir_types::{BlocksId, ByteRange, ChecksumKind, limits, reserved};

use crate::fail::Failure;
use crate::object::place::Place;
use crate::shard::Shard;

/// Unit of writes to a growing work file, in bytes, so that they stay aligned. Left-over bytes wait for more.
const ALIGN: usize = 4096;

/// How long received bytes wait for more before they are written and shown to the readers.
const GATHER_MAX: Duration = Duration::from_millis(4);

/// An object up to this size in bytes, like any block, needs no work file while it arrives: its readers get it from memory, and the
/// committer stores it as an extent.
const SMALL_BYTES_MAX: u64 = limits::IO_BUFFER_BYTES as u64;
/// A small object whose next bytes take longer than this is streamed like a large one.
const SMALL_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A job writes objects from this size on past the page cache, in bytes. The kernel's flushers are slower than many
/// disks together, and the pages would displace those that clients read.
pub(crate) const DIRECT_BYTES_MIN: u64 = 8 << 20;

/// Stores the bytes that `next` returns, and reports the progress to the followers. Computes one checksum of each kind.
/// If `is_direct`, the bytes bypass the page cache.
pub(crate) async fn write<B: AsRef<[u8]>>(
    shard: &Shard,
    (place, lead): (&Place, &Lead<RingFile>),
    head: FlightHead,
    kinds: &[ChecksumKind],
    is_direct: bool,
    mut next: impl AsyncFnMut() -> Result<Option<B>, Failure>,
) -> Result<Writer<RingDisk>, Failure> {
    let (volume, size_hint) = (place.volume(), head.size);
    let begin = async |first: &[u8]| {
        // The store writes large durable objects directly. Their syncs cost little, because the disk has the bytes already.
        let durability = if is_direct { Durability::Durable } else { Durability::Relaxed };
        let options =
            WriteOptions { size_hint, durability, cached: !is_direct, small_in_memory: false, kinds };
        let mut writer = volume.writer(&options).await?;
        if let Some(size) = size_hint {
            writer.use_fine_blocks(size);
        }
        lead.begin(head.clone(), &writer);
        let mut gathered = Gathered::new(volume.disk(), size_hint);
        gathered.append(&mut writer, lead, first).await?;
        gathered.flush(&mut writer, false).await?;
        lead.advance(writer.written());
        Ok::<_, Failure>((writer, gathered))
    };
    let small_max = if place.bucket.holds_blocks() { limits::CACHE_BLOCK_BYTES } else { SMALL_BYTES_MAX };
    let small = size_hint.filter(|size| *size <= small_max).map(|size| size as usize);
    let (mut content, mut filled) = (small.map(|size| Arc::from_iter(repeat_n(0, size))), 0);
    let ((mut writer, mut gathered), mut came) = loop {
        let mut coming = pin!(next());
        let Some(whole): Option<&mut [u8]> = content.as_mut().and_then(Arc::get_mut) else {
            break (begin(&[]).await?, coming.await?);
        };
        let Ok(came) = shard.handle.timeout(SMALL_PAUSE_MAX, coming.as_mut()).await else {
            break try_join(begin(&whole[..filled]), coming).await?;
        };
        let came = came?;
        let bytes = came.as_ref().map_or(&[][..], AsRef::as_ref);
        match whole.get_mut(filled..filled + bytes.len()) {
            Some(room) if came.is_some() || small == Some(0) => room.copy_from_slice(bytes),
            // The writer reports a wrong size.
            _ => break (begin(&whole[..filled]).await?, came),
        }
        filled += bytes.len();
        if let Some(content) = content.take_if(|content| content.len() == filled) {
            let writer = volume.writer_with(content, kinds)?;
            lead.begin(head, &writer);
            return Ok(writer);
        }
    };
    drop(content);
    while let Some(chunk) = came {
        gathered.append(&mut writer, lead, chunk.as_ref()).await?;
        // The chunk may hold a buffer of the pool, and the next one may wait for such a buffer.
        drop(chunk);
        // The first bytes are written at once. Later ones wait a little for more, because each progress report makes
        // work for every reader.
        let patience = if writer.written() == 0 { Duration::ZERO } else { GATHER_MAX };
        let mut coming = pin!(next());
        came = match shard.handle.timeout(patience, coming.as_mut()).await {
            Ok(came) => came?,
            Err(_) => {
                // No more bytes have arrived: let the readers have these.
                let flushed = async {
                    gathered.flush(&mut writer, false).await?;
                    lead.advance(writer.written());
                    Ok(())
                };
                // `coming` must go on meanwhile. It may read a block from this disk, and hold the share of the disk's
                // budget for which the write waits.
                try_join(flushed, coming).await?.1
            }
        };
    }
    gathered.flush(&mut writer, true).await?;
    lead.advance(writer.written());
    Ok(writer)
}

/// Waits for the first bytes of `wanted`, and reads those that have arrived. `size` is that of the whole file. The piece
/// with the last byte is held back until the file is complete, verified and committed. So a client never gets all bytes
/// of a damaged object.
pub(crate) async fn read(
    flight: &Flight<RingFile>,
    disk: &RingDisk,
    size: u64,
    wanted: ByteRange,
) -> Result<RingBuf, Failure> {
    let progress = flight.wait(wanted.start).await?;
    // A file that bypasses the page cache can be read only from aligned positions.
    let before = wanted.start as usize % ALIGN;
    let most = wanted.len.min((limits::IO_BUFFER_BYTES - before) as u64);
    let len = progress.written.saturating_sub(wanted.start).min(most);
    if wanted.start + len == size && !progress.finished {
        flight.finished().await?;
    }
    if len == 0 && wanted.len > 0 {
        let short = format!("the object ended at {} bytes: expected {size}", progress.written);
        return Err(FlightError::Origin(short).into());
    }
    let mut buf = flight.read(disk, wanted.start - before as u64, before + len as usize).await?;
    if before > 0 {
        let before = before.min(buf.len());
        buf.copy_within(before.., 0);
        buf.set_len(buf.len() - before);
    }
    Ok(buf)
}

/// Commits the work file, which ends the flight. Returns whether the file has its name now.
pub(crate) async fn commit(
    shard: &Shard,
    (place, lead): (&Place, Lead<RingFile>),
    prepared: Prepared<RingFile>,
    attrs: Attrs,
    terms: Terms,
) -> bool {
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    let flight = lead.flight().clone();
    let put = Put { bucket, name, prepared, terms, attrs, flight: Some(lead), upload: None };
    let committed = place.change(shard, Change::Put(Box::new(put))).await;
    if let Err(error) = &committed {
        tracing::warn!(bucket = %place.bucket, name = %place.name, "cold object not committed: {error}");
        // The committer of a stalled disk still has the lead.
        flight.break_off(FlightError::Store(error.to_string()));
    }
    committed.is_ok()
}

/// Makes the header of a partial object, and adds the ID of its blocks to the metadata.
pub(crate) async fn header(
    place: &Place,
    head: &mut FlightHead,
    id: BlocksId,
) -> Result<Prepared<RingFile>, FlightError> {
    head.attrs
        .custom
        .set(reserved::BLOCKS, id.to_string())
        .map_err(|error| FlightError::Store(error.to_string()))?;
    place.volume().header(head.size.unwrap_or(0)).await.map_err(|error| FlightError::from(&error))
}

/// Collects the origin's chunks into aligned writes.
struct Gathered {
    /// `None` while it is being written.
    buf: Option<RingBuf>,
    len: usize,
}

impl Gathered {
    /// A small object gets a small buffer, because a new buffer is filled with zeroes.
    fn new(disk: &RingDisk, size: Option<u64>) -> Self {
        let most = limits::IO_BUFFER_BYTES as u64;
        let bytes = (size.unwrap_or(most).clamp(1, most) as usize).next_multiple_of(ALIGN);
        let mut buf = disk.heap(bytes);
        buf.set_len(bytes);
        Self { buf: Some(buf), len: 0 }
    }

    /// Takes all these bytes, and writes the buffer whenever it is full.
    async fn append(
        &mut self,
        writer: &mut Writer<RingDisk>,
        lead: &Lead<RingFile>,
        mut bytes: &[u8],
    ) -> Result<(), Failure> {
        while !bytes.is_empty() {
            let room = &mut self.buf.as_mut().expect("a flush returns the buffer")[self.len..];
            let (taken, rest) = bytes.split_at(room.len().min(bytes.len()));
            room[..taken.len()].copy_from_slice(taken);
            (self.len, bytes) = (self.len + taken.len(), rest);
            if taken.len() == room.len() {
                self.flush(writer, false).await?;
                lead.advance(writer.written());
            }
        }
        Ok(())
    }

    /// Writes the aligned part, or everything if `all`.
    async fn flush(&mut self, writer: &mut Writer<RingDisk>, all: bool) -> Result<(), Failure> {
        let write = if all { self.len } else { self.len - self.len % ALIGN };
        let Some(mut buf) = self.buf.take_if(|_| write > 0) else { return Ok(()) };
        let whole = buf.len();
        buf.set_len(write);
        let (mut buf, written) = writer.write(buf).await;
        buf.set_len(whole);
        buf.copy_within(write..self.len, 0);
        (self.buf, self.len) = (Some(buf), self.len - write);
        Ok(written?)
    }
}

/// The error that the followers of a flight get.
pub(crate) fn flight_error(failure: &Failure) -> FlightError {
    match failure {
        failure if failure.is_not_found() => FlightError::NotFound,
        Failure::Store(error) => FlightError::from(error),
        Failure::Origin(error) => FlightError::of_origin(error.clone()),
        other => FlightError::Store(other.to_string()),
    }
}

impl From<Failure> for FlightError {
    fn from(failure: Failure) -> Self {
        flight_error(&failure)
    }
}

/// Whether a flight failed because of this node. Then the origin may still have the object.
pub(crate) fn is_of_this_node(failure: &Failure) -> bool {
    match failure {
        Failure::Store(StoreError::Flight(error)) => error.is_local(),
        other => matches!(other, Failure::Store(StoreError::Disk(_) | StoreError::Stalled(_))),
    }
}
