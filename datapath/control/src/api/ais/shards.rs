//! The indexes of shards: starts the job that builds them, and counts the shards that have one.

use std::sync::Arc;

use weir_agreement::ControlError;
use weir_ais::{AisError, BucketQuery, ShardSummary, SummaryMsg};
use weir_archive::{Format, PieceOf};
use weir_cluster::JobOrder;
use weir_store::ListQuery;
use weir_types::{Access, Bucket};
use weir_work::{LocalPage, ReadCall, ReadWhat};

use super::{Answer, below, error, jobs, json, on_mask, summary};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// Shards whose owners are asked at a time.
const PAGE: usize = 256;

/// `index-shard`: starts the job, and returns its ID.
pub(super) async fn index(core: &ControlCore, bucket: Bucket, prefix: String, asked: &Asked<'_>) -> Answer {
    let bid = readable(core, &bucket, &prefix, asked).await?;
    jobs::start_for(core, JobOrder::IndexShards { bucket, bid, prefix }, asked).await
}

/// `summary-shard`: starts a count, or returns its result.
pub(super) async fn summarize(
    core: &Arc<ControlCore>,
    query: &BucketQuery,
    msg: SummaryMsg,
    asked: &Asked<'_>,
) -> Answer {
    let bucket =
        query.bucket().ok_or_else(|| AisError::Bad("summary-shard: expected a bucket name".into()))?;
    readable(core, &bucket, &msg.prefix, asked).await?;
    if msg.uuid.is_empty() {
        let id = core.sessions.shards.start(count(core.clone(), bucket, msg.prefix));
        return Ok(ControlResponse::new(202).body("text/plain; charset=utf-8", id));
    }
    let counted = summary::outcome(&core.sessions.shards, "summary-shard", &msg.uuid)?;
    Ok(counted.map_or_else(|| ControlResponse::new(202), |counted| json(&counted)))
}

/// Checks that the client may read the shards. Returns the ID of their bucket.
async fn readable(
    core: &ControlCore,
    bucket: &Bucket,
    prefix: &str,
    asked: &Asked<'_>,
) -> Result<u64, AisError> {
    let needed = Access::GET | Access::LIST_OBJECTS;
    below(asked, needed, bucket, prefix)?;
    let info = core.bucket_with(bucket, prefix).await.map_err(error::of)?;
    on_mask(asked, needed, bucket, &info, "GET")?;
    Ok(info.bid)
}

async fn count(core: Arc<ControlCore>, bucket: Bucket, prefix: String) -> Result<ShardSummary, ControlError> {
    let (bucket, mut sum) = (Arc::new(bucket), ShardSummary::default());
    let mut query = ListQuery { prefix, limit: PAGE, ..ListQuery::default() };
    loop {
        let (mut tars, next) = LocalPage::read(core.list_with_pending(&bucket, &query).await?)?;
        tars.retain(|(name, tar)| Format::of_name(name.as_str()) == Some(Format::Tar) && tar.is_complete());
        // Only a file has an index.
        tars.extract_if(.., |(_, tar)| tar.partial().is_some()).for_each(|(_, tar)| sum.add(tar.size, None));
        let pieces = tars.iter().map(|(name, _)| PieceOf::object(bucket.clone(), name.clone())).collect();
        let answers = core.backend.contents()?.read(ReadCall { pieces, what: ReadWhat::Indexed }).await?;
        for ((_, tar), answer) in tars.iter().zip(answers) {
            match answer {
                Ok(files) => sum.add(tar.size, files.try_into().ok().map(u64::from_le_bytes)),
                Err(error) if error.is_not_found() => {}
                Err(error) if error.is_temporary() => return Err(error.into()),
                Err(_) => sum.add(tar.size, None),
            }
        }
        let Some(next) = next else { return Ok(sum) };
        query.start_after = next;
    }
}
