//! Events: the faults and changes that a round applies to the cluster while clients use it.
//!
//! | kind | what happens |
//! |---|---|
//! | `leader`, `follower`, `target` | the process is killed (SIGKILL) and started again after a while |
//! | `all` | all processes are killed at once and started again |
//! | `stop` | a process is paused (SIGSTOP) for a while |
//! | `join` | the spare target joins |
//! | `leave` | a target is decommissioned and becomes the spare one |
//! | `maintenance` | a target moves its objects away, is in maintenance, and returns |
//! | `mountpath` | a mountpath is detached and another one attached |
//! | `wipe` | the files of the mirrored bucket are deleted from a mountpath, without telling the node |
//! | `disk` | a disk begins to answer EIO, works again later, and returns to service |
//! | `moves` | a target joins or leaves, and at the same time another target exchanges a mountpath |
//! | `erase` | a target is killed, loses all its files, and is replaced by an empty one |
//! | `cut` | the leader, sometimes with a target, is cut off from the rest of the network |
//! | `hang`, `slow` | the device under a mountpath or a node's `dir` completes nothing, or flushes slowly |
//! | `full` | another program takes all space of a mountpath |
//! | `one-way` | no node can call one node, or that node cannot call one or all of the others |
//! | `port` | the control port or the data port of a node is blocked |
//! | `stutter` | a process is paused for up to 5 s, again and again |

mod cut;
mod disk;
mod gray;
mod kills;
mod members;
mod mountpaths;

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use weir_faultdisk::rng::Rng;

use crate::cluster::{Cluster, GATEWAYS};
use crate::error::ChaosError;
use crate::network::Network;
use crate::scene::Scene;
use crate::watch::Watch;

/// A kind of event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, clap::ValueEnum)]
pub enum Kind {
    /// The leader is killed.
    Leader,
    /// Another gateway is killed.
    Follower,
    /// A target is killed.
    Target,
    /// All processes are killed at once.
    All,
    /// A process is paused.
    Stop,
    /// A target joins.
    Join,
    /// A target is decommissioned.
    Leave,
    /// A target enters maintenance and returns.
    Maintenance,
    /// A mountpath is exchanged.
    Mountpath,
    /// A mountpath loses the files of the mirrored bucket.
    Wipe,
    /// A disk fails.
    Disk,
    /// A rebalance and a resilver run at once.
    Moves,
    /// The leader is cut off with a minority.
    Cut,
    /// A target is lost with its disks.
    Erase,
    /// A disk completes nothing.
    Hang,
    /// A disk has no space.
    Full,
    /// A disk syncs slowly.
    Slow,
    /// Connections between nodes work in only one direction.
    OneWay,
    /// One port of a node is blocked.
    Port,
    /// A process is paused again and again.
    Stutter,
}

impl Kind {
    /// All kinds, in the order of a report.
    pub const ALL: [Self; 20] = [
        Self::Leader,
        Self::Follower,
        Self::Target,
        Self::All,
        Self::Stop,
        Self::Join,
        Self::Leave,
        Self::Maintenance,
        Self::Mountpath,
        Self::Wipe,
        Self::Disk,
        Self::Moves,
        Self::Cut,
        Self::Erase,
        Self::Hang,
        Self::Full,
        Self::Slow,
        Self::OneWay,
        Self::Port,
        Self::Stutter,
    ];

    /// The name in flags and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Target => "target",
            Self::All => "all",
            Self::Stop => "stop",
            Self::Join => "join",
            Self::Leave => "leave",
            Self::Maintenance => "maintenance",
            Self::Mountpath => "mountpath",
            Self::Wipe => "wipe",
            Self::Disk => "disk",
            Self::Moves => "moves",
            Self::Cut => "cut",
            Self::Erase => "erase",
            Self::Hang => "hang",
            Self::Full => "full",
            Self::Slow => "slow",
            Self::OneWay => "one-way",
            Self::Port => "port",
            Self::Stutter => "stutter",
        }
    }

    /// The tool or privilege that this machine lacks for this kind of event, if any.
    pub fn missing(self) -> Option<String> {
        match self {
            Self::Disk | Self::Hang | Self::Full | Self::Slow => {
                weir_faultdisk::rig::missing(disk::FILE_SYSTEM)
            }
            Self::Cut => Network::missing(),
            Self::OneWay | Self::Port => Network::missing().or_else(Network::missing_filter),
            _ => None,
        }
    }
}

/// The environment of an event.
pub struct Event<'s, 'c> {
    /// The round.
    pub scene: &'s Scene<'c>,
    /// Observes which gateway leads.
    pub watch: &'s Watch,
    /// Number of operations that clients must complete before, during and after the event.
    pub operations: u64,
    /// Whether a gray failure must fail no call: the buckets are protected, and no other event runs.
    pub promises_liveness: bool,
    /// Targets that are in use by an event of this round.
    pub taken: &'s Mutex<BTreeSet<usize>>,
    /// Time until another gateway led, if the event measured it.
    pub led_after: &'s Mutex<Option<Duration>>,
}

impl<'c> Event<'_, 'c> {
    /// Runs an event with random choices from `dice`. When it returns, every fault is repaired or its repair
    /// is in progress.
    pub fn run(&self, kind: Kind, dice: &mut Rng) -> Result<(), ChaosError> {
        match kind {
            Kind::Leader => kills::leader(self),
            Kind::Follower => kills::follower(self, dice),
            Kind::Target => kills::target(self, dice),
            Kind::All => kills::all(self),
            Kind::Stop => kills::stop(self, dice),
            Kind::Erase => members::erase(self, dice),
            Kind::Join => members::join(self),
            Kind::Leave => members::leave(self, dice),
            Kind::Maintenance => members::maintenance(self, dice),
            Kind::Mountpath => mountpaths::exchange(self, dice),
            Kind::Wipe => mountpaths::wipe(self, dice),
            Kind::Disk => disk::fail(self, dice),
            Kind::Moves => self.moves(dice),
            Kind::Cut => cut::minority(self, dice),
            Kind::Hang => gray::hang(self, dice),
            Kind::Full => gray::full(self, dice),
            Kind::Slow => gray::slow(self, dice),
            Kind::OneWay => gray::one_way(self, dice),
            Kind::Port => gray::port(self, dice),
            Kind::Stutter => gray::stutter(self, dice),
        }
    }

    /// Changes the set of targets and a mountpath at the same time.
    fn moves(&self, dice: &mut Rng) -> Result<(), ChaosError> {
        let (mut first, mut second) = (Rng::new(dice.bits()), Rng::new(dice.bits()));
        std::thread::scope(|scope| {
            let exchanged = scope.spawn(|| mountpaths::exchange(self, &mut second));
            let moved = match self.cluster().spare() {
                Some(_) => members::join(self),
                None => members::leave(self, &mut first),
            };
            let exchanged = exchanged.join().unwrap_or_else(|_| {
                Err(ChaosError::Usage("the thread that exchanged a mountpath panicked".into()))
            });
            moved.and(exchanged)
        })
    }

    fn cluster(&self) -> &'c Cluster {
        self.scene.cluster
    }

    /// Picks a target that no other event of this round uses.
    fn take_target(&self, dice: &mut Rng) -> Result<usize, ChaosError> {
        let mut taken = self.taken.lock();
        let free: Vec<usize> = self.cluster().targets().into_iter().filter(|t| !taken.contains(t)).collect();
        let target = free.get(dice.below(free.len() as u64) as usize);
        let target = *target.ok_or_else(|| ChaosError::Usage("every target is in use by an event".into()))?;
        taken.insert(target);
        Ok(target)
    }

    /// The current leader.
    fn leader(&self) -> Result<usize, ChaosError> {
        crate::cluster::until("a gateway leads", || self.cluster().leader())
    }

    /// Waits until a gateway other than `not` leads, and records how long that took.
    fn another_leads(&self, since: u64, not: Option<usize>) -> Result<(), ChaosError> {
        let led = crate::cluster::until("another gateway leads", || self.watch.led(since, not))?;
        let took = Duration::from_nanos(led.saturating_sub(since));
        let mut noted = self.led_after.lock();
        *noted = (*noted).max(Some(took));
        Ok(())
    }

    fn followers(&self, leader: usize) -> Vec<usize> {
        (0..GATEWAYS).filter(|gateway| *gateway != leader).collect()
    }
}

/// Brings the cluster into a state in which an event of this kind can start.
pub fn prepare(cluster: &Cluster, kind: Kind) -> Result<(), ChaosError> {
    match (kind, cluster.spare()) {
        (Kind::Join, None) => {
            let target = cluster.targets().into_iter().next_back();
            target.map_or(Ok(()), |target| members::decommission(cluster, target))
        }
        (Kind::Leave, Some(spare)) => members::enter(cluster, spare),
        _ => Ok(()),
    }
}
