//! Stands in for the Hugging Face hub under `/v1/hf` (docs/decisions/0083-hub-endpoint.md).
//!
//! The node that gets a request resolves its revision to a commit, checks the caller's rights, and answers from the
//! documents about that commit. Only the bytes of a file come from the file's owner.
//!
//! | file | job |
//! |---|---|
//! | `route.rs` | reads the path of a request |
//! | `access.rs` | finds the commit, and decides who may read it |
//! | `documents.rs` | keeps documents in memory |
//! | `tree.rs` | searches the tree of a commit |
//! | `api.rs` | answers the calls about a repository |
//! | `files.rs` | answers the requests for a file |
//! | `objects.rs` | reads an object at its owner |
//! | `errors.rs` | words errors as the hub does |

mod access;
mod api;
mod credential;
mod documents;
mod errors;
mod files;
mod objects;
mod route;
mod tree;

use weir_auth::Grant;
use weir_conn::{Conn, ConnError};
use weir_origin::LentToken;
use weir_shard::http::body::Body;
use weir_shard::http::fields::LENT_HEADER;
use weir_shard::http::request::{HUB_PATH, Handled, Request};
use weir_shard::{Op, Side};
use weir_types::hub::Readers;

use errors::{HubError, Refusal};
pub use route::{Call, route};
pub use tree::Tree;

/// A request, with the rights that its caller has in Weir and its token for the hub.
struct Hub<'r, 'h> {
    request: &'r Request<'h>,
    grant: Grant,
    token: Option<LentToken>,
}

/// Whether these routes answer the request.
pub(crate) fn claims(request: &Request<'_>) -> bool {
    request.head.path.starts_with(HUB_PATH) && !request.is_virtual_hosted()
}

pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    match admit_and_answer(request, conn, body).await {
        Ok(handled) => Ok(handled),
        Err(refusal) => refusal.end(request, conn, Op::Get, HubError::answer).await,
    }
}

async fn admit_and_answer(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, Refusal> {
    if request.side == Side::Peers {
        let token = request.head.header(LENT_HEADER).map(LentToken::new);
        let hub = Hub { request, grant: request.admit().map_err(HubError::of)?, token };
        return hub.send_to_peer(conn).await;
    }
    let (head, token) = credential::sorted(&request.head)?;
    let request = &Request { head: head.head(), ..*request };
    if let Some(fetch) = crate::signing_keys::for_bearer(request) {
        fetch.await;
    }
    let hub = Hub { request, grant: request.admit().map_err(HubError::of)?, token };
    let path = request.head.path.strip_prefix(HUB_PATH).unwrap_or_default();
    if path == "api/whoami-v2" {
        return hub.account(conn).await;
    }
    let (revision, call) = route(request.head.method, path)?;
    let head = match call {
        Call::Access if request.is_of_mount() => hub.resolved(&revision).await?,
        _ => hub.readable(&revision).await?,
    };
    // A client does not send its token for the hub to the destination of a redirect.
    let follower = request
        .follower_of(&hub.grant)
        .filter(|_| hub.token.is_none() || head.readers == Readers::All)
        .cloned();
    let hub = Hub { request: &Request { follower: follower.as_ref(), ..*request }, ..hub };
    match call {
        Call::File(path) => hub.file(conn, body, (&revision, &head), &path).await,
        Call::Raw(path) => hub.raw(conn, body, (&revision, &head), &path).await,
        call => hub.api(conn, body, &head, call).await,
    }
}
