//! Has a shard download objects for a job.

use futures_channel::oneshot;
use weir_types::{Bucket, Fetched, ObjectName};
use weir_work::{BackendError, FetchReport};

use super::{FetchTask, Inbound, NodeBackend};
use crate::failures::{no_room, of_shard};

pub(super) async fn many(
    backend: &NodeBackend,
    bucket: &Bucket,
    names: Vec<ObjectName>,
) -> Result<FetchReport, BackendError> {
    let (done, fetched) = oneshot::channel();
    backend.give(Inbound::Fetch(FetchTask { bucket: bucket.clone(), names, done }))?;
    let (results, width) = fetched.await.map_err(|_| no_room())?;
    Ok(FetchReport { results: results.into_iter().map(|result| result.map_err(of_shard)).collect(), width })
}

pub(super) async fn one(
    backend: &NodeBackend,
    bucket: &Bucket,
    name: &ObjectName,
) -> Result<Option<u64>, BackendError> {
    match many(backend, bucket, vec![name.clone()]).await?.results.pop().ok_or_else(no_room)?? {
        Fetched::Downloaded(bytes) => Ok(Some(bytes)),
        Fetched::Cached | Fetched::Missing => Ok(None),
    }
}
