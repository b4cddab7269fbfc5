//! Clusters with cache nodes: random faults in small ones, and the start, the losses and the messages of large ones.

use std::rc::Rc;
use std::time::Duration;

use weir_agreement::SNAPSHOT_ENTRIES;
use weir_agreement::runtime::Simulation as _;
use weir_cluster::Roles;
use weir_types::limits::CACHE_AWAY_SECONDS_MAX;

use crate::checks::Wrong;
use crate::cluster::{Cluster, Outcome, story};
use crate::world::{Place, World};

const RACKS: usize = 5;
const SEEDS: usize = 3;
/// How long a start or a recovery may take.
const READY_MAX: Duration = Duration::from_secs(60);
/// Interval of the checks in a large cluster. Each one visits all processes.
const CHECK: Duration = Duration::from_millis(50);
/// The time over which idle requests are counted, in seconds.
const IDLE_SECONDS: u64 = 4;

/// The random faults of [`crate::cluster::run`], with two cache nodes.
pub(super) fn run_cache_nodes(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::new(world, 2), Cluster::live)
}

/// A cache node is cut off while its gateway restarts, and then a change is made.
pub(super) fn run_forgotten_sublease(seed: u64) -> Result<Outcome, Wrong> {
    story(
        seed,
        |world| Cluster::of(world, 3, 2).with_caches(1),
        |cluster| {
            cluster.start_all();
            cluster.rest()?;
            cluster.pass(Duration::from_secs(4))?;
            let (cache, raft) = cluster.rafts().pop().ok_or("nobody runs")?;
            let followed = raft.followed_gateway().map(|node| node.id);
            let gateway = cluster.processes.iter().position(|process| process.config.gateway == followed);
            let gateway = gateway.ok_or("it follows no gateway")?;
            cluster.world.stand(cache, true);
            cluster.kill(gateway, false);
            cluster.start(gateway);
            cluster.ask();
            cluster.pass(Duration::from_secs(4))?;
            cluster.make_peace();
            cluster.rest()
        },
    )
}

/// Cache nodes are no members of Raft. One is lost until it is removed, and returns.
pub(super) fn run_life_of_cache_nodes(seed: u64) -> Result<Outcome, Wrong> {
    story(
        seed,
        |world| Cluster::of(world, 1, 3).with_caches(2),
        |cluster| {
            cluster.start_all();
            cluster.rest()?;
            cluster.until("only the others are members", |cluster| cluster.raft_members() == 2)?;
            cluster.kill(3, true);
            for _ in 0..CACHE_AWAY_SECONDS_MAX {
                cluster.ask();
                cluster.pass(Duration::from_secs(1))?;
            }
            cluster.until("the removal", |cluster| {
                cluster.seen.newest().is_some_and(|view| view.smap.len() == 3)
            })?;
            cluster.rest()
        },
    )
}

/// The measurements of one large cluster. Requests are those that the leader sends or receives.
#[derive(Default, Debug)]
pub(super) struct Figures {
    pub(super) start: Duration,
    pub(super) log_entries: u64,
    pub(super) idle_requests_per_second: u64,
    pub(super) without_leader: Duration,
    pub(super) without_rack: Duration,
    pub(super) with_rack: Duration,
}

/// All processes start at once. Then the leader is lost, then the rack of its successor, and then all return.
#[expect(clippy::print_stdout, reason = "cluster-size.md has these figures")]
pub(super) fn run_large(hosts: usize, caches: usize) -> Result<Figures, Wrong> {
    let mut figures = Figures::default();
    story(
        1,
        |world| Cluster::large(world, hosts, caches),
        |cluster| {
            cluster.start_all();
            figures.start = cluster.until("the start", Cluster::is_ready)?;
            cluster.wait(IDLE_SECONDS)?;
            let (leader, raft) = cluster.leader()?;
            figures.log_entries = raft.progress().last_log;
            cluster.world.net.take_requests(leader);
            cluster.wait(IDLE_SECONDS)?;
            let idle = cluster.world.net.take_requests(leader);
            figures.idle_requests_per_second =
                idle.values().map(|[_, at_leader]| at_leader).sum::<u64>() / IDLE_SECONDS;
            println!(
                "{hosts} hosts, {caches} cache nodes; [all, leader] in {IDLE_SECONDS} idle seconds: {idle:?}"
            );
            cluster.make_a_change()?;
            println!("with one change, in {CHECK:?}: {:?}", cluster.world.net.take_requests(leader));
            figures.without_leader = cluster.lose(|place| place == leader)?;
            // The leader replaces the lost voter meanwhile.
            cluster.wait(2)?;
            let rack = cluster.leader()?.0 % RACKS;
            figures.without_rack = cluster.lose(|place| place % RACKS == rack)?;
            cluster.make_peace();
            figures.with_rack = cluster.until("the return", Cluster::is_ready)?;
            cluster.make_a_change()
        },
    )?;
    println!("{figures:?}");
    Ok(figures)
}

/// The leader is not a seed, and runs for a tenth of the time while the other processes join.
pub(super) fn run_starved_leader(seed: u64) -> Result<Outcome, Wrong> {
    story(
        seed,
        |world| Cluster::large(world, 8, 2),
        |cluster| {
            cluster.link.seeds.truncate(1);
            cluster.processes.iter_mut().skip(3).for_each(|process| process.waits = true);
            cluster.start_all();
            cluster.until("the start", Cluster::is_ready)?;
            cluster.wait(2)?;
            cluster.lose(|place| place == 0)?;
            let (leader, _) = cluster.leader()?;
            cluster.make_peace();
            for _ in 0..READY_MAX.as_secs() {
                for (stands, millis) in [(true, 900), (false, 100)] {
                    cluster.world.stand(leader, stands);
                    cluster.pass(Duration::from_millis(millis))?;
                }
                if cluster.is_ready() {
                    return Ok(());
                }
            }
            Err("not all have joined".into())
        },
    )
}

impl Cluster {
    /// Turns the last processes into cache nodes.
    pub(super) fn with_caches(mut self, count: usize) -> Self {
        for process in self.processes.iter_mut().rev().take(count) {
            (process.config.roles, process.waits) = (Roles::Cache, false);
        }
        self
    }

    fn large(world: Rc<World>, hosts: usize, caches: usize) -> Self {
        let mut cluster = Self::of(world, hosts, caches);
        cluster.link.seeds.truncate(SEEDS);
        for (place, process) in cluster.processes.iter_mut().enumerate() {
            process.config.roles = Roles::Both;
            process.config.domain = format!("rack{}", place % RACKS);
            process.config.snapshot_entries = SNAPSHOT_ENTRIES;
        }
        cluster.with_caches(caches)
    }

    fn raft_members(&self) -> usize {
        self.leader().map_or(0, |(_, raft)| raft.raft().metrics().borrow().membership_config.nodes().count())
    }

    /// Whether the running processes serve with leases, and are the ones that the map shows as online.
    fn is_ready(&self) -> bool {
        let Some(view) = self.seen.newest().filter(|_| self.leader().is_ok()) else { return false };
        self.processes.iter().all(|process| {
            let node = process.config.gateway.as_ref().and_then(|id| view.smap.gateways.get(id));
            let core = process.life.as_ref().map(|life| life.lock().core.clone());
            node.is_some_and(|node| node.is_here()) == core.is_some()
                && core.is_none_or(|core| core.is_some_and(|core| core.raft.lease().holds(self.world.now())))
        })
    }

    /// Cuts the power of processes. Returns the time until the others are ready, and have made a change.
    fn lose(&mut self, is_lost: impl Fn(Place) -> bool) -> Result<Duration, Wrong> {
        let begin = self.world.elapsed();
        for place in (0..self.len()).filter(|place| is_lost(*place)) {
            self.kill(place, true);
            self.world.net.silence(self.processes[place].config.intra_control.authority());
        }
        self.until("the failover", Self::is_ready)?;
        self.make_a_change()?;
        Ok(self.world.elapsed() - begin)
    }

    fn make_a_change(&mut self) -> Result<(), Wrong> {
        let before = self.answered.lock().index;
        self.ask();
        self.until("a change", |cluster| cluster.answered.lock().index > before).map(drop)
    }

    fn wait(&mut self, seconds: u64) -> Result<(), Wrong> {
        let end = self.world.elapsed() + Duration::from_secs(seconds);
        self.until("a pause", |cluster| cluster.world.elapsed() >= end).map(drop)
    }

    fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<Duration, Wrong> {
        let begin = self.world.elapsed();
        while !holds(self) {
            let next = self.world.elapsed() + CHECK;
            if next > begin + READY_MAX {
                return Err(format!("{what}: not within {READY_MAX:?}"));
            }
            while self.world.elapsed() < next && self.world.step() {}
            self.step()?;
        }
        Ok(self.world.elapsed() - begin)
    }
}
