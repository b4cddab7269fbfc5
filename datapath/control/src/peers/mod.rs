//! Requests between the nodes of a cluster, on the control network.
//!
//! Each request is one [`weir_agreement::PeerCall`]. It is sent by POST to [`PATH`], with a proof that the sender
//! knows the join secret ([`weir_auth::PEER_HEADER`]). The answer has a proof of its own. Bodies, connections
//! and times are limited. Connections may be encrypted ([`weir_auth::PeerTls`]).

mod client;
mod connector;
mod migrate;
mod moved;
mod refusals;
mod server;
mod socket;
#[cfg(test)]
mod tests;

use weir_agreement::runtime;

pub(crate) use migrate::expect_upgrade_path;
pub(crate) use server::{listen, serve};

/// The URL path of all requests between nodes.
const PATH: &str = "/weir/peer";

/// The header field with the newest format that the sender supports.
const FORMAT_HEADER: &str = "weir-format";

/// The header field of a response with its sender's clock, in milliseconds since 1970.
const TIME_HEADER: &str = "weir-time";

/// The header field of a response that says whether its sender requires credentials of clients: `true` or `false`.
/// Releases up to 0.6.0 do not send it.
const AUTH_HEADER: &str = "weir-auth";

/// Milliseconds since 1970, for the proofs.
fn now_ms() -> u64 {
    runtime::now_ns() / 1_000_000
}

/// The innermost cause, which is the most specific one.
pub(crate) fn reason<'e>(
    error: &'e (dyn std::error::Error + 'static),
) -> &'e (dyn std::error::Error + 'static) {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause
}
