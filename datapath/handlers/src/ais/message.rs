//! Reads the JSON body of a request. The body often names the action, and so the right that the request needs. A large
//! body is read only if the caller has a right for some action of the route.

use weir_ais::{AisError, AisOp, DownloadOp, MessageSize, SortOp};
use weir_auth::Denied;
use weir_conn::Conn;
use weir_shard::http::body::Body;
use weir_types::limits::CONTROL_BODY_BYTES_MAX;
use weir_types::{Access, Bucket, ChecksumKind};

use super::Ais;
use super::errors::Refusal;
use crate::message::{Message, Unread};

impl Ais<'_, '_> {
    /// Reads the body of an action on an object, for which the caller has a permit.
    pub(super) async fn message(&self, conn: &mut Conn, body: &mut Body) -> Result<Message, Refusal> {
        self.receive(conn, body, MessageSize::as_action, || Ok(())).await
    }

    /// Reads the body of a request for the control core.
    pub(super) async fn control_message(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        op: &AisOp,
    ) -> Result<Message, Refusal> {
        self.receive(conn, body, MessageSize::as_action, || self.has_right_for(op)).await
    }

    /// Reads the body of a batch, whose memory `memory` estimates. Its items may be in any bucket.
    pub(super) async fn message_of(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        memory: fn(MessageSize) -> usize,
    ) -> Result<Message, Refusal> {
        self.receive(conn, body, memory, || self.grant.expect_somewhere(Access::GET)).await
    }

    async fn receive(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        memory: fn(MessageSize) -> usize,
        has_right: impl Fn() -> Result<(), Denied>,
    ) -> Result<Message, Refusal> {
        let received = Message::receive(conn, body, &self.grant, CONTROL_BODY_BYTES_MAX, has_right).await;
        let mut message = received.map_err(|unread| match unread {
            Unread::TooLarge(got) => {
                Refusal::Answer(AisError::TooLarge { got, max: CONTROL_BODY_BYTES_MAX as u64 }, true)
            }
            Unread::Denied(why) => AisError::of(why).into(),
            Unread::Failed(failure) => failure.into(),
        })?;
        let is_other = |signed| weir_types::checksum::of(ChecksumKind::Sha256, &message) != signed;
        if self.signed_hash().is_some_and(is_other) {
            return Err(AisError::Bad("the body is not the one that was signed".into()).into());
        }
        message.hold(conn, &self.grant, memory(MessageSize::of(&message)))?;
        Ok(message)
    }

    /// Fails if the caller has the right for no action of the route that may need a large body.
    fn has_right_for(&self, op: &AisOp) -> Result<(), Denied> {
        let (view, grant) = (self.request.shard.view(), &self.grant);
        let within = |bucket: &Bucket, right| grant.require_some(right, &view.behind(bucket)).map(drop);
        let as_admin = || grant.require_cluster(Access::ADMIN).map(drop);
        match op {
            AisOp::BucketGet(query) => {
                query.bucket().map_or_else(as_admin, |bucket| within(&bucket, Access::LIST_OBJECTS))
            }
            AisOp::BucketPost { bucket, .. } => {
                within(bucket, Access::DELETE_OBJECT).or_else(|_| within(bucket, Access::GET))
            }
            AisOp::BucketPut { bucket } => within(bucket, Access::GET),
            AisOp::BucketDelete { bucket, .. } => within(bucket, Access::DELETE_OBJECT),
            AisOp::BucketPatch { bucket } => grant.require(Access::PATCH, bucket).map(drop),
            AisOp::ObjectsPost { bucket } => within(bucket, Access::PROMOTE),
            AisOp::Sort(SortOp::Start) | AisOp::Download(DownloadOp::Start) => {
                grant.expect_somewhere(Access::PUT)
            }
            AisOp::Document { bucket, kind, of } => {
                grant.require(kind.need(*of), &view.behind(bucket)).map(drop)
            }
            AisOp::Cache(weir_ais::CacheOp::Events) => grant.expect_somewhere(Access::GET),
            AisOp::Cache(weir_ais::CacheOp::ActOnPending) => {
                grant.expect_somewhere(Access::PUT).or_else(|_| grant.expect_somewhere(Access::LIST_OBJECTS))
            }
            AisOp::Cache(_) => grant.expect_somewhere(Access::PATCH),
            _ => as_admin(),
        }
    }
}
