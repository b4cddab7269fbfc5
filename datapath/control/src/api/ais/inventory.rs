//! Creates, shows and destroys the inventories of remote buckets.

use std::collections::{BTreeMap, HashMap};

use weir_agreement::{ControlError, Refused, runtime};
use weir_ais::{AisError, BucketQuery, INVENTORY_HEADER, INVENTORY_NAME_HEADER, InventoryInfo, InventoryMsg};
use weir_cluster::{JobId, JobOrder};
use weir_jobs::{Description, keeper};
use weir_types::{Access, Bucket};

use super::{Answer, below, error, jobs, json, on_bucket, on_cluster};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

impl Asked<'_> {
    /// The name of the inventory that the headers of a listing ask for. It is empty if any will do.
    pub(in crate::api) fn inventory(&self) -> Option<&str> {
        let wants_any =
            self.head.header(INVENTORY_HEADER).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        self.head.header(INVENTORY_NAME_HEADER).or(wants_any.then_some(""))
    }
}

/// `create-inventory`: starts the job. It takes an administrator, as in AIS, because the inventory fills a target's
/// state directory and replaces that of other users.
pub(super) async fn create(
    core: &ControlCore,
    bucket: Bucket,
    msg: InventoryMsg,
    asked: &Asked<'_>,
) -> Answer {
    on_cluster(asked, Access::ADMIN)?;
    on_bucket(asked, Access::LIST_OBJECTS, &bucket)?;
    let bid = core.bucket_with(&bucket, &msg.prefix).await.map_err(error::of)?.bid;
    let view = core.view().map_err(error::of)?;
    let creates =
        |order: &JobOrder| matches!(order, JobOrder::CreateInventory { bid: other, .. } if *other == bid);
    if let Some(job) = view.jobs.iter().find(|job| job.runs() && creates(&job.order)) {
        return Err(AisError::Bad(format!(
            "job {} creates an inventory of {bucket}: wait, or stop it",
            job.id
        )));
    }
    if !msg.force
        && let Some(Description { name, .. }) = core.inventories(Some(bid)).await.map_err(error::of)?.pop()
    {
        return Err(AisError::Bad(format!(
            "inventory {name:?} of {bucket} already exists: destroy it, or use force"
        )));
    }
    core.destroy_inventory(bid).await.map_err(error::of)?;
    let no_target = || error::of(ControlError::from(Refused::Invalid("no target is in service".into())));
    let target = keeper(&view, &bucket).ok_or_else(no_target)?.id.clone();
    let id = JobId::new(format!("inv-{}", JobId::generate(runtime::random())))?;
    let name = if msg.name.is_empty() { id.to_string() } else { msg.name };
    let order = JobOrder::CreateInventory { bucket, bid, name, prefix: msg.prefix, target };
    jobs::start_as(core, id.clone(), order, asked).await?;
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id.to_string()))
}

/// `show-inventory`: describes the inventory of one bucket, or of all buckets that match the query. A caller sees only
/// inventories whose names it may list.
pub(super) async fn show(core: &ControlCore, query: &BucketQuery, name: &str, asked: &Asked<'_>) -> Answer {
    let only = match query.bucket() {
        Some(bucket) => {
            let _permit = asked.grant.require_some(Access::LIST_OBJECTS, &bucket).map_err(AisError::of)?;
            Some(core.bucket(&bucket, false).await.map_err(error::of)?.bid)
        }
        None => on_cluster(asked, Access::LIST_BUCKETS).map(|()| None)?,
    };
    let found = core.inventories(only).await.map_err(error::of)?;
    let view = core.view().map_err(error::of)?;
    let admitted = view.bmd.iter().filter(|(bucket, _)| only.is_some() || query.scope.admits(bucket));
    let buckets: HashMap<u64, &Bucket> = admitted.map(|(bucket, info)| (info.bid, bucket)).collect();
    let shown = found.into_iter().filter(|one| name.is_empty() || one.name == name).filter_map(|one| {
        let bucket = buckets.get(&one.bid)?;
        below(asked, Access::LIST_OBJECTS, bucket, &one.prefix).ok()?;
        Some(info(bucket, one))
    });
    Ok(json(&shown.map(|info| (info.obj_name.clone(), info)).collect::<BTreeMap<_, _>>()))
}

fn info(bucket: &Bucket, one: Description) -> InventoryInfo {
    let Bucket { provider, namespace, name } = bucket;
    InventoryInfo {
        bucket: bucket.to_string(),
        obj_name: format!("{}/@{}#{}/{name}/{}", provider.as_str(), namespace.uuid, namespace.name, one.name),
        name: one.name,
        size: one.bytes,
        prefix: one.prefix,
        started: one.started_ns,
        finished: one.finished_ns,
        ntotal: one.names,
        smap_ver: one.map_version,
        chunks: one.pages,
        nat: 1,
    }
}

/// `destroy-inventory`. It is no error if the bucket has no inventory of this name; an empty name matches any.
pub(super) async fn destroy(core: &ControlCore, bucket: &Bucket, name: &str, asked: &Asked<'_>) -> Answer {
    on_cluster(asked, Access::ADMIN)?;
    on_bucket(asked, Access::PATCH, bucket)?;
    let bid = core.bucket(bucket, false).await.map_err(error::of)?.bid;
    let is_meant = name.is_empty()
        || core.inventories(Some(bid)).await.map_err(error::of)?.iter().any(|one| one.name == name);
    if is_meant {
        core.destroy_inventory(bid).await.map_err(error::of)?;
    }
    Ok(ControlResponse::new(200))
}
