//! Starts one job that deletes, evicts or prefetches several objects and folders (decision 111).

use weir_ais::{AisError, SelectionAction, SelectionMsg};
use weir_auth::{Denied, Grant};
use weir_cluster::{Entries, JobOrder, PrefetchKind, PrefetchOrder, Selection, hrw};
use weir_types::{Access, Bucket};

use super::job_permissions::READ;
use super::{Answer, error, jobs, on_mask, own_jobs};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// Fails with the first entry for which the grant may deny any key. A single key needs no permission to list.
pub(super) fn authorize<'e>(
    grant: &Grant,
    access: Access,
    bucket: &Bucket,
    entries: &'e Entries,
) -> Result<(), (&'e String, Denied)> {
    for prefix in &entries.prefixes {
        let _permit = grant.require_below(access, bucket, prefix).map_err(|denied| (prefix, denied))?;
    }
    let access = Access(access.0 & !Access::LIST_OBJECTS.0);
    for name in &entries.names {
        let _permit = grant.require_object(access, bucket, name).map_err(|denied| (name, denied))?;
    }
    Ok(())
}

/// Returns the job's ID. The ID follows from the request, so a retry at any node finds the same job.
pub(super) async fn begin(
    core: &ControlCore,
    bucket: Bucket,
    msg: SelectionMsg,
    asked: &Asked<'_>,
) -> Answer {
    let (access, verb) = match msg.action {
        SelectionAction::Delete | SelectionAction::Evict => (Access::DELETE_OBJECT, "DELETE-OBJECT"),
        SelectionAction::Prefetch => (READ, "PREFETCH"),
    };
    authorize(&asked.grant, access, &bucket, &msg.entries).map_err(|(entry, denied)| match denied {
        Denied::Missing => AisError::of(denied),
        _ => AisError::Forbidden(format!("the selection was refused because of {entry:?}: {denied}")),
    })?;
    let first = msg.entries.prefixes.iter().chain(&msg.entries.names).next();
    let info = core.bucket_with(&bucket, first.map_or("", String::as_str)).await.map_err(error::of)?;
    on_mask(asked, access, &bucket, &info, verb)?;
    let digest = hrw::digest(&weir_ais::json(&(bucket.to_string(), &msg)));
    // An ID has room for 14 digits beside those of its owner.
    let id = own_jobs::owned_id(&format!("s{:014x}", digest >> 8), asked)?;
    let view = core.view().map_err(error::of)?;
    if view.jobs.get(id.as_str()).is_none() {
        let selection = Selection::Entries(msg.entries);
        jobs::start_as(core, id.clone(), order(msg.action, bucket, info.bid, selection), asked).await?;
    }
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id.to_string()))
}

fn order(action: SelectionAction, bucket: Bucket, bid: u64, selection: Selection) -> JobOrder {
    match action {
        SelectionAction::Delete if bucket.is_remote() => JobOrder::DeleteAtOrigin { bucket, bid, selection },
        SelectionAction::Delete | SelectionAction::Evict => {
            JobOrder::RemoveObjects { bucket, bid, selection }
        }
        SelectionAction::Prefetch => JobOrder::Prefetch(Box::new(PrefetchOrder {
            as_what: PrefetchKind::Objects,
            bucket,
            bid,
            selection,
            flat: false,
            latest: false,
            workers: 0,
        })),
    }
}
