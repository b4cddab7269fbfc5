//! Renews a branch whose cached commit the hub has dropped, as after a force-push or a squash of its history.

use weir_conn::Conn;
use weir_http::Method;
use weir_shard::http::body::Body;
use weir_shard::http::request::{Handled, Request};
use weir_types::hub::{Head, Revision, is_commit};

use super::documents::branch_of;
use super::errors::{HubError, Refusal};
use super::route::Call;
use super::{Asked, Hub};

impl Hub<'_, '_> {
    /// Answers a call that has failed with `error`, because the hub lacks its revision.
    pub(super) async fn after_vanishing(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &mut Asked,
        error: HubError,
    ) -> Result<Handled, Refusal> {
        if !is_commit(&asked.revision.name) {
            let cached = self.readable(&asked.revision).await?;
            self.renew(&asked.revision, &cached.commit.name).await?;
            return self.answer(conn, body, asked).await;
        }
        // Clients take the commit from an earlier response, so its branch needs renewing too.
        let Some(name) = branch_of(&asked.revision).await else { return Err(error.into()) };
        let branch = Revision { name, ..asked.revision.clone() };
        let renewed = async || {
            self.renew(&branch, &asked.revision.name).await?;
            self.readable(&branch).await
        };
        let (Ok(new), Call::File(path)) = (renewed().await, &asked.call) else { return Err(error.into()) };
        let old =
            Head { commit: Revision { name: asked.revision.name.clone(), ..new.commit.clone() }, ..new };
        // The client has the old file's hash and size, so only the same bytes may take its place.
        if !self.is_same_file([&old, &new], path).await {
            return Err(error.into());
        }
        let request = &Request { follower: None, ..*self.request };
        let hub = Hub { request, grant: self.grant.clone(), token: self.token.clone() };
        match request.head.method {
            Method::Head => hub.file(conn, body, (&asked.revision, &old), path).await,
            _ => hub.send_file(conn, body, &new, path).await,
        }
    }
}
