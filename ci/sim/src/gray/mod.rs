//! Gray failures: hosts that half work, while clients use a protected bucket, a remote one, and write-back.
//!
//! All safety rules hold under any faults, no mark takes a key's last replica out of service, and every host returns
//! by itself. Under a single fault, the cluster must also stay live:
//!
//! | rule | bound |
//! |---|---|
//! | each call through a healthy host succeeds, from before the fault until after the return | reads 10 s, writes 30 s |
//! | no healthy host is marked | of a broken link, one end |
//! | marks do not flap | one mark, and [`STUTTER_MARKS_MAX`] for a host that stutters |
//! | a follower's fault causes no election | |
//! | slow syncs cause no mark and no election, and end no lease | |

mod calls;
mod faults;
mod marks;
pub(crate) mod scenarios;

use std::rc::Rc;
use std::time::Duration;

use weir_agreement::{Command, runtime};
use weir_cluster::{Roles, WriteBackChange, WriteBackEdit};

use crate::checks::unrest;
use crate::cluster::{Cluster, Outcome, story};
use crate::net::Port;
use crate::readers::{Faults, Rule, bucket};
use crate::savers::promises;
use crate::sights::Sights;
use crate::world::{Place, World};
use crate::{Wrong, origin, trace};
use calls::Calls;
use faults::{Fault, KINDS, Kind};
use marks::Marks;

/// Pause between two rounds, in which faults change their phase and clients begin calls.
const TICK: Duration = Duration::from_millis(100);
/// The leader holds a stuttering host out of service from the second pause that it has seen.
const STUTTER_MARKS_MAX: u32 = 3;
/// How long a repaired host may stay marked: a little more than the longest hold-down.
const RETURN_MAX: Duration = Duration::from_secs(75);
/// How long the replicas may then take to be in sync. A failed sync is repeated after one minute, and after two more.
const SYNC_MAX: Duration = Duration::from_secs(200);
const RACKS: usize = 3;

/// One faulty part. Any 50 consecutive seeds have each kind of fault at a leader and at a follower.
pub(crate) fn run_gray(seed: u64) -> Result<Outcome, Wrong> {
    let kind = KINDS[(seed % KINDS.len() as u64) as usize];
    let make = |world| Cluster::of_any_hosts(world, kind == Kind::DomainLost);
    story(seed, make, |cluster| {
        // A repair may come in the middle of the failover.
        let repair =
            cluster.world.chance(200).then(|| Duration::from_millis(500 + cluster.world.below(8000)));
        Run::begin(cluster)?.single_fault(kind, seed.is_multiple_of(2), repair)
    })
}

/// Up to three faulty parts at a time, which come and go.
pub(crate) fn run_gray_mix(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of_any_hosts(world, false), |cluster| Run::begin(cluster)?.several_faults())
}

impl Cluster {
    fn of_any_hosts(world: Rc<World>, needs_racks: bool) -> Self {
        let hosts = [3, 3, 3, 3, 4, 4, 5, 5, 6, 7][world.below(10) as usize];
        let has_racks = needs_racks || world.chance(300);
        let gateways = if !has_racks && world.chance(300) { 3 } else { hosts };
        let cluster = Self::of_hosts(world, hosts, gateways);
        if has_racks { cluster.in_racks() } else { cluster }
    }

    /// Each host has a target, and the first ones have a gateway too.
    pub(super) fn of_hosts(world: Rc<World>, hosts: usize, gateways: usize) -> Self {
        world.has_failover.set(true);
        let mut cluster = Self::of(world, gateways, hosts - gateways);
        cluster.processes[..gateways].iter_mut().for_each(|process| process.config.roles = Roles::Both);
        cluster
    }

    /// Fills one rack after the other.
    fn in_racks(mut self) -> Self {
        let hosts = self.len();
        for (place, process) in self.processes.iter_mut().enumerate() {
            process.config.domain = format!("rack-{}", place * RACKS / hosts);
        }
        self
    }

    fn term(&self) -> u64 {
        self.rafts().iter().map(|(_, raft)| raft.progress().term).max().unwrap_or(0)
    }
}

/// A cluster with its faults, its clients and its judges.
struct Run<'r> {
    cluster: &'r mut Cluster,
    faults: Vec<Fault>,
    /// The single fault, also after its repair. Without one, no liveness rule holds.
    single: Option<Fault>,
    calls: Calls,
    marks: Marks,
    /// How many of 1000 rounds begin a call, and a change of the cluster's state.
    rates: (u64, u64),
}

impl<'r> Run<'r> {
    /// Starts the cluster, and creates the buckets.
    fn begin(cluster: &'r mut Cluster) -> Result<Self, Wrong> {
        cluster.world.is_calm.set(true);
        let rule = [Rule::Default, Rule::MaxAge][cluster.any(2)];
        cluster.sights = Some(cluster.begin_remote(rule, Faults::Processes)?);
        origin::with(|origin, _| (origin.refused_writes, origin.lost_writes) = (0, 0));
        let replicas = 2 + usize::from(cluster.len() > 4 && cluster.world.chance(500));
        cluster.create_protected(replicas, (cluster.len() > 5).then_some(3))?;
        if cluster.world.chance(300) {
            let edit =
                WriteBackEdit::Set { bytes_max: u64::MAX, changes_max: 1000, replicas: replicas as u8 };
            let change = WriteBackChange { bucket: bucket(), prefix: calls::WRITE_BACK.into(), edit };
            cluster.agree(Command::WriteBack(Box::new(change)))?;
        }
        cluster.rest()?;
        let (faults, calls, marks) = Default::default();
        Ok(Self { cluster, faults, single: None, calls, marks, rates: (1000, 40) })
    }

    fn single_fault(mut self, kind: Kind, at_leader: bool, repair: Option<Duration>) -> Result<(), Wrong> {
        let ((leader, _), hosts, term) = (self.cluster.leader()?, self.cluster.len(), self.cluster.term());
        let host = if at_leader { leader } else { (leader + 1 + self.cluster.any(hosts - 1)) % hosts };
        let mut fault = Fault::new(self.cluster, kind, host);
        self.single = Some(fault);
        self.pass(Duration::from_millis(1000 + self.cluster.world.below(1000)))?;
        fault.since = self.cluster.world.elapsed();
        let context =
            |wrong| format!("{fault:?} of {hosts} hosts, leader {leader}, repair {repair:?}: {wrong}");
        self.suffer(fault, repair).and_then(|()| self.recover()).map_err(context)?;
        if self.cluster.term() != term && !fault.suspects(self.cluster).contains(&leader) {
            return Err(context("there was an election".into()));
        }
        Ok(())
    }

    /// Without an early repair, the fault lasts until every call has ended. So no call succeeds by the repair.
    fn suffer(&mut self, fault: Fault, repair: Option<Duration>) -> Result<(), Wrong> {
        self.add(fault);
        let seconds = if fault.kind.is_intermittent() { 30 } else { 12 };
        self.rates.0 = 8000 / seconds;
        if fault.kind.is_slowness() {
            // As in a burst of jobs.
            (0..12).for_each(|_| self.cluster.ask());
        }
        self.pass(repair.unwrap_or(Duration::from_secs(seconds)))?;
        if repair.is_none() { self.finish_calls() } else { Ok(()) }
    }

    fn several_faults(mut self) -> Result<(), Wrong> {
        let world = self.cluster.world.clone();
        world.is_calm.set(false);
        self.rates = (600, 60);
        for _ in 0..8 {
            if self.faults.len() == 3 || !self.faults.is_empty() && world.chance(300) {
                let repaired = self.faults.swap_remove(self.cluster.any(self.faults.len()));
                trace(format_args!("{repaired:?} is repaired"));
            }
            let leader = self.cluster.leader().ok().filter(|_| world.chance(300));
            let host = leader.map_or(self.cluster.any(self.cluster.len()), |(place, _)| place);
            self.add(Fault::new(self.cluster, KINDS[self.cluster.any(KINDS.len())], host));
            self.pass(Duration::from_millis(world.below(6000)))?;
        }
        self.recover()
    }

    fn add(&mut self, fault: Fault) {
        trace(format_args!("{fault:?} begins"));
        self.faults.push(fault);
    }

    /// Repairs all parts. The hosts must return without an operator, and then have every acknowledged change.
    fn recover(&mut self) -> Result<(), Wrong> {
        trace(format_args!("all parts are repaired"));
        self.faults.clear();
        self.rates = (300, 0);
        self.pass(Duration::from_secs(2))?;
        self.pass_while(RETURN_MAX, |run| run.marks.out.first().map(|host| format!("{host} stays marked")))?;
        self.rates = (1000, 0);
        self.pass(Duration::from_secs(1))?;
        self.finish_calls()?;
        self.pass_while(RETURN_MAX, |run| (!run.calls.are_idle()).then(|| "a call never ends".into()))?;
        self.pass_while(SYNC_MAX, |run| {
            let lacking = promises(|promises, _| promises.lacking(Duration::MAX));
            lacking.map(|number| format!("the origin lacks change {number}")).or_else(|| unrest(run.cluster))
        })?;
        self.cluster.rest()?;
        self.cluster.read_all()
    }

    fn finish_calls(&mut self) -> Result<(), Wrong> {
        self.rates = (0, 0);
        while !self.calls.have_ended() {
            self.tick()?;
        }
        Ok(())
    }

    fn pass(&mut self, time: Duration) -> Result<(), Wrong> {
        let until = self.cluster.world.elapsed() + time;
        while self.cluster.world.elapsed() < until {
            self.tick()?;
        }
        Ok(())
    }

    fn pass_while(&mut self, most: Duration, wrong: impl Fn(&Self) -> Option<Wrong>) -> Result<(), Wrong> {
        let give_up = self.cluster.world.elapsed() + most;
        while let Some(wrong) = wrong(self) {
            if self.cluster.world.elapsed() > give_up {
                return Err(format!("no recovery: {wrong}"));
            }
            self.pass(3 * TICK)?;
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), Wrong> {
        self.cluster.set_faults(&self.faults);
        self.supervise()?;
        let world = self.cluster.world.clone();
        // Calls begin at any time of a round, so that a fault meets some of them halfway.
        let (until, mut call_at) =
            (world.elapsed() + TICK, Some(world.elapsed() + TICK * world.below(100) as u32 / 100));
        while world.elapsed() < until {
            self.cluster.step()?;
            self.marks.follow(self.cluster)?;
            self.calls.judge(world.elapsed())?;
            if call_at.take_if(|at| *at <= world.elapsed()).is_some() {
                self.begin_calls();
            }
        }
        promises(|promises, _| promises.judge())?;
        self.cluster.sights.iter().try_for_each(Sights::judge)?;
        self.single.map_or(Ok(()), |fault| self.judge_service(fault))
    }

    /// A process exits when its Raft has stopped, and its service manager restarts it after about a second.
    fn supervise(&mut self) -> Result<(), Wrong> {
        if self.cluster.world.chance(100) {
            self.cluster.bring_back();
        }
        for (place, raft) in self.cluster.rafts() {
            match raft.stopped() {
                Some(_) if self.cluster.processes[place].disk.has_refused() => {
                    self.cluster.kill(place, false)
                }
                Some(why) => return Err(format!("Raft has stopped at {place}: {why}")),
                None => {}
            }
        }
        Ok(())
    }

    fn begin_calls(&self) {
        let Some(via) = self.cluster.any_shard() else { return };
        let is_healthy = self.is_healthy(via.0);
        if self.cluster.world.chance(self.rates.0) {
            self.calls.begin(self.cluster, via.clone(), is_healthy);
        }
        if self.cluster.world.chance(self.rates.1) {
            self.calls.change(self.cluster, via, is_healthy);
        }
    }

    /// Both ends of a broken data link count as healthy, because both keep their leases.
    fn is_healthy(&self, host: Place) -> bool {
        self.single.is_some_and(|fault| {
            fault.kind == Kind::Link(Port::Data) || !fault.suspects(self.cluster).contains(&host)
        })
    }

    fn judge_service(&self, fault: Fault) -> Result<(), Wrong> {
        let (suspects, counts) = (fault.suspects(self.cluster), &self.marks.counts);
        if let Some(host) = counts.keys().find(|host| !suspects.contains(host)) {
            return Err(format!("the healthy host {host} is marked"));
        }
        let marks_max = match fault.kind {
            Kind::Stutters(_) => STUTTER_MARKS_MAX,
            Kind::DomainLost => suspects.len() as u32,
            _ => 1,
        };
        if counts.values().sum::<u32>() > marks_max {
            return Err(format!("the marks flap: {counts:?}"));
        }
        match self.cluster.rafts().into_iter().find(|(_, raft)| !raft.lease().holds(runtime::now())) {
            Some((host, _)) if fault.kind.is_slowness() => Err(format!("{host} has lost its lease")),
            _ => Ok(()),
        }
    }
}
