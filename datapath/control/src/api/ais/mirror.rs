//! Mirroring: checks the properties that set the number of copies, and starts the jobs that create or remove
//! copies.

use serde_json::Value;
use weir_agreement::{Command, runtime};
use weir_ais::{AisError, Unsupported, What};
use weir_cluster::{BucketProps, BucketPropsPatch, JobId, JobOrder, Role};
use weir_types::{Access, Bucket};

use super::{Answer, error, jobs, on_bucket, others, own_jobs};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// The property that enables copies.
const SWITCH: &str = "mirror.enabled";
/// Number of attempts to start a sync of replicas, and the pause between two attempts. Together they last
/// longer than this node's view lags behind the leader's.
const ENCODE_TRIES: u32 = 40;
const ENCODE_PAUSE: std::time::Duration = std::time::Duration::from_millis(50);

/// Refuses properties that cannot be satisfied: settings without effect, copies in remote buckets, and more
/// copies than a target has mountpaths.
pub(super) async fn settable(
    core: &ControlCore,
    bucket: &Bucket,
    props: &BucketPropsPatch,
) -> Result<(), AisError> {
    let view = core.view().map_err(error::of)?;
    let before = match view.bmd.get(bucket) {
        Some(info) => info.props.clone(),
        None => BucketProps::inherit(&view.config, bucket),
    };
    let after = before.patched(props, bucket, usize::MAX)?;
    before.expect_effect(props)?;
    if after.ec.enabled && !before.ec.enabled && bucket.is_remote() {
        return Err(Unsupported::new("enable", format!("ec.enabled of {bucket}")).into());
    }
    match after.copies() > before.copies().max(1) {
        true if bucket.is_remote() => Err(Unsupported::new("enable", format!("{SWITCH} of {bucket}")).into()),
        true => refuse_too_many(core, after.copies()).await,
        false => Ok(()),
    }
}

/// Asks every present target for its mountpaths. Returns the smallest number, with its target.
pub(super) async fn fewest_mountpaths(core: &ControlCore) -> Result<Option<(usize, String)>, AisError> {
    let targets = others::of_each(core, others::here(core, Role::Target)?, &What::Mountpaths).await?;
    let available = |mountpaths: &Value| mountpaths.get("available")?.as_array().map(Vec::len);
    Ok(targets.iter().filter_map(|(id, all)| Some((available(all)?, id.to_string()))).min())
}

async fn refuse_too_many(core: &ControlCore, copies: usize) -> Result<(), AisError> {
    match fewest_mountpaths(core).await? {
        Some((have, target)) if copies > have => Err(AisError::Bad(format!(
            "number of copies ({copies}) exceeds the number of mountpaths ({have}) of t[{target}]"
        ))),
        _ => Ok(()),
    }
}

/// Changes a bucket's properties. If the number of copies or of replicas changes, starts the job that adapts the
/// objects and returns its ID.
pub(super) async fn follow(
    core: &ControlCore,
    bucket: &Bucket,
    command: Command,
    asked: &Asked<'_>,
) -> Answer {
    let counts = || {
        let view = core.view().map_err(error::of)?;
        Ok::<_, AisError>(
            view.bmd
                .get(bucket)
                .map(|info| (info.props.copies(), Some(info.props.ec.clone()).filter(|ec| ec.enabled))),
        )
    };
    let before = counts()?;
    core.raft.propose(command).await.map_err(error::of)?;
    let after = counts()?;
    if after.as_ref().map(|(_, ec)| ec) != before.as_ref().map(|(_, ec)| ec) {
        return encode(core, bucket).await;
    }
    if after == before {
        // An empty body says that no job was started.
        return Ok(ControlResponse::new(200));
    }
    jobs::start_upkeep(core, own_jobs::new_id("", asked)?, order(core, std::slice::from_ref(bucket), false)?)
        .await
}

/// Sets the number of copies for each object of a bucket. Starts the job that adapts existing objects, and
/// returns its ID.
pub(super) async fn make_copies(core: &ControlCore, bucket: Bucket, copies: u8, asked: &Asked<'_>) -> Answer {
    on_bucket(asked, Access::PATCH, &bucket)?;
    core.bucket(&bucket, false).await.map_err(error::of)?;
    let set = [(SWITCH, (copies > 1).to_string()), ("mirror.copies", copies.to_string())];
    let set = set.into_iter().map(|(name, value)| (name.to_owned(), value));
    let props = BucketPropsPatch::new(set, false)?;
    settable(core, &bucket, &props).await?;
    let command = Command::SetBucketProps { bucket: bucket.clone(), props };
    core.raft.propose(command).await.map_err(error::of)?;
    jobs::start_upkeep(core, own_jobs::new_id("", asked)?, order(core, &[bucket], false)?).await
}

/// Sets the properties that `ec-encode` names, if any. Returns the ID of the job that protects the objects.
pub(super) async fn protect(
    core: &ControlCore,
    bucket: Bucket,
    props: BucketPropsPatch,
    asked: &Asked<'_>,
) -> Answer {
    on_bucket(asked, Access::PATCH, &bucket)?;
    if !props.is_empty() {
        let props = super::redundancy::with_slices(core, &bucket, props).map_err(error::of)?;
        settable(core, &bucket, &props).await?;
        let command = Command::SetBucketProps { bucket: bucket.clone(), props };
        core.raft.propose(command).await.map_err(error::of)?;
    }
    encode(core, &bucket).await
}

/// Starts a sync of replicas, or returns the ID of the one that runs.
async fn encode(core: &ControlCore, bucket: &Bucket) -> Answer {
    // The leader starts syncs too, and a running sync makes the cluster refuse this one. That sync may not be
    // in this node's view yet, or may have ended before it appears there. So retry after a refusal.
    for _ in 1..ENCODE_TRIES {
        match try_encode(core, bucket).await {
            Err(AisError::Bad(_)) if core.view().is_ok_and(|view| view.bmd.is_protected(bucket)) => {
                runtime::sleep(ENCODE_PAUSE).await;
            }
            done => return done,
        }
    }
    try_encode(core, bucket).await
}

async fn try_encode(core: &ControlCore, bucket: &Bucket) -> Answer {
    let view = core.view().map_err(error::of)?;
    let replicas = view.bmd.replicas().filter(|_| view.bmd.is_protected(bucket));
    let Some(plan) = replicas.map(|replicas| replicas.plan) else {
        return Err(AisError::Bad(format!("ec-encode: ec.enabled is off in {bucket}")));
    };
    let started = jobs::start_upkeep(
        core,
        JobId::generate(runtime::random()),
        JobOrder::SyncReplicas { plan, map_version: 0 },
    )
    .await;
    let Err(refused) = started else { return started };
    // The leader may have started a sync already.
    let view = core.view().map_err(error::of)?;
    let running = view.jobs.iter().find(|job| job.runs() && job.order.syncs().is_some());
    let id = running.map(|job| job.id.to_string()).ok_or(refused)?;
    Ok(ControlResponse::new(200).body("text/plain; charset=utf-8", id))
}

/// A job that repairs the copies of a bucket's objects. If `thorough`, the job also verifies every byte.
pub(super) fn order(core: &ControlCore, buckets: &[Bucket], thorough: bool) -> Result<JobOrder, AisError> {
    let [bucket] = buckets else {
        return Err(AisError::Bad("expected exactly one bucket to mirror".into()));
    };
    if bucket.is_remote() {
        return Err(Unsupported::new(if thorough { "scrub" } else { "mirror" }, bucket.to_string()).into());
    }
    let bid = core.view().map_err(error::of)?.bmd.expect(bucket)?.bid;
    Ok(JobOrder::MakeCopies { bucket: bucket.clone(), bid, thorough })
}
