//! Answers the requests of other nodes about a hot object: a keeper's for blocks, and a gateway's for a target.

use weir_ais::AisOp;
use weir_cluster::NodeId;
use weir_conn::{Conn, ConnError};
use weir_http::BodyLength;
use weir_replicas::spread::Want;
use weir_types::limits::SPREAD_BYTES_MIN;
use weir_types::{Access, ByteRange, RangeSpec};

use crate::fail::Failure;
use crate::http::answer::{Answer, start_head};
use crate::http::fields::{NODE_HEADER, WANT_HEADER};
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::get::{self, Outgoing, SendFailure};
use crate::object::place::{Place, PlaceError};
use crate::relay::spread::extra::Extra;
use crate::relay::spread::offer;

/// The answer if this node does not have the version, or the object does not spread.
const GONE: u16 = 410;

enum Done {
    /// The bytes are sent, or have broken off.
    Sent {
        broken: bool,
    },
    /// The answer names a node, and has no bytes.
    Names(NodeId),
    Is(u16),
}

/// Answers a request with [`WANT_HEADER`] for blocks, and one without it for the target of an AIS client.
pub(crate) async fn serve(request: &Request<'_>, conn: &Conn) -> Result<Handled, ConnError> {
    let answer = match carry_out(request, conn).await {
        Ok(Done::Sent { broken }) => return Ok(Handled { op: Op::Control, status: 200, broken }),
        Ok(Done::Names(node)) => Answer::new(204).header(NODE_HEADER, node.as_str()),
        Ok(Done::Is(status)) => Answer::new(status),
        Err(Failure::Conn(error)) => return Err(error),
        Err(failure) if failure.is_not_found() => Answer::new(GONE),
        Err(failure) => {
            tracing::debug!("cannot answer another node about {}: {failure}", request.head.path);
            Answer::new(503)
        }
    };
    request.answer(conn, Op::Control, answer).await
}

async fn carry_out(request: &Request<'_>, conn: &Conn) -> Result<Done, Failure> {
    let (shard, head) = (request.shard, &request.head);
    let Ok(grant) = request.admit() else { return Ok(Done::Is(403)) };
    request.caught_up().await?;
    let Ok(AisOp::Object { bucket, object, .. }) = weir_ais::route(head.method, head.path, head.query) else {
        return Ok(Done::Is(400));
    };
    let permit = grant.require(Access::GET, &bucket).map_err(|_| PlaceError::Masked)?;
    let place = shard.place_under(shard.view(), &bucket, &object, permit)?;
    let want = match head.header(WANT_HEADER).map(Want::parse) {
        None => return choose_server(request, &place).await,
        Some(None) => return Ok(Done::Is(400)),
        Some(Some(want)) => want,
    };
    let mut answer = Vec::with_capacity(256);
    start_head(&mut answer, 200, &shard.date()).finish(BodyLength::Length(want.part.range.len), request.keep);
    let sent = if place.view.me.has(want.owner.as_str()) {
        if let Some(keeper) = want.referral(&shard.shared.heat, &place.view, request.began) {
            return Ok(Done::Names(keeper));
        }
        // A former owner must not download the object again.
        if !place.is_own() {
            return Ok(Done::Is(GONE));
        }
        let ByteRange { start, len } = want.part.range;
        let readable =
            get::open_for_keeper(shard, &place, Some(RangeSpec::From(start, Some(start + len - 1)))).await?;
        if !want.part.is_of(place.bid(), &place.name, &readable.record) {
            return Ok(Done::Is(GONE));
        }
        get::send(shard, conn, &place, readable, want.part.range, answer).await
    } else {
        let mut out = Outgoing::new(conn, answer);
        let sent = Extra::new(shard, place, want.owner, want.part).send(&mut out).await;
        shard.metrics.record_sent(out.sent);
        sent.map_err(|error| SendFailure { error, head_left: out.head_left() })
    };
    match sent {
        Err(failed) if !failed.head_left => Err(failed.error),
        sent => Ok(Done::Sent { broken: sent.is_err() }),
    }
}

/// Chooses the target for a read that a gateway is about to redirect. A cold object begins to download, as it would a
/// moment later, because its size decides.
async fn choose_server(request: &Request<'_>, place: &Place) -> Result<Done, Failure> {
    if !(place.is_own() && place.keeps_copies() && place.allows(Access::GET)) {
        return Ok(Done::Is(GONE));
    }
    let asked = request.head.header("range").map(RangeSpec::parse).transpose()?;
    let readable = get::open_for_keeper(request.shard, place, asked).await?;
    let size = readable.record.size;
    let range = asked.map_or(Ok(ByteRange { start: 0, len: size }), |asked| asked.resolve(size))?;
    let part = offer::part(place, &readable, range).filter(|_| size >= SPREAD_BYTES_MIN);
    let server = part.and_then(|part| request.shard.shared.heat.server(&place.view, &part, request.began));
    Ok(server.map_or(Done::Is(GONE), Done::Names))
}
