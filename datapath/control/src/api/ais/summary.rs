//! Counts and sizes of buckets. A summary is a job: the first request starts it and gets its ID, and later
//! requests fetch the result. Each target counts its own objects.

use std::sync::Arc;

use weir_agreement::ControlError;
use weir_ais::headers::names;
use weir_ais::{AisError, BucketQuery, BucketSummary, HeadSummary, SummaryMsg};
use weir_store::ListQuery;
use weir_types::{Access, Bucket};
use weir_work::percent;

use super::{Answer, below, bucket, error, header_json, json, on_cluster};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;
use crate::sessions::{Jobs, Outcome};

/// Number of entries on one page of an origin's listing.
const REMOTE_PAGE: usize = 1000;

/// `summary-bck`: summarizes one bucket, or all that match the filter.
pub(super) async fn answer(
    core: &Arc<ControlCore>,
    query: &BucketQuery,
    msg: SummaryMsg,
    asked: &Asked<'_>,
) -> Answer {
    match query.bucket() {
        Some(bucket) => below(asked, Access::LIST_OBJECTS, &bucket, &msg.prefix)?,
        None => on_cluster(asked, Access::LIST_BUCKETS)?,
    }
    if !msg.uuid.is_empty() {
        return match outcome(&core.sessions.summaries, "summary-bck", &msg.uuid)? {
            None => Ok(ControlResponse::new(202)),
            Some(summaries) => Ok(json(&summaries)),
        };
    }
    let buckets = match query.bucket() {
        Some(bucket) => {
            bucket::seen_with(core, (&bucket, &msg.prefix), false, msg.present).await?;
            vec![bucket]
        }
        None => {
            let view = core.view().map_err(error::of)?;
            let admitted =
                view.bmd.iter().map(|(b, _)| b).filter(|b| query.scope.admits(b) && !b.is_internal());
            admitted.filter(|b| asked.grant.require(Access::LIST_OBJECTS, b).is_ok()).cloned().collect()
        }
    };
    let id = start(core, buckets, msg.prefix, !msg.cached);
    Ok(ControlResponse::new(202).body("text/plain; charset=utf-8", id))
}

/// HEAD of a bucket that also returns its summary.
pub(super) async fn head(
    core: &Arc<ControlCore>,
    bucket: &Bucket,
    query: HeadSummary,
    asked: &Asked<'_>,
) -> Answer {
    below(asked, Access::LIST_OBJECTS, bucket, &query.prefix)?;
    let info = bucket::seen_with(core, (bucket, &query.prefix), false, false).await?;
    let (status, id, summary) = match query.uuid {
        None => (202, start(core, vec![bucket.clone()], query.prefix, query.remote), None),
        Some(id) => match outcome(&core.sessions.summaries, "summary-bck", &id)? {
            None => (202, id, None),
            Some(summaries) => (200, id, summaries.into_iter().next()),
        },
    };
    let mut response =
        bucket::with_props(ControlResponse::new(status), bucket, &info).with(names::JOB_ID, id);
    if let Some(summary) = summary {
        response = response.with(names::BUCKET_SUMMARY, header_json(&summary));
    }
    Ok(response)
}

/// The result of a summary; `None` while the count is in progress.
pub(super) fn outcome<T: Clone + Send + 'static>(
    all: &Jobs<T>,
    kind: &str,
    id: &str,
) -> Result<Option<T>, AisError> {
    match all.get(id) {
        None => {
            Err(AisError::JobNotFound(format!("\"{kind}[{}]\"", id.chars().take(64).collect::<String>())))
        }
        Some(Outcome::Running) => Ok(None),
        Some(Outcome::Done(summaries)) => Ok(Some(summaries)),
        Some(Outcome::Failed(failed)) => Err(error::of(failed)),
    }
}

/// Starts a summary, and returns the job's ID.
fn start(core: &Arc<ControlCore>, buckets: Vec<Bucket>, prefix: String, remote: bool) -> String {
    let own = core.clone();
    core.sessions.summaries.start(async move { count_all(&own, &buckets, &prefix, remote).await })
}

async fn count_all(
    core: &ControlCore,
    buckets: &[Bucket],
    prefix: &str,
    remote: bool,
) -> Result<Vec<BucketSummary>, ControlError> {
    let mountpaths = core.all_mountpaths().await?;
    let disks = mountpaths.iter().map(|m| m.total()).sum();
    let mut summaries = Vec::new();
    for bucket in buckets {
        let mut summary = count(core, bucket, prefix, remote).await?;
        summary.total.disks = disks;
        summary.used_pct = percent(summary.total.on_disk, disks);
        summaries.push(summary);
    }
    Ok(summaries)
}

/// Counts the cluster's objects in a bucket and, if requested, those that only its origin has.
async fn count(
    core: &ControlCore,
    bucket: &Bucket,
    prefix: &str,
    remote: bool,
) -> Result<BucketSummary, ControlError> {
    let is_present = core.view()?.bmd.get(bucket).is_some();
    let mut summary = BucketSummary { bucket: bucket.into(), is_present, ..BucketSummary::default() };
    let held = core.count_with_pending(bucket, prefix).await?;
    (summary.objects.present, summary.total.present) = (held.objects, held.bytes);
    summary.total.on_disk = held.on_disk;
    if bucket.is_remote() {
        // Partial objects count as objects of the origin, but their blocks take space. The name of a block begins
        // with that of its object.
        summary.total.on_disk += core.count(&bucket.blocks(), prefix).await?.on_disk;
    }
    (summary.sizes.min, summary.sizes.max) = (held.min, held.max);
    if remote && bucket.is_listed_by_origin(prefix) {
        summary = count_remote(core, bucket, prefix, summary).await?;
    }
    let objects = summary.objects.present + summary.objects.remote;
    summary.sizes.avg = (summary.total.present + summary.total.remote) / objects.max(1);
    if objects == 0 {
        summary.sizes.min = 0;
    }
    Ok(summary)
}

/// Adds the objects that only the origin has.
async fn count_remote(
    core: &ControlCore,
    bucket: &Bucket,
    prefix: &str,
    mut summary: BucketSummary,
) -> Result<BucketSummary, ControlError> {
    let list = ListQuery { prefix: prefix.to_owned(), limit: REMOTE_PAGE, ..ListQuery::default() };
    let mut query = core.remote_query(bucket, list)?;
    let (mut objects, mut bytes) = (0u64, 0u64);
    loop {
        let page = core.job_page(bucket, &query).await?;
        for entry in &page.entries {
            objects += 1;
            bytes += entry.size;
            summary.sizes.min = summary.sizes.min.min(entry.size);
            summary.sizes.max = summary.sizes.max.max(entry.size);
        }
        if !query.advance(&page) {
            break;
        }
    }
    summary.objects.remote = objects.saturating_sub(summary.objects.present);
    summary.total.remote = bytes.saturating_sub(summary.total.present);
    Ok(summary)
}
