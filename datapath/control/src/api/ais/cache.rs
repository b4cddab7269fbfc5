//! `/v1/cache`: shows the figures and the rules of the cache, and changes the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;
use weir_agreement::Command;
use weir_ais::{
    AisError, CacheBucketJson, CacheJson, CacheOp, CacheOrder, CacheRuleJson, DefaultTtlJson, WriteBackJson,
    WriteBackOrder,
};
use weir_auth::Grant;
use weir_cache::{DEFAULT_RUN, Run};
use weir_cluster::units::print_duration;
use weir_cluster::{CacheChange, CacheRule, ClusterView, Edit};
use weir_jobs::PendingLimits;
use weir_types::{Access, Bucket};

use super::node::on_worker;
use super::{Answer, behind, error, on_bucket};
use crate::api::Asked;
use crate::cache::{self, Question};
use crate::core::ControlCore;

/// A bucket with the rules for the names that the caller may list. `pins` has the cached bytes of pins, if they were counted.
fn bucket_json(
    view: &ClusterView,
    bucket: &Bucket,
    grant: &Grant,
    pins: &BTreeMap<(Bucket, String), u64>,
) -> CacheBucketJson {
    let shown = |rule: &CacheRule| {
        let mut shown = CacheRuleJson::from(rule);
        shown.cached_bytes =
            pins.get(&(bucket.clone(), rule.prefix.clone())).copied().filter(|_| rule.pin == Some(true));
        shown
    };
    let may_see = |rule: &&CacheRule| may_list(grant, bucket, &rule.prefix);
    CacheBucketJson {
        bucket: bucket.to_string(),
        figures: None,
        fees: None,
        write_back: Vec::new(),
        metadata_ttl: view.cache.metadata_ttl(bucket).map(print_duration),
        rules: view.cache.rules(bucket).iter().filter(may_see).map(shown).collect(),
    }
}

fn may_list(grant: &Grant, bucket: &Bucket, prefix: &str) -> bool {
    grant.require_below(Access::LIST_OBJECTS, bucket, prefix).is_ok()
}

/// Under `weir run`, the caller's run.
pub(super) fn run_of(core: &ControlCore, grant: &Grant) -> Option<Arc<Run>> {
    core.config.cache.runs().get(grant.run())
}

/// The view with the TTLs that the caller's reads have.
fn view_of_caller(core: &ControlCore, grant: &Grant) -> Result<Arc<ClusterView>, AisError> {
    let mut view = core.view().map_err(error::of)?;
    if let Some(run) = run_of(core, grant) {
        Arc::make_mut(&mut view).cache = Arc::new(run.over(&view.cache));
    }
    Ok(view)
}

/// A TTL in the cluster's state would give other runs stale data.
fn expect_no_run(core: &ControlCore, asked: &Asked<'_>) -> Result<(), AisError> {
    let why = "runs share this cache, and each has its own TTLs: use `weir run --immutable` or `weir run --max-age`";
    run_of(core, &asked.grant).map_or(Ok(()), |_| Err(AisError::Bad(why.into())))
}

/// Answers one request.
pub(super) async fn answer(core: &ControlCore, op: CacheOp, asked: &Asked<'_>) -> Answer {
    match op {
        CacheOp::Show(bucket) => show(core, bucket, asked).await,
        CacheOp::Waits => {
            let _permit = asked.grant.require_listing().map_err(AisError::of)?;
            let view = view_of_caller(core, &asked.grant)?;
            let waits = match run_of(core, &asked.grant).filter(|_| asked.grant.run() != DEFAULT_RUN) {
                Some(run) => run.waits.by_bucket(),
                None => cache::of_cluster(core, &view, Question::Uncounted).await.waits,
            };
            let may_see = |bucket: &Bucket, directory: &str| may_list(&asked.grant, bucket, directory);
            Ok(super::json(&cache::longest_waits(&view, &waits, may_see)))
        }
        CacheOp::Set => set(core, CacheOrder::read(&asked.body)?, asked).await,
        CacheOp::SetDefault => {
            let _permit = asked.grant.require_cluster(Access::ADMIN).map_err(AisError::of)?;
            expect_no_run(core, asked)?;
            let age = CacheOp::default_in(&asked.body)?;
            core.raft
                .propose(Command::SetMaxAge(weir_cluster::DefaultTtl::chosen(age)))
                .await
                .map_err(error::of)?;
            Ok(super::json(&DefaultTtlJson { default_max_age: age.map(print_duration) }))
        }
        CacheOp::Events => events(core, asked).await,
        CacheOp::Pending(query) => super::pending::show(core, query, asked).await,
        CacheOp::ActOnPending => {
            super::pending::act(core, weir_ais::PendingOrder::read(&asked.body)?, asked).await
        }
    }
}

/// Has the objects of an event message checked. A caller who may read an object could ask for that anyway. Other names are
/// left out without an error, because one webhook gets the events of many buckets.
async fn events(core: &ControlCore, asked: &Asked<'_>) -> Answer {
    asked.grant.expect_somewhere(Access::GET).map_err(AisError::of)?;
    let mut objects = cache::events::objects_of(&core.jobs, &asked.body).map_err(error::of)?;
    for (bucket, names) in &mut objects {
        names.retain(|name| asked.grant.require_object(Access::GET, bucket, name.as_str()).is_ok());
    }
    core.jobs.note_events(objects).await.map_err(error::of)?;
    Ok(super::json(&json!({})))
}

/// Answers another node's question for the figures of this process.
pub(super) async fn told(core: &ControlCore, body: &[u8]) -> Answer {
    let question =
        serde_json::from_slice(body).map_err(|error| AisError::Bad(format!("invalid question: {error}")))?;
    let report = cache::of_process(core, question).await.map_err(error::of)?;
    on_worker(move || super::json(&report)).await
}

/// Changes a rule for a caller who administers its bucket. Answers with the bucket's rules.
async fn set(core: &ControlCore, order: CacheOrder, asked: &Asked<'_>) -> Answer {
    let mut change = order.change;
    change.bucket = behind(core, change.bucket)?;
    on_bucket(asked, Access::PATCH, &change.bucket)?;
    if change.max_age != Edit::Keep || change.metadata_ttl != Edit::Keep {
        expect_no_run(core, asked)?;
    }
    let bucket = change.bucket.clone();
    let (prefix, back) = (change.prefix.clone(), order.write_back);
    if change.sets() || back.switch == Edit::Set(()) {
        // A rule for a misspelled bucket would never have an effect.
        core.bucket_with(&bucket, prefix.trim_end_matches(weir_types::KEY_END)).await.map_err(error::of)?;
    }
    if back == WriteBackOrder::default() || has_effect(&*core.view().map_err(error::of)?, &change) {
        change.sizes = cache::pin_sizes(core, &change, order.size).await.map_err(error::of)?;
        core.raft.propose(Command::Cache(Box::new(change))).await.map_err(error::of)?;
    }
    set_write_back(core, &bucket, &prefix, back).await?;
    let view = core.view().map_err(error::of)?;
    let write_back = write_backs(core, &view, &[bucket.clone()].into(), &asked.grant).await;
    Ok(super::json(&CacheBucketJson {
        write_back,
        ..bucket_json(&view, &bucket, &asked.grant, &BTreeMap::new())
    }))
}

/// Whether a change sets something, or removes a setting that exists.
fn has_effect(view: &ClusterView, change: &CacheChange) -> bool {
    let mut after = weir_cluster::CacheRules::clone(&view.cache);
    change.sets() || after.apply(change).is_ok()
}

async fn set_write_back(
    core: &ControlCore,
    bucket: &Bucket,
    prefix: &str,
    order: WriteBackOrder,
) -> Result<(), AisError> {
    let limits = PendingLimits { bytes: order.bytes, changes: order.changes, replicas: order.replicas };
    let is_on =
        core.view().map_err(error::of)?.write_back.at(bucket, prefix).is_some_and(|rule| !rule.is_ending);
    match (order.switch, limits == PendingLimits::default()) {
        (Edit::Keep, true) => Ok(()),
        (Edit::Unset, true) => core.end_write_back(bucket, prefix).await.map_err(error::of),
        (switch, _) if switch == Edit::Set(()) || switch == Edit::Keep && is_on => {
            core.set_write_back(bucket, prefix, limits).await.map_err(error::of)
        }
        _ => {
            Err(AisError::Bad(format!("the limits of pending changes need write-back for {bucket}/{prefix}")))
        }
    }
}

/// The rules with write-back of some buckets, for the names that the caller may list.
async fn write_backs(
    core: &ControlCore,
    view: &ClusterView,
    buckets: &BTreeSet<Bucket>,
    grant: &Grant,
) -> Vec<WriteBackJson> {
    let mut rules = Vec::from_iter(view.write_back.iter());
    rules.retain(|(bucket, rule)| buckets.contains(bucket) && may_list(grant, bucket, &rule.prefix));
    cache::pending::overview(core, view, rules, Some(grant)).await
}

/// Shows one bucket, or all of which the caller may list something.
async fn show(core: &ControlCore, bucket: Option<Bucket>, asked: &Asked<'_>) -> Answer {
    let (view, grant) = (view_of_caller(core, &asked.grant)?, asked.grant.clone());
    let buckets: BTreeSet<Bucket> = match bucket {
        Some(bucket) => [named(core, &view, behind(core, bucket)?, &grant).await?].into(),
        None => {
            let _permit = grant.require_listing().map_err(AisError::of)?;
            let may_see = |bucket: &&Bucket| grant.require_some(Access::LIST_OBJECTS, bucket).is_ok();
            let remote = view.bmd.iter().map(|(bucket, _)| bucket).filter(|bucket| bucket.is_remote());
            remote.chain(view.cache.buckets()).filter(may_see).cloned().collect()
        }
    };
    let (sums, pending) = futures_util::future::join(
        cache::of_cluster(core, &view, Question::Counted),
        write_backs(core, &view, &buckets, &grant),
    )
    .await;
    on_worker(move || {
        let row = |bucket: &Bucket| {
            let figures = sums.buckets.get(bucket).copied().unwrap_or_default();
            let figures = grant.require(Access::LIST_OBJECTS, bucket).is_ok().then_some(figures);
            let fees = figures.and_then(|figures| cache::estimate_fees(bucket, &figures.counts, &view.cache));
            let figures = figures.map(Into::into);
            let name = bucket.to_string();
            let write_back = pending.iter().filter(|rule| rule.bucket == name).cloned().collect();
            CacheBucketJson { figures, fees, write_back, ..bucket_json(&view, bucket, &grant, &sums.pins) }
        };
        super::json(&json!(CacheJson {
            buckets: Vec::from_iter(buckets.iter().map(row)),
            default_max_age: view.cache.default_max_age().map(print_duration),
            pointer_files: weir_cluster::POINTER_FILES.map(String::from).into(),
            waits: cache::longest_waits(&view, &sums.waits, |bucket, directory| {
                buckets.contains(bucket) && may_list(&grant, bucket, directory)
            }),
            missing_targets: sums.missing,
            counting_targets: sums.counting,
            counted_seconds_ago: sums.counted_seconds_ago,
        }))
    })
    .await
}

/// Checks the bucket that a caller asks for. It must be remote, and have rules or exist.
async fn named(
    core: &ControlCore,
    view: &ClusterView,
    bucket: Bucket,
    grant: &Grant,
) -> Result<Bucket, AisError> {
    let _permit = grant.require_some(Access::LIST_OBJECTS, &bucket).map_err(AisError::of)?;
    if !view.cache.buckets().any(|ruled| *ruled == bucket) {
        super::bucket::seen(core, &bucket, true, false).await?;
    }
    match bucket.is_remote() {
        true => Ok(bucket),
        false => Err(AisError::Bad(format!("{bucket} has no origin, so it has no cache"))),
    }
}
