//! Reads and replaces the state of a stopped node. Each replacement is one transaction, and discards no state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;

use openraft::{CommittedLeaderId, Membership};
use weir_cluster::{ClusterUuid, ClusterView, NodeId};

use super::rebuild::rebuild;
use super::saved::StateCopy;
use super::sources::Sources;
use super::{AllowedGaps, OwnKeys, PROCEDURE, RecoveryError, Restored, Saved, standing_orders};
use crate::raft::db::{self, Db, DbError, FILE_NAME, LOG, META, key};
use crate::raft::machine::replayed;
use crate::raft::node::{new_identity, roles};
use crate::raft::state::State;
use crate::raft::types::{LogId, Peer, SnapshotMeta, StoredMembership, Vote};
use crate::{Identity, MemberConfig, members};

/// The facts about a target that its disks hold.
#[derive(Clone, Debug)]
pub struct DiskFacts {
    /// The cluster that they belong to.
    pub cluster: ClusterUuid,
    /// The target that they belong to.
    pub target: NodeId,
    /// Whether the node has used them later than its directory records.
    pub are_newer: bool,
}

/// Reads the state of a stopped node. A node that has lost its state gets the identity that its disks name, and waits
/// for its cluster at the next start.
pub fn salvage(config: &MemberConfig, disks: Option<&DiskFacts>) -> Result<Saved, RecoveryError> {
    let (mut identity, mut state) = read(&open(config)?).map_err(|e| unusable(config, &e))?;
    let fits = |identity: &Identity, disks: &DiskFacts| {
        identity.cluster == disks.cluster && identity.target == disks.target
    };
    let has_targets =
        state.as_ref().map(StateCopy::view).transpose()?.is_some_and(|v| !v.smap.targets.is_empty());
    match (&identity, disks) {
        (Some(own), Some(disks)) if fits(own, disks) => {}
        (Some(own), Some(disks)) if has_targets => {
            return Err(RecoveryError(format!(
                "the directory belongs to target {} of cluster {}, and the disks to target {} of cluster {}: \
                 expected the directory of these disks, or a new one",
                own.target, own.cluster, disks.target, disks.cluster
            )));
        }
        _ if has_targets => {}
        // A start without state has made this identity, and perhaps a cluster that no target has joined.
        _ => {
            set_aside(config, state.is_some())?;
            (identity, state) = (disks.map(|disks| adopt(config, disks)).transpose()?, None);
        }
    }
    if let Some(state) = &mut state {
        state.is_behind_disks |= disks.is_some_and(|disks| disks.are_newer);
        await_restore(&open(config)?).map_err(|e| unusable(config, &e))?;
    }
    Ok(Saved {
        nodes: identity.as_ref().map(|identity| roles(identity, config)).unwrap_or_default(),
        cluster: identity.map(|identity| identity.cluster),
        made_ns: crate::runtime::now_ns(),
        state,
        domain: config.domain.clone(),
        buckets: Vec::new(),
    })
}

/// Gives a stopped gateway the state with which its cluster goes on. `own` is the gateway's own salvage, and `files`
/// are the others with their names.
pub fn restore(
    config: &MemberConfig,
    keys: &OwnKeys<'_>,
    own: Saved,
    mut files: Vec<(String, Saved)>,
    allowed: &AllowedGaps,
) -> Result<Restored, RecoveryError> {
    let before = own.state.clone();
    files.insert(0, ("this node".into(), own));
    let sources = Sources::check(&files)?;
    let db = open(config)?;
    let stored = db.value_now::<Identity>(key::IDENTITY).map_err(|e| unusable(config, &e))?;
    let identity = stored.unwrap_or_else(|| new_identity(config, sources.cluster.clone()));
    let (view, restored) =
        rebuild(&sources, &roles(&identity, config), config, keys, allowed, crate::runtime::now_ns())?;
    install(&db, &identity, view, before.as_ref()).map_err(|e| unusable(config, &e))?;
    Ok(restored)
}

/// For a node whose directory is an old copy. Refuses its state if that has orders that delete or open, and no other
/// gateway could bring a newer one. A restore holds such orders back.
pub fn refuse_old_orders(config: &MemberConfig) -> Result<(), RecoveryError> {
    let (state, _) = replayed(&open(config)?).map_err(|e| unusable(config, &e))?;
    let alone = state.view().filter(|view| config.roles.may_vote() && view.smap.gateways.len() == 1);
    let Some(mut view) = alone.cloned() else { return Ok(()) };
    if standing_orders::hold_back(&mut view).is_ok_and(|orders| orders.is_empty()) {
        return Ok(());
    }
    Err(RecoveryError(format!(
        "the node's directory is an older copy than its disks, and has lifecycle rules or settings that delete \
         objects or open buckets. They may have been removed, so {PROCEDURE}"
    )))
}

fn open(config: &MemberConfig) -> Result<Db, RecoveryError> {
    Db::open(&config.state_dir).map_err(|e| unusable(config, &e))
}

fn unusable(config: &MemberConfig, error: &dyn Display) -> RecoveryError {
    let dir = config.state_dir.display();
    RecoveryError(format!(
        "{dir}: {error}. If the file is damaged, move this directory aside and repeat the command"
    ))
}

/// The identity and the state. A restored state counts only once the node has started with it. Until then the state
/// before it counts, so a restore can be repeated with other files.
fn read(db: &Db) -> Result<(Option<Identity>, Option<StateCopy>), DbError> {
    let identity = db.value_now(key::IDENTITY)?;
    if let Some((vote, before)) = db.value_now::<(Vote, Option<StateCopy>)>(key::BEFORE_RESTORE)?
        && db.value_now(key::VOTE)? == Some(vote)
    {
        return Ok((identity, before));
    }
    let (state, last) = replayed(db)?;
    let Some(last) = last.filter(|_| state.view().is_some()) else { return Ok((identity, None)) };
    let in_snapshot = db.value_now::<SnapshotMeta>(key::SNAPSHOT_META)?.and_then(|meta| meta.last_log_id);
    let copy = StateCopy {
        last,
        committed: db.value_now::<Option<LogId>>(key::COMMITTED)?.flatten().max(in_snapshot),
        is_fork: db.value_now::<u64>(key::FORKED)?.is_some_and(|term| last.leader_id.term <= term),
        is_behind_disks: false,
        bytes: encoded(&state)?,
    };
    Ok((identity, Some(copy)))
}

/// Lets the node start again, but not as the leader, so that a restored gateway can send it the new state.
fn await_restore(db: &Db) -> Result<(), DbError> {
    let vote = db.value_now::<Vote>(key::VOTE)?.unwrap_or_default();
    db.write_now(|tx| {
        tx.open_table(META)?.remove(key::OUTDATED)?;
        // A leader whose vote is committed goes on leading after a restart.
        db::put(tx, key::VOTE, &Vote { committed: false, ..vote })?;
        db::put(tx, key::SALVAGED, &true)
    })
}

fn encoded(state: &State) -> Result<Vec<u8>, DbError> {
    state.encode().map_err(|error| DbError::Encode { what: "state".into(), error })
}

/// Takes the file out of use. It stays under another name if it has a state.
fn set_aside(config: &MemberConfig, has_state: bool) -> Result<(), RecoveryError> {
    let path = config.state_dir.join(FILE_NAME);
    let done = match has_state {
        true => fs::rename(&path, path.with_added_extension(crate::runtime::now_ns().to_string())),
        false => fs::remove_file(&path),
    };
    done.and_then(|()| fs::File::open(&config.state_dir)?.sync_all()).map_err(|e| unusable(config, &e))
}

/// Stores the identity of the disks. The node counts as a member, so a cluster that has removed it refuses it.
fn adopt(config: &MemberConfig, disks: &DiskFacts) -> Result<Identity, RecoveryError> {
    let identity = Identity { target: disks.target.clone(), ..new_identity(config, disks.cluster.clone()) };
    let written = open(config)?.write_now(|tx| {
        db::put(tx, key::JOINS, &true)?;
        db::put(tx, key::MEMBER, &true)?;
        db::put(tx, key::IDENTITY, &identity)
    });
    written.map(|()| identity).map_err(|e| unusable(config, &e))
}

/// Replaces log and snapshot by `view`, with this gateway as the only voter. The snapshot's term and index are above
/// those of all earlier states, so every other process takes it as a follower that has fallen behind would.
fn install(
    db: &Db,
    identity: &Identity,
    view: ClusterView,
    before: Option<&StateCopy>,
) -> Result<(), DbError> {
    let me = identity.gateway.digest();
    let (vote, last) =
        (Vote::new(view.index, me), LogId::new(CommittedLeaderId::new(view.index, me), view.index));
    let peers: BTreeMap<_, _> = members::processes(&view.smap)
        .into_iter()
        .map(|process| (process.raft_id(), Peer { node: process.id.to_string(), endpoint: process.endpoint }))
        .collect();
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(
            Some(last),
            Membership::new(vec![BTreeSet::from([me])], peers),
        ),
        snapshot_id: format!("restored-{}", last.index),
    };
    let bytes = encoded(&State::from(view))?;
    db.write_now(|tx| {
        tx.open_table(LOG)?.retain(|_, _| false)?;
        tx.open_table(META)?.insert(key::SNAPSHOT, bytes.as_slice())?;
        db::put(tx, key::SNAPSHOT_META, &meta)?;
        db::put(tx, key::PURGED, &last)?;
        db::put(tx, key::COMMITTED, &Some(last))?;
        db::put(tx, key::VOTE, &vote)?;
        db::put(tx, key::JOINS, &false)?;
        db::put(tx, key::SALVAGED, &false)?;
        db::put(tx, key::IDENTITY, identity)?;
        db::put(tx, key::BEFORE_RESTORE, &(vote, before))
    })
}
