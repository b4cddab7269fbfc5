//! The permissions that a job needs for as long as it runs. The leader stops a job whose caller has lost one.
//!
//! Nodes may have different configurations, so the node that admitted a caller checks that its own still does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{Command, runtime};
use weir_ais::AisError;
use weir_auth::{Arrival, Denied, Facts, Grant, StoredGrant};
use weir_cluster::{ClusterView, Job, JobCaller, JobOrder, KeyMapSource, Reach, Selection};
use weir_types::{Access, Bucket, tagged};

use super::copy::Made;
use super::{archive, copy, rename_prefix, selection};
use crate::api::{Asked, mask_allows};
use crate::core::ControlCore;

/// Pause between two checks for new jobs, users, policies and bucket properties.
const INTERVAL: Duration = Duration::from_millis(100);
/// How long a result holds without such a change. Keys expire, and policies can test the time.
const RESULT_TTL: Duration = Duration::from_secs(10);
/// How long the node that admitted a caller may be away before the leader's configuration counts instead.
const ABSENCE_MAX: Duration = Duration::from_secs(300);
/// The permissions on a job's source.
pub(super) const READ: Access = Access(Access::GET.0 | Access::LIST_OBJECTS.0);

/// The caller of a request, for the record of its job.
pub(super) fn caller(core: &ControlCore, asked: &Asked<'_>) -> Result<JobCaller, AisError> {
    let source = asked.source(core);
    let arrival = Arrival { peer: source.address, now: now() };
    let facts = Facts::for_job(&asked.head, &arrival, source.is_secure);
    let node = core.raft.published().me().ids().next().map(ToString::to_string).unwrap_or_default();
    let trust = core.config.gate.trust(&asked.grant, &asked.head, arrival.peer);
    let grant =
        tagged::encode(&StoredGrant::new(&asked.grant, facts, &core.config.users.load(), node, trust));
    Ok(JobCaller { grant: grant.map_err(|error| AisError::Internal(error.to_string()))?, as_admin: false })
}

/// Stops the jobs that are no longer permitted.
pub(crate) async fn enforce_forever(core: Arc<ControlCore>) {
    let Ok(mut seen) = core.view() else { return };
    let (mut permitted, mut since) = (BTreeSet::new(), runtime::now());
    let mut has_led = false;
    loop {
        runtime::sleep(INTERVAL).await;
        let Ok(view) = core.view() else { continue };
        let leads = core.raft.surely_leads();
        let is_same = std::mem::replace(&mut has_led, leads) == leads
            && Arc::ptr_eq(&seen.users, &view.users)
            && Arc::ptr_eq(&seen.documents, &view.documents)
            && Arc::ptr_eq(&seen.bmd, &view.bmd);
        if !is_same || runtime::since(since) > RESULT_TTL {
            (permitted, since, seen) = (BTreeSet::new(), runtime::now(), view.clone());
        }
        for job in view.jobs.iter().filter(|job| job.caller.is_some() && job.stopped.is_none()) {
            if permitted.contains(&job.id) {
                continue;
            }
            let (id, job, view, checker) = (job.id.clone(), job.clone(), view.clone(), core.clone());
            // A policy is evaluated for each key of a long list.
            match runtime::on_worker(move || check(&checker, &view, &job, leads)).await {
                Ok(Ok(())) => _ = permitted.insert(id),
                Ok(Err(why)) => {
                    let why = format!("its caller is no longer authorized: {why}");
                    match core.raft.propose(Command::StopJob { id: id.clone(), why: why.clone() }).await {
                        Ok(_) => tracing::warn!("stopped job {id}, because {why}"),
                        Err(error) => tracing::debug!("cannot stop job {id} yet: {error}"),
                    }
                }
                Err(error) => tracing::warn!("cannot check the permissions of job {id}: {error}"),
            }
        }
    }
}

fn now() -> u64 {
    runtime::now_ns() / 1_000_000_000
}

/// Whether a node cannot be expected to check the callers that it has admitted.
fn is_gone(core: &ControlCore, view: &ClusterView, id: &str) -> bool {
    let Some(node) = view.smap.node(id) else { return true };
    core.raft.published().absences().silent_for(&node.id) > ABSENCE_MAX
}

/// Fails with the reason why the job must stop.
fn check(core: &ControlCore, view: &Arc<ClusterView>, job: &Job, leads: bool) -> Result<(), String> {
    let Some(caller) = &job.caller else { return Ok(()) };
    let stored: StoredGrant = tagged::decode(&caller.grant).map_err(|error| error.to_string())?;
    if let Some((node, trust)) = stored.admitted_by()
        && !core.config.gate.upholds(trust)
    {
        if core.raft.published().me().has(node) {
            return Err(format!("the configuration of node {node} no longer admits it"));
        }
        if leads && is_gone(core, view, node) {
            return Err(format!("node {node} is gone, and the leader's configuration does not admit it"));
        }
    }
    // Another node's view may be behind.
    if !leads {
        return Ok(());
    }
    let grant =
        stored.renew(&core.config.users.load(), view.clone(), now()).map_err(|denied| denied.to_string())?;
    let uses = match caller.as_admin {
        true => grant.require_cluster(Access::ADMIN).map(|_| Vec::new()),
        false => authorize(&grant, &job.order),
    };
    for (access, bucket) in uses.map_err(|denied| denied.to_string())? {
        if view.bmd.get(bucket).is_some_and(|info| !mask_allows(&info.props, access, &grant)) {
            return Err(format!("the access property of {bucket} forbids it"));
        }
    }
    Ok(())
}

/// Fails unless the grant permits the job's work. Returns the access that the masks of its buckets must allow.
#[deny(clippy::wildcard_enum_match_arm)]
fn authorize<'o>(grant: &Grant, order: &'o JobOrder) -> Result<Vec<(Access, &'o Bucket)>, Denied> {
    let whole = |access: Access, bucket: &'o Bucket| grant.require(access, bucket).map(|_| (access, bucket));
    let selected = |access: Access, bucket: &'o Bucket, objects: &Selection| {
        match objects {
            Selection::Entries(entries) => {
                selection::authorize(grant, access, bucket, entries).map_err(|(_, denied)| denied)
            }
            Selection::Names(_) | Selection::Template(_) | Selection::Prefix(_) => {
                grant.require_for_job(access, bucket, objects.prefixes()).map(drop)
            }
        }
        .map(|()| (access, bucket))
    };
    Ok(match order {
        JobOrder::RemoveObjects { bucket, selection, .. }
        | JobOrder::DeleteAtOrigin { bucket, selection, .. } => {
            vec![selected(Access::DELETE_OBJECT, bucket, selection)?]
        }
        // The destination has the source's policy by now, which must not forbid the rename's own writes.
        JobOrder::CopyObjects(order) if order.is_rename() => {
            copy::authorize_rename(grant, order)?;
            if copy::USES.into_iter().any(|access| grant.access_to(&order.to).allows(access)) {
                whole(READ, &order.from)?;
            }
            vec![(READ, &order.from)]
        }
        JobOrder::CopyObjects(order) => {
            let changes = copy::authorize(grant, order, Made::Copies)?;
            vec![(READ, &order.from), (changes, &order.to)]
        }
        JobOrder::Transform(order) => {
            let changes = copy::authorize(grant, &order.copy, Made::Transformed)?;
            vec![(READ, &order.copy.from), (changes, &order.copy.to)]
        }
        JobOrder::Archive(order) => vec![(READ, &order.from), (archive::authorize(grant, order)?, &order.to)],
        JobOrder::Prefetch(order) => vec![selected(READ, &order.bucket, &order.selection)?],
        JobOrder::Download(order) => {
            if order.reach == Reach::Host {
                let _permit = grant.require_cluster(Access::ADMIN)?;
            }
            vec![whole(Access::PUT, &order.bucket)?]
        }
        JobOrder::Sort(order) => {
            if let Some(KeyMapSource::Object(bucket, _)) = order.key_map.as_ref().map(|map| &map.source) {
                whole(Access::GET, bucket)?;
            }
            vec![whole(READ, &order.from)?, whole(Access::PUT, &order.to)?]
        }
        JobOrder::RenamePrefix(order) => vec![(rename_prefix::authorize(grant, order)?, &order.bucket)],
        JobOrder::Promote(order) => vec![whole(Access::PROMOTE, &order.bucket)?],
        JobOrder::IndexShards { bucket, prefix, .. } => {
            let _permit = grant.require_below(READ, bucket, prefix)?;
            vec![(READ, bucket)]
        }
        JobOrder::CreateInventory { bucket, .. } => {
            let _permit = grant.require_cluster(Access::ADMIN)?;
            whole(Access::LIST_OBJECTS, bucket)?;
            Vec::new()
        }
        JobOrder::Rebalance { .. }
        | JobOrder::EvictCold { .. }
        | JobOrder::CleanUp
        | JobOrder::Resilver { .. }
        | JobOrder::MakeCopies { .. }
        | JobOrder::EvenCopies { .. }
        | JobOrder::MakeRoom { .. }
        | JobOrder::SyncReplicas { .. }
        | JobOrder::Expire { .. } => grant.require_cluster(Access::ADMIN).map(|_| Vec::new())?,
    })
}
