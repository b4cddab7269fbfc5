//! Passes a job's copy or transformation of one object to a shard. Each call returns the size of the object, or `None`
//! if there is no such object.

use futures_channel::oneshot;
use weir_shard::{CopyTask, Inbound, TransformTask, Transforming};
use weir_work::{BackendError, CopyCall, TransformCall};

use super::NodeBackend;
use crate::failures::outcome;

pub(super) async fn copy(node: &NodeBackend, call: &CopyCall) -> Result<Option<u64>, BackendError> {
    let (done, copied) = oneshot::channel();
    let task = CopyTask {
        from: call.from.clone(),
        name: call.name.clone(),
        to: call.to.clone(),
        as_name: call.as_name.clone(),
        if_absent: call.if_absent,
        done,
    };
    node.give(Inbound::Copy(task))?;
    outcome(copied.await)
}

pub(super) async fn transform(node: &NodeBackend, call: &TransformCall) -> Result<Option<u64>, BackendError> {
    let (done, transformed) = oneshot::channel();
    let how = Transforming { pipeline: call.pipeline.clone(), job: call.job.clone() };
    let (from, name, to) = (call.from.clone(), call.name.clone(), call.to.clone());
    node.give(Inbound::Transform(TransformTask { from, name, to, how, done }))?;
    outcome(transformed.await)
}
