//! What this process has observed about its own disks, and about its data links to targets.
//!
//! The data path records its observations here. Keepalives carry them to the leader, which alone decides whether a node
//! leaves service. Reads use them at once, also without a quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

use crate::promises::Promises;
use crate::{ClockReadings, Node, NodeFlags, NodeId};

/// Why the leader has taken a running node out of service, or out of the replica sets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Fault {
    /// Its process does not store or apply the Raft log: the state disk hangs, or the control port is blocked.
    Lagging,
    /// Other nodes cannot reach its data port, or it cannot reach theirs.
    Unreachable,
    /// One of its data disks has an overdue operation.
    DiskStalled,
    /// One of its data disks has no space for replicas.
    DiskFull,
}

impl Fault {
    /// All faults, the most severe first.
    pub const ALL: [Self; 4] = [Self::Lagging, Self::Unreachable, Self::DiskStalled, Self::DiskFull];

    /// The flag that records the fault in the cluster map.
    pub const fn flag(self) -> NodeFlags {
        NodeFlags(match self {
            Self::Lagging => 1 << 35,
            Self::Unreachable => 1 << 36,
            Self::DiskStalled => 1 << 37,
            Self::DiskFull => 1 << 38,
        })
    }

    /// The fault's name in metrics and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lagging => "lagging",
            Self::Unreachable => "unreachable",
            Self::DiskStalled => "disk_stalled",
            Self::DiskFull => "disk_full",
        }
    }
}

impl NodeFlags {
    /// The flags of all [`Fault`]s.
    pub const FAULTS: Self = Self(0b1111 << 35);
}

impl Node {
    /// The fault for which the leader has marked the node. An offline node without one is silent or restarting.
    pub fn fault(&self) -> Option<Fault> {
        Fault::ALL.into_iter().find(|fault| self.flags.any(fault.flag()))
    }
}

/// The faults that a process sees at one moment. A healthy process has the default value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Symptoms {
    /// Targets whose data port does not answer this process.
    pub unreachable: BTreeSet<NodeId>,
    /// Mountpaths with an overdue operation.
    pub stalled_disks: BTreeSet<String>,
    /// Mountpaths that have no space for replicas.
    pub full_disks: BTreeSet<String>,
    /// Whether a disk is too full to take over the replicas of another target. This is not a fault.
    pub is_low_on_space: bool,
}

/// The current [`Symptoms`] of this process, shared by all its threads. Reading takes no lock.
#[derive(Debug, Default)]
pub struct Health {
    symptoms: ArcSwap<Symptoms>,
    is_lagging: AtomicBool,
    is_expired: AtomicBool,
    is_clock_refused: AtomicBool,
    /// The clocks of the other processes.
    pub clocks: ClockReadings,
    pub(crate) promises: Promises,
}

impl Health {
    /// The current symptoms.
    pub fn symptoms(&self) -> Arc<Symptoms> {
        self.symptoms.load_full()
    }

    /// Whether the target's data port is known not to answer this process.
    pub fn is_unreachable(&self, target: &NodeId) -> bool {
        self.symptoms.load().unreachable.contains(target)
    }

    /// Whether the leader has said that this process is marked as [`Fault::Lagging`], and has granted no lease since.
    /// The view is then known to be outdated, and may not show the mark.
    #[inline]
    pub fn is_lagging(&self) -> bool {
        self.is_lagging.load(Ordering::Relaxed)
    }

    /// Records the leader's answer for [`Self::is_lagging`].
    pub fn set_lagging(&self, is_lagging: bool) {
        self.is_lagging.store(is_lagging, Ordering::Relaxed);
    }

    /// Whether this process has had no lease for so long that it must not admit clients by its view. The flag is cleared
    /// only a moment after a new lease.
    #[inline]
    pub fn is_expired(&self) -> bool {
        self.is_expired.load(Ordering::Relaxed)
    }

    /// Sets [`Self::is_expired`].
    pub fn set_expired(&self, is_expired: bool) {
        self.is_expired.store(is_expired, Ordering::Relaxed);
    }

    /// Whether this process has no lease, and its peers refuse it for its clock. The flag is cleared only a moment after
    /// a new lease.
    #[inline]
    pub fn is_clock_refused(&self) -> bool {
        self.is_clock_refused.load(Ordering::Relaxed)
    }

    /// Sets [`Self::is_clock_refused`].
    pub fn set_clock_refused(&self, is_refused: bool) {
        self.is_clock_refused.store(is_refused, Ordering::Relaxed);
    }

    /// Changes the symptoms. `change` runs again if another thread changed them meanwhile.
    pub fn update(&self, change: impl Fn(&mut Symptoms)) {
        self.symptoms.rcu(|old| {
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
