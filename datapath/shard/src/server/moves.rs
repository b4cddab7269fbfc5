//! The holder's side of a move: answers an owner that asks for its object here, sends the object, and removes
//! it.

use std::rc::Rc;

use weir_ais::AisOp;
use weir_conn::{Conn, ConnError};
use weir_disks::relocate;
use weir_http::{BodyLength, Method};
use weir_replicas::moves;
use weir_store::{Change, CommitId, Record, SlicedRange, StoreError};
use weir_types::{Access, ByteRange, Classified as _, SlicesId};

use super::promote;
use crate::fail::Failure;
use crate::http::answer::{Answer, add_field, start_head};
use crate::http::fields::{
    CACHED_HEADER, FILE_HEADER, HELD_CHECK, HELD_FORGET, PARTS_HEADER, RANGE_HEADER, RECORD_HEADER,
    RETRY_HEADER, UPLOAD_HEADER,
};
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::migration::Wanted;
use crate::object::place::Place;
use crate::object::{get, remote_write};
use crate::peers::record_text;
use crate::shard::Shard;

/// Answers a request of an owner.
pub(crate) async fn serve(request: &Request<'_>, conn: &Conn, held: &str) -> Result<Handled, ConnError> {
    let answer = match held_object(request, conn, held).await {
        Ok(Done::Sent(handled)) => return Ok(handled),
        Ok(Done::Is(status)) => Answer::new(status),
        Err(Failure::Conn(error)) => return Err(error),
        Err(failure) if failure.is_not_found() && !request.asker_is_behind() => Answer::new(404),
        Err(failure) => {
            tracing::debug!("cannot send {} to its owner: {failure}", request.head.path);
            match failure.is_not_found() || failure.is_temporary() {
                true => Answer::new(503).header(RETRY_HEADER, "1"),
                false => Answer::new(503),
            }
        }
    };
    request.answer(conn, Op::Control, answer).await
}

enum Done {
    Sent(Handled),
    Is(u16),
}

async fn held_object(request: &Request<'_>, conn: &Conn, held: &str) -> Result<Done, Failure> {
    let (shard, head) = (request.shard, &request.head);
    let Ok(grant) = request.admit() else { return Ok(Done::Is(403)) };
    request.caught_up().await?;
    let Ok(AisOp::Object { bucket, object, .. }) = weir_ais::route(head.method, head.path, head.query) else {
        return Ok(Done::Is(400));
    };
    let Ok(permit) = grant.require(Access::ALL, &bucket) else { return Ok(Done::Is(403)) };
    let place = shard.place_under(shard.view(), &bucket, &object, permit)?;
    if held == HELD_FORGET && place.bucket.is_remote() {
        remote_write::forget(shard, &place).await?;
        return Ok(Done::Is(200));
    }
    if heeds_maps() && !moves::may_hand_over(&place.view, place.named()) {
        return Err(Failure::Behind);
    }
    if let Some(wanted) = head.header(CACHED_HEADER) {
        let Some(wanted) = Wanted::parse(wanted).filter(|_| bucket.is_remote()) else {
            return Ok(Done::Is(400));
        };
        return Ok(super::cached::serve(request, conn, place, wanted)
            .await?
            .map_or(Done::Is(404), Done::Sent));
    }
    if let Some(file) = head.header(FILE_HEADER) {
        return promote::serve(request, conn, &place, file).await.map(Done::Sent);
    }
    if let Some(range) = head.header(RANGE_HEADER) {
        let Some(range) = sliced_range(range) else { return Ok(Done::Is(400)) };
        return give(request, conn, &place, Some(range)).await.map(Done::Sent);
    }
    // Finish the changes that began here while this target owned the name. Later ones are refused.
    place.wait_for_changes(shard).await?;
    if let Some(id) = head.header(UPLOAD_HEADER) {
        return super::uploads::serve(request, conn, &place, id).await.map(Done::Sent);
    }
    if held == HELD_CHECK {
        let damage = shard.shared.walker.damage(&place.bucket, &place.name).await?;
        return Ok(Done::Is(if damage.is_some() { 410 } else { 200 }));
    }
    match (head.method, CommitId::parse(held.as_bytes())) {
        (Method::Get, None) => give(request, conn, &place, None).await.map(Done::Sent),
        (Method::Head, None) => {
            // Ask the disks, not the cache of open objects: that may still have a file that has lost its name.
            let state = shard.shared.walker.state();
            let found = relocate::find(&shard.volumes, state, &bucket, &object, weir_store::Access::Buffered);
            // Boxed: otherwise each connection would hold the state of this future.
            let found = match Box::pin(found).await {
                Err(error) if moves::counts_as_missing(&place.view, place.named(), &error) => {
                    tracing::warn!(%bucket, name = %object, "a damaged replica counts as missing: {error}");
                    return Err(place.absent().into());
                }
                found => found?,
            };
            let answer = Answer::new(200).header(RECORD_HEADER, record_text(found.record()));
            Ok(Done::Sent(request.answer(conn, Op::Control, answer).await?))
        }
        (Method::Delete, Some(commit)) => {
            release(shard, &place, commit, version_of(request)).await.map(Done::Is)
        }
        _ => Ok(Done::Is(400)),
    }
}

/// Sends the head of an answer that carries a record. The caller then sends as many bytes as the record says.
pub(crate) async fn send_head_of(
    request: &Request<'_>,
    conn: &Conn,
    record: &Record,
) -> Result<(), ConnError> {
    let mut out = Vec::with_capacity(1024);
    let mut head = start_head(&mut out, 200, &request.shard.date());
    add_field(&mut head, RECORD_HEADER, record_text(record));
    head.finish(BodyLength::Length(record.size), request.keep);
    conn.send_bytes(&out).await
}

/// Parses the value of [`RANGE_HEADER`].
fn sliced_range(text: &str) -> Option<SlicedRange> {
    let numbers: Vec<u64> = text.split(' ').map(|number| number.parse().ok()).collect::<Option<_>>()?;
    let [size, start, len] = numbers[..] else { return None };
    (start.checked_add(len)? <= size).then_some(SlicedRange { size, range: ByteRange { start, len } })
}

/// Sends the object: its record in the head, then the sizes of its parts, then its bytes. A range comes without parts.
async fn give(
    request: &Request<'_>,
    conn: &Conn,
    place: &Place,
    range: Option<SlicedRange>,
) -> Result<Handled, Failure> {
    let shard = request.shard;
    let readable = get::open(shard, place, None).await?;
    let record = readable.record.clone();
    let opened = readable.opened().filter(|_| !record.is_stub()).ok_or(Failure::NotHeld)?;
    let slices = place.bucket.slices_of().and_then(|_| SlicesId::of_name(&place.name));
    let (range, sizes) = match (range, slices) {
        (None, _) => (opened.object.all(), opened.object.parts().await?),
        (Some(of), Some((_, id))) => (of.in_slice(id.scheme, record.slice_number()), Vec::new()),
        (Some(of), None) => (of.range, Vec::new()),
    };
    if range.start + range.len > record.size {
        return Err(Failure::NotHeld);
    }
    let mut out = Vec::with_capacity(1024 + size_of::<u64>() * sizes.len());
    let mut head = start_head(&mut out, 200, &shard.date());
    add_field(&mut head, RECORD_HEADER, record_text(&record));
    add_field(&mut head, PARTS_HEADER, sizes.len());
    head.finish(BodyLength::Length(range.len + (size_of::<u64>() * sizes.len()) as u64), request.keep);
    sizes.iter().for_each(|size| out.extend_from_slice(&size.to_le_bytes()));
    let handled = |broken| Handled { op: Op::Control, status: 200, broken };
    match get::send(shard, conn, place, readable, range, out).await {
        Ok(()) => Ok(handled(false)),
        Err(failed) if failed.head_left => Ok(handled(true)),
        Err(failed) => Err(failed.error),
    }
}

/// Whether the map version of a request matters. Always, except with an injected bug.
fn heeds_maps() -> bool {
    #[cfg(debug_assertions)]
    let heeds = !crate::injected::takes_stale_maps();
    #[cfg(not(debug_assertions))]
    let heeds = true;
    heeds
}

/// The version of the cluster map under which the requesting target owns the name.
pub(super) fn version_of(request: &Request<'_>) -> u64 {
    if heeds_maps() { request.asker_map().unwrap_or(0) } else { u64::MAX }
}

/// Removes an object that its owner has stored.
async fn release(
    shard: &Rc<Shard>,
    place: &Place,
    commit: CommitId,
    map_version: u64,
) -> Result<u16, Failure> {
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    let change = Change::Release { bucket, name, commit, map_version };
    match place.change(shard, change).await.map_err(Failure::from) {
        Ok(_) => Ok(200),
        // The object here has another commit, so it is not the one that the owner took.
        Err(Failure::Store(StoreError::Precondition { .. })) => Ok(409),
        Err(failure) => Err(failure),
    }
}
