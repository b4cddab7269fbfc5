//! Answers the questions of [`BrowseOp`], which the console asks.

mod entries;
mod rights;
mod usage;

use std::sync::Arc;

use serde::Serialize;
use serde_json::json;
use weir_ais::live::JobRow;
use weir_ais::{AisError, BrowseOp};
use weir_cluster::{Job, JobOrder, Selection};
use weir_types::{Access, Bucket};

use super::{Answer, behind, below, bucket, error, on_mask, own_jobs};
use crate::api::Asked;
use crate::core::ControlCore;
use crate::page::job_rows;

pub(crate) use usage::PrefixCounts;

/// Answers one question.
pub(super) async fn answer(core: &Arc<ControlCore>, op: BrowseOp, asked: &Asked<'_>) -> Answer {
    match op {
        BrowseOp::Caller => rights::caller(core, &asked.grant),
        BrowseOp::Rights(bucket, names) => rights::of_names(core, &bucket, &names, &asked.grant),
        BrowseOp::Entries(query) => {
            let bucket = listable(core, query.bucket.clone(), &query.prefix, asked).await?;
            entries::page(core, bucket, query, asked.head.refuses_caches()).await
        }
        BrowseOp::Usage { bucket, prefix, asks_origin } => {
            let bucket = listable(core, bucket, &prefix, asked).await?;
            usage::of_prefix(core, bucket, prefix, asks_origin).await
        }
        BrowseOp::Jobs => jobs(core, asked).await,
    }
}

/// The bucket that has the objects of `named`. Fails unless the caller may list the names with this prefix.
async fn listable(
    core: &ControlCore,
    named: Bucket,
    prefix: &str,
    asked: &Asked<'_>,
) -> Result<Bucket, AisError> {
    let bucket = behind(core, named)?;
    below(asked, Access::LIST_OBJECTS, &bucket, prefix)?;
    let info = bucket::seen(core, &bucket, false, false).await?;
    on_mask(asked, Access::LIST_OBJECTS, &bucket, &info, "LIST-OBJECTS")?;
    Ok(bucket)
}

/// A job for a caller who may watch it.
#[derive(Serialize)]
struct Watched<'j> {
    #[serde(flatten)]
    row: JobRow,
    /// The prefix of the job's objects, if the caller may list them.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<&'j str>,
    may_stop: bool,
}

async fn jobs(core: &ControlCore, asked: &Asked<'_>) -> Answer {
    let view = core.view().map_err(error::of)?;
    let has_right = |job: &Job, access| own_jobs::own_or(asked, job.id.as_str(), access).is_ok();
    let visible =
        Vec::from_iter(view.jobs.iter().map(Arc::as_ref).filter(|job| has_right(job, Access::SHOW_CLUSTER)));
    let rows = job_rows(core, &view, visible).await;
    let may_list =
        |(bucket, prefix): &(&Bucket, &str)| below(asked, Access::LIST_OBJECTS, bucket, prefix).is_ok();
    let watched = rows.into_iter().map(|(job, row)| Watched {
        row,
        prefix: prefix_of(&job.order).filter(may_list).map(|(_, prefix)| prefix),
        may_stop: job.runs() && has_right(job, Access::ADMIN),
    });
    Ok(super::json(&json!({ "jobs": Vec::from_iter(watched) })))
}

/// The bucket and the prefix of a job that fetches or removes all objects with a prefix.
fn prefix_of(order: &JobOrder) -> Option<(&Bucket, &str)> {
    let (bucket, selection) = match order {
        JobOrder::Prefetch(order) => (&order.bucket, &order.selection),
        JobOrder::RemoveObjects { bucket, selection, .. }
        | JobOrder::DeleteAtOrigin { bucket, selection, .. } => (bucket, selection),
        _ => return None,
    };
    match selection {
        Selection::Prefix(prefix) => Some((bucket, prefix)),
        Selection::Names(_) | Selection::Template(_) => None,
    }
}
