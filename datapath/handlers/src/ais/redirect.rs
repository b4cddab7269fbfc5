//! Answers requests for a name that another node owns.
//!
//! A gateway redirects the client to the owner. A target relays the request if it was redirected here,
//! because the two nodes then have different maps. It also relays reads while objects move between targets.
//! All other requests are answered as an AIS target answers them.

use weir_ais::{AisError, Cname, Marker, Query, Redirect, admit_direct};
use weir_auth::{Denied, Grant, RelayedRequest};
use weir_conn::Conn;
use weir_disks::committer::now_ns;
use weir_http::{BodyLength, Method, ResponseHead};
use weir_shard::http::body::Body;
use weir_shard::http::request::{Handled, Request};
use weir_shard::object::place::{PlaceError, There};
use weir_shard::peers::Intent;
use weir_shard::relay::{Mode, Payload, Relay};
use weir_shard::{Failure, Op, Side};
use weir_types::{Bucket, ObjectName};

use super::Ais;
use super::errors::Refusal;

/// A request about one object.
pub(super) struct Asked<'a> {
    pub(super) bucket: &'a Bucket,
    pub(super) name: &'a ObjectName,
    /// The query parameters that a gateway added, if it redirected the request.
    pub(super) marker: Option<&'a Marker>,
    /// The operation that it is counted as.
    pub(super) kind: Op,
    pub(super) intent: Intent,
}

/// The rights of a request that a gateway of this cluster has redirected and vouches for. Clients do not send
/// their credential again when they follow a redirect.
pub(super) fn vouched(request: &Request<'_>) -> Option<Result<Grant, Denied>> {
    let vouching = request.shard.shared.vouching.as_ref()?;
    if request.side != Side::Public || !request.head.query.contains("utm=") {
        return None;
    }
    let marker = Query::parse(request.head.query).ok()?.marker()?;
    let taken = vouching.take_redirected(&request.head, marker.index, now_ns() / 1_000_000)?;
    Some(request.unless_clock_is_wrong(taken).and_then(|grant| {
        request.note_caller(&grant);
        let has_rate = request.shard.has_rate_limit(&grant);
        if has_rate && super::replays::is_replay(&marker) {
            request.pace(&grant)?;
        }
        Ok(request.under_policies(grant))
    }))
}

impl Ais<'_, '_> {
    /// Refuses a write to a node that is only a target, unless it came through a gateway or a proxy, or from a mount.
    pub(super) fn admit_as_target(&self, asked: &Asked<'_>) -> Result<(), Refusal> {
        let shard = self.request.shard;
        if self.request.side == Side::Peers
            || shard.front(&shard.shared.view.load()).is_some()
            || self.request.is_of_mount()
            || self.request.source().is_forwarded
        {
            return Ok(());
        }
        let auth = !shard.gate.anonymous_allowed();
        Ok(admit_direct(self.request.head.method, asked.marker, auth, &self.node())?)
    }

    /// Waits until this node's view of the cluster is as new as that of the node that relayed or redirected
    /// the request.
    pub(super) async fn caught_up(&self, asked: &Asked<'_>) -> Result<(), Refusal> {
        self.request.caught_up().await?;
        match asked.marker {
            Some(marker) if !self.request.shard.reach(marker.index).await => Err(Failure::Behind.into()),
            _ => Ok(()),
        }
    }

    /// Whether the client may be sent to another node. It is redirected once at most, and never if it asks for a relay
    /// or is behind a proxy. The policy of a session may not fit into a URL.
    pub(super) fn may_redirect(&self, asked: &Asked<'_>) -> bool {
        asked.marker.is_none()
            && self.grant.session_policy().is_none()
            && self.request.head.header(weir_types::RELAY_HEADER).is_none()
            && !self.request.source().is_forwarded
    }

    /// Answers a request for an object that another node owns.
    pub(super) async fn elsewhere(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        asked: &Asked<'_>,
        there: &There,
    ) -> Result<Handled, Refusal> {
        let method = self.request.head.method;
        if self.request.side == Side::Peers {
            // One of the two nodes does not have the current map. Relaying again could go round in circles.
            return Err(Failure::Place(PlaceError::Elsewhere(Box::new(there.clone()))).into());
        }
        let moving = there.view.moving.is_some() && matches!(method, Method::Get | Method::Head);
        if !self.may_redirect(asked) || moving && there.view.me.gateway.is_none() {
            // The gateway or the client used another map than this target, or the client reaches only this node.
            let relay = Relay {
                request: self.request,
                grant: &self.grant,
                there,
                op: asked.kind,
                host_bucket: None,
                mode: Mode::Owner,
            };
            return Ok(relay
                .serve_with_failover(conn, body, Payload::Plain, (asked.name, asked.intent))
                .await?);
        }
        match self.request.shard.front(&there.view) {
            Some(gateway) => {
                self.redirect(conn, asked.kind, there, gateway.as_str(), Redirect::status(method)).await
            }
            None if matches!(method, Method::Get | Method::Head) => {
                let object = Cname::new(asked.bucket, asked.name);
                Err(AisError::ObjectNotFound { node: self.node(), object }.into())
            }
            None => Err(AisError::NotRedirected { node: self.node(), method: method.as_str() }.into()),
        }
    }

    /// Has the owner of the destination make a copy. A peer's request is not relayed again.
    pub(super) async fn relay_copy(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        there: Box<There>,
    ) -> Result<Handled, Refusal> {
        if self.request.side == Side::Peers {
            return Err(Failure::Place(PlaceError::Elsewhere(there)).into());
        }
        let (request, grant, there) = (self.request, &self.grant, &*there);
        let relay = Relay { request, grant, there, op: Op::Copy, host_bucket: None, mode: Mode::Owner };
        Ok(relay.serve(conn, body, Payload::Nothing).await?)
    }

    /// Redirects the client to another target. The client sends the body to that target, too.
    pub(super) async fn redirect(
        &self,
        conn: &Conn,
        kind: Op,
        there: &There,
        gateway: &str,
        status: u16,
    ) -> Result<Handled, Refusal> {
        let (shard, head) = (self.request.shard, &self.request.head);
        let Some(node) = there.node().filter(|node| node.is_here()) else {
            let host = there.node().map_or("its host", |node| node.host());
            let what = format!(
                "the target that owns this object, t[{}], is offline: start it on {host}, or see `weir show cluster`",
                there.owner
            );
            return Err(AisError::Unavailable { what, retry_s: 1 }.into());
        };
        let now_ns = now_ns();
        let (path, query) = (head.path, head.query);
        let redirect =
            Redirect { target: &node.public, path, query, gateway, now_ns, index: there.view.index };
        let left = {
            let mut out = shard.scratch.borrow_mut();
            out.clear();
            let mut answer = ResponseHead::new(&mut out, status);
            // This fails only for an invalid date or URL, and both are made here.
            let _ = shard.with_date(|date| answer.date(date).map(drop));
            let _ = match self.voucher(&redirect, &there.owner.to_string()) {
                None => answer.header_display("Location", redirect).map(drop),
                Some(voucher) => {
                    answer.header_display("Location", format_args!("{redirect}&{voucher}")).map(drop)
                }
            };
            answer.finish(BodyLength::Length(0), self.request.keep);
            let sent = conn.send_now(&out, &[], false)?;
            (sent < out.len()).then(|| conn.left(&out, &[], sent))
        };
        if let Some(left) = left {
            let len = left.len();
            conn.send(left, 0..len).await.map(drop)?;
        }
        Ok(Handled { op: kind, status, broken: false })
    }

    /// Proves to the target that this gateway has admitted the client. `None` if the gate admits everybody.
    fn voucher(&self, redirect: &Redirect<'_>, to: &str) -> Option<String> {
        let shared = &self.request.shard.shared;
        if self.request.shard.gate.anonymous_allowed() {
            return None;
        }
        let target = redirect.target_at_owner();
        let passed = RelayedRequest {
            to,
            method: self.request.head.method.as_str(),
            target: &target,
            index: redirect.index,
            at_ms: redirect.now_ns / 1_000_000,
        };
        Some(shared.vouching.as_ref()?.voucher(&self.grant, &passed))
    }
}
