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
        BrowseOp::Jobs { include } => jobs(core, &include, asked).await,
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
    let info = bucket::seen_with(core, (&bucket, prefix), false, false).await?;
    on_mask(asked, Access::LIST_OBJECTS, &bucket, &info, "LIST-OBJECTS")?;
    Ok(bucket)
}

/// A job for a caller who may watch it.
#[derive(Serialize)]
struct Watched<'j> {
    #[serde(flatten)]
    row: JobRow,
    /// The job's first prefix or key, if the caller may list it.
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<&'j str>,
    /// The number of its further prefixes and keys.
    more: u64,
    may_stop: bool,
}

async fn jobs(core: &ControlCore, include: &[String], asked: &Asked<'_>) -> Answer {
    let view = core.view().map_err(error::of)?;
    let has_right = |job: &Job, access| own_jobs::own_or(asked, job.id.as_str(), access).is_ok();
    let visible = view.jobs.iter().map(Arc::as_ref).filter(|job| has_right(job, Access::SHOW_CLUSTER));
    let (included, others) =
        visible.partition(|job| !job.runs() && include.iter().any(|id| id == job.id.as_str()));
    let mut rows = job_rows(core, &view, others).await;
    rows.extend(job_rows(core, &view, included).await);
    let watched = rows.into_iter().map(|(job, row)| {
        let subject = subject(&job.order)
            .filter(|(bucket, first, _)| below(asked, Access::LIST_OBJECTS, bucket, first).is_ok());
        Watched {
            row,
            prefix: subject.map(|(_, first, _)| first),
            more: subject.map_or(0, |(.., more)| more),
            may_stop: job.runs() && has_right(job, Access::ADMIN),
        }
    });
    Ok(super::json(&json!({ "jobs": Vec::from_iter(watched) })))
}

/// The bucket of a job that fetches or removes objects, its first prefix or key, and the number of the others.
fn subject(order: &JobOrder) -> Option<(&Bucket, &str, u64)> {
    let selection = order.selection()?;
    let more = match selection {
        Selection::Prefix(_) => 0,
        Selection::Entries(entries) => entries.count.saturating_sub(1),
        Selection::Names(_) | Selection::Template(_) => return None,
    };
    Some((order.bucket()?, selection.prefixes().next()?, more))
}
