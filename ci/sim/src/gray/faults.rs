//! The ways in which a host half works.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::drives::{Defect, Drive};
use crate::net::Port;
use crate::world::Place;

pub(super) const SLOW_SYNC: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Disk(Drive, Defect),
    /// The state disks of all hosts sync slowly.
    SlowSyncs,
    /// Nobody can call these ports of the host.
    Deaf(&'static [Port]),
    /// The host cannot call these ports of the others.
    Mute(&'static [Port]),
    /// The host cannot call this port of its peer.
    Link(Port),
    /// All messages to the host are lost, answers too.
    InboundLost,
    /// All messages from the host are lost.
    OutboundLost,
    /// The data port works for two seconds in seven.
    FlappingPort,
    /// The process runs for one second, after each pause of this many milliseconds.
    Stutters(u128),
    Frozen,
    Killed,
    /// All hosts of its failure domain are killed.
    DomainLost,
}

/// Their number is odd, so that consecutive seeds try each on a leader and on a follower.
pub(super) const KINDS: [Kind; 25] = [
    Kind::Killed,
    Kind::Disk(Drive::State, Defect::WritesHang),
    Kind::Deaf(&[Port::Data]),
    Kind::Disk(Drive::Data, Defect::WritesHang),
    Kind::Deaf(&[Port::Control]),
    Kind::Disk(Drive::Data, Defect::Full),
    Kind::SlowSyncs,
    Kind::Stutters(4000),
    Kind::Disk(Drive::State, Defect::Full),
    Kind::Disk(Drive::State, Defect::Slow(SLOW_SYNC)),
    Kind::Disk(Drive::Data, Defect::Hangs),
    Kind::Disk(Drive::Data, Defect::Slow(SLOW_SYNC)),
    Kind::Deaf(&[Port::Control, Port::Data]),
    Kind::Mute(&[Port::Control]),
    Kind::Mute(&[Port::Data]),
    Kind::Mute(&[Port::Control, Port::Data]),
    Kind::Link(Port::Control),
    Kind::Link(Port::Data),
    Kind::InboundLost,
    Kind::OutboundLost,
    Kind::FlappingPort,
    Kind::Stutters(1500),
    Kind::Stutters(6000),
    Kind::Frozen,
    Kind::DomainLost,
];

impl Kind {
    pub(super) fn is_intermittent(self) -> bool {
        matches!(self, Self::Stutters(_) | Self::FlappingPort)
    }

    /// Whether everything still makes progress, so that no host may leave service.
    pub(super) fn is_slowness(self) -> bool {
        matches!(self, Self::SlowSyncs | Self::Disk(_, Defect::Slow(_)))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) host: Place,
    /// The other end of a [`Kind::Link`].
    peer: Place,
    pub(super) since: Duration,
}

impl Fault {
    pub(super) fn new(cluster: &Cluster, kind: Kind, host: Place) -> Self {
        let peer = (host + 1 + cluster.any(cluster.len() - 1)) % cluster.len();
        Self { kind, host, peer, since: cluster.world.elapsed() }
    }

    /// The hosts that the cluster may take out of service.
    pub(super) fn suspects(&self, cluster: &Cluster) -> Vec<Place> {
        let domain = |place: Place| &cluster.processes[place].config.domain;
        match self.kind {
            kind if kind.is_slowness() => Vec::new(),
            Kind::Link(_) => vec![self.host, self.peer],
            Kind::DomainLost if !domain(self.host).is_empty() => {
                (0..cluster.len()).filter(|place| domain(*place) == domain(self.host)).collect()
            }
            _ => vec![self.host],
        }
    }

    fn apply(&self, cluster: &mut Cluster) {
        let (world, host, hosts) = (cluster.world.clone(), self.host, 0..cluster.len());
        let (others, millis) =
            (hosts.clone().filter(|other| *other != host), (world.elapsed() - self.since).as_millis());
        let block = |from, to, ports: &[Port]| ports.iter().for_each(|port| world.net.block(from, to, *port));
        match self.kind {
            Kind::Disk(drive, defect) => world.drives.impair(host, drive, defect),
            Kind::SlowSyncs => {
                hosts.for_each(|any| world.drives.impair(any, Drive::State, Defect::Slow(SLOW_SYNC)))
            }
            Kind::Deaf(ports) => others.for_each(|other| block(other, host, ports)),
            Kind::Mute(ports) => others.for_each(|other| block(host, other, ports)),
            Kind::Link(port) => block(host, self.peer, &[port]),
            Kind::InboundLost => others.for_each(|other| world.net.cut(other, host)),
            Kind::OutboundLost => others.for_each(|other| world.net.cut(host, other)),
            Kind::FlappingPort if millis % 7000 >= 5000 => {}
            Kind::FlappingPort => others.for_each(|other| block(other, host, &[Port::Data])),
            Kind::Stutters(pause) if millis % (pause + 1000) >= pause => {}
            Kind::Stutters(_) | Kind::Frozen => world.stand(host, true),
            Kind::Killed | Kind::DomainLost => {
                for place in self.suspects(cluster) {
                    cluster.kill(place, true);
                    cluster.processes[place].waits = true;
                }
            }
        }
    }
}

impl Cluster {
    /// Gives the hosts exactly these faults, in their current phases.
    pub(super) fn set_faults(&mut self, faults: &[Fault]) {
        self.world.net.heal();
        self.world.drives.heal();
        for (place, process) in self.processes.iter_mut().enumerate() {
            self.world.stand(place, false);
            process.waits = false;
        }
        faults.iter().for_each(|fault| fault.apply(self));
    }
}
