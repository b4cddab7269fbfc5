//! Chooses the target to which a gateway redirects the read of an AIS client. A gateway knows neither sizes nor the reads
//! at other gateways. So it asks the owner, but only about names that it has seen a moment ago.

use std::time::Duration;

use weir_cluster::hrw;
use weir_disks::committer::now_ns;
use weir_types::limits::SPREAD_BYTES_MIN;
use weir_types::{ObjectName, RangeSpec};

use super::supply::{ask, named_node};
use crate::http::fields::{HELD_BLOCKS, HELD_HEADER};
use crate::http::request::Request;
use crate::object::place::There;
use crate::peers;
use crate::shard::Side;

/// How long a redirect waits for the owner's choice.
const CHOICE_MAX: Duration = Duration::from_secs(1);

/// Whether an owner that is also a gateway may redirect this read. A program that computes the owner by itself may not
/// expect that, but AIS's own clients always follow.
pub fn may_send_on(request: &Request<'_>) -> bool {
    let view = request.shard.shared.view.load();
    view.smap.targets.len() > 1
        && request.shard.front(&view).is_some()
        && request.side == Side::Public
        && request.head.header("user-agent").is_some_and(|agent| agent.starts_with("ais/"))
        && !request.source().is_forwarded
}

/// The target that should serve a GET of a hot object. `None` if that is its owner.
pub async fn server(request: &Request<'_>, owner: &There, name: &ObjectName) -> Option<There> {
    let (shard, range) = (request.shard, request.head.header("range").filter(|range| !range.is_empty()));
    let bytes = range
        .map_or(Some(u64::MAX), |range| Some(RangeSpec::parse(range).ok()?.resolve(u64::MAX >> 1).ok()?.len));
    if owner.view.smap.targets.len() < 2 || bytes? < SPREAD_BYTES_MIN {
        return None;
    }
    let (digest, repeats) = (hrw::object_digest(&owner.bucket, name.as_str()), &shard.shared.repeats);
    if !repeats.may_be_hot(digest, now_ns()) || peers::is_silent(shard, &owner.owner) {
        return None;
    }
    // Boxed: each redirect would hold the state of this future.
    Box::pin(async {
        let mut fields = vec![(HELD_HEADER, HELD_BLOCKS.to_owned())];
        fields.extend(range.map(|range| ("range", range.to_owned())));
        let (link, reply) = ask(shard, (owner, name), &fields, CHOICE_MAX).await.ok()?;
        let server = named_node(&link, &reply);
        peers::keep_after(shard, link, &reply);
        if server.is_none() && reply.status < 500 {
            repeats.note_quiet(digest, now_ns());
        }
        let there = There { owner: server.filter(|server| *server != owner.owner)?, ..owner.clone() };
        (there.is_this_node() || peers::is_reachable(shard, &there).await).then_some(there)
    })
    .await
}
