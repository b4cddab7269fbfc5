//! The first range of a remote object. One request brings the object's metadata and its first
//! blocks or fragments. Other readers wait for it as followers of the object's flight, and then find the header.

use std::rc::Rc;

use weir_disks::RingFile;
use weir_origin::OriginError;
use weir_store::{FlightError, Lead, Terms};
use weir_types::limits::CACHE_BLOCK_BYTES;
use weir_types::{ByteRange, RangeSpec, block_count, blocks_of_bytes, number_within};

use super::{REQUEST_BYTES_MAX, Remote, download};
use crate::fail::Failure;
use crate::object::cold;
use crate::object::feed::Feed;
use crate::object::fill::{self, Started};
use crate::object::flight_file::{self, flight_error};
use crate::object::place::Place;
use crate::shard::Shard;

/// The result of the first request.
pub(crate) enum Began {
    /// The answer has the whole object, which becomes a plain file at once.
    Whole(Started),
    /// The answer has a part of the object. Its blocks are arriving, if the node may keep them.
    Part(Rc<Remote>),
    /// The range begins after the object's end.
    Outside,
}

/// Asks the origin for the blocks at the beginning of a range, and keeps them.
pub(crate) async fn begin(
    shard: &Rc<Shard>,
    place: &Place,
    lead: Lead<RingFile>,
    range: RangeSpec,
) -> Result<Began, Failure> {
    let asked = if is_exact(range) { range } else { widened(range) };
    let guarded = cold::question(shard, place, lead.flight().outdated().clone());
    let stream = match cold::read_origin(shard, place, &guarded, Some(asked), None).await {
        Ok(stream) => stream,
        // The followers have other ranges. Dropping the lead lets them begin again.
        Err(Failure::Origin(OriginError::Range { .. })) => return Ok(Began::Outside),
        Err(failure) => {
            lead.fail(flight_error(&failure));
            return Err(failure);
        }
    };
    if stream.range.len == stream.facts.size {
        return Ok(Began::Whole(fill::start(shard, place, lead, Some((stream, guarded)))));
    }
    let mut head = cold::head_of(place, &stream.facts);
    weir_cache::version::stamp(&mut head.attrs.custom, guarded.asked());
    cold::name_download(&mut head, &stream.facts, None);
    let id = cold::id_of(place, &head, &stream).filter(|_| cold::may_keep(place, &head.attrs.content));
    let Some((id, _permit)) = id.and_then(|id| Some((id, guarded.keep()?))) else {
        lead.fail(FlightError::NoSpace);
        return Ok(Began::Part(Remote::passing(shard, place, stream)));
    };
    let remote = Remote::new(shard, place, cold::record_of(place, &head), Some(id), None);
    // The blocks are claimed before the header appears. Otherwise another reader would ask for them a second time.
    let (got, size) = (stream.range, stream.facts.size);
    shard.shared.partials.restart(id);
    let wanted = match is_exact(range) {
        true => {
            shard.shared.partials.is_sequential(id, (got, got.start), size, place.reads_samples.get());
            let numbers = blocks_of_bytes(got).map(|block| number_within(block, got, size));
            // Far into a huge object, a part of a block has no number.
            let numbers = numbers.filter(|number| is_within(remote.bytes(*number), got));
            download::Wanted { exact: numbers.collect(), ahead: 0..0 }
        }
        false => download::Wanted {
            exact: Vec::new(),
            ahead: block_count(got.start)..block_count(got.start + got.len),
        },
    };
    download::from_answer(&remote, wanted, Feed::from(stream)).await;
    match flight_file::header(place, &mut head, id).await {
        Ok(header) => {
            flight_file::commit(shard, (place, lead), header, head.attrs, Terms::default()).await;
        }
        Err(error) => lead.fail(error),
    }
    Ok(Began::Part(remote))
}

/// Whether the first request asks for just this range.
fn is_exact(range: RangeSpec) -> bool {
    match range {
        RangeSpec::From(first, last) => last.is_some_and(|last| last - first < REQUEST_BYTES_MAX - 1),
        RangeSpec::Last(bytes) => (1..REQUEST_BYTES_MAX).contains(&bytes),
    }
}

fn is_within(inner: ByteRange, outer: ByteRange) -> bool {
    inner.start >= outer.start && inner.start + inner.len <= outer.start + outer.len
}

/// The range of whole blocks that covers the beginning of `range`. The size of the object is unknown, so a range at its
/// end is widened by nearly a block.
fn widened(range: RangeSpec) -> RangeSpec {
    match range {
        RangeSpec::From(first, last) => {
            let start = first - first % CACHE_BLOCK_BYTES;
            let most = start.saturating_add(REQUEST_BYTES_MAX - 1);
            RangeSpec::From(start, Some(last.map_or(most, |last| (last | (CACHE_BLOCK_BYTES - 1)).min(most))))
        }
        RangeSpec::Last(bytes) => RangeSpec::Last(bytes.clamp(1, REQUEST_BYTES_MAX) + CACHE_BLOCK_BYTES - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_request_of_a_long_range_has_whole_blocks() {
        use RangeSpec::{From, Last};
        const B: u64 = CACHE_BLOCK_BYTES;
        for (asked, expected) in [
            (From(0, Some(8 * B - 1)), From(0, Some(8 * B - 1))),
            (From(B + 5, None), From(B, Some(9 * B - 1))),
            (From(u64::MAX, None), From(u64::MAX - B + 1, Some(u64::MAX))),
            (Last(0), Last(B)),
            (Last(u64::MAX), Last(9 * B - 1)),
        ] {
            assert_eq!((is_exact(asked), widened(asked)), (false, expected), "{asked:?}");
        }
        assert!([From(0, Some(0)), From(5, Some(8 * B + 3)), Last(65_536)].into_iter().all(is_exact));
    }
}
