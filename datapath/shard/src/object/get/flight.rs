//! Follows a download: sends an object while it arrives from its origin.

use std::rc::Rc;

use weir_disks::RingFile;
use weir_store::{Flight, Record};
use weir_types::ByteRange;

use super::out::Outgoing;
use super::remote::rest_from_origin;
use crate::fail::Failure;
use crate::object::flight_file::{self, is_of_this_node};
use crate::object::partial::retried;
use crate::object::place::Place;
use crate::object::prefix_sum::PrefixSum;
use crate::object::{cold, counts, opened};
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

/// A reader of a flight.
#[derive(Clone, Default)]
pub(super) struct Follower {
    /// A keeper's short request is part of a long read, and serves many clients.
    pub(super) is_for_keeper: bool,
    /// If the range may be part of a whole download: the first bytes of that, as far as this reader and its twins sent them.
    pub(super) sent: Option<Rc<PrefixSum>>,
}

/// Sends `range` of an object that is arriving. The bytes come from the work file. They come from the origin
/// if the range is far ahead, or if this node cannot store the object.
pub(super) async fn body(
    shard: &Rc<Shard>,
    out: &mut Outgoing<'_>,
    place: &Place,
    flight: &Flight<RingFile>,
    record: &Record,
    range: ByteRange,
    Follower { is_for_keeper, sent }: Follower,
) -> Result<(), Failure> {
    let is_verified = (sent.is_some() || range.len == record.size) && cold::may_have_checksum(place, record);
    let ends_download = is_verified && range.start + range.len == record.size;
    out.sum = is_verified.then(|| sent.unwrap_or_default()).filter(|sent| sent.bytes() == range.start);
    let len = if is_for_keeper { u64::MAX } else { range.len };
    if ends_download && !is_for_keeper || is_near(ByteRange { len, ..range }, flight.written()) {
        let followed = follow(out, place, flight, record.size, range).await;
        counts::read(shard, place, out.sent, false);
        opened::note_fill(shard, place, record.size);
        // If a keeper has sent earlier bytes, only that node can compare them with a second read.
        let may_resume = !ends_download || out.sum.is_some();
        if !(may_resume && followed.as_ref().is_err_and(is_of_this_node)) {
            return followed.map_err(retried);
        }
    }
    let sent = out.sum.take_if(|_| ends_download);
    // Boxed: each follower would hold the state of this future.
    Box::pin(rest_from_origin(shard, out, place, record, range, sent.as_deref())).await
}

/// Whether to wait for a range when the first `written` bytes of its object have arrived.
fn is_near(range: ByteRange, written: u64) -> bool {
    let most = range.len.saturating_mul(AHEAD_TIMES_MAX).clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX);
    range.start <= written.saturating_add(most)
}

/// Sends `rest` of an object or block of `size` bytes as it arrives.
pub(crate) async fn follow(
    out: &mut Outgoing<'_>,
    place: &Place,
    flight: &Flight<RingFile>,
    size: u64,
    mut rest: ByteRange,
) -> Result<(), Failure> {
    loop {
        let is_first_of_many = out.sent == 0 && flight.content().is_none();
        let len =
            out.wait_for_room(if is_first_of_many { rest.len.min(FIRST_BYTES) } else { rest.len }).await?;
        let arrived =
            flight_file::read(flight, place.volume().disk(), size, ByteRange { len, ..rest }).await?;
        rest = ByteRange { start: rest.start + arrived.len() as u64, len: rest.len - arrived.len() as u64 };
        out.send_arrived(arrived).await?;
        if rest.len == 0 {
            return Ok(());
        }
    }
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
