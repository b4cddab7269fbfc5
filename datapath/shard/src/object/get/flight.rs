//! Follows a download: sends an object while it arrives from its origin.

use std::rc::Rc;

use weir_disks::{RingDisk, RingFile};
use weir_origin::OriginError;
use weir_store::{Flight, FlightError, Record, StoreError};
use weir_types::{ByteRange, RangeSpec, limits};

use super::origin;
use super::out::Outgoing;
use crate::fail::Failure;
use crate::object::cold;
use crate::object::place::Place;
use crate::shard::Shard;

/// Size of the first piece that each reader of a flight gets, in bytes. It is small, so that all readers have
/// their first bytes before one of them has many.
const FIRST_BYTES: u64 = 16 << 10;

/// A request for a range waits for the download if the gap before the range is at most this many times its length. So
/// clients that ask for 10 parts at once share one stream. And a client that reads a footer does not wait for the rest
/// of the object.
const AHEAD_TIMES_MAX: u64 = 16;
/// A range always waits if at most this many bytes are missing before it. A separate request would take as long.
const AHEAD_BYTES_MIN: u64 = 1 << 20;
/// A range never waits if more bytes than this are missing before it. At 100 MB/s they take more than a second.
const AHEAD_BYTES_MAX: u64 = 128 << 20;

/// Sends `range` of an object that is arriving. The bytes come from the work file. They come from the origin
/// if the range is far ahead, or if this node cannot store the object.
pub(super) async fn body(
    shard: &Rc<Shard>,
    out: &mut Outgoing<'_>,
    place: &Place,
    flight: &Flight<RingFile>,
    record: &Record,
    range: ByteRange,
) -> Result<(), Failure> {
    if !is_near(range, flight.written()) {
        return rest_from_origin(shard, out, place, record, range).await;
    }
    match follow(out, place.volume().disk(), flight, record.size, range).await {
        Err(failure) if is_of_this_node(&failure) => rest_from_origin(shard, out, place, record, range).await,
        Err(Failure::Origin(OriginError::Changed { .. })) => Err(changed()),
        done => done,
    }
}

/// Whether the flight failed because of this node. Then the origin may still have the object.
pub(super) fn is_of_this_node(failure: &Failure) -> bool {
    let Failure::Store(error) = failure else { return false };
    matches!(
        error,
        StoreError::Disk(_)
            | StoreError::Flight(FlightError::NoSpace | FlightError::Abandoned | FlightError::Store(_))
    )
}

/// The error for an object that changed after the head was sent. No condition of the client failed, so the
/// same request may succeed.
fn changed() -> Failure {
    FlightError::Origin("the object changed while it was read: read it again".into()).into()
}

/// Whether to wait for a range when the first `written` bytes of its object have arrived.
fn is_near(range: ByteRange, written: u64) -> bool {
    let most = range.len.saturating_mul(AHEAD_TIMES_MAX).clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX);
    range.start <= written.saturating_add(most)
}

/// Sends `range` from the growing work file. The piece with the object's last byte is held back until the
/// object is complete, verified and committed. So a client never gets all bytes of a damaged object.
async fn follow(
    out: &mut Outgoing<'_>,
    disk: &RingDisk,
    flight: &Flight<RingFile>,
    size: u64,
    range: ByteRange,
) -> Result<(), Failure> {
    loop {
        let (at, left) = (range.start + out.sent, range.len - out.sent);
        let progress = flight.wait(at).await?;
        let most = if out.sent == 0 { FIRST_BYTES } else { limits::IO_BUFFER_BYTES as u64 };
        let len = progress.written.saturating_sub(at).min(most).min(left);
        if at + len == size && !progress.finished {
            flight.finished().await?;
        }
        match len {
            // The object is empty.
            0 if left == 0 => return Ok(()),
            0 => {
                let short = format!("the object ended at {} bytes: expected {size}", progress.written);
                return Err(FlightError::Origin(short).into());
            }
            _ => {}
        }
        let buf = flight.read(disk, at, len as usize).await?;
        out.send(buf, 0..len as usize).await?;
        if len == left {
            return Ok(());
        }
    }
}

/// Sends the part of `range` that is not sent yet from the origin, past this node's disks. Fails if the
/// origin has another version.
pub(super) async fn rest_from_origin(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    place: &Place,
    record: &Record,
    range: ByteRange,
) -> Result<(), Failure> {
    let rest = out.rest_of(range);
    if rest.len == 0 {
        return Ok(());
    }
    let etag = record.remote.as_ref().and_then(|remote| remote.etag.clone());
    if out.sent > 0 && etag.is_none() {
        return Err(changed());
    }
    let wanted = RangeSpec::From(rest.start, Some(rest.start + rest.len - 1));
    let stream = match cold::read_origin(shard, place, Some(wanted), etag).await {
        Err(Failure::Origin(OriginError::Changed { .. } | OriginError::Range { .. })) => {
            return Err(changed());
        }
        stream => stream?,
    };
    if stream.facts.size != record.size || stream.range != rest {
        return Err(changed());
    }
    origin::body(out, stream.chunks).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_wait_for_what_is_worth_it() {
        const MIB: u64 = 1 << 20;
        let check = |start: u64, len: u64, written: u64, expected: bool| {
            assert_eq!(is_near(ByteRange { start, len }, written), expected, "{start} {len} {written}");
        };
        // Bytes that have arrived, and parts of a parallel download.
        check(0, 1, 0, true);
        check(5, 9, 64 * MIB, true);
        check(72 * MIB, 8 * MIB, 0, true);
        check(200 * MIB, 8 * MIB, 100 * MIB, true);
        // The footer of a large object, and of one that has nearly arrived.
        check(200 * MIB, 65_536, 0, false);
        check(200 * MIB, 65_536, 199 * MIB, true);
        // Even a long range does not wait for most of the object.
        check(129 * MIB, 900 * MIB, 0, false);
        check(u64::MAX, u64::MAX, u64::MAX, true);
    }
}
