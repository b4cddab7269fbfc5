//! Makes the changes that the owner of a protected object sends to this target.
//!
//! | status | meaning |
//! |---|---|
//! | 200 | the change is durable here |
//! | 409 | a change of metadata expects another commit ID than the object here has, or the bytes of a ticket are gone |
//! | 507 | the disk has no room |
//! | 503 | the outcome is unknown: the owner retries |

mod uploads;

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{Either, join, select};
use weir_ais::AisOp;
use weir_conn::{Conn, ConnError, full};
use weir_disks::{CommitError, RingDisk, RingFile, uring::RingBuf};
use weir_http::Method;
use weir_replicas::{Arrival, Received, Verdict};
use weir_store::{Buffer as _, CommitId, Durability, Expected, Prepared, Record, StoreError, Writer};
use weir_types::{Access, ChecksumKind, limits};

use crate::fail::Failure;
use crate::http::answer::Answer;
use crate::http::body::Body;
use crate::http::fields::{
    CRC_HEADER, EARLY_HEADER, EARLY_SLICE, OVER_HEADER, PARTS_HEADER, RECORD_HEADER, TICKET_HEADER,
    TURN_HEADER, UPLOAD_HEADER,
};
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::place::Place;
use crate::object::put;
use crate::peers::record_of;

const U64_BYTES: usize = size_of::<u64>();
/// Interval between checks of whether early bytes are in the way.
const LOOK: Duration = Duration::from_millis(250);

/// Answers the request of an owner.
pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let answer = match make(request, conn, body).await {
        Ok(answer) => answer,
        Err(Failure::Conn(error)) => return Err(error),
        Err(Failure::Full(_) | Failure::Store(StoreError::NoSpace(_))) => Answer::new(507),
        Err(failure) => {
            tracing::debug!("the change of a replica, {}, is refused: {failure}", request.head.path);
            Answer::new(503)
        }
    };
    request.answer(conn, Op::Control, answer).await
}

async fn make(request: &Request<'_>, conn: &mut Conn, body: &mut Body) -> Result<Answer, Failure> {
    let (shard, head) = (request.shard, &request.head);
    let Ok(grant) = request.admit() else { return Ok(Answer::new(403)) };
    request.caught_up().await?;
    let Ok(AisOp::Object { bucket, object, .. }) = weir_ais::route(head.method, head.path, head.query) else {
        return Ok(Answer::new(400));
    };
    let Ok(permit) = grant.require(Access::ALL, &bucket) else { return Ok(Answer::new(403)) };
    let place = shard.place_under(shard.view(), &bucket, &object, permit)?;
    if let Some(kind) = head.header(EARLY_HEADER) {
        return hold(request, conn, body, &place, kind).await;
    }
    let Some((plan, turn)) = head.header(TURN_HEADER).and_then(turn_of) else { return Ok(Answer::new(400)) };
    if let Some(id) = head.header(UPLOAD_HEADER) {
        return Box::pin(uploads::make(request, conn, body, (&place, id), (plan, turn)))
            .await
            .map(Answer::new);
    }
    let arrival = Arrival::new(&shard.shared.walker.state().replicas, place.digest(), plan, turn);
    let record = head.header(RECORD_HEADER).and_then(record_of);
    let over = head.header(OVER_HEADER).and_then(|over| CommitId::parse(over.as_bytes()));
    let received = match (head.method, record, over) {
        (Method::Delete, None, _) => Received::Remove,
        (Method::Put, Some(record), Some(over)) => Received::SetCustom(record, over),
        (Method::Put, Some(record), None) if head.header(TICKET_HEADER).is_some() => {
            let Some(prepared) = held(request, &place, &record).await? else { return Ok(Answer::new(409)) };
            Received::Put(record, prepared)
        }
        (Method::Put, Some(record), None) => match receive(request, conn, body, &place, &record).await {
            Ok(prepared) => Received::Put(record, prepared),
            Err(failure) => return Err(place.after_failure(failure).await),
        },
        _ => return Ok(Answer::new(400)),
    };
    let (change, judge) = Arrival::prepare(place.named(), received, place.durability());
    let verdict = match place.change_for_owner(shard, change, &arrival).await {
        Ok(_) => Verdict::Done,
        Err(CommitError::Store(error)) => judge(error)?,
        Err(error) => return Err(error.into()),
    };
    Ok(Answer::new(match verdict {
        Verdict::Done => 200,
        Verdict::Differs => 409,
    }))
}

/// Receives bytes that an owner sends early, and answers with their ticket.
async fn hold(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    kind: &str,
) -> Result<Answer, Failure> {
    // The name of a slice is known only at the end. If several disks could get it, it waits in the page cache until then.
    let may_move = kind == EARLY_SLICE && place.set().disks.len() > 1;
    let durability = if may_move { Durability::Relaxed } else { place.durability() };
    let size = body.announced();
    // They come at the pace of a client, and the owner can send them again. So neither a stop nor a detach waits for them.
    let in_the_way = async {
        while !request.shard.is_draining() && request.shard.disk_set().version == place.set().version {
            request.shard.handle.sleep(LOOK).await;
        }
    };
    let writer = match select(pin!(write(conn, body, place, size, durability, &[])), pin!(in_the_way)).await {
        Either::Left((writer, _)) => writer?,
        Either::Right(_) => return Err(ConnError::Closed.into()),
    };
    let ticket =
        request.shard.shared.tickets.issue(writer.finish(&Expected { size, checksums: Vec::new() }).await?);
    let answer = Answer::new(200).header(TICKET_HEADER, ticket.number.to_string());
    request.hold(ticket);
    Ok(answer)
}

/// The bytes of the request's ticket. `None` if they are gone, or if they are not those that the owner has sent.
async fn held(
    request: &Request<'_>,
    place: &Place,
    record: &Record,
) -> Result<Option<Prepared<RingFile>>, Failure> {
    let (shard, number) = (request.shard, |name| request.head.header(name)?.parse::<u64>().ok());
    let early = number(TICKET_HEADER).and_then(|ticket| shard.shared.tickets.take(ticket));
    let is_right =
        |early: &Prepared<_>| early.size == record.size && Some(early.crc32c.into()) == number(CRC_HEADER);
    let Some(early) = early.filter(is_right) else { return Ok(None) };
    put::room_on_disk(place, None).await?;
    let mut prepared = match place.volume().take_early(early, place.durability()).await {
        Ok(prepared) => prepared,
        Err(error) => {
            // The fault may be one of the disk on which the bytes have waited.
            tracing::debug!("the owner must send {} again: {error}", request.head.path);
            return Ok(None);
        }
    };
    prepared.checksums.clone_from(&record.checksums);
    shard.metrics.early_stored.fetch_add(prepared.size, Relaxed);
    Ok(Some(prepared))
}

/// Parses [`TURN_HEADER`]: the number of the replica plan, and the number of the change.
fn turn_of(text: &str) -> Option<(u64, CommitId)> {
    let (plan, turn) = text.split_once(' ')?;
    Some((plan.parse().ok()?, CommitId::parse(turn.as_bytes())?))
}

/// Receives an object: the sizes of its parts, then its bytes.
async fn receive(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    record: &Record,
) -> Result<Prepared<RingFile>, Failure> {
    let number = |name: &str| request.head.header(name).and_then(|text| text.parse::<u32>().ok());
    let count = number(PARTS_HEADER).unwrap_or(0).min(limits::PARTS_MAX) as usize;
    let parts = if count > 0 { sizes(conn, body, count).await? } else { Vec::new() };
    if record.is_stub() {
        return Ok(place.volume().stub(record, parts).await?);
    }
    let crc32c = number(CRC_HEADER);
    // The owner has computed the checksums. If it sent a crc32c, that alone is enough to verify the bytes.
    let kinds: Vec<ChecksumKind> = match crc32c {
        Some(_) => Vec::new(),
        None => record.checksums.iter().map(|sum| sum.kind).collect(),
    };
    let writer = write(conn, body, place, Some(record.size), place.durability(), &kinds).await?;
    let checksums = if crc32c.is_none() { record.checksums.clone() } else { Vec::new() };
    let mut prepared = writer.finish_parts(&Expected { size: Some(record.size), checksums }, parts).await?;
    if crc32c.is_some_and(|crc32c| crc32c != prepared.crc32c) {
        return Err(StoreError::Contended("the object's bytes changed on their way").into());
    }
    prepared.checksums.clone_from(&record.checksums);
    Ok(prepared)
}

/// Writes the rest of the body to a work file. One buffer is filled while the other one is written.
async fn write(
    conn: &mut Conn,
    body: &mut Body,
    place: &Place,
    size: Option<u64>,
    durability: Durability,
    kinds: &[ChecksumKind],
) -> Result<Writer<RingDisk>, Failure> {
    put::room_on_disk(place, size).await?;
    let mut writer = place.volume().writer(&put::options(size, durability, kinds)).await?;
    // From the heap, not the pool. Otherwise two nodes could each hold their last pool buffer and wait for each
    // other.
    let bytes = size.map_or(u64::MAX, |size| size.max(1)).min(limits::IO_BUFFER_BYTES as u64) as usize;
    let buffer = || place.volume().disk().heap(bytes);
    let (mut filled, mut other) = (fill(conn, body, buffer()).await?, None);
    while !body.at_end() {
        let next = fill(conn, body, other.take().unwrap_or_else(buffer));
        let ((back, written), next) = join(writer.write(filled), next).await;
        written?;
        (filled, other) = (next?, Some(back));
    }
    writer.write(filled).await.1?;
    Ok(writer)
}

async fn fill(conn: &mut Conn, body: &mut Body, buf: RingBuf) -> Result<RingBuf, Failure> {
    let (filled, n) = body.fill(conn, full(buf.0), 0).await?;
    let mut buf = RingBuf(filled);
    buf.set_len(n);
    Ok(buf)
}

async fn sizes(conn: &mut Conn, body: &mut Body, count: usize) -> Result<Vec<u64>, Failure> {
    let mut buf = full(conn.handle.buffers().heap(count * U64_BYTES));
    buf.set_len(count * U64_BYTES);
    let (bytes, n) = body.fill(conn, buf, 0).await?;
    let sizes = bytes.get(..n).unwrap_or_default().as_chunks::<U64_BYTES>().0;
    match sizes.len() == count {
        true => Ok(sizes.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect()),
        false => Err(StoreError::GivenUp("the object's parts did not arrive").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_is_a_plan_and_a_commit() {
        let turn = CommitId { map_version: 3, sequence: 9 };
        assert_eq!(turn_of(&format!("7 {turn}")), Some((7, turn)));
        for bad in ["", "7", "7 ", "x 1"] {
            assert_eq!(turn_of(bad), None, "{bad:?}");
        }
    }
}
