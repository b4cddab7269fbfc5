//! The file that a backup or a salvage writes. docs/FORMAT.md describes it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterUuid, ClusterView, Node, NodeId, Role};
use weir_types::checksum::Crc32c;
use weir_types::{Bucket, tagged};

use super::RecoveryError;
use crate::raft::node::RaftNode;
use crate::raft::state::State;
use crate::raft::types::LogId;
use crate::{ControlError, runtime};

/// The greatest size of a file in bytes. The state at all its limits is smaller.
pub const SAVED_BYTES_MAX: u64 = 1 << 30;
const MAGIC: &[u8] = b"WEIRST";
/// The versions of the file. Only the second one is written.
const POSITIONAL: &[u8] = b"01";
const TAGGED: &[u8] = b"02";

/// The content of a backup, or of the salvage of one node.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Saved {
    /// `None` if the node had neither a state nor a disk that names a cluster.
    pub(super) cluster: Option<ClusterUuid>,
    pub(super) made_ns: u64,
    pub(super) state: Option<StateCopy>,
    /// The nodes of the salvaged process; none in a backup.
    pub(super) nodes: Vec<Node>,
    /// The failure domain of its target.
    pub(super) domain: String,
    /// The buckets on its disks that its own state does not vouch for.
    pub buckets: Vec<FoundBucket>,
}

/// One copy of the agreed state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct StateCopy {
    /// The last entry that the state includes.
    pub(super) last: LogId,
    /// The last entry that was known to be committed.
    pub(super) committed: Option<LogId>,
    /// Whether another process has refused the last entries, because it had a newer state.
    pub(super) is_fork: bool,
    /// Whether the node has used its disks after this state was copied.
    pub(super) is_behind_disks: bool,
    /// The state, encoded as in a snapshot.
    #[serde(with = "serde_bytes")]
    pub(super) bytes: Vec<u8>,
}

/// A bucket with objects on the disks of one target.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FoundBucket {
    /// Its name.
    pub bucket: Bucket,
    /// The smallest digests of its objects' names. Targets with replicas of one object have the same digest.
    pub sample: BTreeSet<u64>,
    /// The number of disks on which the target keeps each object.
    pub copies: u8,
    /// The numbers of data and parity slices, if the target has stubs.
    pub scheme: Option<(u8, u8)>,
    /// The bucket's ID, if the target has slices of these stubs.
    pub bid: Option<u64>,
}

impl StateCopy {
    pub(super) fn view(&self) -> Result<ClusterView, RecoveryError> {
        let view = State::decode(&self.bytes).ok().and_then(|state| state.view().cloned());
        view.ok_or_else(|| {
            RecoveryError("the saved state cannot be read: use the version that wrote it".into())
        })
    }
}

impl Saved {
    /// The bytes of the file.
    pub fn encode(&self) -> Result<Vec<u8>, RecoveryError> {
        let body = tagged::encode(self).map_err(|e| RecoveryError(format!("cannot encode: {e}")))?;
        Ok([MAGIC, TAGGED, &Crc32c::of(&body).to_le_bytes(), &body].concat())
    }

    /// Reads the bytes of a file.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecoveryError> {
        let refused = |why: String| Err(RecoveryError(why));
        let Some((version, rest)) = bytes.strip_prefix(MAGIC).and_then(|rest| rest.split_first_chunk::<2>())
        else {
            return refused("expected a file of `weir cluster backup` or `weir cluster salvage`".into());
        };
        if version != POSITIONAL && version != TAGGED {
            let (got, known) = (version.escape_ascii(), TAGGED.escape_ascii());
            return refused(format!(
                "has format {got}, expected at most {known}: use the version that wrote it"
            ));
        }
        match rest.split_first_chunk::<4>() {
            Some((sum, body)) if *sum == Crc32c::of(body).to_le_bytes() => {
                tagged::decode_either(body).or_else(|e| refused(format!("cannot be decoded: {e}")))
            }
            _ => refused("is damaged, its checksum does not match: use another copy, or leave it out".into()),
        }
    }

    /// The cluster and the ID of the salvaged target, if there is one.
    pub fn target(&self) -> Option<(&ClusterUuid, &NodeId)> {
        let target = self.nodes.iter().find(|node| node.role == Role::Target)?;
        Some((self.cluster.as_ref()?, &target.id))
    }

    /// The buckets that the node's own state vouches for.
    pub fn known_buckets(&self) -> Result<BTreeSet<Bucket>, RecoveryError> {
        let view = self.intact().map(StateCopy::view).transpose()?;
        Ok(view.iter().flat_map(|view| view.bmd.iter()).map(|(bucket, _)| bucket.clone()).collect())
    }

    /// The state, unless it is known to be an old copy.
    pub(super) fn intact(&self) -> Option<&StateCopy> {
        self.state.as_ref().filter(|state| !state.is_fork && !state.is_behind_disks)
    }

    /// Whether this file may replace `other`: that must not be the last copy of another or a newer state.
    pub fn may_replace(&self, other: &Self) -> bool {
        let Some(theirs) = &other.state else { return true };
        let is_newer = |own: &StateCopy| own.last >= theirs.last && own.last.index >= theirs.last.index;
        self.cluster == other.cluster && self.state.as_ref().is_some_and(is_newer)
    }

    /// The content in a few words.
    pub fn describe(&self) -> String {
        let Some(cluster) = &self.cluster else {
            return "nothing: the node has no state and no objects".into();
        };
        match &self.state {
            Some(state) => format!("the state of cluster {cluster} up to entry {}", state.last.index),
            None => format!("no state, and {} buckets on disks of cluster {cluster}", self.buckets.len()),
        }
    }
}

impl RaftNode {
    /// The bytes of a backup. It has every acknowledged change, because this process must hold a lease.
    pub async fn backup(&self) -> Result<Vec<u8>, ControlError> {
        let applied = self.raft().metrics().borrow().last_applied;
        let Some(last) = applied.filter(|_| self.lease().holds(runtime::now())) else {
            return Err(ControlError::NoAgreement(
                "this node cannot tell whether its state is current".into(),
            ));
        };
        let view = self.view()?;
        let encode = move || {
            let bytes = State::from(ClusterView::clone(&view)).encode().map_err(|e| e.to_string())?;
            let state =
                StateCopy { last, committed: Some(last), is_fork: false, is_behind_disks: false, bytes };
            let cluster = Some(view.smap.uuid.clone());
            let saved =
                Saved { cluster, made_ns: crate::runtime::now_ns(), state: Some(state), ..Saved::default() };
            saved.encode().map_err(|e| e.to_string())
        };
        runtime::on_worker(encode).await?.map_err(ControlError::Thread)
    }
}
