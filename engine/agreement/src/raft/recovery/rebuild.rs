//! Makes the state with which a cluster goes on, from the newest saved state and the content of the disks. Pure.
//!
//! A state that may be older than the disks must not make anybody delete an object:
//!
//! | the old state says | the new one |
//! |---|---|
//! | a bucket is being removed, or a job runs | drops the order |
//! | objects expire, or a full disk evicts them | has the setting switched off |
//! | a policy or a setting lets callers in | has it switched off |
//! | nothing of a bucket or a target | has it |
//! | each object is at its owner | any target may hold any object, until a rebalance has ended |
//! | these targets have the current replicas | the greatest commit counts, until a sync has ended |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use weir_cluster::{
    BucketProps, ClusterError, ClusterView, Node, NodeFlags, NodeId, PendingMoves, Replicas, Smap, Users,
    WriteBack,
};
use weir_types::limits::SLICED_BYTES_MIN;
use weir_types::{Bucket, Provider};

use super::sources::Sources;
use super::{FoundBucket, RecoveryError, above, standing_orders};
use crate::MemberConfig;
use crate::raft::command::Command;
use crate::raft::state::State;
use crate::raft::{etls, slices};

/// The gaps with which the operator lets a restore go on.
#[derive(Clone, Debug, Default)]
pub struct AllowedGaps {
    /// IDs of targets whose salvage may be missing.
    pub without: Vec<String>,
    /// Whether the state may be missing altogether.
    pub from_disks: bool,
}

/// The result of a restore.
#[derive(Debug, Default, Serialize)]
pub struct Restored {
    /// UUID of the cluster.
    pub cluster: String,
    /// The file that had the newest state; `None` if there were only disks.
    pub source: Option<String>,
    /// Number of targets.
    pub targets: usize,
    /// Number of buckets.
    pub buckets: usize,
    /// Number of users.
    pub users: usize,
    /// One sentence for each thing that was not recovered, or was guessed.
    pub gaps: Vec<String>,
}

impl From<ClusterError> for RecoveryError {
    fn from(error: ClusterError) -> Self {
        Self(error.to_string())
    }
}

/// The keys of the restoring process.
pub struct OwnKeys<'k> {
    /// The public key by which other nodes know the process.
    pub node: Option<[u8; 32]>,
    /// Whether the process can decrypt the secrets of the users' access keys.
    pub opens_secrets: &'k dyn Fn(&Users) -> bool,
}

/// The new state. `own` are the nodes of the restoring process, the gateway first.
pub(super) fn rebuild(
    sources: &Sources<'_>,
    own: &[Node],
    config: &MemberConfig,
    keys: &OwnKeys<'_>,
    allowed: &AllowedGaps,
    now_ns: u64,
) -> Result<(ClusterView, Restored), RecoveryError> {
    let Some(gateway) = own.first().filter(|_| config.roles.may_vote()) else {
        return Err(RecoveryError("this node is a target: run the restore on a gateway".into()));
    };
    let view = match sources.newest {
        Some((_, _, state)) => state.view()?,
        None if allowed.from_disks => formed(sources, gateway, config, now_ns)?,
        None => {
            return Err(RecoveryError(
                "no file has a state: name a backup too, or add --from-disks to go on without users and settings".into(),
            ));
        }
    };
    let known = [sources.greatest, view.index, view.smap.version, view.bmd.version, view.config_version];
    let version = above(known.into_iter().max().unwrap_or(0), now_ns);
    let mut work = Work { view, sources, now_ns, gaps: Vec::new() };
    work.tell_age(keys);
    work.map_targets(allowed)?;
    work.map_gateways(gateway, keys.node)?;
    Arc::make_mut(&mut work.view.bmd).version = version;
    let may_be_old = work.take_buckets()? || !sources.is_current();
    if may_be_old {
        work.doubt_pending(version)?;
        work.doubt_places(version);
    }
    let Work { mut view, mut gaps, .. } = work;
    // A target without a file may be the only one that saw an order withdrawn.
    if may_be_old || view.smap.targets.keys().any(|id| !sources.nodes.contains_key(id)) {
        gaps.extend(standing_orders::hold_back(&mut view)?);
        gaps.extend(standing_orders::name_backends(&view));
    }
    // Commit IDs begin with the map's version, so new changes win over all objects on the disks.
    Arc::make_mut(&mut view.smap).version = version + 2;
    (view.index, view.config_version) = (version, version);
    slices::follow(&mut view);
    etls::settle(&mut view);
    Arc::make_mut(&mut view.budgets).follow(&view.bmd);
    let restored = Restored {
        cluster: sources.cluster.to_string(),
        source: sources.newest.map(|(name, ..)| name.to_owned()),
        targets: view.smap.targets.len(),
        buckets: view.bmd.iter().filter(|(bucket, _)| !bucket.is_internal()).count(),
        users: view.users.iter().count(),
        gaps,
    };
    Ok((view, restored))
}

/// The state of a cluster that was just created.
fn formed(
    sources: &Sources<'_>,
    gateway: &Node,
    config: &MemberConfig,
    now_ns: u64,
) -> Result<ClusterView, RecoveryError> {
    let mut state = State::default();
    let formed = state.apply(0, Command::create(sources.cluster.clone(), now_ns, gateway.clone(), config));
    formed.map_err(|e| RecoveryError(e.to_string()))?;
    state.view().cloned().ok_or_else(|| RecoveryError("the cluster was not created".into()))
}

struct Work<'w> {
    view: ClusterView,
    sources: &'w Sources<'w>,
    now_ns: u64,
    gaps: Vec<String>,
}

impl Work<'_> {
    /// Names the changes that the state may lack.
    fn tell_age(&mut self, own: &OwnKeys<'_>) {
        match self.sources.newest {
            None => self.gaps.push(
                "no state was left: users, access keys, revocations of tokens, settings, quotas, rate limits, cache rules, \
                 policies, ETL programs, attached clusters, jobs, empty buckets and targets without a file are not recovered"
                    .into(),
            ),
            Some((name, file, _)) if !self.sources.is_current() => self.gaps.push(format!(
                "not every target has kept its state, so changes after that of {name} (saved {}) are not recovered. \
                 Users, keys and tokens that were revoked later are valid again: see `weir user ls` and `weir key ls`. \
                 Later denials are missing in the policies of buckets",
                rfc3339(file.made_ns)
            )),
            Some(_) => {}
        }
        let keys = self.view.users.keys().count();
        if keys > 0 && !(own.opens_secrets)(&self.view.users) {
            self.gaps.push(format!(
                "{keys} access keys are refused until the node has its former token.key or join secret again"
            ));
        }
    }

    /// Puts the salvaged targets on the map. Fails if the file of a target is missing.
    fn map_targets(&mut self, allowed: &AllowedGaps) -> Result<(), RecoveryError> {
        let smap = Arc::make_mut(&mut self.view.smap);
        let missing = smap.targets.values().filter(|target| !self.sources.nodes.contains_key(&target.id));
        let (excused, missing): (Vec<&Node>, Vec<&Node>) =
            missing.partition(|target| allowed.without.iter().any(|id| id == target.id.as_str()));
        if !missing.is_empty() {
            let named =
                missing.iter().map(|target| format!("{} at {}", target.id, target.public.authority()));
            return Err(RecoveryError(format!(
                "{} of {} targets have no file, and may have a newer state: {}. Run `weir cluster salvage` there, or \
                 add --without ID for each one that is down or lost",
                missing.len(),
                smap.targets.len(),
                Vec::from_iter(named).join(", ")
            )));
        }
        self.gaps.extend(excused.iter().map(|Node { id, .. }| {
            format!(
                "target {id} has no file, so changes that no other node has seen are not recovered. Start it when it \
                 is back, or run `weir cluster remove --lost {id}`"
            )
        }));
        for (target, file) in self.sources.targets() {
            let (id, flags) = (&target.id, smap.targets.get(&target.id).map(|known| known.flags));
            if flags.is_none() && file.intact().is_some() {
                self.gaps
                    .push(format!("target {id} is left out with its objects: the cluster has removed it"));
                continue;
            }
            if flags.is_none() && self.sources.newest.is_some() {
                self.gaps
                    .push(format!("target {id} is not in the saved state, and is taken in with its objects"));
            }
            smap.put(Node { flags: flags.unwrap_or_default(), ..target.clone() });
            smap.domains.set(id, file.domain.clone());
            if file.state.is_none() {
                // It has lost its key with its directory.
                smap.keys.remove(id);
            }
        }
        Ok(())
    }

    /// Makes `own` the leader. Other gateways stay if they were salvaged, or share a process with a target that was not.
    fn map_gateways(&mut self, own: &Node, key: Option<[u8; 32]>) -> Result<(), RecoveryError> {
        let (smap, salvaged) = (Arc::make_mut(&mut self.view.smap), &self.sources.nodes);
        if smap.key_of(own.id.as_str()).is_some_and(|known| Some(known) != key) {
            return Err(RecoveryError(format!(
                "the other nodes know gateway {} by another node.key: put that file back, or set another gateway_id",
                own.id
            )));
        }
        let absent = smap.targets.values().filter(|target| !salvaged.contains_key(&target.id));
        let absent: BTreeSet<String> = absent.map(|target| target.intra_control.authority()).collect();
        let stays =
            |node: &Node| salvaged.contains_key(&node.id) || absent.contains(&node.intra_control.authority());
        smap.gateways.retain(|_, node| stays(node));
        for (node, _) in salvaged.values().filter(|(node, _)| node.role == own.role) {
            smap.gateways.entry(node.id.clone()).or_insert_with(|| Node::clone(node));
        }
        smap.gateways.retain(|_, node| node.intra_control != own.intra_control);
        smap.put(own.clone());
        smap.primary = own.id.clone();
        let Smap { keys, gateways, targets, .. } = smap;
        keys.retain(|id, _| gateways.contains_key(id) || targets.contains_key(id));
        Ok(())
    }

    /// Adds the buckets that only the disks have, and the protection that their objects show. Returns whether it has
    /// changed a bucket.
    fn take_buckets(&mut self) -> Result<bool, RecoveryError> {
        let is_current = self.sources.is_current();
        if !is_current {
            let bmd = Arc::make_mut(&mut self.view.bmd);
            for bucket in bmd.removing().clone() {
                bmd.end_removal(&bucket);
                if bmd.get(&bucket).is_some() {
                    self.gaps.push(format!("{bucket} stays: its removal or rename is dropped"));
                }
            }
        }
        let mut found: BTreeMap<&Bucket, Vec<&FoundBucket>> = BTreeMap::new();
        let members =
            self.sources.targets().filter(|(target, _)| self.view.smap.targets.contains_key(&target.id));
        for part in members.flat_map(|(_, file)| &file.buckets) {
            found.entry(&part.bucket).or_default().push(part);
        }
        let before = self.view.bmd.version;
        for (bucket, parts) in found {
            let is_known = self.view.bmd.get(bucket).is_some();
            if self.view.bmd.removing().contains(bucket) || bucket.is_remote() && (is_known || is_current) {
                continue;
            }
            if bucket.is_remote() && bucket.provider == Provider::Ais {
                self.gaps.push(format!("{bucket} is not recovered: attach its cluster again"));
                continue;
            }
            match bucket.holds_entries() {
                true if is_known => {}
                true => {
                    let props = WriteBack::props(weir_types::limits::PENDING_REPLICAS_USUAL);
                    Arc::make_mut(&mut self.view.bmd).create(bucket.clone(), props, self.now_ns)?;
                }
                false => self.take_bucket(bucket, &parts)?,
            }
        }
        Ok(self.view.bmd.version != before)
    }

    fn take_bucket(&mut self, bucket: &Bucket, parts: &[&FoundBucket]) -> Result<(), RecoveryError> {
        let known = self.view.bmd.get(bucket).cloned();
        let mut props = known.as_ref().map(|known| known.props.clone()).unwrap_or_else(|| {
            let mut props = BucketProps::inherit(&self.view.config, bucket);
            if let Some(copies) = parts.iter().map(|part| part.copies).max().filter(|copies| *copies > 1) {
                (props.mirror.enabled, props.mirror.copies) = (true, copies.into());
            }
            props
        });
        if !bucket.is_remote() {
            protect_as_found(&mut props, parts);
        }
        let bmd = Arc::make_mut(&mut self.view.bmd);
        // Slices are stored under the ID of their bucket, so the bucket must have that ID.
        let bid =
            parts.iter().find_map(|part| part.bid).filter(|bid| bmd.iter().all(|(_, info)| info.bid != *bid));
        if bid.is_none() && known.as_ref().is_some_and(|known| known.props == props) {
            return Ok(());
        }
        let ec = &props.ec;
        let protection = match (ec.enabled, props.scheme(u64::MAX)) {
            (false, _) => "no protection".into(),
            (true, None) => format!("{} replicas", props.replicas()),
            (true, Some(_)) => format!("slices {} + {}", ec.data_slices, ec.parity_slices),
        };
        self.gaps.push(match known {
            Some(_) => {
                format!("{bucket} has changed after the saved state, and gets {protection} as on the disks")
            }
            None => format!(
                "{bucket} was found on the disks, with {protection}: its other properties are not recovered"
            ),
        });
        match (known, bid) {
            (Some(_), None) => bmd.set_props(bucket, props)?,
            (None, None) => bmd.create(bucket.clone(), props, self.now_ns)?,
            (known, Some(bid)) => {
                if known.is_some() {
                    bmd.destroy(bucket)?;
                }
                // An ID is the version at the bucket's creation, below a flag in the top bit.
                let next = bmd.version + 1;
                bmd.version = (bid << 1 >> 1).saturating_sub(1);
                bmd.create(bucket.clone(), props, self.now_ns)?;
                bmd.version = next;
            }
        }
        Ok(())
    }

    /// Makes all pending changes wait for an operator. The state may lack their rules, and an old disk may have changes
    /// that the origin got long ago.
    fn doubt_pending(&mut self, version: u64) -> Result<(), RecoveryError> {
        for bucket in Vec::from_iter(self.view.bmd.iter().filter_map(|(entries, _)| entries.entries_of())) {
            if self.view.bmd.get(&bucket).is_none() {
                let props = BucketProps::inherit(&self.view.config, &bucket);
                Arc::make_mut(&mut self.view.bmd).create(bucket.clone(), props, self.now_ns)?;
            }
            let rules = Arc::make_mut(&mut self.view.write_back);
            rules.cover(&bucket, version)?;
            rules.distrust(&bucket, version, version);
            self.gaps.push(format!(
                "{bucket} may have lost pending changes, and returns 503 until you accept that. Send those that are left \
                 with `weir flush {bucket} --accept-loss --resume`, or drop them with --discard. Then set its write-back again"
            ));
        }
        Ok(())
    }

    /// Forgets where the objects are, and drops the jobs.
    fn doubt_places(&mut self, version: u64) {
        for job in std::mem::take(&mut self.view.jobs).iter().filter(|job| job.runs()) {
            self.gaps.push(format!(
                "job {} ({}) is dropped: begin it again if needed",
                job.id,
                job.order.kind()
            ));
        }
        let smap = Arc::make_mut(&mut self.view.smap);
        for target in smap.targets.values_mut() {
            let passing = NodeFlags::AWAY.with(NodeFlags::RESTARTING).with(NodeFlags::MAINTENANCE_REBALANCED);
            target.flags = target.flags.without(passing);
        }
        let all: BTreeSet<NodeId> = smap.targets.keys().cloned().collect();
        // If each target was the only owner once, each one may hold any object.
        let alone = |earlier: Option<PendingMoves>, id: &NodeId| {
            PendingMoves::begin(earlier.as_ref(), version, BTreeSet::from([id.clone()]), all.clone())
        };
        self.view.moving = all.iter().fold(None, alone).filter(|_| all.len() > 1).map(Arc::new);
        let active: BTreeSet<NodeId> = smap.active_targets().map(|target| target.id.clone()).collect();
        let mut replicas = Replicas::new(active.clone(), version);
        replicas.want_domains(&smap.domains);
        let bmd = Arc::make_mut(&mut self.view.bmd);
        for (bucket, info) in bmd.iter().filter(|(bucket, _)| !bucket.is_remote()) {
            if info.props.replicas() > 1 || bmd.is_protected(bucket) {
                replicas.protect(info.bid, info.props.replicas(), true);
            }
        }
        active.iter().for_each(|id| replicas.give_up(id, version + 1));
        bmd.set_replicas(Some(replicas).filter(|replicas| !replicas.is_empty()));
    }
}

/// Protects a bucket whose objects are on several targets or have slices. Without protection, a rebalance would keep
/// one file of each object, and that might be a stub.
fn protect_as_found(props: &mut BucketProps, parts: &[&FoundBucket]) {
    let mut holders: BTreeMap<u64, i64> = BTreeMap::new();
    parts.iter().flat_map(|part| &part.sample).for_each(|digest| *holders.entry(*digest).or_default() += 1);
    let replicas = holders.into_values().max().unwrap_or(1);
    let (has_slices, has_replicas) = (props.scheme(u64::MAX).is_some(), props.replicas() > 1);
    let ec = &mut props.ec;
    match parts.iter().find_map(|part| part.scheme) {
        Some((data, parity)) if !has_slices => {
            (ec.enabled, ec.data_slices, ec.parity_slices) = (true, data.into(), parity.into());
            ec.objsize_limit = SLICED_BYTES_MIN.cast_signed();
        }
        None if replicas > 1 && !has_replicas => {
            (ec.enabled, ec.parity_slices, ec.objsize_limit) = (true, replicas - 1, -1);
        }
        _ => {}
    }
}

/// A time for messages, in whole seconds.
fn rfc3339(ns: u64) -> String {
    let time = OffsetDateTime::UNIX_EPOCH + Duration::from_secs(ns / 1_000_000_000);
    time.format(&Rfc3339).unwrap_or_default()
}
