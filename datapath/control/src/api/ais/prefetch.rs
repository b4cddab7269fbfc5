//! Starts jobs that download remote objects: checks the rights, and adds an unknown bucket to the cluster.

use weir_ais::AisError;
use weir_cluster::{JobOrder, PrefetchKind, PrefetchOrder, Selection};
use weir_types::{Access, Bucket, ObjectName};

use super::{Answer, error, jobs, on_mask, on_selection};
use crate::api::Asked;
use crate::core::ControlCore;

/// Starts the job for a client that may read the bucket, and returns its ID.
pub(super) async fn begin(core: &ControlCore, order: PrefetchOrder, asked: &Asked<'_>) -> Answer {
    let order = checked(core, order, asked).await?;
    let started = jobs::start_for(core, JobOrder::Prefetch(Box::new(order)), asked).await?;
    if let Some(run) = super::cache::run_of(core, &asked.grant) {
        run.prefetches.lock().push(String::from_utf8_lossy(&started.body).into_owned());
    }
    Ok(started)
}

/// Checks the rights for a prefetch.
pub(super) async fn checked(
    core: &ControlCore,
    order: PrefetchOrder,
    asked: &Asked<'_>,
) -> Result<PrefetchOrder, AisError> {
    expect_remote(&order.bucket)?;
    jobs::bounded(&order.selection)?;
    let needed = Access::GET | Access::LIST_OBJECTS;
    on_selection(asked, needed, &order.bucket, &order.selection)?;
    let info = core.bucket_with(&order.bucket, order.selection.first_prefix()).await.map_err(error::of)?;
    on_mask(asked, needed, &order.bucket, &info, "PREFETCH")?;
    Ok(PrefetchOrder { bid: info.bid, ..order })
}

/// Starts a job that downloads a whole bucket, for an operator.
pub(super) async fn start(core: &ControlCore, buckets: &[Bucket], asked: &Asked<'_>) -> Answer {
    let [bucket] = buckets else {
        return Err(AisError::Bad("expected exactly one bucket to download".into()));
    };
    expect_remote(bucket)?;
    let order = PrefetchOrder {
        as_what: PrefetchKind::Objects,
        bid: core.bucket(bucket, false).await.map_err(error::of)?.bid,
        bucket: bucket.clone(),
        selection: Selection::Prefix(String::new()),
        flat: false,
        latest: false,
        workers: 0,
    };
    jobs::start(core, JobOrder::Prefetch(Box::new(order)), asked).await
}

/// Starts the download of one large object.
pub(super) async fn blob(
    core: &ControlCore,
    bucket: Bucket,
    name: &ObjectName,
    latest: bool,
    asked: &Asked<'_>,
) -> Answer {
    let order = PrefetchOrder {
        as_what: PrefetchKind::Blob,
        bucket,
        bid: 0,
        selection: Selection::Names(vec![name.to_string()]),
        flat: false,
        latest,
        workers: 0,
    };
    begin(core, order, asked).await
}

fn expect_remote(bucket: &Bucket) -> Result<(), AisError> {
    match bucket.is_remote() {
        true => Ok(()),
        false => Err(AisError::NotRemote { action: "prefetch-listrange", bucket: bucket.clone() }),
    }
}
