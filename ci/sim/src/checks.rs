//! The invariants that a simulation checks after every step, and the conditions that must hold at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_agreement::runtime::Simulation as _;
use weir_cluster::{ClusterView, JobId, NodeId};

use crate::cluster::Cluster;
use crate::content::{self, Form, write_of};
use crate::store::{Disks, Key, digest, owner};
use crate::trace;

/// The checks' memory of earlier steps.
#[derive(Default)]
pub(super) struct Seen {
    /// For each log index, the first view that any process published.
    views: BTreeMap<u64, Arc<ClusterView>>,
    /// The index of each process's view at the last check.
    last: BTreeMap<usize, u64>,
    /// The newest view that `follow` has checked.
    newest: Option<Arc<ClusterView>>,
}

/// Changes that the cluster acknowledged.
#[derive(Default)]
pub(super) struct Answered {
    /// Names of the buckets that were created.
    pub(super) buckets: BTreeSet<String>,
    /// Names of the buckets that were removed.
    pub(super) removed: BTreeSet<String>,
    /// The greatest log index of an acknowledged change.
    pub(super) index: u64,
    /// Number of changes that were requested.
    pub(super) asked: u64,
}

/// Description of a violated condition.
pub(super) type Wrong = String;

impl Seen {
    /// Checks all processes.
    pub(super) fn check(&mut self, cluster: &Cluster) -> Result<(), Wrong> {
        let now = cluster.world.now();
        let mut leading = Vec::new();
        let answered = cluster.answered.lock().index;
        let all = cluster.rafts();
        for (place, raft) in &all {
            if raft.would_lead(now) {
                leading.push(*place);
            }
            if let Some(views) = raft.published().views() {
                self.same(*place, &views.load())?;
            }
        }
        self.follow(cluster)?;
        for (place, raft) in all.iter().filter(|(_, raft)| raft.lease().holds(now)) {
            let index = raft.view().map_or(0, |view| view.index);
            // A target that is off the map owns no names, so nobody waits for it.
            let is_off = cluster.target(*place).is_some_and(|id| !self.is_mapped(id));
            if index < answered && !is_off {
                return Err(format!(
                    "{place} holds a lease with index {index}: change {answered} was answered"
                ));
            }
        }
        if leading.len() > 1 {
            return Err(format!("{leading:?} lead at once"));
        }
        self.one_commit(cluster)?;
        cluster.ledger.judge()?;
        cluster.history.judge()
    }

    /// Checks the newest view against the targets' disks and the clients' history, unless it was checked already.
    fn follow(&mut self, cluster: &Cluster) -> Result<(), Wrong> {
        let Some((_, view)) = self.views.last_key_value() else { return Ok(()) };
        if self.newest.as_ref().is_some_and(|newest| newest.index >= view.index) {
            return Ok(());
        }
        let view = view.clone();
        let running: Vec<_> =
            view.jobs.iter().filter(|job| job.runs()).map(|job| (&job.id, &job.order)).collect();
        let (index, map, replicas) = (view.index, view.smap.version, view.bmd.replicas());
        trace(format_args!("index {index}, map {map}: {running:?}, {replicas:?}"));
        if let Some(before) = self.newest.replace(view.clone()) {
            let gone = before.smap.targets.keys().filter(|id| !view.smap.targets.contains_key(*id));
            let holding: Vec<_> =
                gone.filter(|id| cluster.disks(id).is_some_and(|d| !d.all().is_empty())).collect();
            if let Some(id) = holding.iter().find(|id| !cluster.forced.contains(**id)) {
                return Err(format!("{id} left in order and holds objects"));
            }
            if !holding.is_empty() {
                let has = |disks: &Disks, key: &Key, write| {
                    disks.object(key).is_some_and(|o| write_of(&o) == write)
                };
                let mapped: Vec<_> = mapped(cluster, &view).collect();
                cluster.history.lost(|key, write| mapped.iter().any(|(_, disks)| has(disks, key, write)));
            }
        }
        struck_off(cluster, &view)?;
        for job in view.jobs.iter().filter(|job| !job.runs()) {
            cluster.history.job_ended(&job.id, job.stopped.is_none() && job.error().is_none())?;
        }
        Ok(())
    }

    /// Checks that all copies of a name have the same commit.
    fn one_commit(&self, cluster: &Cluster) -> Result<(), Wrong> {
        let Some(view) = &self.newest else { return Ok(()) };
        for key in cluster.history.take_moved() {
            let copies =
                mapped(cluster, view).filter_map(|(id, disks)| Some((disks.object(&key)?.commit, id)));
            let copies: BTreeMap<_, _> = copies.collect();
            if copies.len() > 1 {
                return Err(format!("{} has copies of several commits: {copies:?}", key.1));
            }
        }
        Ok(())
    }

    /// The newest view that any process published.
    pub(super) fn newest(&self) -> Option<&Arc<ClusterView>> {
        self.newest.as_ref()
    }

    /// Number of rebalances that ended.
    pub(super) fn rebalances(&self) -> u64 {
        let Some(view) = &self.newest else { return 0 };
        view.jobs.iter().filter(|job| job.order.rebalances().is_some() && !job.runs()).count() as u64
    }

    /// Whether the target is on the newest map.
    pub(super) fn is_mapped(&self, target: &NodeId) -> bool {
        self.newest.as_ref().is_none_or(|view| view.smap.targets.contains_key(target))
    }

    /// Checks that all processes have the same view of one log index.
    fn same(&mut self, place: usize, view: &Arc<ClusterView>) -> Result<(), Wrong> {
        if self.last.insert(place, view.index) == Some(view.index) {
            return Ok(());
        }
        let first = self.views.entry(view.index).or_insert_with(|| view.clone());
        let same = first.smap == view.smap
            && first.bmd == view.bmd
            && first.config == view.config
            && first.jobs == view.jobs
            && first.moving == view.moving;
        same.then_some(()).ok_or_else(|| format!("{place} has another view of index {}", view.index))
    }

    /// Notes that a process died: it may return with an earlier view.
    pub(super) fn died(&mut self, place: usize) {
        self.last.remove(&place);
    }
}

/// The targets on the map, with their disks.
fn mapped<'c>(
    cluster: &'c Cluster,
    view: &'c ClusterView,
) -> impl Iterator<Item = (&'c NodeId, &'c Disks)> + use<'c> {
    view.smap.targets.keys().filter_map(|id| Some((id, cluster.disks(id)?)))
}

/// Checks that a target outside the holder list holds no foreign objects.
fn struck_off(cluster: &Cluster, view: &ClusterView) -> Result<(), Wrong> {
    let may = |id: &NodeId| view.moving.as_ref().is_some_and(|moving| moving.holders().contains(id));
    for (id, disks) in mapped(cluster, view).filter(|(id, _)| !may(id)) {
        let is_own = |key: &Key| {
            let is_protected =
                view.bmd.protected(&key.0, digest(key)).is_some() || key.0.slices_of().is_some();
            is_protected || view.smap.owner(digest(key)).is_some_and(|owner| owner.id == *id)
        };
        if let Some((key, _)) = disks.all().iter().find(|(key, _)| !is_own(key)) {
            return Err(format!("{id} holds {} of another, and is not asked for it", key.1));
        }
    }
    Ok(())
}

/// Why the replicas of protected objects are not where they belong; `None` if they are.
fn unrest_of_replicas(cluster: &Cluster, view: &ClusterView) -> Option<Wrong> {
    let replicas = view.bmd.replicas()?;
    if !replicas.is_settled() {
        let jobs: Vec<_> = view.jobs.iter().filter(|job| job.order.syncs() == Some(replicas.plan)).collect();
        let told =
            |job: &JobId| cluster.cores().iter().map(|(at, core)| (*at, core.parts.progress(job))).collect();
        let told: Vec<Vec<_>> = jobs.iter().map(|job| told(&job.id)).collect();
        return Some(format!("{replicas:?} are not in sync: {jobs:?}, {told:?}"));
    }
    let mut slices = BTreeMap::<Key, BTreeMap<&NodeId, Form>>::new();
    for (id, disks) in mapped(cluster, view) {
        for (key, slice) in disks.all().into_iter().filter(|(key, _)| key.0.slices_of().is_some()) {
            let form = Form::of(&key, &slice);
            slices.entry(key).or_default().insert(id, form);
        }
    }
    for key in cluster.ledger.names() {
        let name = view.bmd.protected(&key.0, digest(&key))?;
        let wanted: BTreeSet<_> =
            owner(view, &key).map(|owner| &owner.id).into_iter().chain(name.others()).collect();
        let found = mapped(cluster, view).filter_map(|(id, disks)| Some((id, disks.object(&key)?.commit)));
        let found: BTreeMap<_, _> = found.collect();
        let commits: BTreeSet<_> = found.values().collect();
        if !found.is_empty() && (commits.len() > 1 || !found.keys().copied().eq(wanted.iter().copied())) {
            return Some(format!("{} is at {found:?}, not in one commit at {wanted:?}", key.1));
        }
        let replica = |id: &NodeId| cluster.disks(id)?.object(&key);
        let Some(object) = name.owner().and_then(replica) else { continue };
        let scheme = view.bmd.get(&key.0).and_then(|info| content::scheme(&info.props, object.size));
        let sliced = scheme.and_then(|scheme| Some((scheme, name.slice_holders(scheme)?)));
        for id in &wanted {
            let is_stub = |_: &_| name.owner() != Some(id);
            let form = sliced.as_ref().filter(is_stub).map_or(Form::Whole, |(scheme, _)| Form::Stub(*scheme));
            let had = replica(id).map(|had| Form::of(&key, &had));
            if had != Some(form) {
                return Some(format!("{id} has {had:?} of {}, not {form:?}", key.1));
            }
        }
        let Some((_, holders)) = sliced else { continue };
        let stub = wanted.iter().find_map(|id| replica(id)?.slices());
        let slice = stub.and_then(|id| Some((view.bmd.slices(&key.0)?.clone(), id.name(&key.1)?)));
        let found = slice.and_then(|slice| slices.remove(&slice)).unwrap_or_default();
        let numbers: BTreeSet<_> = found.values().collect();
        if numbers.len() != holders.len() || !found.keys().eq(BTreeSet::from_iter(&holders)) {
            return Some(format!("{} has the slices {found:?}, not one each at {holders:?}", key.1));
        }
    }
    (!slices.is_empty()).then(|| format!("no object needs the slices {slices:?}"))
}

/// Why the objects have not settled yet; `None` if they have.
fn unrest_of_objects(cluster: &Cluster, view: &ClusterView) -> Option<Wrong> {
    if let Some(moving) = &view.moving {
        let jobs: Vec<_> = view.jobs.rebalances_to(moving.version).collect();
        let said = |job: &JobId| -> Vec<_> {
            cluster.cores().iter().map(|(place, core)| (*place, core.parts.progress(job))).collect()
        };
        let said: Vec<_> = jobs.iter().map(|job| said(&job.id)).collect();
        return Some(format!(
            "objects are on the move: {:?} hold some, {jobs:?}, {said:?}",
            moving.holders()
        ));
    }
    if let Some(job) = view.jobs.iter().find(|job| job.runs()) {
        return Some(format!("job {} of {:?} runs", job.id, job.order.kind()));
    }
    if let Some(job) = cluster.history.unended() {
        return Some(format!("job {job} was begun and is not known"));
    }
    if let Some(bucket) = view.bmd.removing().iter().find(|bucket| view.bmd.get(bucket).is_none()) {
        return Some(format!("{bucket} is gone, and its name is not free"));
    }
    for (key, write) in cluster.history.names() {
        let copies =
            mapped(cluster, view).filter_map(|(id, disks)| Some((id, write_of(&*disks.object(&key)?))));
        let copies: Vec<_> = copies.collect();
        let owner = view.smap.owner(digest(&key)).map(|owner| &owner.id);
        let wanted: Vec<_> = owner.zip(write).into_iter().collect();
        if copies != wanted {
            let was = cluster.history.last(&key);
            return Some(format!("of {} there is {copies:?}, not {wanted:?}: {was}", key.1));
        }
    }
    None
}

/// Why the cluster has not settled yet; `None` if it has.
pub(super) fn unrest(cluster: &Cluster) -> Option<Wrong> {
    let now = cluster.world.now();
    let all = cluster.rafts();
    if all.len() < cluster.len() {
        return Some(format!("{} of {} run", all.len(), cluster.len()));
    }
    let leaders: Vec<_> = all.iter().filter(|(_, raft)| raft.would_lead(now)).collect();
    let [(_, leader)] = leaders[..] else { return Some(format!("{} lead", leaders.len())) };
    let answered = cluster.answered.lock();
    let first = leader.view().ok()?;
    for (place, raft) in &all {
        let Ok(view) = raft.view() else { return Some(format!("{place} has no view")) };
        if !raft.lease().holds(now) {
            return Some(format!("{place} has no lease"));
        }
        if view.index != first.index || view.smap != first.smap || view.bmd != first.bmd {
            return Some(format!("{place} is at {}, the leader at {}", view.index, first.index));
        }
    }
    let gateways = cluster.processes.iter().filter(|process| process.config.roles.has_gateway()).count();
    let nodes = gateways + (0..cluster.len()).filter_map(|place| cluster.target(place)).count();
    if first.smap.len() != nodes
        || !first
            .smap
            .gateways
            .values()
            .chain(first.smap.targets.values())
            .all(weir_cluster::Node::holds_replicas)
    {
        return Some(format!("the map is {:?}", first.smap));
    }
    if first.smap.primary != leader.identity().gateway {
        return Some("the map has another primary than the leader".into());
    }
    if leader.is_joint() {
        return Some("a change of the voters is half done".into());
    }
    let has = |name: &String| first.bmd.iter().any(|(bucket, _)| bucket.name.as_str() == name);
    let lost: Vec<_> = answered.buckets.iter().filter(|name| !has(name)).collect();
    if !lost.is_empty() {
        return Some(format!("buckets were answered and are lost: {lost:?}"));
    }
    if let Some(back) = answered.removed.iter().find(|name| has(name)) {
        return Some(format!("bucket {back} was removed and is there"));
    }
    unrest_of_objects(cluster, &first).or_else(|| unrest_of_replicas(cluster, &first))
}
