//! Sends the readers of a hot object to other nodes than its owner.

use weir_ais::Redirect;
use weir_conn::Conn;
use weir_http::Method;
use weir_shard::Side;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::Located;
use weir_shard::peers;
use weir_shard::relay::spread;

use super::Ais;
use super::errors::Refusal;
use super::redirect::Asked;

impl Ais<'_, '_> {
    /// Has a node with an extra copy answer a GET. `None` if the request takes its usual way.
    pub(super) async fn spread(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        located: &Located,
    ) -> Result<Option<Handled>, Refusal> {
        if self.request.side == Side::Peers || !self.may_redirect(asked) {
            return Ok(None);
        }
        let here;
        let owner = match located {
            Located::There(there) => Some(&**there),
            Located::Here(place) => {
                here = spread::may_send_on(self.request).then(|| place.as_there()).flatten();
                here.as_ref()
            }
        };
        let Some((owner, gateway)) =
            owner.and_then(|owner| Some((owner, self.request.shard.front(&owner.view)?)))
        else {
            return Ok(None);
        };
        // A cache node relays the read by itself. That makes it a keeper.
        let is_cache = spread::keeper(&owner.view).is_some_and(|node| node.is_cache());
        let server = if is_cache { None } else { spread::server(self.request, owner, asked.name).await };
        if server.is_none() && !is_cache {
            return Ok(None);
        }
        // Boxed: each GET would hold the state of this future.
        Box::pin(async {
            match server.filter(|server| !server.is_this_node()) {
                Some(server) => {
                    let status = Redirect::status(Method::Get);
                    self.redirect(conn, asked.kind, &server, gateway.as_str(), status).await.map(Some)
                }
                None if is_cache || peers::is_reachable(self.request.shard, owner).await => {
                    self.pass_to(conn, body, asked, owner).await.map(Some)
                }
                None => Ok(None),
            }
        })
        .await
    }
}
