//! One step of a job on one object. The object's owner carries it out, whichever target has the name in its share.

use std::time::Duration;

use tokio::sync::Semaphore;
use weir_agreement::{PeerAnswer, PeerCall};
use weir_cluster::{JobId, Selection};
use weir_store::{ListQuery, Record, Terms};
use weir_types::limits::JOB_STEPS_ELSEWHERE_MAX;
use weir_types::{Bucket, Class, Error, ObjectName, Reason};
use weir_work::peer::{Listed, Outcome, Retry, Step, What};
use weir_work::{CopyCall, CopyWay, KeyState, RemoteQuery};

use super::origin_names::{is_same, looked_up};
use super::transform::Transform;
use crate::core::Core;
use crate::gather;
use crate::kinds::rename_prefix;

/// How long another target may take for a step. A step may move a whole object, so this is long. The wait also ends
/// when that target is marked away.
const STEP_MAX: Duration = Duration::from_secs(3600);

/// Limits the steps that this process has other targets carry out.
pub(crate) struct Elsewhere(Semaphore);

impl Default for Elsewhere {
    fn default() -> Self {
        Self(Semaphore::new(JOB_STEPS_ELSEWHERE_MAX))
    }
}

/// Has the object's owner try a step once.
pub(crate) async fn at_owner(core: &Core, step: &Step) -> Result<Outcome, Retry> {
    let view = core.view().map_err(|error| Retry(error.to_string()))?;
    let owner = view.owner(&step.bucket, step.name.as_str());
    let owner = owner.ok_or_else(|| Retry("no target is in service".into()))?;
    if view.me.is(owner) {
        return here(core, step).await;
    }
    // The semaphore is never closed.
    let _turn = core.parts.elsewhere.0.acquire().await;
    let call = PeerCall::Step { step: Box::new(step.clone()), index: view.index };
    match core.unless_away(owner, core.ask(owner, call, STEP_MAX)).await {
        Ok(PeerAnswer::Stepped(outcome)) => outcome,
        Ok(_) => Ok(Outcome::Failed(gather::unexpected(owner).to_string())),
        Err(error) => Err(Retry(error.to_string())),
    }
}

/// Tries a step on an object that this target owns.
pub(crate) async fn here(core: &Core, step: &Step) -> Result<Outcome, Retry> {
    let is_own = || core.view().is_ok_and(|view| view.is_own(&step.bucket, step.name.as_str()));
    let version = || core.view().ok().map(|view| view.smap.version);
    let before = version();
    let outcome = match is_own() {
        true => carry_out(core, step).await,
        false => return Err(Retry("the object has another owner".into())),
    };
    judged(outcome, version() != before)
}

/// Decides whether the result of work on this target counts, or the work must be tried again.
pub(crate) fn judged(outcome: Result<Outcome, Error>, map_changed: bool) -> Result<Outcome, Retry> {
    match outcome {
        Ok(done @ Outcome::Done(_)) => Ok(done),
        // A change of the owners breaks work in many ways, and takes objects away from here.
        Err(_) | Ok(Outcome::Missing | Outcome::Needless) if map_changed => {
            Err(Retry("the cluster map changed".into()))
        }
        Ok(outcome) => Ok(outcome),
        Err(error) if error.is_temporary() => Err(Retry(error.to_string())),
        Err(Error { class: Class::NoSpace, message: why }) => Ok(Outcome::NoRoom(why)),
        Err(error) => Ok(Outcome::Failed(error.to_string())),
    }
}

async fn carry_out(core: &Core, Step { job, bucket, name, what }: &Step) -> Result<Outcome, Error> {
    let backend = core.backend.as_ref();
    let views = core.raft.views()?;
    let reads_cache = bucket.is_remote() && matches!(what, What::LookUp | What::Refresh(_) | What::Copy(_));
    if reads_cache && views.load_full().may_be_moving(bucket) {
        // After a failure, the origin still has the object.
        drop(backend.migrate_object(bucket, name, None).await);
    }
    if matches!(
        what,
        What::LookUp | What::Refresh(_) | What::Copy(_) | What::Remove | What::RemoveUnchanged(_)
    ) {
        // While objects move between targets, take the object over from its holders first.
        gather::own(backend, views, bucket, name).await?;
    }
    Ok(match what {
        What::LookUp => held(core, bucket, name).await?.0.as_ref().map_or(Outcome::Missing, found),
        What::LookUpAtOrigin => at_origin(core, bucket, name).await?.map_or(Outcome::Missing, |listed| {
            Outcome::Found { size: listed.size, modified_ns: listed.modified_ns.unwrap_or(0), is_whole: true }
        }),
        What::Refresh(listed) => refresh(core, bucket, name, listed.clone()).await?,
        What::Fetch => match backend.remote()?.fetch_object(bucket, name).await? {
            Some(bytes) => Outcome::Done(bytes),
            None if held(core, bucket, name).await?.0.is_some() => Outcome::Needless,
            None => Outcome::Missing,
        },
        What::Copy(as_name) => copy(core, job, name, as_name).await?.map_or(Outcome::Missing, Outcome::Done),
        What::Rename(step) => rename_prefix::step_here(core, job, name, step).await?,
        What::Remove if bucket.is_remote() => removed(backend.evict_object(bucket, name).await)?,
        What::Remove => removed(backend.delete_object(bucket, name, &Terms::default()).await)?,
        // Only expiries take this step. It may have waited long, so the owner looks at the order last.
        What::RemoveUnchanged(_) if !core.view().is_ok_and(|view| view.expiry_stands(bucket)) => {
            Outcome::Missing
        }
        What::RemoveUnchanged(commit) => {
            let terms = Terms { if_unchanged: Some(*commit), ..Terms::default() };
            removed(backend.delete_object(bucket, name, &terms).await)?
        }
    })
}

/// The object that readers get from the cluster, and whether the key has a pending change.
async fn held(core: &Core, bucket: &Bucket, name: &ObjectName) -> Result<(Option<Record>, bool), Error> {
    // Without a rule the disks have the whole state, so no shard needs to open the object.
    if core.view()?.write_back.of(bucket, name.as_str()).is_none() {
        return Ok((core.backend.object(bucket, name).await?, false));
    }
    let (state, record) = core.backend.remote()?.resolve_key(bucket, name).await?;
    Ok((record, matches!(state, KeyState::Pending | KeyState::Deleted)))
}

fn removed(result: Result<bool, Error>) -> Result<Outcome, Error> {
    match result {
        Ok(true) => Ok(Outcome::Done(0)),
        Ok(false) => Ok(Outcome::Missing),
        Err(error) if error.is_not_found() => Ok(Outcome::Missing),
        Err(Error { class: Class::Refused(Reason::Precondition(_)), .. }) => Ok(Outcome::Needless),
        Err(error) => Err(error),
    }
}

fn found(record: &Record) -> Outcome {
    Outcome::Found { size: record.size, modified_ns: record.modified_ns, is_whole: record.is_complete() }
}

async fn copy(
    core: &Core,
    job: &JobId,
    name: &ObjectName,
    as_name: &ObjectName,
) -> Result<Option<u64>, Error> {
    let job = core.view().ok().and_then(|view| view.jobs.get(job.as_str()).cloned());
    let Some((job, order)) = job.as_deref().and_then(|job| Some((job, job.order.copies()?))) else {
        return Err(Error::internal("its owner does not know the job"));
    };
    let call = CopyCall {
        from: order.from.clone(),
        name: name.clone(),
        to: order.to.clone(),
        as_name: as_name.clone(),
        if_absent: order.is_rename(),
        way: match order.selection {
            // A repeated sync must not write unchanged objects again.
            _ if order.is_rename() || order.is_latest() => CopyWay::Bytes,
            Selection::Prefix(_) => CopyWay::Listed,
            _ => CopyWay::Any,
        },
    };
    match Transform::of(core, job) {
        Some(transform) => transform.object(call).await,
        None => core.backend.copy_object(&call).await,
    }
}

async fn refresh(
    core: &Core,
    bucket: &Bucket,
    name: &ObjectName,
    mut listed: Option<Listed>,
) -> Result<Outcome, Error> {
    let record = match held(core, bucket, name).await? {
        // A pending change is newer than the origin's version.
        (pending, true) => return Ok(pending.as_ref().map_or(Outcome::Missing, found)),
        (Some(cached), false) => cached,
        (None, false) => return Ok(Outcome::Needless),
    };
    if listed.is_none() {
        listed = looked_up(core, bucket, name).await?;
    }
    if listed.is_none() {
        listed = at_origin(core, bucket, name).await?;
    }
    let Some(listed) = listed else { return Ok(Outcome::Missing) };
    if !is_same(&record, &listed) {
        core.backend.evict_object(bucket, name).await?;
    }
    Ok(found(&record))
}

/// Asks the origin for the object itself. A listing is no proof of absence: it may be incomplete or in another order.
async fn at_origin(core: &Core, bucket: &Bucket, name: &ObjectName) -> Result<Option<Listed>, Error> {
    let list = ListQuery { prefix: name.to_string(), limit: 1, ..ListQuery::default() };
    let query = core.remote_query(bucket, list)?;
    let query = RemoteQuery { only: Some(name.clone()), as_read: true, ..query };
    let page = core.job_page(bucket, &query).await?;
    if let Some(entry) = page.entries.into_iter().find(|entry| entry.name == *name) {
        return Ok(Some(entry.into()));
    }
    // The answer to HEAD is the same for a missing object and a missing bucket.
    match core.backend.remote()?.remote_head(bucket, &query.origin).await {
        // Credentials may allow objects, but no question about their bucket.
        Ok(()) | Err(Error { class: Class::Refused(Reason::Forbidden), .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
