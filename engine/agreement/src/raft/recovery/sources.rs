//! Checks the files of a restore against each other, and finds the newest state among them.

use std::collections::BTreeMap;

use weir_cluster::{ClusterUuid, Node, NodeId};

use super::saved::StateCopy;
use super::{RecoveryError, Saved};

/// The files of one cluster.
pub(super) struct Sources<'f> {
    pub(super) cluster: &'f ClusterUuid,
    /// The newest state, with its file and the file's name.
    pub(super) newest: Option<(&'f str, &'f Saved, &'f StateCopy)>,
    /// The latest salvage of each node.
    pub(super) nodes: BTreeMap<&'f NodeId, (&'f Node, &'f Saved)>,
    /// The greatest term or index of all states.
    pub(super) greatest: u64,
}

impl<'f> Sources<'f> {
    /// Fails unless the files belong to exactly one cluster.
    pub(super) fn check(files: &'f [(String, Saved)]) -> Result<Self, RecoveryError> {
        let mut clusters = files.iter().filter_map(|(name, file)| Some((name, file.cluster.as_ref()?)));
        let Some((first, cluster)) = clusters.next() else {
            return Err(RecoveryError(
                "neither this node nor a file names a cluster: expected a backup, or the salvage of each target".into(),
            ));
        };
        if let Some((name, other)) = clusters.find(|(_, other)| *other != cluster) {
            return Err(RecoveryError(format!(
                "{name} belongs to cluster {other}, and {first} to cluster {cluster}: expected files of one cluster. \
                 If a node has created or joined a new cluster by mistake, move its directory `control` aside"
            )));
        }
        let states =
            || files.iter().filter_map(|(name, file)| Some((name.as_str(), file, file.state.as_ref()?)));
        // A gateway that has started from an old copy has the highest term, and lacks committed entries all the same.
        let is_fork = |state: &StateCopy| {
            let mut committed = states().filter_map(|(_, _, other)| other.committed);
            state.is_fork || committed.any(|other| state.last > other && state.last.index <= other.index)
        };
        let mut by_age: Vec<&Saved> = files.iter().map(|(_, file)| file).collect();
        by_age.sort_by_key(|file| file.made_ns);
        let nodes =
            by_age.into_iter().flat_map(|file| file.nodes.iter().map(move |node| (&node.id, (node, file))));
        let positions = states().map(|(_, _, state)| state.last.index.max(state.last.leader_id.term));
        Ok(Self {
            cluster,
            newest: states().max_by_key(|(_, _, state)| (!is_fork(state), state.last)),
            nodes: nodes.collect(),
            greatest: positions.max().unwrap_or(0),
        })
    }

    /// The salvaged targets.
    pub(super) fn targets(&self) -> impl Iterator<Item = (&'f Node, &'f Saved)> {
        self.nodes.values().copied().filter(|(node, _)| node.role == weir_cluster::Role::Target)
    }

    /// Whether the newest state describes the disks. A target acts only on states that it has stored, so that holds if
    /// each target has kept its own.
    pub(super) fn is_current(&self) -> bool {
        self.targets().next().is_some() && self.targets().all(|(_, file)| file.intact().is_some())
    }
}
