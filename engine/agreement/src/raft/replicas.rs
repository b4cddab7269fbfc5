//! How commands change the targets of protected buckets.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_cluster::{Bmd, BucketInfo, ClusterView, Job, JobId, JobOrder, Node, NodeId, Replicas, Smap};
use weir_types::Bucket;

use super::command::Refused;
use super::jobs;
use super::owners::owners;
use crate::runtime::{Bug, injected};

/// Call this after each command, with the map and the buckets as they were before it.
pub(super) fn settle(view: &mut ClusterView, smap: &Arc<Smap>, bmd: &Arc<Bmd>) {
    if Arc::ptr_eq(smap, &view.smap) && Arc::ptr_eq(bmd, &view.bmd) {
        return;
    }
    let asked = |bmd: &Bmd, bucket: &Bucket| {
        let info = bmd.get(bucket)?;
        // A remote bucket needs no further replicas, because its origin has the objects.
        let count = if bucket.is_remote() { 1 } else { info.props.replicas() };
        Some((info.bid, count))
    };
    // Buckets whose number of replicas was set by this command.
    let set: Vec<(u64, u8, bool)> = match Arc::ptr_eq(bmd, &view.bmd) {
        true => Vec::new(),
        false => {
            let now = view.bmd.iter().filter_map(|(bucket, _)| Some((bucket, asked(&view.bmd, bucket)?)));
            let changed = now.filter(|(bucket, now)| asked(bmd, bucket).unwrap_or((now.0, 1)) != *now);
            changed.map(|(bucket, (bid, count))| (bid, count, bmd.get(bucket).is_none())).collect()
        }
    };
    if view.bmd.replicas().is_none() && set.iter().all(|(_, count, _)| *count == 1) {
        return;
    }
    let active = owners(&view.smap);
    let (version, present) = (view.smap.version, view.bmd.replicas().cloned());
    let mut replicas = present.clone().unwrap_or_else(|| Replicas::new(active.clone(), version));
    if !injected(Bug::DomainsIgnored) {
        replicas.want_domains(&view.smap.domains);
    }
    for gone in smap.targets.keys().filter(|id| !view.smap.targets.contains_key(*id)) {
        replicas.give_up(gone, version);
    }
    let buckets: BTreeSet<u64> = view.bmd.iter().map(|(_, info)| info.bid).collect();
    replicas.keep_only(|bid| buckets.contains(&bid));
    for (bid, count, is_new) in set {
        if count > 1 || replicas.has(bid) {
            replicas.protect(bid, count, is_new);
        }
    }
    let scheme =
        |info: &BucketInfo| info.props.scheme(u64::MAX).map(|scheme| (scheme, info.props.ec.objsize_limit));
    if view
        .bmd
        .iter()
        .any(|(bucket, now)| bmd.get(bucket).is_some_and(|before| scheme(before) != scheme(now)))
    {
        replicas.sync_again();
    }
    let holds_replicas = |id: &&NodeId| view.smap.targets.get(*id).is_some_and(Node::holds_replicas);
    replicas.want(active.iter().filter(holds_replicas).cloned().collect());
    let is_here = |id: &NodeId| view.smap.targets.get(id).is_some_and(Node::has_responsive_disks);
    let is_stuck = |job: &Job| {
        let mut parts = job.parts.iter().filter(|(_, part)| part.ended_ns.is_none());
        job.order.syncs() == Some(replicas.plan) && parts.any(|(target, _)| !is_here(target))
    };
    // A target that was away while in maintenance has missed the sync that removes its replicas. Its return
    // requires another sync.
    let is_back = |id: &NodeId| {
        is_here(id) && smap.targets.get(id).is_some_and(|before| !before.has_responsive_disks())
    };
    let is_idle_back = view.smap.targets.keys().any(|id| !active.contains(id) && is_back(id));
    if is_idle_back || view.jobs.iter().any(|job| is_stuck(job)) {
        replicas.sync_again();
    }
    replicas.release(&active);
    put(view, Some(replicas).filter(|replicas| !replicas.is_empty()), present);
}

/// Restarts the jobs that walk over protected buckets if the owners have changed. A new owner's walk may already be
/// past the names that it gained. Call this after each command, with the buckets as they were before it.
pub(super) fn restart_walks(view: &mut ClusterView, before: &Bmd) {
    let Some(replicas) = view.bmd.replicas() else { return };
    for job in view.jobs.clone().iter().filter(|job| job.is_active()) {
        let walked = job.order.walks().and_then(|bucket| view.bmd.get(bucket));
        let Some(info) = walked.filter(|info| replicas.has(info.bid)) else { continue };
        let has_same_version = before.owners_version(&job.order) == Some(replicas.changed());
        if jobs::protected_owners(view, &job.order).is_some() {
            if !has_same_version {
                let owners = jobs::targets(view, &job.id, &job.order);
                Arc::make_mut(&mut view.jobs).restart(&job.id, owners);
            }
            continue;
        }
        let targets = view
            .smap
            .targets
            .values()
            .filter(|target| target.holds_replicas() || replicas.needs(target.id.as_str()));
        let owners: Vec<NodeId> = targets
            .map(|target| &target.id)
            .filter(|id| replicas.may_own(info.bid, id.as_str()))
            .cloned()
            .collect();
        let is_same = has_same_version && job.parts.keys().eq(&owners);
        if !is_same && !owners.is_empty() {
            Arc::make_mut(&mut view.jobs).restart(&job.id, owners);
        }
    }
}

/// Stores the new state of `replicas` in the view if it differs from `before`. Stops running syncs that belong
/// to another replica plan.
fn put(view: &mut ClusterView, replicas: Option<Replicas>, before: Option<Replicas>) {
    if replicas == before {
        return;
    }
    let plan = replicas.as_ref().map(|replicas| replicas.plan);
    let is_outdated = |order: &JobOrder| order.syncs().is_some_and(|of| Some(of) != plan);
    let outdated = view.jobs.iter().filter(|job| job.runs() && is_outdated(&job.order));
    let outdated: Vec<JobId> = outdated.map(|job| job.id.clone()).collect();
    for id in outdated {
        Arc::make_mut(&mut view.jobs).stop(&id, "the targets of replicas changed again");
    }
    Arc::make_mut(&mut view.bmd).set_replicas(replicas);
}

/// Refuses to protect an existing bucket while its objects may not be at their owners.
pub(super) fn expect_rest(view: &ClusterView, bucket: &Bucket, count: u8) -> Result<(), Refused> {
    let bid = view.bmd.expect(bucket)?.bid;
    let replicas = view.bmd.replicas();
    if count == 1 || replicas.is_some_and(|replicas| replicas.has(bid)) {
        return Ok(());
    }
    let follows = replicas.is_none_or(|replicas| replicas.follows(&owners(&view.smap)));
    if view.moving.is_none() && follows {
        return Ok(());
    }
    Err(Refused::Invalid(
        "objects are on the move to other targets: try again when the rebalance has ended".into(),
    ))
}

/// Gives the names that a target owns in protected buckets to other targets. `has_lost_data` says that the
/// target itself reports that it lost objects. Otherwise the target must be marked: one that came back meanwhile
/// keeps its names.
pub(super) fn lose(view: &mut ClusterView, node: &NodeId, has_lost_data: bool) {
    let is_here = view.smap.targets.get(node).is_some_and(Node::holds_replicas);
    let present = view.bmd.replicas().cloned();
    let Some(mut replicas) = present.clone().filter(|_| has_lost_data || !is_here) else { return };
    let version = view.smap.version + 1;
    replicas.lose(node, version);
    if has_lost_data {
        // If all targets of a name are lost, the one that was lost last still owns the name. A target that lost
        // its data must not: as the owner, it would have the other replicas of its missing objects deleted.
        if !injected(Bug::EmptiedOwnerTrusted) {
            replicas.give_up(node, version);
        }
        // A running sync may already be past the objects that were lost.
        replicas.sync_again();
    }
    if replicas.changed() == version {
        // Commit IDs begin with the map version. Increase it, so that the new owners' commits are greater
        // than the old owner's.
        Arc::make_mut(&mut view.smap).version = version;
    }
    put(view, Some(replicas), present);
}

/// The targets that take part in a sync, and the map version at which it begins. Every present target takes
/// part, because any of them may have replicas that belong elsewhere.
pub(super) fn syncing(view: &ClusterView, plan: u64) -> Result<(Vec<NodeId>, u64), Refused> {
    let refused = |why: &str| Err(Refused::Invalid(why.into()));
    // A sync may start even if every replica is in place, because an interrupted change may have left
    // replicas that differ.
    if view.bmd.replicas().is_none_or(|replicas| replicas.plan != plan) {
        return refused("the targets of replicas have changed");
    }
    if !view.bmd.replicas().is_some_and(Replicas::is_wanted_anywhere) {
        return refused("every target is offline or in maintenance: bring one back");
    }
    if view.jobs.iter().any(|job| job.runs() && job.order.syncs() == Some(plan)) {
        return refused("a sync of replicas runs");
    }
    let here = view.smap.targets.values().filter(|target| target.has_responsive_disks());
    Ok((here.map(|target| target.id.clone()).collect(), view.smap.version))
}

/// Call this after a part of a job has ended. Once all parts of a sync have succeeded, records that every
/// replica is on the target where it belongs.
pub(super) fn note_end(view: &mut ClusterView, job: &JobId) {
    let Some(job) = view.jobs.get(job.as_str()) else { return };
    let JobOrder::SyncReplicas { plan, map_version } = &job.order else { return };
    if job.runs() || job.stopped.is_some() || job.error().is_some() {
        return;
    }
    let present = view.bmd.replicas().cloned();
    let Some(mut replicas) = present.clone().filter(|replicas| replicas.plan == *plan) else { return };
    if replicas
        .misses_last_replicas(|id| view.smap.targets.get(id).is_some_and(|target| !target.holds_replicas()))
    {
        return;
    }
    if replicas.synced(*map_version, view.smap.version + 1) {
        Arc::make_mut(&mut view.smap).version += 1;
    }
    replicas.release(&owners(&view.smap));
    put(view, Some(replicas).filter(|replicas| !replicas.is_empty()), present);
}

/// Lets the new owners change their names, unless the owners have changed again since version `owners`.
pub(super) fn note_hand_over(view: &mut ClusterView, owners: u64) {
    let present = view.bmd.replicas().cloned();
    let Some(mut replicas) = present.clone().filter(|replicas| replicas.changed() == owners) else { return };
    replicas.is_handing_over = false;
    put(view, Some(replicas), present);
}

#[cfg(test)]
mod tests {
    use weir_cluster::{BucketPropsPatch, ClusterUuid, Done, Fault, NetInfo, NodeFlags, Role, Symptoms};
    use weir_types::{BucketName, Provider};

    use super::super::command::Command;
    use super::super::state::State;
    use super::*;

    struct World(State, u64);

    fn id(n: usize) -> NodeId {
        NodeId::new(format!("target{n:02}")).unwrap()
    }

    fn bucket(name: &str) -> Bucket {
        Bucket::global(Provider::Ais, BucketName::new(name).unwrap())
    }

    fn copies(others: &str) -> BucketPropsPatch {
        let props = [("ec.enabled", "true"), ("ec.objsize_limit", "-1"), ("ec.parity_slices", others)];
        BucketPropsPatch::new(props.map(|(key, value)| (key.into(), value.into())), false).unwrap()
    }

    impl World {
        fn new() -> Self {
            let gateway = Node::new(NodeId::new("gateway0").unwrap(), Role::Gateway, NetInfo::new("h", 1));
            let mut world = Self(State::default(), 0);
            let uuid = ClusterUuid::new("Yx3l2Jk9p").unwrap();
            world.apply(Command::Form {
                uuid,
                now_ns: 1,
                primary: Box::new(gateway),
                config: Box::default(),
            });
            for n in 1..=3 {
                let node = Node::new(id(n), Role::Target, NetInfo::new("h", n as u16));
                world.apply(Command::Admit(Box::new(node)));
            }
            world
        }

        fn apply(&mut self, command: Command) {
            self.try_apply(command).unwrap();
        }

        fn try_apply(&mut self, command: Command) -> Result<(), Refused> {
            self.1 += 1;
            let applied = self.0.apply(self.1, command).map(drop);
            let bytes = self.0.encode().unwrap();
            assert_eq!(State::decode(&bytes).unwrap(), self.0, "a snapshot is the whole state");
            applied
        }

        fn view(&self) -> &ClusterView {
            self.0.view().unwrap()
        }

        fn replicas(&self) -> &Replicas {
            self.view().bmd.replicas().unwrap()
        }

        fn mark(&mut self, n: usize, is_away: bool) {
            let (away, none) = (NodeFlags::AWAY, NodeFlags::default());
            let (set, clear) = if is_away { (away, none) } else { (none, away) };
            self.apply(Command::SetFlags { node: id(n), set, clear });
        }

        fn sync(&mut self) -> JobId {
            let job = JobId::new(format!("job{:06}", self.1)).unwrap();
            let order = Box::new(JobOrder::SyncReplicas { plan: self.replicas().plan, map_version: 0 });
            self.apply(Command::StartJob { id: job.clone(), order, now_ns: 5, caller: None });
            job
        }

        fn end(&mut self, job: &JobId) {
            let parts: Vec<NodeId> =
                self.view().jobs.get(job.as_str()).unwrap().parts.keys().cloned().collect();
            for target in parts {
                let (job, done) = (job.clone(), Done::default());
                self.apply(Command::EndPart { job, target, done, now_ns: 9 });
            }
            if let Some(owners) = self.view().bmd.replicas().map(Replicas::changed) {
                self.apply(Command::HandedOver { owners });
            }
        }
    }

    #[test]
    fn names_change_owners_only_if_their_owner_is_away_and_return_after_a_sync() {
        let mut world = World::new();
        world.apply(Command::CreateBucket { bucket: bucket("b"), props: copies("1"), now_ns: 1 });
        assert!(world.replicas().is_settled(), "it is empty");
        let lose = |has_lost_data| Command::LoseReplicas { node: id(1), has_lost_data, has_mirrors: false };
        world.apply(lose(false));
        assert!(world.replicas().has_all("target01"), "it is not away");
        world.mark(1, true);
        let version = world.view().smap.version;
        world.apply(lose(false));
        assert!(!world.replicas().has_all("target01") && world.view().smap.version > version);
        let outdated = world.sync();
        world.mark(1, false);
        assert!(world.view().jobs.get(outdated.as_str()).unwrap().stopped.is_some());
        world.end(&outdated);
        assert!(!world.replicas().has_all("target01"), "that sync did not reach it");
        let first = world.sync();
        world.end(&first);
        assert!(world.replicas().has_all("target01") && !world.replicas().is_settled());
        let second = world.sync();
        world.end(&second);
        assert!(world.replicas().is_settled());
        world.apply(lose(true));
        assert!(!world.replicas().has_all("target01"), "it knows better");
    }

    #[test]
    fn a_target_with_a_faulty_disk_loses_only_its_protected_keys() {
        for (fault, parts) in [(Fault::DiskStalled, 2), (Fault::DiskFull, 3)] {
            let (mut world, none) = (World::new(), NodeFlags::default());
            world.apply(Command::CreateBucket { bucket: bucket("b"), props: copies("1"), now_ns: 1 });
            let bearable = |world: &World| [1, 2, 3].map(|n| world.view().bears_loss_of(&id(n)));
            assert_eq!(bearable(&world), [true; 3]);
            world.apply(Command::SetFlags { node: id(1), set: fault.flag(), clear: none });
            assert_eq!(bearable(&world), [true, false, false]);
            world.apply(Command::LoseReplicas { node: id(1), has_lost_data: false, has_mirrors: false });
            let owns = |name| {
                (0..99).any(|n| world.view().owner(&bucket(name), &n.to_string()).unwrap().id == id(1))
            };
            assert!(world.view().has_failed_over(&id(1)) && owns("plain") && !owns("b"));
            let job = world.sync();
            assert_eq!(world.view().jobs.get(job.as_str()).unwrap().parts.len(), parts);
            world.apply(Command::SetFlags { node: id(1), set: none, clear: fault.flag() });
            assert_eq!(bearable(&world), [true, false, false], "it is not in sync yet");
            let job = world.sync();
            world.end(&job);
            assert_eq!(bearable(&world), [true; 3]);
        }
    }

    #[test]
    fn a_full_target_is_marked_only_while_the_others_have_room() {
        let mut world = World::new();
        let (well, disk) = (Symptoms::default(), BTreeSet::from(["/disk".to_owned()]));
        let full = Symptoms { full_disks: disk.clone(), ..well.clone() };
        let stalled = Symptoms { stalled_disks: disk, ..full.clone() };
        let low = Symptoms { is_low_on_space: true, ..well.clone() };
        let check = |world: &World, seen: [&Symptoms; 3], expected: Option<Fault>| {
            let view = world.view().clone();
            let mark =
                view.disk_mark(&id(1), |target| (1..=3).position(|n| id(n) == *target).map(|at| seen[at]));
            assert_eq!(mark, expected.map(Fault::flag).unwrap_or_default(), "{seen:?}");
        };
        check(&world, [&stalled, &well, &well], None);
        world.apply(Command::CreateBucket { bucket: bucket("b"), props: copies("1"), now_ns: 1 });
        check(&world, [&stalled, &full, &full], Some(Fault::DiskStalled));
        check(&world, [&full, &well, &well], Some(Fault::DiskFull));
        check(&world, [&full, &low, &well], None);
        world.apply(Command::SetFlags {
            node: id(1),
            set: Fault::DiskFull.flag(),
            clear: NodeFlags::default(),
        });
        check(&world, [&full, &low, &well], Some(Fault::DiskFull));
        check(&world, [&full, &low, &full], None);
        check(&world, [&low, &well, &well], None);
        world.mark(2, true);
        check(&world, [&stalled, &well, &well], None);
    }

    #[test]
    fn no_sync_begins_without_a_target_in_service() {
        let mut world = World::new();
        world.apply(Command::CreateBucket { bucket: bucket("b"), props: copies("1"), now_ns: 1 });
        world.apply(Command::SetFlags {
            node: id(3),
            set: NodeFlags::MAINTENANCE,
            clear: NodeFlags::default(),
        });
        (1..=2).for_each(|n| world.mark(n, true));
        let order = Box::new(JobOrder::SyncReplicas { plan: world.replicas().plan, map_version: 0 });
        let start =
            Command::StartJob { id: JobId::new("job000000").unwrap(), order, now_ns: 5, caller: None };
        assert!(
            matches!(world.try_apply(start), Err(Refused::Invalid(why)) if why.contains("bring one back"))
        );
    }

    #[test]
    fn a_target_that_returns_in_maintenance_gets_a_sync() {
        let mut world = World::new();
        world.apply(Command::CreateBucket { bucket: bucket("b"), props: copies("1"), now_ns: 1 });
        world.apply(Command::SetFlags {
            node: id(3),
            set: NodeFlags::MAINTENANCE,
            clear: NodeFlags::default(),
        });
        world.mark(3, true);
        while !world.replicas().is_settled() {
            let job = world.sync();
            world.end(&job);
        }
        world.mark(3, false);
        assert!(!world.replicas().is_settled());
    }

    #[test]
    fn a_bucket_is_protected_while_no_object_moves_and_until_it_has_no_replicas() {
        let mut world = World::new();
        let none = BucketPropsPatch::new([], false).unwrap();
        world.apply(Command::CreateBucket { bucket: bucket("b"), props: none, now_ns: 1 });
        assert!(world.view().bmd.replicas().is_none());
        world.apply(Command::SetFlags {
            node: id(3),
            set: NodeFlags::MAINTENANCE,
            clear: NodeFlags::default(),
        });
        let protect = |others| Command::SetBucketProps { bucket: bucket("b"), props: copies(others) };
        assert!(matches!(world.try_apply(protect("1")), Err(Refused::Invalid(_))), "objects move");
        let moving = JobId::new("g1").unwrap();
        let version = world.view().moving.as_ref().unwrap().version;
        let order = Box::new(JobOrder::Rebalance { version });
        world.apply(Command::StartJob { id: moving.clone(), order, now_ns: 5, caller: None });
        world.end(&moving);
        world.apply(protect("1"));
        assert!(!world.replicas().is_settled());
        let job = world.sync();
        world.end(&job);
        assert!(world.replicas().is_settled());
        world.apply(Command::ResetBucketProps { bucket: bucket("b") });
        // Removing the protection takes two syncs. After the first, the other targets are not witnesses any
        // more. The second removes their replicas.
        for _ in 0..2 {
            assert!(!world.replicas().is_settled());
            let job = world.sync();
            world.end(&job);
        }
        assert!(world.view().bmd.replicas().is_none());
    }
}
