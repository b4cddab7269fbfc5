//! Reads the XML bodies of requests, and passes the requests that are not about a single object to the control core.

use weir_auth::Denied;
use weir_cluster::{Node, failover};
use weir_conn::{Conn, ConnError};
use weir_s3::body::BodyPlan;
use weir_s3::conditions::WriteConditions;
use weir_s3::documents::{DeleteRequest, DeleteTarget};
use weir_s3::{BucketOp, S3Code, S3Error, S3Op};
use weir_shard::http::body::Body;
use weir_shard::http::request::Handled;
use weir_shard::object::{cold, remote_write};
use weir_shard::peers::stand_in;
use weir_shard::{ControlOp, Failure, Op};
use weir_types::BucketName;
use weir_types::limits::XML_BYTES_MAX;

use super::S3;
use super::errors::Refusal;
use super::versions::at_origin;
use crate::message::{Message, Unread};

impl S3<'_, '_> {
    /// Carries out a request that is not about a single object. The body is read and verified here; the
    /// control core does the rest.
    pub(super) async fn control(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        op: S3Op,
    ) -> Result<Handled, Refusal> {
        let has_right = || {
            let S3Op::Bucket { bucket: name, op } = &op else { return Ok(()) };
            match self.request.shard.bucket_by_name(name) {
                Some(bucket) => self.grant.require_some(op.need(), &bucket).map(drop),
                None => self.grant.expect_by_name(op.access(), name),
            }
        };
        let mut message = match op.body() {
            Some(plan) => self.receive(conn, body, plan, has_right).await?,
            None => Message::empty(),
        };
        let (only_reads, bytes) = (op.body().is_none(), std::mem::take(&mut message.bytes));
        if self.request.is_audited()
            && op.name() == "DeleteObjects"
            && let Ok(asked) = weir_s3::documents::parse_delete(&bytes)
        {
            let keys: Vec<String> = asked.objects.into_iter().map(|object| object.key).collect();
            self.request.trail.note_detail(serde_json::json!(keys).to_string());
        }
        if let Some((bucket, asked)) = self.versions_to_delete(&op, &bytes).await {
            return self.delete_versions(conn, bucket, asked).await;
        }
        if op.name() == "DeleteObjects" {
            Box::pin(self.wait_for_owners(&op, &bytes)).await?;
        }
        let answered = self.request.control(ControlOp::S3(Box::new(op)), self.grant.clone(), bytes).await;
        let answer =
            answered.ok_or_else(|| S3Error::new(S3Code::SlowDown, "the control core's queue is full"))?;
        if only_reads {
            message.hold_answer(conn, &self.grant, &answer.body)?;
        }
        self.answer(conn, Op::Control, answer).await
    }

    /// Lets a DeleteObjects wait for the failover of its keys, because clients do not retry the errors of single keys.
    /// The control core cannot see the client's connection, so a remote deletion ends here if that is closed.
    async fn wait_for_owners(&self, op: &S3Op, body: &[u8]) -> Result<(), Refusal> {
        let S3Op::Bucket { bucket, op: of_bucket } = op else { return Ok(()) };
        let (shard, view) = (self.request.shard, self.request.shard.view());
        let Some(bucket) = shard.bucket_by_name(bucket) else { return Ok(()) };
        let is_faulty = |node: &Node| !node.holds_replicas() || failover::is_down(&view, node);
        if view.smap.targets.values().any(is_faulty)
            && let Ok(asked) = weir_s3::documents::parse_delete(body)
        {
            let names = || asked.objects.iter().flat_map(|object| &object.name);
            if let Some(name) = names().find(|name| shard.awaits_failover(&view, &bucket, name)) {
                shard.wait_for_failover(&bucket, name).await;
            }
            // The first bypass waits for the end of the owner's lease.
            if let Some(name) = names().find(|name| {
                stand_in::is_needed(&view, &bucket, name.as_str())
                    && self.grant.require_object(of_bucket.need(), &bucket, name.as_str()).is_ok()
            }) {
                remote_write::open_bypass_ahead(shard, &bucket, name).await?;
            }
        }
        match bucket.is_remote() && self.request.is_abandoned() {
            true => Err(Failure::from(ConnError::Closed).into()),
            false => Ok(()),
        }
    }

    /// The bucket and the content of a DeleteObjects, if it names versions that an origin keeps, or has conditions or
    /// headers for it.
    async fn versions_to_delete<'o>(
        &self,
        op: &'o S3Op,
        body: &[u8],
    ) -> Option<(&'o BucketName, DeleteRequest)> {
        let S3Op::Bucket { bucket: name, op: BucketOp::DeleteObjects(_) } = op else { return None };
        let known = self.request.shard.bucket_by_name(name);
        if known.as_ref().is_some_and(|bucket| !bucket.is_remote()) {
            return None;
        }
        let asked = weir_s3::documents::parse_delete(body).ok()?;
        let has_condition = |target: &DeleteTarget| target.conditions != WriteConditions::default();
        let has_headers = self.passed_fields().next().is_some();
        let mut special =
            asked.objects.iter().filter(|it| has_headers || it.version.is_some() || has_condition(it));
        let first = special.find_map(|target| target.name.as_ref().ok())?;
        let bucket = match known {
            Some(bucket) => bucket,
            None => {
                self.grant.expect_by_name(op.access(), name).ok()?;
                cold::find_bucket(self.request.shard, name, first, |bucket| self.payer(bucket, first))
                    .await
                    .ok()??
            }
        };
        let names_one =
            |target: &DeleteTarget| matches!(at_origin(&bucket, target.version.as_deref()), Ok(Some(_)));
        let needs_origin =
            |target| has_headers && bucket.has_s3_origin() || names_one(target) || has_condition(target);
        asked.objects.iter().any(needs_origin).then_some((name, asked))
    }

    /// Reads and verifies the XML document of a request about an object, for which the caller has a permit.
    pub(super) async fn document(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        plan: &BodyPlan,
    ) -> Result<Message, Refusal> {
        self.receive(conn, body, plan, || Ok(())).await
    }

    async fn receive(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        plan: &BodyPlan,
        has_right: impl Fn() -> Result<(), Denied>,
    ) -> Result<Message, Refusal> {
        self.unwrap(body, plan)?;
        let received = Message::receive(conn, body, &self.grant, XML_BYTES_MAX, has_right).await;
        let mut message = received.map_err(|unread| match unread {
            Unread::TooLarge(_) => Refusal::from(S3Error::from(S3Code::MaxMessageLengthExceeded)),
            Unread::Denied(why) => S3Error::of(why).into(),
            Unread::Failed(failure) => failure.into(),
        })?;
        plan.verify_bytes(&message, &body.aws_trailers()?)?;
        // The text, and the names and conditions that the request keeps of it.
        message.hold(conn, &self.grant, 4 * message.len())?;
        Ok(message)
    }
}
