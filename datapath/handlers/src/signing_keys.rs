//! Holds a request back while the node fetches the key that may have signed its token.

use std::time::{Duration, Instant};

use weir_disks::committer::now_ns;
use weir_shard::Side;
use weir_shard::http::request::Request;
use weir_types::limits::ISSUER_WAIT_SECONDS_MAX;

const POLL: Duration = Duration::from_millis(20);

/// The wait for the keys of a token's issuer. `None` if new keys would not help.
pub(crate) fn for_token<'r>(
    request: &Request<'r>,
    token: &str,
) -> Option<impl Future<Output = ()> + use<'r>> {
    let shard = request.shard;
    let fetch = shard.gate.request_keys(token, now_ns() / 1_000_000_000)?;
    let deadline = Instant::now() + Duration::from_secs(ISSUER_WAIT_SECONDS_MAX);
    Some(Box::pin(async move {
        while !fetch.is_finished() && Instant::now() < deadline {
            shard.handle.sleep(POLL).await;
        }
    }))
}

/// Like [`for_token`], for the bearer token of a client.
pub(crate) fn for_bearer<'r>(request: &Request<'r>) -> Option<impl Future<Output = ()> + use<'r>> {
    let token = request.shard.gate.external_token(&request.head).filter(|_| request.side == Side::Public)?;
    for_token(request, token)
}
