//! Writes an object: its body goes into a work file, then the committer gives the file its name.

use std::sync::Arc;

use futures_util::future::join;
use weir_cluster::{Quota, hrw};
use weir_conn::Conn;
use weir_disks::faults::Wait;
use weir_disks::{RingDisk, RingFile, uring::RingBuf};
use weir_store::{
    Attrs, Buffer as _, Change, Committed, Disk as _, Durability, Expected, Outcome, Prepared, Put, Record,
    StoreError, Terms, Writer,
};
use weir_types::{ChecksumKind, Error, Reason, limits, reserved};

use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::{KeyLock, Place};
use crate::object::replicas::Early;
pub use crate::object::work_file::{kinds, options};
use crate::object::{get, opened, room};
use crate::shard::Shard;

/// Refuses a write that would fail anyway, before any of its body is read.
pub async fn admit(place: &Place, announced: Option<u64>) -> Result<(), Failure> {
    if place.bucket.is_remote() {
        return Err(Failure::Unsupported("this kind of write does not reach the origin of a remote bucket"));
    }
    room(place, announced).await
}

/// Refuses a write for which the disk or the bucket's quota has no room.
pub async fn room(place: &Place, announced: Option<u64>) -> Result<(), Failure> {
    room_on_disk(place, announced).await?;
    within_quota(place, announced.unwrap_or(0)).await
}

/// Judges a PUT of this size without storing anything. Returns the largest size that a quota allows for the key.
pub async fn check(shard: &Shard, place: &Place, bytes: u64) -> Result<Option<u64>, Failure> {
    if let Some(kind) = place.bucket.origin_kind() {
        if kind.is_read_only() {
            return Err(Error::new(Reason::Forbidden, "the origin of this bucket is read-only").into());
        }
        // A remote bucket has no quota, and a body that does not fit on the disk goes straight to the origin.
        return Ok(place.confirm_tags(None, "").map(|()| None)?);
    }
    place.confirm_write(shard, "").await?;
    within_quota(place, bytes).await?;
    // With the size, this would evict cached objects.
    room_on_disk(place, None).await?;
    let total = place.volume().mountpath().space().total();
    if total > 0 && bytes > total {
        return Err(Failure::Full(format!(
            "an object of {bytes} bytes does not fit on a disk of {total} bytes"
        )));
    }
    let Some(most) = quota(place).and_then(|quota| quota.bytes) else { return Ok(None) };
    let used = u64::try_from(place.view.ledger.used(place.bid()).bytes).unwrap_or(0);
    let old = place.volume().head(&place.bucket, &place.name).await.map_or(0, |old| old.size);
    Ok(Some(most.saturating_sub(used).saturating_add(old)))
}

fn quota(place: &Place) -> Option<&Quota> {
    place.view.budgets.quota(&place.bucket).filter(|_| !place.is_for_rename)
}

/// Refuses an object of this size if the quota of the bucket does not allow it. An object that replaces another one
/// counts only with its additional bytes.
async fn within_quota(place: &Place, bytes: u64) -> Result<(), Failure> {
    let Some(quota) = quota(place) else { return Ok(()) };
    let refusal = |quota: &Quota, bytes| place.view.ledger.refusal(&place.bucket, place.bid(), quota, bytes);
    let Some(why) = refusal(quota, bytes) else { return Ok(()) };
    // Boxed: this path is rare, and each connection would hold the state of its future.
    let why = match Box::pin(place.volume().head(&place.bucket, &place.name)).await {
        Ok(old) if bytes <= old.size => None,
        Ok(old) => refusal(&Quota { objects: None, bytes: quota.bytes }, bytes - old.size),
        Err(_) => Some(why),
    };
    why.map_or(Ok(()), |why| Err(Error::new(Reason::Quota, why).into()))
}

/// Refuses a write for which the disk has no room, even after cached copies have given way. Replicas and slices need
/// only this check: the quota counts an object once, at its owner, and must never stop a repair.
pub(crate) async fn room_on_disk(place: &Place, announced: Option<u64>) -> Result<(), Failure> {
    let bytes = announced.unwrap_or(0);
    let Err(failure) = room_here(place, bytes).await else { return Ok(()) };
    // Boxed: this path is rare, and each connection would hold the state of its future.
    Box::pin(async move {
        match failure {
            Failure::Full(_) | Failure::Store(StoreError::NoSpace(_)) => {
                place.after_refusal(bytes).await?;
                Err(failure)
            }
            other => Err(place.after_failure(other).await),
        }
    })
    .await
}

/// Like [`room_on_disk`], for a write that can go straight to its origin. A full disk then causes no failover.
pub(crate) async fn room_or_origin(place: &Place, announced: Option<u64>) -> Result<(), Failure> {
    let Some(bytes) = announced else { return Box::pin(room_on_disk(place, None)).await };
    unless_stalled(place, room_here(place, bytes).await).await
}

/// Like [`room_or_origin`], but nothing is evicted beforehand.
pub(crate) async fn spare_room(place: &Place, bytes: u64) -> Result<(), Failure> {
    let room = async {
        expect_writable(place)?;
        room::for_optional_write(place, bytes).await
    };
    unless_stalled(place, room.await).await
}

async fn unless_stalled(place: &Place, room: Result<(), Failure>) -> Result<(), Failure> {
    match room {
        Err(Failure::Store(error)) if error.is_stall() => Err(place.after_error(error).await.into()),
        room => room,
    }
}

async fn room_here(place: &Place, bytes: u64) -> Result<(), Failure> {
    expect_writable(place)?;
    room::for_write(place, bytes).await
}

fn expect_writable(place: &Place) -> Result<(), Failure> {
    place.disk().watch.admit(Wait::Write)?;
    place
        .volume()
        .mountpath()
        .poisoned()
        .map_or(Ok(()), |why| Err(StoreError::Poisoned(why.to_owned()).into()))
}

/// Receives a body into a work file. The next buffer is filled while the last one is written.
pub async fn receive(
    shard: &Shard,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    durability: Durability,
    kinds: &[ChecksumKind],
) -> Result<Writer<RingDisk>, Failure> {
    let received = async {
        let writer = place.volume().writer(&options(body.announced(), durability, kinds)).await?;
        receive_into(shard, conn, body, place, writer, None, |_| {}).await
    };
    place.or_failover(received.await).await
}

/// The transfers of a new object to other targets. Keep this until the object is committed.
pub struct Transfers<'s>(Option<Box<Early<'s>>>);

impl Transfers<'_> {
    /// Completes the transfers of whole replicas, for a caller that has finished the writer itself.
    pub(crate) async fn note_in(&mut self, prepared: &mut Prepared<RingFile>) {
        if let Some(early) = &mut self.0 {
            Box::pin(early.note_in(prepared)).await;
        }
    }

    /// Call this after the commit. Without it the other targets remove the bytes that no change has used.
    pub fn end(self) {
        self.0.into_iter().for_each(|early| early.end());
    }
}

/// Receives the body of a whole object. The other targets of a large protected one get their bytes meanwhile.
pub async fn receive_object<'s>(
    shard: &'s Shard,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    kinds: &[ChecksumKind],
) -> Result<(Writer<RingDisk>, Transfers<'s>), Failure> {
    let writer = match place.volume().writer(&options(body.announced(), place.durability(), kinds)).await {
        Ok(writer) => writer,
        Err(error) => return Err(place.after_error(error).await.into()),
    };
    let mut early = match body.announced().filter(|size| *size >= limits::EARLY_BYTES_MIN) {
        Some(size) => Box::pin(Early::begin(shard, place, size)).await.map(Box::new),
        None => None,
    };
    let failure = match receive_into(shard, conn, body, place, writer, early.as_deref_mut(), |_| {}).await {
        Ok(writer) => return Ok((writer, Transfers(early))),
        Err(failure) => failure,
    };
    Err(place.after_failure(failure).await)
}

/// Completes the object of [`receive_object`].
pub async fn finish(
    writer: Writer<RingDisk>,
    transfers: &mut Transfers<'_>,
    expected: &Expected,
) -> Result<Prepared<RingFile>, StoreError> {
    let Some(early) = &mut transfers.0 else { return writer.finish(expected).await };
    Box::pin(async {
        early.flush().await;
        let mut prepared = writer.finish(expected).await?;
        early.note_in(&mut prepared).await;
        Ok(prepared)
    })
    .await
}

/// Receives a body into a writer. Calls `written` with the number of bytes that the work file has so far.
pub(crate) async fn receive_into(
    shard: &Shard,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    mut writer: Writer<RingDisk>,
    mut early: Option<&mut Early<'_>>,
    written: impl Fn(u64),
) -> Result<Writer<RingDisk>, Failure> {
    let volume = place.volume();
    let want =
        body.announced().map_or(limits::IO_BUFFER_BYTES, |n| (n as usize).clamp(1, limits::IO_BUFFER_BYTES));
    let mut filled = fill(conn, body, volume.disk(), want).await?;
    let mut step = None;
    if place.is_promised.get() {
        writer.allocate_sparingly();
    }
    while !filled.is_empty() {
        let steps = |bytes: u64| bytes / room::STEP_BYTES;
        if (body.announced().is_none() || place.is_promised.get())
            && steps(writer.written() + filled.len() as u64) > steps(writer.written())
        {
            step = Box::pin(room::for_step(place)).await;
        }
        step.iter().for_each(|step| step.settle(filled.len() as u64));
        room::note_written(place, filled.len());
        if let Some(early) = &mut early {
            Box::pin(early.send(&filled)).await;
        }
        if body.at_end() {
            writer.write(filled).await.1?;
            written(writer.written());
            break;
        }
        // A written buffer returns to the pool at once. So no task waits for a buffer while it holds another.
        let next = fill(conn, body, volume.disk(), limits::IO_BUFFER_BYTES);
        if writer.writes_ahead() {
            filled = writer.write_ahead(filled, next).await??;
            continue;
        }
        let write = async {
            let done = writer.write(filled).await.1;
            written(writer.written());
            done
        };
        let (done, next) = join(write, next).await;
        done?;
        filled = next?;
    }
    shard.metrics.bytes_in.fetch_add(body.received(), std::sync::atomic::Ordering::Relaxed);
    Ok(writer)
}

async fn fill(conn: &mut Conn, body: &mut Body, disk: &RingDisk, bytes: usize) -> Result<RingBuf, Failure> {
    let mut buf = disk.buffer(bytes).await.map_err(StoreError::from)?;
    buf.set_len(bytes.min(buf.capacity()));
    let (mut buf, n) = body.fill(conn, buf.0, 0).await?;
    buf.set_len(n);
    Ok(RingBuf(buf))
}

/// Commits a written object under its name.
pub async fn commit(
    shard: &Shard,
    place: &Place,
    prepared: Prepared<RingFile>,
    attrs: Attrs,
    terms: Terms,
    upload: Option<String>,
) -> Result<Committed, Failure> {
    if !place.bucket.is_remote() {
        place.confirm_write(shard, attrs.custom.tags()).await?;
        place.expect_no_rename(shard)?;
    }
    let refusal = |quota| place.view.ledger.refusal(&place.bucket, place.bid(), quota, prepared.size);
    let _lock = match quota(place).and_then(refusal) {
        Some(_) => Some(place.lock(shard, KeyLock::Quota).await),
        None => None,
    };
    // Check the quota again: the bucket may have grown since admission, and this object's size may have been unknown.
    within_quota(place, prepared.size).await?;
    let put = Put {
        bucket: place.bucket.clone(),
        name: place.name.clone(),
        prepared,
        terms,
        attrs,
        flight: None,
        upload,
    };
    match place.change(shard, Change::Put(Box::new(put))).await? {
        Outcome::Committed(committed) => Ok(committed),
        _ => Err(StoreError::Bug("the committer did not answer a commit with a commit").into()),
    }
}

/// Like [`commit`], for a conditional PUT with an idempotency token. A retry succeeds if its condition fails only because
/// an earlier attempt has stored the object.
pub async fn commit_once(
    shard: &Shard,
    place: &Place,
    prepared: Prepared<RingFile>,
    mut attrs: Attrs,
    terms: Terms,
    token: &str,
) -> Result<Arc<Record>, Failure> {
    // A client that reuses a token for other bytes must still be refused.
    let request = format!("{token} {} {}", prepared.size, prepared.crc32c);
    let mark = format!("{:016x}", hrw::digest(request.as_bytes()));
    // If the pair does not fit, a retry is refused, as at S3.
    let _ = attrs.custom.set(reserved::CREATOR, mark.clone());
    match commit(shard, place, prepared, attrs, terms, None).await {
        Err(refusal @ Failure::Store(StoreError::Precondition { .. })) => {
            match opened::head(shard, place).await {
                Ok(record) if record.custom.get(reserved::CREATOR) == Some(&mark) => Ok(record),
                _ => Err(refusal),
            }
        }
        committed => Ok(committed?.record),
    }
}

/// Copies `range` of an object into a work file at another place.
pub async fn copy_in(
    source: &get::Whole<'_>,
    range: weir_types::ByteRange,
    to: &Place,
    kinds: &[ChecksumKind],
) -> Result<Prepared<RingFile>, Failure> {
    let volume = to.volume();
    let mut writer = volume.writer(&options(Some(range.len), to.durability(), kinds)).await?;
    let disk = volume.disk().clone();
    // The pieces of a range may be unaligned, but writes must be aligned. So they are collected in full
    // buffers.
    let mut full = Some(disk.heap(range.len.min(limits::IO_BUFFER_BYTES as u64) as usize));
    source
        .read(range, async |piece, bytes| {
            let mut bytes = piece.get(bytes).unwrap_or_default();
            while !bytes.is_empty() {
                let Some(mut buf) = full.take() else { break };
                let at = buf.len();
                let n = bytes.len().min(limits::IO_BUFFER_BYTES - at);
                buf.set_len(at + n);
                buf[at..].copy_from_slice(&bytes[..n]);
                bytes = &bytes[n..];
                if buf.len() == limits::IO_BUFFER_BYTES {
                    let (back, written) = writer.write(buf).await;
                    written?;
                    room::note_written(to, back.len());
                    buf = back;
                    buf.set_len(0);
                }
                full = Some(buf);
            }
            Ok(())
        })
        .await?;
    if let Some(rest) = full.filter(|b| !b.is_empty()) {
        writer.write(rest).await.1?;
    }
    Ok(writer.finish(&Expected { size: Some(range.len), checksums: Vec::new() }).await?)
}
