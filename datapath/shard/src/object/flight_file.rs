//! The work file of a flight: the leader writes it as the bytes arrive, and tells the followers how far they can read.

use std::iter::repeat_n;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::try_join;
use weir_conn::HELD_BYTES_MAX;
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

/// A small object whose next bytes take longer than this is streamed like a large one.
const SMALL_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A job writes objects from this size on past the page cache, in bytes. The kernel's flushers are slower than many
/// disks together, and the pages would displace those that clients read.
pub(crate) const DIRECT_BYTES_MIN: u64 = 8 << 20;

/// Whether an object or block needs no work file while it arrives: its readers get it from memory, and the committer stores it as an
/// extent. If the node has no memory for it, it gets a work file too.
pub(crate) fn is_small(place: &Place, size: u64) -> bool {
    size <= weir_store::extent_bytes_max(&place.bucket) as u64
}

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
        // The store writes large durable objects directly, and any large one beside many others. Their syncs cost little, because
        // the disk has the bytes already.
        let durability = if is_direct { Durability::Durable } else { Durability::Relaxed };
        let options = WriteOptions { size_hint, durability, cached: false, small_in_memory: false, kinds };
        let mut writer = volume.writer(&options).await?;
        if let Some(size) = size_hint {
            writer.use_fine_blocks(size);
        }
        lead.begin(head.clone(), &writer);
        let mut gathered = Gathered::new(shard, volume.disk(), size_hint);
        gathered.append(&mut writer, lead, first).await?;
        gathered.flush(&mut writer, false).await?;
        lead.advance(writer.written());
        Ok::<_, Failure>((writer, gathered))
    };
    let small = size_hint.filter(|size| is_small(place, *size)).map(|size| size as usize);
    let needs_memory = |size: &usize| *size as u64 > limits::ORIGIN_SMALL_BODY_BYTES;
    let memory = small.filter(needs_memory).and_then(|size| shard.shared.origins.free_memory(size));
    let small = small.filter(|size| memory.is_some() || !needs_memory(size));
    let (mut content, mut filled) = (small.map(|size| Arc::from_iter(repeat_n(0, size))), 0);
    // The work on a file is boxed, because each small object would hold its state.
    let (file, came) = loop {
        let mut coming = pin!(next());
        let Some(whole): Option<&mut [u8]> = content.as_mut().and_then(Arc::get_mut) else {
            break (Box::pin(begin(&[])).await?, coming.await?);
        };
        let Ok(came) = shard.handle.timeout(SMALL_PAUSE_MAX, coming.as_mut()).await else {
            break try_join(Box::pin(begin(&whole[..filled])), coming).await?;
        };
        let came = came?;
        let bytes = came.as_ref().map_or(&[][..], AsRef::as_ref);
        match whole.get_mut(filled..filled + bytes.len()) {
            Some(room) if came.is_some() || small == Some(0) => room.copy_from_slice(bytes),
            // The writer reports a wrong size.
            _ => break (Box::pin(begin(&whole[..filled])).await?, came),
        }
        filled += bytes.len();
        if let Some(content) = content.take_if(|content| content.len() == filled) {
            let writer = volume.writer_with(content, kinds)?;
            memory.into_iter().for_each(|memory| lead.hold(memory));
            lead.begin(head, &writer);
            return Ok(writer);
        }
    };
    drop((content, memory));
    Box::pin(write_rest(shard, lead, file, came, next)).await
}

/// Writes the chunk that `came`, and all that follow.
async fn write_rest<B: AsRef<[u8]>>(
    shard: &Shard,
    lead: &Lead<RingFile>,
    (mut writer, mut gathered): (Writer<RingDisk>, Gathered),
    mut came: Option<B>,
    mut next: impl AsyncFnMut() -> Result<Option<B>, Failure>,
) -> Result<Writer<RingDisk>, Failure> {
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

/// Bytes of a download.
pub(crate) enum Arrived {
    /// Bytes that other readers may have too.
    Shared(Bytes),
    /// Bytes from the work file.
    Read(RingBuf),
}

impl Arrived {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Shared(bytes) => bytes.len(),
            Self::Read(buf) => buf.len(),
        }
    }
}

/// Waits for the first bytes of `wanted`, and returns those that have arrived. `size` is that of the whole file. The piece
/// with the last byte is held back until the file is complete and verified. So a client never gets all bytes of a damaged
/// object.
pub(crate) async fn read(
    flight: &Flight<RingFile>,
    disk: &RingDisk,
    size: u64,
    wanted: ByteRange,
) -> Result<Arrived, Failure> {
    // A file that bypasses the page cache can be read only from aligned positions.
    let before = wanted.start as usize % ALIGN;
    let most = wanted.len.min(limits::IO_BUFFER_BYTES as u64);
    let in_memory = flight.arrived(wanted.start).await?;
    let len = match &in_memory {
        Some(bytes) => bytes.len() as u64,
        None => flight.written().saturating_sub(wanted.start).min((limits::IO_BUFFER_BYTES - before) as u64),
    };
    let len = len.min(most);
    if wanted.start + len == size {
        flight.verified().await?;
    }
    if len == 0 && wanted.len > 0 {
        let short = format!("the object ended at {} bytes: expected {size}", flight.written());
        return Err(FlightError::Origin(short).into());
    }
    if in_memory.is_some() || len == 0 {
        return Ok(Arrived::Shared(in_memory.unwrap_or_default().slice(..len as usize)));
    }
    let mut buf = flight.read(disk, wanted.start - before as u64, before + len as usize).await?;
    if before > 0 {
        let before = before.min(buf.len());
        buf.copy_within(before.., 0);
        buf.set_len(buf.len() - before);
    }
    Ok(Arrived::Read(buf))
}

/// Commits the work file, which ends the flight. Returns whether the file has its name now. The followers of content in memory
/// do not wait for that.
pub(crate) async fn commit(
    shard: &Shard,
    (place, mut lead): (&Place, Lead<RingFile>),
    prepared: Prepared<RingFile>,
    attrs: Attrs,
    terms: Terms,
) -> bool {
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    let flight = lead.flight().clone();
    let early = flight.content().and_then(|_| place.disk().commits.answer_early(place.digest()));
    early.iter().for_each(|_| lead.note_verified());
    lead.may_wait &= early.is_some();
    let put = Put { bucket, name, prepared, terms, attrs, flight: Some(lead), upload: None };
    let committed = place.change(shard, Change::Put(Box::new(put))).await;
    if let Err(error) = &committed {
        match flight.finished().now_or_never() {
            Some(Ok(())) => tracing::debug!(name = %place.name, "cold object is outdated: {error}"),
            _ => {
                tracing::warn!(bucket = %place.bucket, name = %place.name, "cold object not committed: {error}")
            }
        }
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
    _memory: Option<weir_origin::Memory>,
}

impl Gathered {
    /// A small object gets a small buffer, because a new buffer is filled with zeroes. So does any other while memory is short.
    fn new(shard: &Shard, disk: &RingDisk, size: Option<u64>) -> Self {
        let most = limits::IO_BUFFER_BYTES as u64;
        let bytes = (size.unwrap_or(most).clamp(1, most) as usize).next_multiple_of(ALIGN);
        let memory = shard.shared.origins.free_memory(bytes);
        let bytes = if memory.is_some() { bytes } else { bytes.min(HELD_BYTES_MAX) };
        let mut buf = disk.heap(bytes);
        buf.set_len(bytes);
        Self { buf: Some(buf), len: 0, _memory: memory }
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
