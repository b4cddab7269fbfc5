//! Connects the shards to the control core, by implementing their `ControlPort` trait.

use futures_channel::oneshot;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use weir_agreement::ControlError;
use weir_cluster::NodeId;
use weir_control::{ControlHandle, ControlRequest, ControlResponse};
use weir_shard::{ControlCall, ControlOp, ControlPort, ControlReply};
use weir_types::{Absent, Bucket, BucketName, Class, Classified, Error, Reason};

/// Passes requests of shards to the control core.
pub(crate) struct Port(pub(crate) ControlHandle);

impl ControlPort for Port {
    fn submit(&self, call: ControlCall) -> Option<BoxFuture<'static, Option<ControlReply>>> {
        let (reply, answer) = oneshot::channel::<ControlResponse>();
        let request = ControlRequest {
            op: match call.op {
                ControlOp::Ais(op) => weir_control::ControlOp::Ais(op),
                ControlOp::S3(op) => weir_control::ControlOp::S3(op),
            },
            head: call.head,
            body: call.body.into(),
            grant: call.grant,
            peer: call.peer,
            request_id: call.request_id,
            reply,
        };
        self.0.try_submit(request).ok()?;
        let turn = |r: ControlResponse| ControlReply {
            status: r.status,
            headers: r.headers,
            body: r.body,
            costs: *r.costs,
            error: r.error,
        };
        Some(answer.map(move |answer| answer.ok().map(turn)).boxed())
    }

    fn adopt_bucket(&self, bucket: Bucket) -> BoxFuture<'static, Result<bool, Error>> {
        let control = self.0.clone();
        async move { unless_absent(control.add_remote_bucket(bucket).await.map(|_| true)) }.boxed()
    }

    fn report_bypassed(&self, owner: NodeId, digests: Vec<u64>) -> BoxFuture<'static, Result<bool, Error>> {
        let control = self.0.clone();
        async move { Ok(control.report_bypassed(owner, digests).await?) }.boxed()
    }

    fn propose_bypass(
        &self,
        change: weir_cluster::failover::BypassChange,
    ) -> BoxFuture<'static, Result<u64, Error>> {
        let applied = self.0.propose(weir_agreement::Command::Bypass(Box::new(change)));
        async move { Ok(applied.await?.index) }.boxed()
    }

    fn find_bucket(&self, name: BucketName) -> BoxFuture<'static, Result<Option<Bucket>, Error>> {
        let control = self.0.clone();
        async move {
            unless_absent(control.bucket_by_name(name).await.map(|found| found.map(|(bucket, _)| bucket)))
        }
        .boxed()
    }
}

/// The result of a lookup, or the default if the bucket does not exist. Other errors leave open whether it exists.
fn unless_absent<T: Default>(found: Result<T, ControlError>) -> Result<T, Error> {
    found.or_else(|error| match error.class() {
        Class::Absent(Absent::Bucket(_)) | Class::Refused(Reason::Unsupported) => Ok(T::default()),
        // The request for an object is no operation on the bucket, and only has to wait for its removal.
        Class::Conflict => Err(Error::unavailable(error)),
        _ => Err(error.into()),
    })
}
