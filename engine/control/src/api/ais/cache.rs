//! `/v1/cache`: shows and changes the rules of the cache.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use weir_ais::{AisError, CacheOp, CacheOrder, CacheRuleJson};
use weir_cluster::units::print_duration;
use weir_cluster::{CacheRule, ClusterView};
use weir_types::{Access, Bucket};

use super::{Answer, behind, below, error};
use crate::api::Asked;
use crate::core::Core;
use crate::raft::command::Command;

/// Answers one request.
pub(super) async fn answer(core: &Core, op: CacheOp, asked: &Asked<'_>) -> Answer {
    match op {
        CacheOp::Show(bucket) => show(core, bucket, asked),
        CacheOp::Set => set(core, CacheOrder::read(&asked.body)?, asked).await,
    }
}

/// Changes a rule for a caller who administers its names. Answers with the bucket's rules.
async fn set(core: &Core, order: CacheOrder, asked: &Asked<'_>) -> Answer {
    let mut change = order.change;
    change.bucket = behind(core, change.bucket)?;
    below(asked, Access::PATCH, &change.bucket, &change.prefix)?;
    let bucket = change.bucket.clone();
    if change.sets() {
        // A rule for a misspelled bucket would never have an effect.
        core.bucket(&bucket, false).await.map_err(error::of)?;
    }
    core.raft.propose(Command::Cache(Box::new(change))).await.map_err(error::of)?;
    Ok(super::json(&row(&*core.view().map_err(error::of)?, &bucket, asked)))
}

fn show(core: &Core, bucket: Option<Bucket>, asked: &Asked<'_>) -> Answer {
    let view = core.view().map_err(error::of)?;
    let may_see = |bucket: &Bucket| asked.grant.require_some(Access::LIST_OBJECTS, bucket);
    let buckets: BTreeSet<Bucket> = match bucket {
        Some(bucket) => {
            let bucket = behind(core, bucket)?;
            let _permit = may_see(&bucket).map_err(error::denied)?;
            if !bucket.is_remote() {
                return Err(AisError::Bad(format!("{bucket} has no origin, so it has no cache")));
            }
            [bucket].into()
        }
        None => {
            let remote = view.bmd.iter().map(|(bucket, _)| bucket).filter(|bucket| bucket.is_remote());
            remote.chain(view.cache.buckets()).filter(|bucket| may_see(bucket).is_ok()).cloned().collect()
        }
    };
    let rows = Vec::from_iter(buckets.iter().map(|bucket| row(&view, bucket, asked)));
    Ok(super::json(&json!({ "buckets": rows })))
}

/// A bucket with the rules for names that the caller may list.
fn row(view: &ClusterView, bucket: &Bucket, asked: &Asked<'_>) -> Value {
    let may_see = |rule: &&CacheRule| below(asked, Access::LIST_OBJECTS, bucket, &rule.prefix).is_ok();
    json!({
        "bucket": bucket.to_string(),
        "metadata_ttl": view.cache.metadata_ttl(bucket).map(print_duration),
        "rules": Vec::from_iter(view.cache.rules(bucket).iter().filter(may_see).map(CacheRuleJson::from)),
    })
}
