//! What this process has observed about its own disks, and about its data links to targets.
//!
//! The data path records its observations here. Keepalives carry them to the leader, which alone decides whether a node
//! leaves service. Reads use them at once, also without a quorum.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use crate::NodeId;

/// The faults that a process sees at one moment. A healthy process has the default value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Symptoms {
    /// Targets whose data port does not answer this process.
    pub unreachable: BTreeSet<NodeId>,
    /// Mountpaths with an overdue operation.
    pub stalled_disks: BTreeSet<String>,
    /// Mountpaths that have no space for replicas.
    pub full_disks: BTreeSet<String>,
}

/// The current [`Symptoms`] of this process, shared by all its threads. Reading takes no lock.
#[derive(Debug, Default)]
pub struct Health(ArcSwap<Symptoms>);

impl Health {
    /// The current symptoms.
    pub fn symptoms(&self) -> Arc<Symptoms> {
        self.0.load_full()
    }

    /// Whether the target's data port is known not to answer this process.
    pub fn is_unreachable(&self, target: &NodeId) -> bool {
        self.0.load().unreachable.contains(target)
    }

    /// Changes the symptoms. `change` runs again if another thread changed them meanwhile.
    pub fn update(&self, change: impl Fn(&mut Symptoms)) {
        self.0.rcu(|old| {
            let mut new = Symptoms::clone(old);
            change(&mut new);
            new
        });
    }
}

/// Observations are not part of the replicated state, so they never make two views differ.
impl PartialEq for Health {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Health {}
