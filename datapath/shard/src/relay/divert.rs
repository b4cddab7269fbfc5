//! Sends the client of a large GET to the target that should serve it (docs/decisions/0107-redirects.md).
//!
//! The owner decides, after it has opened the object and checked the request:
//!
//! | request | is diverted | by |
//! |---|---|---|
//! | of a client that routes by the map | if the object is hot | 421, which names a target |
//! | of a client that follows redirects | if the object is hot | 307, with a ticket |
//! | the same, relayed | always: to the owner, unless the object is hot | 421, which the relaying node turns into 307 |

use weir_auth::RelayedRequest;
use weir_cluster::NodeId;
use weir_disks::committer::now_ns;
use weir_types::limits::{REQUEST_LINE_BYTES_MAX, SPREAD_BYTES_MIN};
use weir_types::{ByteRange, HOT_HEADER};

use super::spread::offer;
use crate::http::answer::Answer;
use crate::http::fields::FOLLOWER_HEADER;
use crate::http::request::Request;
use crate::object::get::Readable;
use crate::object::latest;
use crate::object::place::{Place, There};
use crate::peers::probe;
use crate::shard::{Shard, Side};

/// The status of a response that names another target instead of sending the bytes.
pub(super) const MISDIRECTED: u16 = 421;

/// Whether a large read may be diverted, as far as its head shows.
pub(crate) fn is_possible(request: &Request<'_>, place: &Place) -> bool {
    is_relayed_follower(request)
        || place.view.smap.targets.len() > 1 && (request.routed_by().is_some() || request.follows_redirects())
}

/// Notes a read of a client that routes by the map. If the object is hot, returns another target that should serve it.
pub fn divert(shard: &Shard, place: &Place, readable: &Readable, range: ByteRange) -> Option<NodeId> {
    if range.len < SPREAD_BYTES_MIN || place.view.smap.targets.len() < 2 {
        return None;
    }
    server(shard, place, readable, range).filter(|server| !place.view.me.has(server.as_str()))
}

/// The owner's response to a read of at least [`SPREAD_BYTES_MIN`], unless it should send the bytes.
pub(super) async fn response(
    request: &Request<'_>,
    place: &Place,
    readable: &Readable,
    range: ByteRange,
) -> Option<Answer> {
    let naming = |server: NodeId| Answer::new(MISDIRECTED).header(HOT_HEADER, server.as_str());
    if request.follower.is_none() && !is_relayed_follower(request) {
        return request.routed_by().and_then(|_| divert(request.shard, place, readable, range)).map(naming);
    }
    // The client's second request must not cost the origin a second one.
    let needs_origin = !readable.is_warm() || latest::revalidates_each_time(place);
    if needs_origin || !request.takes_more_clients() {
        return None;
    }
    let mut server = place.at(&server(request.shard, place, readable, range)?);
    // A client that is sent to a frozen host would wait for its own timeout.
    if !server.is_this_node() && !probe::answers_promptly(request.shard, &server).await {
        server = place.as_there()?;
    }
    match request.side {
        Side::Peers => Some(naming(server.owner)),
        Side::Public => redirect(request, &server),
    }
}

/// The 307 to a target. `None` if the client must stay at this node.
pub(super) fn redirect(request: &Request<'_>, to: &There) -> Option<Answer> {
    let (shard, head, public) = (request.shard, &request.head, &to.node()?.public);
    if to.is_this_node() || public.tls != shard.shared.tls.is_some() || request.names_bucket(&public.host) {
        return None;
    }
    let target = match request.is_virtual_hosted() {
        true => super::head::path_style(weir_s3::bucket_of(head, &shard.s3)?.as_str(), head.target),
        false => head.target.to_owned(),
    };
    let (method, at_ms) = (head.method.as_str(), now_ns() / 1_000_000);
    let read = RelayedRequest { to: to.owner.as_str(), method, target: &target, index: 0, at_ms };
    let target = shard.shared.vouching.as_ref()?.with_ticket(request.follower?, &read, head);
    ("GET  HTTP/1.1\r\n".len() + target.len() <= REQUEST_LINE_BYTES_MAX).then(|| {
        // With the region `aws-global`, AWS's SDK for C++ follows no redirect, and nothing in its request shows that.
        // It retries at once if the response names another region, and a retry is relayed.
        Answer::new(307).header("Location", format!("{public}{target}")).header("x-amz-bucket-region", "weir")
    })
}

fn is_relayed_follower(request: &Request<'_>) -> bool {
    request.side == Side::Peers && request.head.header(FOLLOWER_HEADER).is_some()
}

fn server(shard: &Shard, place: &Place, readable: &Readable, range: ByteRange) -> Option<NodeId> {
    shard.shared.heat.server(&place.view, &offer::part(place, readable, range)?, shard.handle.now())
}
