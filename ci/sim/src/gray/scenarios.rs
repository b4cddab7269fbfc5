//! Gray failures with a fixed fault, for the bugs that break one rule each.

use std::time::Duration;

use weir_agreement::Command;

use super::Run;
use super::faults::{Fault, Kind};
use crate::Wrong;
use crate::cluster::{Cluster, Outcome, story};
use crate::drives::{Defect, Drive};
use crate::net::Port;

const STATE_HANGS: Kind = Kind::Disk(Drive::State, Defect::WritesHang);

fn of_three(seed: u64, kind: Kind, at_leader: bool) -> Result<Outcome, Wrong> {
    story(
        seed,
        |world| Cluster::of_hosts(world, 3, 3),
        |cluster| Run::begin(cluster)?.single_fault(kind, at_leader, None),
    )
}

pub(crate) fn run_stalled_follower(seed: u64) -> Result<Outcome, Wrong> {
    of_three(seed, STATE_HANGS, false)
}

pub(crate) fn run_stalled_leader(seed: u64) -> Result<Outcome, Wrong> {
    of_three(seed, STATE_HANGS, true)
}

pub(crate) fn run_slow_syncs(seed: u64) -> Result<Outcome, Wrong> {
    of_three(seed, Kind::SlowSyncs, true)
}

pub(crate) fn run_stuttering_follower(seed: u64) -> Result<Outcome, Wrong> {
    of_three(seed, Kind::Stutters(4000), false)
}

pub(crate) fn run_deaf_leader(seed: u64) -> Result<Outcome, Wrong> {
    of_three(seed, Kind::Deaf(&[Port::Control]), true)
}

pub(crate) fn run_flapping_port(seed: u64) -> Result<Outcome, Wrong> {
    of_three(seed, Kind::FlappingPort, false)
}

/// A disk is full so briefly that no mark comes.
pub(crate) fn run_briefly_full_disk(seed: u64) -> Result<Outcome, Wrong> {
    let (kind, repair) = (Kind::Disk(Drive::Data, Defect::Full), Duration::from_millis(700));
    story(
        seed,
        |world| Cluster::of_hosts(world, 3, 3),
        |cluster| Run::begin(cluster)?.single_fault(kind, false, Some(repair)),
    )
}

/// A follower reports all others as unreachable.
pub(crate) fn run_accuser(seed: u64) -> Result<Outcome, Wrong> {
    of_three(seed, Kind::Mute(&[Port::Data]), false)
}

/// The first three of seven hosts share a rack, which fails.
pub(crate) fn run_lost_rack(seed: u64) -> Result<Outcome, Wrong> {
    let make = |world| Cluster::of_hosts(world, 7, 7).in_racks();
    story(seed, make, |cluster| Run::begin(cluster)?.single_fault(Kind::DomainLost, true, None))
}

/// Two data ports are blocked, and protection bears the loss of one target.
pub(crate) fn run_two_blocked_ports(seed: u64) -> Result<Outcome, Wrong> {
    let live = |cluster: &mut Cluster| {
        let mut run = Run::begin(cluster)?;
        (1..=2).for_each(|host| run.add(Fault::new(run.cluster, Kind::Deaf(&[Port::Data]), host)));
        run.pass(Duration::from_secs(8))?;
        run.recover()
    };
    story(seed, |world| Cluster::of_hosts(world, 4, 3), live)
}

/// The only gateway is frozen, and runs for a moment before the keepalives arrive again.
pub(crate) fn run_paused_observer(seed: u64) -> Result<Outcome, Wrong> {
    let live = |cluster: &mut Cluster| {
        let mut run = Run::begin(cluster)?;
        run.add(Fault::new(run.cluster, Kind::InboundLost, 0));
        run.add(Fault::new(run.cluster, Kind::Frozen, 0));
        run.pass(Duration::from_secs(6))?;
        run.recover()?;
        run.marks
            .counts
            .keys()
            .find(|host| **host != 0)
            .map_or(Ok(()), |host| Err(format!("{host} was marked")))
    };
    story(seed, |world| Cluster::of_hosts(world, 3, 1), live)
}

/// A leader cannot learn of a successor, because nobody can call it, and its Raft waits for the disk. With an odd seed it
/// is frozen during the election, and asks for confirmations afterwards.
pub(crate) fn run_unaware_leader(seed: u64) -> Result<Outcome, Wrong> {
    let live = |cluster: &mut Cluster| {
        let mut run = Run::begin(cluster)?;
        let (host, leader) = run.cluster.leader()?;
        run.add(Fault::new(run.cluster, STATE_HANGS, host));
        run.add(Fault::new(run.cluster, Kind::Deaf(&[Port::Control]), host));
        let change = Command::SetMaxAge(weir_cluster::DefaultTtl::chosen(Some(crate::readers::AGE)));
        run.cluster.world.spawn_at(host, async move { drop(leader.propose(change).await) });
        run.tick()?;
        if seed % 2 == 1 {
            run.add(Fault::new(run.cluster, Kind::Frozen, host));
        }
        run.pass(Duration::from_secs(7))?;
        run.faults.truncate(2);
        run.pass(Duration::from_secs(3))?;
        run.recover()
    };
    story(seed, |world| Cluster::of_hosts(world, 3, 3), live)
}
