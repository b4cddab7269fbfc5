//! The owner's offer, at both ends of the connection that relays a read.
//!
//! The owner sends the answer's head with [`OFFER_HEADER`]. Numbers of eight bytes follow:
//!
//! | from | number | means |
//! |---|---|---|
//! | owner | above 0 | so many bytes of the body follow. A long read begins like this while its object is not hot |
//! | owner | 0 | the keeper sends the rest |
//! | keeper | any | it has sent so many bytes. The owner sends the others, without a number |
//!
//! The owner keeps the object open meanwhile, so the read ends with its own version even if the name is overwritten.

use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use weir_cluster::NodeId;
use weir_conn::{Conn, ConnError};
use weir_replicas::spread::Part;
use weir_types::limits::{OFFER_SECONDS_MAX, SPREAD_BYTES_MIN, STALL_SECONDS_MAX};
use weir_types::{Access, ByteRange, ObjectName};

use super::extra::Extra;
use crate::fail::Failure;
use crate::http::fields::{KEEPER_HEADER, OFFER_HEADER, UNVERIFIED_HEADER};
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::cold;
use crate::object::get::{self, Outgoing, Readable, SendFailure};
use crate::object::place::{Place, PlaceError};
use crate::peers::{self, Link};
use crate::records::note;
use crate::records::peer::add_costs;
use crate::relay::{Progress, Relay, divert};
use crate::shard::{Shard, Side};

/// A read of at least this many bytes can move to the keeper after it has begun.
const LONG_BYTES_MIN: u64 = 32 << 20;
/// The first piece of such a read, in bytes. Each further one is twice as long, so the pieces cost hardly anything.
const FIRST_PIECE_BYTES: u64 = 2 << 20;

/// The bytes of an answer that the owner leaves to the keeper.
pub(crate) struct Offer {
    part: Part,
    name: ObjectName,
}

impl Offer {
    /// Reads the value of [`OFFER_HEADER`].
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let part = Part::parse(&mut words)?;
        let name = String::from_utf8(hex::decode(words.next()?).ok()?).ok()?;
        Some(Self { part, name: ObjectName::new(name).ok()? })
    }
}

/// Answers a client's read with a head and `range` of the object, as [`get::send`] does. The node that relays the read may
/// send the bytes of a hot object. A client that can go to another target may be sent there instead.
pub async fn answer(
    request: &Request<'_>,
    conn: &mut Conn,
    place: &Place,
    readable: Readable,
    range: ByteRange,
    (status, head): (u16, Vec<u8>),
) -> Result<Handled, SendFailure> {
    if range.len >= SPREAD_BYTES_MIN
        && !conn.is_local
        && divert::is_possible(request, place)
        && let Some(response) = Box::pin(divert::response(request, place, &readable, range)).await
    {
        let sent = Box::pin(request.answer(conn, Op::Get, response)).await;
        return sent.map_err(|error| SendFailure { error: error.into(), head_left: true });
    }
    let op = if readable.is_warm() { Op::Get } else { Op::ColdGet };
    readable.count(request.shard, place, range.len);
    let is_left = send_or_offer(request, conn, place, readable, (range, head)).await?;
    // Such a request lasts as long as its client reads, which says nothing about this node's speed.
    Ok(Handled { op: if is_left { Op::Control } else { op }, status, broken: false })
}

/// Like [`get::send`], but leaves the bytes of a hot object to the node that relays the read. Returns whether that node
/// sent all of them.
async fn send_or_offer(
    request: &Request<'_>,
    conn: &mut Conn,
    place: &Place,
    mut readable: Readable,
    (range, mut head): (ByteRange, Vec<u8>),
) -> Result<bool, SendFailure> {
    let is_whole = range.len > 0 && range.len == readable.record.size;
    let is_cold = !readable.is_warm() && !readable.is_local();
    if is_whole && is_cold && request.side == Side::Peers && cold::may_have_checksum(place, &readable.record)
    {
        append_field(&mut head, UNVERIFIED_HEADER, "1");
        readable.expect_whole();
    }
    let keeper = request
        .head
        .header(KEEPER_HEADER)
        .filter(|_| request.side == Side::Peers)
        .filter(|_| range.len >= SPREAD_BYTES_MIN || is_whole && is_for_cache_node(request, place));
    if let Some(keeper) = keeper.and_then(|keeper| place.view.smap.node(keeper))
        && let Some(part) = part(place, &readable, range)
    {
        let is_hot = request.shard.shared.heat.offers(&part, keeper, request.began);
        if is_hot || range.len >= LONG_BYTES_MIN && readable.twin().is_some() {
            // Boxed: each connection would hold the state of this future.
            let offered =
                Box::pin(offer(request.shard, conn, (place, readable), (part, &keeper.id, is_hot), head));
            return offered.await.map_err(|error| SendFailure { error, head_left: true });
        }
    }
    get::send(request.shard, conn, place, readable, range, head).await.map(|()| false)
}

/// Whether a cache node relays the read. It keeps even the smallest objects.
pub(crate) fn is_for_cache_node(request: &Request<'_>, place: &Place) -> bool {
    request.side == Side::Peers
        && request
            .head
            .header(KEEPER_HEADER)
            .and_then(|id| place.view.smap.node(id))
            .is_some_and(|node| node.is_cache())
}

/// A range of an open object. `None` if other nodes must not keep it, or could not ask for it again.
pub(crate) fn part(place: &Place, readable: &Readable, range: ByteRange) -> Option<Part> {
    let may_spread =
        place.is_own() && place.version().is_none() && place.keeps_copies() && readable.is_kept();
    may_spread.then(|| Part::of(place.bid(), &place.name, &readable.record, range))?
}

async fn offer(
    shard: &Rc<Shard>,
    conn: &mut Conn,
    (place, readable): (&Place, Readable),
    (part, keeper, is_hot): (Part, &NodeId, bool),
    mut head: Vec<u8>,
) -> Result<bool, Failure> {
    append_field(&mut head, OFFER_HEADER, &format!("{part} {}", hex::encode(place.name.as_str())));
    let (mut rest, mut most) = (part.range, FIRST_PIECE_BYTES);
    while let Some(twin) =
        readable.twin().filter(|_| !is_hot && !shard.shared.heat.offers_rest(&part, keeper))
    {
        let piece = ByteRange { len: rest.len.min(most), ..rest };
        head.extend(piece.len.to_le_bytes());
        get::send(shard, conn, place, twin, piece, std::mem::take(&mut head))
            .await
            .map_err(|failed| failed.error)?;
        (rest, most) = (after(rest, piece.len), most.saturating_mul(2));
        if rest.len == 0 {
            return Ok(false);
        }
    }
    add_costs(&mut head);
    conn.send_two(&head, &0u64.to_le_bytes()).await?;
    conn.flush().await?;
    let by_keeper = wait_for_keeper(shard, conn, keeper).await?.min(rest.len);
    note::sent(by_keeper);
    if readable.is_warm() && !readable.is_local() {
        note::read_bytes(by_keeper, 0);
    }
    let rest = after(rest, by_keeper);
    if rest.len > 0 {
        get::send(shard, conn, place, readable, rest, Vec::new()).await.map_err(|failed| failed.error)?;
    }
    Ok(rest.len == 0)
}

/// Adds a field to a finished head.
fn append_field(head: &mut Vec<u8>, name: &str, value: &str) {
    head.truncate(head.len().saturating_sub("\r\n".len()));
    [name, ": ", value, "\r\n\r\n"].iter().for_each(|text| head.extend(text.as_bytes()));
}

/// A range without its first bytes.
fn after(range: ByteRange, bytes: u64) -> ByteRange {
    let bytes = bytes.min(range.len);
    ByteRange { start: range.start + bytes, len: range.len - bytes }
}

async fn next_number(conn: &mut Conn, seconds: u64) -> Result<u64, ConnError> {
    loop {
        if let Some(bytes) = conn.pending().first_chunk().copied() {
            conn.consume(bytes.len());
            return Ok(u64::from_le_bytes(bytes));
        }
        conn.more(Duration::from_secs(seconds), size_of::<u64>()).await?;
    }
}

/// The number of bytes that the keeper has sent.
async fn wait_for_keeper(shard: &Shard, conn: &mut Conn, keeper: &NodeId) -> Result<u64, ConnError> {
    match select(pin!(next_number(conn, OFFER_SECONDS_MAX)), pin!(peers::until_gone(shard, keeper))).await {
        Either::Left((sent, _)) => sent,
        Either::Right(_) => Err(ConnError::Closed),
    }
}

/// Sends a client the head and the body of an offer. Returns whether the link can take another request.
pub(crate) async fn take(
    relay: &Relay<'_, '_>,
    conn: &Conn,
    link: &mut Link,
    mut offer: Offer,
    (mut head, progress): (Vec<u8>, &Progress),
) -> Result<bool, Failure> {
    loop {
        let piece = next_number(&mut link.conn, STALL_SECONDS_MAX).await;
        let piece =
            piece.map_err(|error| peers::failed(relay.there, error.into()))?.min(offer.part.range.len);
        if piece == 0 {
            break;
        }
        relay.pass(conn, link, &std::mem::take(&mut head), piece, progress).await?;
        offer.part.range = after(offer.part.range, piece);
        if offer.part.range.len == 0 {
            return Ok(true);
        }
    }
    let sent = send_own(relay, conn, &offer, (head, progress)).await?;
    progress.has_own_bytes.set(sent > 0);
    progress.add(sent);
    // The client may have all its bytes although the owner is gone.
    let is_open = link.conn.send_two(&sent.to_le_bytes(), &[]).await.is_ok();
    if sent < offer.part.range.len {
        relay.pass(conn, link, &[], offer.part.range.len - sent, progress).await?;
    }
    Ok(is_open)
}

/// Sends as many of the offered bytes as this node can get, and returns their number.
async fn send_own(
    relay: &Relay<'_, '_>,
    conn: &Conn,
    offer: &Offer,
    (head, progress): (Vec<u8>, &Progress),
) -> Result<u64, Failure> {
    let (shard, there, mut out) = (relay.request.shard, relay.there, Outgoing::new(conn, head));
    out.sum.clone_from(&progress.unverified);
    let sent = async {
        let permit = relay.grant.require_object(Access::GET, &there.bucket, offer.name.as_str());
        let permit = permit.map_err(|_| PlaceError::Masked)?;
        let place = shard.place_under(there.view.clone(), &there.bucket, &offer.name, permit)?;
        Extra::new(shard, place, there.owner.clone(), offer.part).send(&mut out).await
    };
    match sent.await {
        Err(failure @ Failure::Conn(_)) => return Err(failure),
        Err(failure) => {
            tracing::debug!(name = %offer.name, "the owner sends the rest of a hot object: {failure}")
        }
        Ok(()) => {}
    }
    out.flush().await?;
    shard.metrics.extra_sent.fetch_add(out.sent, Ordering::Relaxed);
    Ok(out.sent)
}
