//! Answers requests for a remote object of another node. If that node is away, a stand-in uses the origin.

use weir_ais::{AisError, ObjectOp, Presence, Redirect};
use weir_conn::Conn;
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::place::{Located, Place, There};
use weir_shard::peers;
use weir_shard::peers::stand_in;
use weir_shard::relay::{Mode, Payload, Relay};
use weir_shard::{Failure, Side};
use weir_types::Access;

use super::errors::Refusal;
use super::redirect::Asked;
use super::{Ais, access};

/// Whether a stand-in can answer the request. It cannot tell whether the owner has a cached copy.
pub(super) fn can_answer(op: &ObjectOp) -> bool {
    match op {
        ObjectOp::Get(_)
        | ObjectOp::GetMembers(_)
        | ObjectOp::GetTransformed(..)
        | ObjectOp::HeadMember(_) => true,
        ObjectOp::Head(args) => !args.presence.in_cluster_only() && args.presence != Presence::ExistsOutside,
        _ => false,
    }
}

/// Whether a stand-in can make the change.
pub(super) fn can_write(op: &ObjectOp) -> bool {
    matches!(op, ObjectOp::Put { .. } | ObjectOp::Delete { upload: None })
}

impl Ais<'_, '_> {
    /// Has the owner make a change, or else a stand-in.
    pub(super) async fn write_remote(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        op: ObjectOp,
        owner: &There,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        if self.request.is_for_stand_in() {
            return Box::pin(self.stand_in(conn, body, asked, op, owner)).await;
        }
        // The node that gets a redirected write relays it, and that relay fails over.
        let needs_other = self.request.side == Side::Public
            && self.may_redirect(asked)
            && !peers::is_reachable(shard, owner).await;
        let other =
            if needs_other { stand_in::choose(shard, owner, asked.name, asked.intent).await } else { None };
        self.elsewhere(conn, body, asked, other.as_ref().unwrap_or(owner)).await
    }

    /// Has the owner answer a read, or else a stand-in.
    pub(super) async fn read_remote(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        op: ObjectOp,
        owner: &There,
    ) -> Result<Handled, Refusal> {
        let shard = self.request.shard;
        if self.request.side == Side::Peers {
            return Box::pin(self.stand_in(conn, body, asked, op, owner)).await;
        }
        // A client that is redirected to a dead node gets no answer at all, so look first.
        if !self.may_redirect(asked) || peers::is_reachable(shard, owner).await {
            return self.elsewhere(conn, body, asked, owner).await;
        }
        let Some(there) = stand_in::choose(shard, owner, asked.name, asked.intent).await else {
            return self.elsewhere(conn, body, asked, owner).await;
        };
        match shard.front(&there.view) {
            // Boxed: each connection would hold the state of this future twice.
            _ if there.is_this_node() => Box::pin(self.stand_in(conn, body, asked, op, &there)).await,
            Some(gateway) => {
                let status = Redirect::status(self.request.head.method);
                self.redirect(conn, asked.kind, &there, gateway.as_str(), status).await
            }
            None => self.pass_to(conn, body, asked, &there).await,
        }
    }

    async fn stand_in(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        op: ObjectOp,
        There { view, bucket, .. }: &There,
    ) -> Result<Handled, Refusal> {
        let permit = self.grant.require_object(access(&op), bucket, asked.name.as_str());
        let permit = permit.map_err(AisError::of)?;
        let place = self.request.shard.place_as_stand_in(view.clone(), bucket, asked.name, permit);
        let place = self.at_asked_version(place.map_err(Failure::from)?).for_changes_of(self.request);
        self.at_origin(conn, body, &if can_write(&op) { place.for_write_through() } else { place }, op).await
    }

    /// Carries a request out at the place of a stand-in.
    pub(super) async fn at_origin(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
        op: ObjectOp,
    ) -> Result<Handled, Refusal> {
        if !matches!(op, ObjectOp::Get(_) | ObjectOp::Head(_)) && !can_write(&op) {
            place.expect_disk().map_err(Failure::from)?;
        }
        self.here(conn, body, place, op).await
    }

    /// Copies or transforms a remote object whose owner is away. The owner of the new name does it, and reads from a
    /// stand-in.
    pub(super) async fn copy_without_owner(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        op: ObjectOp,
        owner: &There,
    ) -> Result<Handled, Refusal> {
        if let ObjectOp::Copy { to, name, .. } | ObjectOp::Transform { to, name, .. } = &op
            && let Located::There(there) = self.locate(to, name, Access::PUT).await?
        {
            return self.pass_to(conn, body, &Asked { bucket: to, name, ..*asked }, &there).await;
        }
        self.copy_of_other(conn, asked, op, owner).await
    }

    pub(super) async fn pass_to(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        there: &There,
    ) -> Result<Handled, Refusal> {
        let (request, grant) = (self.request, &self.grant);
        let relay = Relay { request, grant, there, op: asked.kind, host_bucket: None, mode: Mode::Owner };
        Ok(relay.serve_with_failover(conn, body, Payload::Nothing, (asked.name, asked.intent)).await?)
    }
}
