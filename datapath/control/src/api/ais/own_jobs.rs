//! The jobs of callers who are not administrators. A caller may watch and stop its own jobs, and cannot take all places
//! for jobs.
//!
//! The ID of such a job ends with a digest of the caller's name. So every node knows whose job it is, and the job's
//! record stays readable for nodes of earlier versions.

use tokio::sync::MutexGuard;
use weir_agreement::runtime;
use weir_ais::{AisError, ClusterPut, JobQuery, What};
use weir_cluster::{JobId, JobOrder, hrw};
use weir_types::Access;

use super::{error, on_cluster};
use crate::api::Asked;
use crate::core::ControlCore;

const MARK: char = JobId::CALLER_MARK;
const USER_DIGITS: usize = JobId::USER_DIGITS;
/// Longest request about one job that is read before the caller's rights are known, in bytes.
pub(super) const QUERY_BYTES_MAX: usize = 4096;

/// A session with a policy owns only the jobs that were begun under that policy.
fn digest(asked: &Asked<'_>) -> String {
    let name = asked.grant.principal().name();
    let of_user = format!("{:012x}", hrw::digest(name.as_bytes()) >> 16);
    let Some(policy) = asked.grant.session_policy() else { return of_user };
    format!("{of_user:.USER_DIGITS$}{:010x}", hrw::digest(&weir_ais::json(&(name, policy))) >> 24)
}

fn digest_in(id: &str) -> Option<&str> {
    Some(id.split_once(MARK)?.1)
}

/// The ID for a new job of the caller. `kind` is the beginning that AIS gives the IDs of some jobs.
pub(super) fn new_id(kind: &str, asked: &Asked<'_>) -> Result<JobId, AisError> {
    owned_id(&format!("{kind}{}", JobId::generate(runtime::random())), asked)
}

/// The ID of the caller's job that begins with `stem`.
pub(super) fn owned_id(stem: &str, asked: &Asked<'_>) -> Result<JobId, AisError> {
    Ok(JobId::new(match on_cluster(asked, Access::ADMIN) {
        Ok(()) => stem.to_owned(),
        Err(_) => format!("{stem}{MARK}{}", digest(asked)),
    })?)
}

/// The ID for a job that takes one of the caller's places, but that only an administrator may stop.
pub(super) fn counted_id(stem: &str, asked: &Asked<'_>) -> Result<JobId, AisError> {
    Ok(JobId::new(match on_cluster(asked, Access::ADMIN) {
        Ok(()) => stem.to_owned(),
        Err(_) => format!("{stem}{MARK}{:.USER_DIGITS$}", digest(asked)),
    })?)
}

/// Fails unless the caller has started the job with this ID, or has a right on the whole cluster.
pub(super) fn own_or(asked: &Asked<'_>, id: &str, access: Access) -> Result<(), AisError> {
    if digest_in(id) == Some(&digest(asked)) { Ok(()) } else { on_cluster(asked, access) }
}

/// The ID of the one job that a query to the cluster is about. Empty for any other query.
pub(super) fn watched(what: &What, body: &[u8]) -> String {
    let is_about_one = matches!(what, What::JobStatus | What::JobSnaps) && body.len() <= QUERY_BYTES_MAX;
    is_about_one.then(|| JobQuery::read(body).ok()).flatten().map(|query| query.id).unwrap_or_default()
}

/// The ID of the one job that an action on the cluster stops. Empty for any other action.
pub(super) fn stopped(body: &[u8]) -> String {
    match (body.len() <= QUERY_BYTES_MAX).then(|| ClusterPut::read(None, body)) {
        Some(Ok(ClusterPut::StopJob(msg))) => msg.id,
        _ => String::new(),
    }
}

/// Refuses a job beyond its caller's share of the queue. Keep the result until the job is recorded.
pub(super) async fn place<'c>(
    core: &'c ControlCore,
    id: &JobId,
    order: &JobOrder,
) -> Result<Option<MutexGuard<'c, ()>>, AisError> {
    let Some(caller) = id.user() else { return Ok(None) };
    let turn = core.parts.starting.lock().await;
    let view = core.view().map_err(error::of)?;
    if view.jobs.may_run(id) || view.jobs.accepts(id, order) {
        return Ok(Some(turn));
    }
    let own = view.jobs.iter().filter(|job| job.runs() && job.id.user() == Some(caller)).count();
    let what = format!(
        "too many jobs at once: {own} of yours run or wait, and the other places are taken or kept for others; \
         try again when a job has ended"
    );
    Err(AisError::Unavailable { what, retry_s: 1 })
}
