//! The replicated state. A command changes it by a pure function, so that every node reaches the same state.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_cluster::{
    Bmd, BucketInfo, BucketProps, BucketPropsPatch, Budgets, ClusterConfig, ClusterView, Division, Format,
    JobId, JobOrder, Node, NodeFlags, NodeId, Smap, Users,
};
use weir_types::{Bucket, tagged};

use super::command::{Applied, Command, Refused};
use super::{
    admission, copies, etls, jobs, owners, pure_cache, replicas, slices, snapshot, sorts, write_back,
};

/// The state that all nodes agree on. It is empty until the cluster exists.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct State {
    view: Option<ClusterView>,
}

impl From<ClusterView> for State {
    fn from(view: ClusterView) -> Self {
        Self { view: Some(view) }
    }
}

impl State {
    /// The state in the form that the rest of the node uses; `None` before the cluster exists.
    pub fn view(&self) -> Option<&ClusterView> {
        self.view.as_ref()
    }

    /// Encodes the state for [`State::decode`].
    pub fn encode(&self) -> Result<Vec<u8>, tagged::Error> {
        snapshot::encode(self.view.as_ref())
    }

    /// Decodes the state from a snapshot of any format.
    pub fn decode(bytes: &[u8]) -> Result<Self, tagged::Error> {
        Ok(Self { view: snapshot::decode(bytes)? })
    }

    /// Notes that the log reached `index` with an entry that is not a command.
    pub fn advance(&mut self, index: u64) {
        if let Some(view) = &mut self.view {
            view.index = index;
        }
    }

    /// Applies `command`, which is log entry `index`. A refusal changes nothing but the index.
    pub fn apply(&mut self, index: u64, command: Command) -> Result<Applied, Refused> {
        self.advance(index);
        if let Command::FailOver { nodes } = command {
            return Ok(self.fail_over(index, nodes));
        }
        if let Command::EndParts(ends) = command {
            ends.into_iter().try_for_each(|end| self.apply(index, end.into()).map(drop))?;
            return Ok(Applied { index, bucket: None });
        }
        let before = self.view.as_ref().map(|view| (view.smap.clone(), view.bmd.clone()));
        let renames = self.view.as_ref().map(copies::renames).unwrap_or_default();
        let running = self.view.as_ref().map(sorts::running).unwrap_or_default();
        slices::guard(&command)?;
        self.view.iter().try_for_each(|view| pure_cache::guard(view, &command))?;
        let damage = write_back::Damage::of(self.view(), &command);
        let bucket = self.carry_out(index, command)?;
        if let Some(view) = self.view.as_mut().filter(|_| !running.is_empty()) {
            sorts::follow(view, &running);
        }
        if let Some(view) = self.view.as_mut().filter(|_| !renames.is_empty()) {
            copies::follow(view, &renames);
        }
        if let (Some((smap, bmd)), Some(view)) = (before, &mut self.view) {
            owners::settle(view, &smap);
            replicas::settle(view, &smap, &bmd);
            if !Arc::ptr_eq(&view.bmd, &bmd) {
                slices::follow(view);
            }
            write_back::follow(view, &bmd, damage);
            jobs::start_due(view);
            replicas::restart_walks(view, &bmd);
            etls::settle(view);
            if !view.budgets.is_empty() && !Arc::ptr_eq(&view.bmd, &bmd) {
                Arc::make_mut(&mut view.budgets).follow(&view.bmd);
            }
            if !view.documents.is_empty() && !Arc::ptr_eq(&view.bmd, &bmd) {
                Arc::make_mut(&mut view.documents).follow(&view.bmd);
            }
            if !(view.bypasses.is_empty() || Arc::ptr_eq(&view.bmd, &bmd) && Arc::ptr_eq(&view.smap, &smap)) {
                Arc::make_mut(&mut view.bypasses).follow(&view.smap, &view.bmd);
            }
        }
        Ok(Applied { index, bucket: bucket.map(Box::new) })
    }

    fn fail_over(&mut self, index: u64, nodes: Vec<NodeId>) -> Applied {
        for node in nodes {
            let mark =
                Command::SetFlags { node: node.clone(), set: NodeFlags::AWAY, clear: NodeFlags::FAULTS };
            if self.apply(index, mark).is_ok()
                && self.view().is_some_and(|view| view.smap.targets.contains_key(&node))
            {
                let lost = self
                    .apply(index, Command::LoseReplicas { node, has_lost_data: false, has_mirrors: false });
                assert!(lost.is_ok(), "a formed cluster refuses no loss");
            }
        }
        Applied { index, bucket: None }
    }

    fn carry_out(&mut self, index: u64, command: Command) -> Result<Option<BucketInfo>, Refused> {
        Ok(match (&mut self.view, command) {
            (None, Command::Form { uuid, now_ns, primary, config }) => {
                config.validate()?;
                self.view = Some(ClusterView {
                    index,
                    format: Format::POSITIONAL,
                    smap: Arc::new(Smap::new(uuid.clone(), now_ns, *primary)),
                    bmd: Arc::new(Bmd::new(uuid)),
                    config: Arc::new(*config),
                    config_version: 1,
                    config_updated_ns: now_ns,
                    jobs: Arc::default(),
                    moving: None,
                    etls: Arc::default(),
                    users: Arc::default(),
                    budgets: Arc::default(),
                    documents: Arc::default(),
                    cache: Arc::default(),
                    write_back: Arc::default(),
                    bypasses: Arc::default(),
                    ledger: Arc::default(),
                    health: Arc::default(),
                    me: Arc::default(),
                });
                None
            }
            (_, Command::Create { uuid, now_ns, primary, config, max_age, format }) => {
                self.carry_out(index, Command::Form { uuid, now_ns, primary, config })?;
                self.view.iter_mut().for_each(|view| view.format = format);
                if let Some(view) = self.view.as_mut().filter(|view| !super::migrate::is_positional(view)) {
                    view.users = Arc::new(Users::of_new_cluster());
                }
                self.carry_out(index, Command::SetMaxAge(weir_cluster::DefaultTtl::of_new_cluster(max_age)))?
            }
            (None, _) => return Err(Refused::NotFormed),
            (Some(view), Command::Form { .. }) => return Err(Refused::Formed(view.smap.uuid.clone())),
            (Some(view), Command::Finalize { format, checked }) => {
                finalize(view, format, &checked)?;
                write_back::mirror_on_single_target(view);
                None
            }
            (Some(view), Command::PutNode(node)) => put_node(view, *node)?,
            (Some(view), Command::Admit(mut node)) => {
                let present = view.smap.node(node.id.as_str());
                node.flags = present.map_or(node.flags, |p| p.flags.without(NodeFlags::AWAY));
                put_node(view, *node)?
            }
            (Some(view), Command::AdmitCache(mut node)) => {
                node.flags = NodeFlags::NON_ELECTABLE.with(NodeFlags::CACHE);
                put_node(view, *node)?
            }
            (Some(view), Command::Join(batch)) => {
                batch.into_iter().for_each(|process| admission::admit(view, process));
                None
            }
            (Some(view), Command::DropCaches { offline, removed }) => {
                admission::drop_caches(view, &offline, &removed);
                None
            }
            (Some(view), Command::SetFlags { node, set, clear }) => {
                owners::expect_others(view, &node, set)?;
                let of_node = |smap: &mut Smap| smap.set_flags(node.as_str(), set, clear);
                change_map(view, &node, of_node)?
            }
            (Some(view), Command::SetDomain { node, domain }) => change_map(view, &node, |smap| {
                smap.domains.set(&node, domain);
                true
            })?,
            (Some(view), Command::SetKey { node, key }) => change_map(view, &node, |smap| {
                match key {
                    Some(key) => _ = smap.keys.entry(node.clone()).or_insert(key),
                    None => _ = smap.keys.remove(&node),
                }
                true
            })?,
            (Some(view), Command::SetPrimary { gateway }) => {
                change_map(view, &gateway, |smap| smap.set_primary(gateway.as_str()))?
            }
            (Some(view), Command::RemoveNode { node }) => {
                let changed = change_map(view, &node, |smap| smap.remove(node.as_str()))?;
                let has_targets = !view.smap.targets.is_empty();
                Arc::make_mut(&mut view.jobs).leave(&node, |job| {
                    has_targets
                        && (job.order.division() == Division::Any
                            || job.queued.is_some() && job.order.target().is_none()
                            || view.bmd.owners_version(&job.order).is_some())
                });
                Arc::make_mut(&mut view.smap).domains.set(&node, String::new());
                changed
            }
            (Some(view), Command::StartJob { id, order, now_ns, caller }) => {
                start_job(view, id.clone(), *order, now_ns)?;
                if let Some(caller) = caller {
                    Arc::make_mut(&mut view.jobs).set_caller(&id, caller);
                }
                None
            }
            (Some(view), Command::StopJob { id, why }) => {
                Arc::make_mut(&mut view.jobs).stop(&id, &why);
                None
            }
            (Some(view), Command::ForgetJob { id }) => {
                Arc::make_mut(&mut view.jobs).remove(&id);
                None
            }
            (Some(view), Command::AdvanceRename { job, phase }) => {
                Arc::make_mut(&mut view.jobs).advance_rename(&job, phase, index);
                None
            }
            (Some(view), Command::ReportSort { job, target, report }) => {
                Arc::make_mut(&mut view.jobs).report_sort(&job, &target, *report);
                None
            }
            (Some(view), Command::EndPart { job, target, done, now_ns }) => {
                owners::note_end(view, &job, &target, &done);
                Arc::make_mut(&mut view.jobs).end_part(&job, &target, done, now_ns);
                replicas::note_end(view, &job);
                None
            }
            (Some(view), Command::EndWalk { owners, job, target, done, now_ns }) => {
                if view.jobs.get(job.as_str()).and_then(|job| view.bmd.owners_version(&job.order))
                    == Some(owners)
                {
                    Arc::make_mut(&mut view.jobs).end_part(&job, &target, done, now_ns);
                }
                None
            }
            (Some(view), Command::LoseReplicas { node, has_lost_data, .. }) => {
                replicas::lose(view, &node, has_lost_data);
                None
            }
            (Some(view), Command::HandedOver { owners }) => {
                replicas::note_hand_over(view, owners);
                None
            }
            (Some(view), Command::Etl(change)) => {
                Arc::make_mut(&mut view.etls).apply(*change).map_err(Refused::Invalid)?;
                None
            }
            (Some(view), Command::Users(change)) => {
                // Change a copy, and keep it only if the change succeeds, because readers share the current users.
                let mut users = Users::clone(&view.users);
                users.apply(index, *change)?;
                view.users = Arc::new(users);
                None
            }
            (Some(view), Command::Budgets(change)) => {
                let mut budgets = Budgets::clone(&view.budgets);
                budgets.apply(change, &view.bmd)?;
                view.budgets = Arc::new(budgets);
                None
            }
            (Some(view), Command::SetMaxAge(ttl)) => {
                Arc::make_mut(&mut view.cache).set_default_ttl(ttl);
                None
            }
            (Some(view), Command::Cache(change)) => {
                Arc::make_mut(&mut view.cache).apply(&change)?;
                None
            }
            (Some(view), Command::WriteBack(change)) => {
                write_back::apply(view, &change, index)?;
                None
            }
            (Some(view), Command::Bypass(change)) => {
                let bypasses = Arc::make_mut(&mut view.bypasses);
                bypasses.apply(*change, index, &view.smap);
                bypasses.follow(&view.smap, &view.bmd);
                None
            }
            (Some(view), Command::Documents(change)) => {
                Arc::make_mut(&mut view.documents).apply(*change, &view.bmd)?;
                None
            }
            (Some(view), Command::SetConfig { config, now_ns }) => {
                let config = view.config.patched(&config)?;
                set_config(view, config, now_ns);
                None
            }
            (Some(view), Command::ResetConfig { now_ns }) => {
                // A reset keeps the attached clusters. Otherwise their buckets would have no origin.
                let backend = view.config.backend.clone();
                let mut config = ClusterConfig { backend, ..ClusterConfig::default() };
                // Nodes of all versions must get the same result. The sender restores this default by a second command.
                config.lru.enabled = false;
                set_config(view, config, now_ns);
                None
            }
            (Some(view), command) => apply_to_bucket(view, command)?,
        })
    }
}

/// Raises the format, unless a node has joined whose release was not checked.
fn finalize(view: &mut ClusterView, format: Format, checked: &BTreeSet<NodeId>) -> Result<(), Refused> {
    let mut nodes = view.smap.gateways.keys().chain(view.smap.targets.keys());
    if let Some(node) = nodes.find(|node| !checked.contains(*node)) {
        return Err(Refused::Invalid(format!("node {node} joined during the finalization: try again")));
    }
    view.format = view.format.max(format);
    Ok(())
}

fn put_node(view: &mut ClusterView, node: Node) -> Result<Option<BucketInfo>, Refused> {
    let present = view.smap.node(node.id.as_str());
    if let Some((max, _)) = admission::exceeded_limit(view, std::slice::from_ref(&node)) {
        return Err(Refused::TooManyNodes(max as u64));
    }
    // Copy the map only if it changes: readers share the old one.
    if present != Some(&node) {
        Arc::make_mut(&mut view.smap).put(node);
    }
    Ok(None)
}

/// Changes the map. `node` must be on it.
fn change_map(
    view: &mut ClusterView,
    node: &NodeId,
    change: impl FnOnce(&mut Smap) -> bool,
) -> Result<Option<BucketInfo>, Refused> {
    if view.smap.node(node.as_str()).is_some() && change(Arc::make_mut(&mut view.smap)) {
        return Ok(None);
    }
    Err(Refused::NodeNotFound(node.clone()))
}

fn set_config(view: &mut ClusterView, config: ClusterConfig, now_ns: u64) {
    view.config = Arc::new(config);
    view.config_version += 1;
    view.config_updated_ns = now_ns;
}

/// Starts or queues a job. A rebalance has a part at each target that may hold foreign objects.
fn start_job(view: &mut ClusterView, id: JobId, mut order: JobOrder, now_ns: u64) -> Result<(), Refused> {
    if let Some(version) = order.rebalances() {
        let targets = owners::rebalancing(view, version)?;
        Arc::make_mut(&mut view.jobs).start(id, order, now_ns, targets);
        return Ok(());
    }
    if let JobOrder::SyncReplicas { plan, map_version } = &mut order {
        let targets;
        (targets, *map_version) = replicas::syncing(view, *plan)?;
        Arc::make_mut(&mut view.jobs).start(id, order, now_ns, targets);
        return Ok(());
    }
    if let Some(rename) = order.renames_prefix() {
        if view.jobs.get(id.as_str()).is_some() {
            return Ok(());
        }
        if let Some((other, _)) = view.jobs.prefix_renames().find(|(_, other)| other.overlaps(rename)) {
            return Err(Refused::Renaming(other.clone()));
        }
        view.bmd.takes_objects(&rename.bucket)?;
    }
    let place = jobs::place(view, &id, &order)?;
    if matches!(order, JobOrder::Expire { .. })
        && view.jobs.iter().any(|job| job.runs() && job.order == order)
    {
        return Err(Refused::Invalid("the lifecycle rules of this bucket are being carried out".into()));
    }
    if let Some(bucket) = order.bucket() {
        view.bmd.expect(bucket)?;
        if view.smap.active_targets().next().is_none() {
            // The job would end without any work.
            return Err(Refused::Invalid("no target is in service".into()));
        }
        owners::begin_due(view, now_ns)?;
    }
    match &mut order {
        JobOrder::CopyObjects(copy) => copies::begin(view, copy, now_ns)?,
        JobOrder::Transform(etl) => copies::begin(view, &mut etl.copy, now_ns)?,
        JobOrder::Expire { bucket, .. } => Arc::make_mut(&mut view.documents).note_expiry(bucket, now_ns),
        _ => {}
    }
    if let JobOrder::Sort(sort) = &mut order {
        sorts::begin(view, sort, now_ns)?;
    }
    let (targets, jobs) = (jobs::targets(view, &id, &order), Arc::make_mut(&mut view.jobs));
    jobs.start(id.clone(), order, now_ns, targets);
    if let Some(place) = place {
        jobs.enqueue(&id, place);
    }
    Ok(())
}

/// Applies a command about one bucket, and returns the bucket.
fn apply_to_bucket(view: &mut ClusterView, command: Command) -> Result<Option<BucketInfo>, Refused> {
    let bucket = match command {
        Command::CreateBucket { bucket, props, now_ns } => create(view, bucket, &props, now_ns)?,
        Command::AddRemoteBucket { bucket, now_ns } => match view.bmd.get(&bucket) {
            Some(_) => bucket,
            None if bucket.is_remote() => {
                let nothing = BucketPropsPatch::new([], false)?;
                create(view, bucket, &nothing, now_ns)?
            }
            None => return Err(Refused::Invalid(format!("bucket \"{bucket}\" is not remote"))),
        },
        Command::DestroyMarked { bucket, mark, .. }
            if !view.bmd.removing().contains(&bucket) || view.bmd.mark(&bucket) != mark.as_ref() =>
        {
            return Err(Refused::Invalid(format!(
                "bucket \"{bucket}\" is no longer being removed: try again"
            )));
        }
        Command::DestroyBucket { bucket, bid } | Command::DestroyMarked { bucket, bid, .. } => {
            let present = view.bmd.expect(&bucket)?;
            if bid.is_some_and(|bid| bid != present.bid) {
                return Err(Refused::BucketNotFound(bucket));
            }
            write_back::expect_none(view, &bucket)?;
            return Ok(Some(Arc::make_mut(&mut view.bmd).destroy(&bucket)?));
        }
        Command::BeginRemoval { bucket, bid, mark } => {
            let present = view.bmd.expect(&bucket)?;
            if bid.is_some_and(|bid| bid != present.bid) {
                return Err(Refused::BucketNotFound(bucket));
            }
            write_back::expect_none(view, &bucket)?;
            Arc::make_mut(&mut view.bmd).begin_removal_as(&bucket, mark)?;
            bucket
        }
        Command::EndRemoval { bucket } => {
            if view.bmd.mark(&bucket).is_none() {
                Arc::make_mut(&mut view.bmd).end_removal(&bucket);
            }
            bucket
        }
        Command::ClearMark { bucket, mark, is_deleted } => {
            // A cancellation that comes after the bucket is gone must not free the name: its data is still there.
            if view.bmd.mark(&bucket) == Some(&mark) && view.bmd.get(&bucket).is_none() == is_deleted {
                Arc::make_mut(&mut view.bmd).end_removal(&bucket);
            }
            bucket
        }
        Command::SetBucketProps { bucket, props } => {
            let present = view.bmd.expect(&bucket)?;
            let props = present.props.patched(&props, &bucket, view.smap.active_targets().count())?;
            replicas::expect_rest(view, &bucket, props.replicas())?;
            set_props(view, &bucket, props)?;
            bucket
        }
        Command::SetBackend { bucket, props } => {
            let present = view.bmd.expect(&bucket)?;
            let props = present.props.patched(&props, &bucket, view.smap.active_targets().count())?;
            replicas::expect_rest(view, &bucket, props.replicas())?;
            Arc::make_mut(&mut view.bmd).set_backend(&bucket, props)?;
            bucket
        }
        Command::ResetBucketProps { bucket } => {
            view.bmd.expect(&bucket)?;
            let props = BucketProps::inherit(&view.config, &bucket);
            replicas::expect_rest(view, &bucket, props.replicas())?;
            set_props(view, &bucket, props)?;
            bucket
        }
        // Commands about anything else are handled by the caller.
        _ => return Ok(None),
    };
    Ok(view.bmd.get(&bucket).cloned())
}

fn create(
    view: &mut ClusterView,
    bucket: Bucket,
    props: &BucketPropsPatch,
    now_ns: u64,
) -> Result<Bucket, Refused> {
    // Check before `make_mut` copies the bucket metadata.
    if view.bmd.get(&bucket).is_some() {
        return Err(Refused::BucketExists(bucket));
    }
    if view.bmd.removing().contains(&bucket) {
        return Err(Refused::BucketBeingRemoved(bucket));
    }
    let targets = view.smap.active_targets().count();
    let props = BucketProps::inherit(&view.config, &bucket).patched(props, &bucket, targets)?;
    Arc::make_mut(&mut view.bmd).create(bucket.clone(), props, now_ns)?;
    Ok(bucket)
}

fn set_props(view: &mut ClusterView, bucket: &Bucket, props: BucketProps) -> Result<(), Refused> {
    if view.bmd.expect(bucket)?.props != props {
        Arc::make_mut(&mut view.bmd).set_props(bucket, props)?;
    }
    Ok(())
}
