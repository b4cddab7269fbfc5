//! `rename-prefix`: starts the rename of a directory, and waits for its end (decision 99).

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::runtime;
use weir_ais::AisError;
use weir_ais::mount::OPENED_HEADER;
use weir_auth::{Denied, Grant, NewTags};
use weir_cluster::{Job, JobOrder, RenameOrder, RenamePhase, RenameRefusal, hrw};
use weir_types::policy::{Action, Need};
use weir_types::{Access, Bucket, Error, RELAY_HEADER};

use super::job_permissions::READ;
use super::{Answer, error, jobs, on_mask, own_jobs};
use crate::ControlResponse;
use crate::api::Asked;
use crate::core::ControlCore;

/// How long a request waits. The client then repeats it.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Pause between two checks for the job's end.
const POLL: Duration = Duration::from_millis(10);

/// Fails unless the grant permits the rename of every possible key. Returns the access that the bucket's mask must allow.
pub(super) fn authorize(grant: &Grant, order: &RenameOrder) -> Result<Access, Denied> {
    let (bucket, of_source) = (&order.bucket, READ | Access::DELETE_OBJECT);
    let _permit = grant.require_below(of_source, bucket, &order.from)?;
    let _permit = grant.require_below(Access::LIST_OBJECTS, bucket, &order.to)?;
    // The objects keep their tags.
    let mut grant = grant.clone();
    grant.set_new_tags(|| NewTags::Any);
    let need = Need::from(Access::PUT).guarded(Action::PutObjectTagging, true);
    grant.require_below(need, bucket, &order.to).map(|_| of_source | Access::PUT)
}

/// Answers the first request and its repetitions. The body of 200 and 202 is the job's ID.
pub(super) async fn answer(
    core: &ControlCore,
    token: &str,
    mut order: RenameOrder,
    asked: &Asked<'_>,
) -> Answer {
    let began = runtime::now();
    let access = authorize(&asked.grant, &order).map_err(AisError::of)?;
    let info = core.bucket_with(&order.bucket, &order.from).await.map_err(error::of)?;
    on_mask(asked, access, &order.bucket, &info, "RENAME-PREFIX")?;
    order.bid = info.bid;
    let stem =
        format!("mv{:016x}", hrw::digest(&weir_ais::json(&(token, order.bid, &order.from, &order.to))));
    let find = || core.view().ok()?.jobs.iter().find(|job| job.id.as_str().starts_with(&stem)).cloned();
    let is_new = find().is_none();
    if is_new && is_outdated(core, &order, asked)? {
        return Ok(ControlResponse::new(410));
    }
    if is_new && let Err(error) = start(core, &stem, &order, asked).await {
        // A repetition at another node may have started the job. Only with a lease is this node sure to know that.
        let has_lease = core.raft.lease().holds(runtime::now());
        if find().is_none() {
            expect_no_overlap(core, &order)?;
            return Err(if has_lease { error } else { unavailable("no consensus: this node has no lease") });
        }
    }
    loop {
        let job = find().ok_or_else(|| unavailable("the record of the rename is gone"))?;
        if !job.runs() || runtime::since(began) > WAIT_MAX {
            return outcome(&job, &order);
        }
        runtime::sleep(POLL).await;
    }
}

/// Whether another rename has moved a directory above the source or the destination since the caller's lookups.
fn is_outdated(core: &ControlCore, order: &RenameOrder, asked: &Asked<'_>) -> Result<bool, AisError> {
    let Some(text) = asked.head.header(OPENED_HEADER) else { return Ok(false) };
    let bad = |_| AisError::Bad(format!("{OPENED_HEADER}: expected a number, got {text:?}"));
    let (since, view) = (text.parse().map_err(bad)?, core.view().map_err(error::of)?);
    let keys = [&order.from, &order.to].map(|dir| dir.trim_end_matches('/'));
    Ok(keys.into_iter().any(|key| view.renamed_since(&order.bucket, key, since).is_some()))
}

async fn start(
    core: &ControlCore,
    stem: &str,
    order: &RenameOrder,
    asked: &Asked<'_>,
) -> Result<(), AisError> {
    if order.bucket.origin_kind().is_some_and(|kind| kind.is_read_only()) {
        return Err(AisError::Forbidden(format!("the origin of {} is read-only", order.bucket)));
    }
    expect_no_overlap(core, order)?;
    // The job checks again under its lock. This check keeps a rename from locking anything during an outage.
    let checked = runtime::timeout(2 * WAIT_MAX, core.rename_refusal(order)).await;
    match checked
        .map_err(|_| unavailable("a target or the origin does not answer a listing"))?
        .map_err(Error::from)
    {
        Ok(None) => {}
        Ok(Some(refusal)) => return Err(refused(&refusal, order)),
        Err(error) if error.is_temporary() => return Err(unavailable(&error.message)),
        Err(error) => return Err(AisError::of(error)),
    }
    // A user who could stop the job between its phases would keep both directories, whatever the quota.
    let id = own_jobs::counted_id(stem, asked)?;
    jobs::start_as(core, id, JobOrder::RenamePrefix(Box::new(order.clone())), asked).await
}

fn outcome(job: &Job, order: &RenameOrder) -> Answer {
    match (job.order.renames_prefix().map(|order| &order.phase), job.failure()) {
        (Some(RenamePhase::Refused(refusal)), _) => Err(refused(refusal, order)),
        (_, Some(failure)) => Err(AisError::Internal(failure)),
        (_, None) => {
            let status = if job.runs() { 202 } else { 200 };
            Ok(ControlResponse::new(status).body("text/plain; charset=utf-8", job.id.to_string()))
        }
    }
}

fn refused(refusal: &RenameRefusal, order: &RenameOrder) -> AisError {
    let text = format!("cannot rename {} to {}: {refusal}", order.from, order.to);
    match refusal {
        RenameRefusal::NoSource => AisError::NotFound(text),
        RenameRefusal::NotEmpty => AisError::NotEmpty(text),
        RenameRefusal::BadKey(_) => AisError::Bad(text),
        RenameRefusal::Failed(_) => AisError::Internal(text),
    }
}

fn unavailable(what: &str) -> AisError {
    AisError::of(Error::unavailable(what))
}

fn locked() -> AisError {
    AisError::Locked("the directory is being renamed: retry shortly".into())
}

fn expect_no_overlap(core: &ControlCore, order: &RenameOrder) -> Result<(), AisError> {
    let view = core.view().map_err(error::of)?;
    if view.jobs.prefix_renames().any(|(_, other)| other.overlaps(order)) { Err(locked()) } else { Ok(()) }
}

/// The stamp for a mount's listing that begins now, if mounts can replace the bucket's directories.
pub(super) fn dir_stamp(core: &ControlCore, bucket: &Bucket) -> Option<[(&'static str, String); 3]> {
    let is_writable = !bucket.origin_kind().is_some_and(|kind| kind.is_read_only());
    let view = core.view().ok().filter(|_| is_writable)?;
    Some(weir_ais::mount::dir_stamp(&view, bucket, runtime::now_ns()))
}

/// Reads a page of a listing. A mount gets 423 instead if a rename of the prefix ran at any time during the read.
pub(super) async fn unless_renamed<T>(
    core: &ControlCore,
    (bucket, prefix): (&Bucket, &str),
    asked: &Asked<'_>,
    read: impl Future<Output = Result<T, AisError>>,
) -> Result<T, AisError> {
    if asked.head.header(RELAY_HEADER) != Some(weir_ais::mount::MARK) {
        return read.await;
    }
    let before = core.view().map_err(error::of)?;
    if before.is_renaming(bucket, prefix) {
        return Err(locked());
    }
    let (page, after) = (read.await?, core.view().map_err(error::of)?);
    let has_begun = |job: &Arc<Job>| {
        job.order.renames_prefix().is_some_and(|order| order.covers(bucket, prefix))
            && before.jobs.get(job.id.as_str()).is_none()
    };
    if after.index != before.index && after.jobs.iter().any(has_begun) { Err(locked()) } else { Ok(page) }
}
