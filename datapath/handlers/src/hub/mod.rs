//! Stands in for the Hugging Face hub under `/v1/hf` (docs/decisions/0083-hub-endpoint.md).
//!
//! The node that gets a request resolves its revision to a commit, checks the caller's rights, and answers from the
//! documents about that commit. Only the bytes of a file come from the file's owner.
//!
//! | file | job |
//! |---|---|
//! | `route.rs` | reads the path of a request |
//! | `parameters.rs` | reads its query and its body |
//! | `access.rs` | finds the commit, and decides who may read it |
//! | `documents.rs` | keeps documents in memory |
//! | `tree.rs` | searches the tree of a commit |
//! | `api.rs` | answers the calls about a repository |
//! | `passed.rs` | passes the calls with further parameters on to the hub |
//! | `vanished.rs` | renews a branch whose commit is gone |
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
mod parameters;
mod passed;
mod route;
mod tree;
mod vanished;

use weir_auth::Grant;
use weir_conn::{Conn, ConnError};
use weir_origin::LentToken;
use weir_shard::http::body::Body;
use weir_shard::http::fields::LENT_HEADER;
use weir_shard::http::request::{HUB_PATH, Handled, Request};
use weir_shard::{Op, Side};
use weir_types::hub::{NO_REVISION, Readers, Revision};

use crate::message::Message;
use errors::{HubError, Refusal};
use parameters::Parameters;
pub use route::{Call, route};
pub use tree::Tree;

/// A request, with the rights that its caller has in Weir and its token for the hub.
struct Hub<'r, 'h> {
    request: &'r Request<'h>,
    grant: Grant,
    token: Option<LentToken>,
}

/// A call about a revision.
struct Asked {
    revision: Revision,
    call: Call,
    parameters: Parameters,
    /// The body of a request for paths, once it is read.
    message: Option<Message>,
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
        Parameters::of(&Call::Access, &request.head)?;
        return hub.account(conn).await;
    }
    let (revision, call) = route(request.head.method, path)?;
    let parameters = Parameters::of(&call, &request.head)?;
    let asked = &mut Asked { revision, call, parameters, message: None };
    match hub.answer(conn, body, asked).await {
        // Boxed: each request would hold the state of this future.
        Err(Refusal::Answer(error, false)) if error.code == NO_REVISION => {
            Box::pin(hub.after_vanishing(conn, body, asked, error)).await
        }
        answered => answered,
    }
}

impl Hub<'_, '_> {
    async fn answer(&self, conn: &mut Conn, body: &mut Body, asked: &mut Asked) -> Result<Handled, Refusal> {
        let (request, revision) = (self.request, &asked.revision);
        let head = match asked.call {
            Call::Access if request.is_of_mount() => self.resolved(revision).await?,
            _ => self.readable(revision).await?,
        };
        documents::note_branch(revision, &head).await;
        // A client does not send its token for the hub to the destination of a redirect.
        let follower = request
            .follower_of(&self.grant)
            .filter(|_| self.token.is_none() || head.readers == Readers::All)
            .cloned();
        let request = &Request { follower: follower.as_ref(), ..*request };
        let hub = Hub { request, grant: self.grant.clone(), token: self.token.clone() };
        match &asked.call {
            Call::File(path) => hub.file(conn, body, (revision, &head), path).await,
            Call::Raw(path) => hub.raw(conn, body, (revision, &head), path).await,
            _ => hub.api(conn, body, &head, asked).await,
        }
    }
}
