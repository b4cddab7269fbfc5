//! Copies and renames buckets: checks the rights, and starts the job.

use std::time::Duration;

use weir_agreement::runtime;
use weir_ais::AisError;
use weir_auth::{Denied, Grant, NewTags};
use weir_cluster::{BucketInfo, BucketProps, BucketPropsPatch, CopyOrder, JobOrder};
use weir_jobs::begin_rebalance;
use weir_types::policy::{Action, Need};
use weir_types::{Access, Bucket};

use super::job_permissions::READ;
use super::{Answer, error, jobs, on_creation, on_mask};
use crate::api::Asked;
use crate::core::ControlCore;

/// How long a rename waits until every object is at its owner. After that the client is told to try again.
const OWNERS_MAX: Duration = Duration::from_secs(10);
/// Pause between two checks.
const LOOK: Duration = Duration::from_millis(50);
/// The permissions on the destination of a rename that would give access to the source's objects.
pub(super) const USES: [Access; 5] =
    [Access::GET, Access::HEAD_OBJECT, Access::LIST_OBJECTS, Access::PUT, Access::DELETE_OBJECT];

/// Starts the job, and returns its ID. A missing destination is created.
pub(super) async fn begin(core: &ControlCore, order: CopyOrder, asked: &Asked<'_>) -> Answer {
    if order.is_rename() {
        allow_rename(core, &order, asked).await?;
        at_owners(core).await?;
    } else {
        allow(core, &order, Made::Copies, asked).await?;
    }
    jobs::start_for(core, JobOrder::CopyObjects(Box::new(order)), asked).await
}

/// The source and the destination of a job that creates a missing destination.
pub(super) fn buckets_of(order: &JobOrder) -> Option<(&Bucket, &Bucket)> {
    match (order, order.copies()) {
        (JobOrder::Sort(sort), _) if !sort.dry_run => Some((&sort.from, &sort.to)),
        (_, Some(copy)) if !copy.dry_run => Some((&copy.from, &copy.to)),
        _ => None,
    }
}

/// The bucket to create before a job begins, if the job would create one that refuses its writes or lacks the default redundancy.
/// Otherwise a new destination has the properties of its source, if that is local.
pub(super) async fn new_destination(
    core: &ControlCore,
    order: &JobOrder,
) -> Result<Option<(Bucket, BucketPropsPatch)>, AisError> {
    let view = core.view().map_err(error::of)?;
    let Some((from, to)) = buckets_of(order).filter(|(_, to)| view.bmd.get(to).is_none()) else {
        return Ok(None);
    };
    let (source, inherited) = (&view.bmd.expect(from)?.props, BucketProps::inherit(&view.config, to));
    let props = if from.is_remote() { &inherited } else { source };
    let is_writable = props.access.allows(Access::PUT);
    if order.copies().is_some_and(CopyOrder::is_rename) {
        return match is_writable {
            true => Ok(None),
            false => Err(AisError::Forbidden(format!(
                "bucket {from} takes no objects, and its new name would not either: allow writes, then rename it"
            ))),
        };
    }
    let access = if is_writable { props.access } else { Access::ALL };
    let props = inherited.patch_to(&BucketProps { access, ..props.clone() })?;
    let redundant = super::redundancy::with_default(core, to, &props).await.map_err(error::of)?;
    Ok(redundant.or((!is_writable).then_some(props)).map(|props| (to.clone(), props)))
}

/// Checks the rights for a rename. The right to rename is enough, as in AIS. But a client with rights on objects of the
/// destination also needs the rights for a copy, or the rename would give it access to the source's objects. So does a
/// session with a policy, whose right to rename is about the source alone.
async fn allow_rename(core: &ControlCore, order: &CopyOrder, asked: &Asked<'_>) -> Result<(), AisError> {
    authorize_rename(&asked.grant, order).map_err(AisError::of)?;
    if asked.grant.session_policy().is_some()
        || USES.into_iter().any(|right| asked.grant.require_some(right, &order.to).is_ok())
    {
        return allow(core, order, Made::Copies, asked).await;
    }
    let from = core.bucket(&order.from, false).await.map_err(error::of)?;
    on_mask(asked, Access::GET | Access::LIST_OBJECTS, &order.from, &from, "COPY-BUCKET")
}

/// Fails unless the grant may take the source's name away.
pub(super) fn authorize_rename(grant: &Grant, order: &CopyOrder) -> Result<(), Denied> {
    let _permit = grant.require_to_remove(Access::MOVE_BUCKET, &order.from)?;
    // The objects leave their names, and a new bucket could fill these with other bytes.
    grant.expect_no_denial(Access::DELETE_OBJECT, &order.from, "")
}

/// The objects that a job writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Made {
    /// They get the tags of their sources, unless those are remote.
    Copies,
    /// They have no tags.
    Transformed,
}

/// Fails unless the client may read the source and write to the destination.
pub(super) async fn allow(
    core: &ControlCore,
    order: &CopyOrder,
    made: Made,
    asked: &Asked<'_>,
) -> Result<(), AisError> {
    jobs::bounded(&order.selection)?;
    let changes = authorize(&asked.grant, order, made).map_err(AisError::of)?;
    let from = core.bucket_with(&order.from, order.selection.first_prefix()).await.map_err(error::of)?;
    on_mask(asked, READ, &order.from, &from, "COPY-BUCKET")?;
    let first = [order.prepend.as_str(), order.selection.first_prefix()].concat();
    match destination(core, &order.to, &first).await? {
        Some(to) => on_mask(asked, changes, &order.to, &to, "COPY-BUCKET")?,
        None => on_creation(asked, &order.to)?,
    }
    Ok(())
}

/// The part of [`allow`] that rules and policies decide. Returns the access to the destination.
pub(super) fn authorize(grant: &Grant, order: &CopyOrder, made: Made) -> Result<Access, Denied> {
    let _permit = grant.require_for_job(READ, &order.from, order.selection.prefixes())?;
    // A copy that synchronizes also deletes the destination's objects that the source lacks, so it needs the
    // right to delete.
    let changes = if order.synchronizes() { Access::PUT | Access::DELETE_OBJECT } else { Access::PUT };
    let written = order.selection.prefixes().map(|prefix| match order.extensions.is_empty() {
        _ if order.synchronizes() => String::new(),
        true => format!("{}{prefix}", order.prepend),
        false => order.prepend.clone(),
    });
    let written: Vec<String> = written.collect();
    let (mut grant, has_tags) = (grant.clone(), made == Made::Copies && !order.from.is_remote());
    if has_tags {
        grant.set_new_tags(|| NewTags::Any);
    }
    let need = Need::from(changes).guarded(Action::PutObjectTagging, has_tags);
    grant.require_for_job(need, &order.to, written.iter().map(String::as_str)).map(|_| changes)
}

/// Waits until every object is at its owner, because only then can a bucket be renamed. Starts a rebalance if
/// none runs: after a maintenance with `skip_rebalance`, for example, no other process would.
async fn at_owners(core: &ControlCore) -> Result<(), AisError> {
    let asked = runtime::now();
    while let Some(id) = begin_rebalance(core).await.map_err(error::of)? {
        if runtime::since(asked) > OWNERS_MAX {
            let what = format!("a rebalance is running: rename the bucket when rebalance {id} has finished");
            return Err(AisError::Busy { what });
        }
        runtime::sleep(LOOK).await;
    }
    Ok(())
}

/// The bucket that gets the copies; `None` if the job must create it. A remote bucket must exist at its origin.
async fn destination(
    core: &ControlCore,
    bucket: &Bucket,
    prefix: &str,
) -> Result<Option<BucketInfo>, AisError> {
    match bucket.is_remote() {
        true => core.bucket_with(bucket, prefix).await.map(Some).map_err(error::of),
        false => Ok(core.view().map_err(error::of)?.bmd.get(bucket).cloned()),
    }
}
