//! The processes of a simulation, and the random faults and requests that they are exposed to.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use weir_agreement::{ControlError, Db, MemberConfig, RaftNode, identity, runtime};
use weir_cluster::{NetInfo, NodeId, Roles};
use weir_jobs::{Core, PeerService};

use crate::backend::{NoWeb, Node};
use crate::checks::{Answered, Seen, Wrong, unrest};
use crate::disk::{Disk, Open};
use crate::history::History;
use crate::ledger::Ledger;
use crate::net::{Link, Listener};
use crate::shard::Shard;
use crate::sights::Sights;
use crate::store::Disks;
use crate::trace;
use crate::world::{NOBODY, Place, World, has_failover};

/// How long faults occur, in simulated time.
const TROUBLE: Duration = Duration::from_secs(30);
/// How long the cluster may take to settle after the faults have stopped.
const REST_MAX: Duration = Duration::from_secs(60);

/// A process, running or not.
pub(super) struct Process {
    pub(super) config: MemberConfig,
    pub(super) disk: Disk,
    /// Its objects, if it is a target.
    pub(super) disks: Disks,
    /// Whether it has not been started yet.
    pub(super) waits: bool,
    pub(super) life: Option<Arc<Mutex<Life>>>,
}

/// One run of a process.
#[derive(Default)]
pub(super) struct Life {
    raft: Option<Arc<RaftNode>>,
    pub(super) shard: Option<Arc<Shard>>,
    pub(super) core: Option<Arc<Core>>,
    /// Why the run ended by itself.
    pub(super) ended: Option<String>,
}

/// All processes, with the network and the clients' history.
pub(super) struct Cluster {
    pub(super) world: Rc<World>,
    pub(super) answered: Arc<Mutex<Answered>>,
    pub(super) history: History,
    pub(super) ledger: Ledger,
    pub(super) sights: Option<Sights>,
    /// Targets that were removed from the map as lost, with all objects that they held.
    pub(super) forced: BTreeSet<NodeId>,
    pub(super) processes: Vec<Process>,
    pub(super) gateways: usize,
    /// Whether processes run the tasks of `RaftNode::guard_state`, as nodes do. One of these syncs their views.
    pub(super) guards_state: bool,
    pub(super) link: Link,
    /// How many of 1000 possible faults occur.
    trouble: u64,
    /// Number of new nodes that have replaced removed ones.
    pub(super) renewed: u64,
    pub(super) seen: Seen,
    /// Number of random events so far.
    pub(super) deeds: u64,
}

/// The result of one seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Outcome {
    pub(super) trace: u64,
    pub(super) messages: u64,
    pub(super) answered: u64,
    pub(super) asked: u64,
    /// Number of object requests with an answer other than 503. `requests` is the number of all.
    pub(super) served: u64,
    pub(super) requests: u64,
    pub(super) rebalances: u64,
    pub(super) confirming_pages: u64,
    pub(super) deeds: u64,
    pub(super) elapsed: Duration,
}

impl Outcome {
    /// Adds another result. The trace is left out, because it belongs to a single run.
    pub(super) fn add(&mut self, other: Self) {
        self.messages += other.messages;
        self.answered += other.answered;
        self.asked += other.asked;
        self.served += other.served;
        self.requests += other.requests;
        self.rebalances += other.rebalances;
        self.confirming_pages += other.confirming_pages;
        self.deeds += other.deeds;
        self.elapsed += other.elapsed;
    }
}

/// Runs the random simulation with one seed.
pub(super) fn run(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::new(world, 0), Cluster::live)
}

pub(super) fn story(
    seed: u64,
    make: impl FnOnce(Rc<World>) -> Cluster,
    live: impl FnOnce(&mut Cluster) -> Result<(), Wrong>,
) -> Result<Outcome, Wrong> {
    let world = World::begin(seed);
    let mut cluster = make(world.clone());
    let lived = live(&mut cluster).map_err(|wrong| format!("seed {seed} at {:?}: {wrong}", world.elapsed()));
    let answered = cluster.answered.lock().buckets.len() as u64;
    let asked = cluster.answered.lock().asked;
    let (requests, served) = cluster.history.count();
    let of_remote = cluster.sights.as_ref().map_or((0, 0), Sights::count);
    let of_protected = cluster.ledger.count();
    let (requests, served) = (requests + of_protected.0 + of_remote.0, served + of_protected.1 + of_remote.1);
    let (asked_later, answered_later) =
        crate::origin::with(|origin, _| (origin.promises.asked, origin.promises.answered));
    let (requests, served) = (requests + asked_later, served + answered_later);
    let confirming_pages = world.origin.borrow().confirming_pages;
    (0..cluster.len()).for_each(|place| cluster.kill(place, false));
    world.end();
    lived.map(|()| Outcome {
        trace: world.trace(),
        messages: world.net.sent(),
        answered,
        asked,
        served,
        requests,
        rebalances: cluster.seen.rebalances(),
        confirming_pages,
        deeds: cluster.deeds,
        elapsed: world.elapsed(),
    })
}

impl Cluster {
    pub(super) fn new(world: Rc<World>, caches: usize) -> Self {
        let gateways = [1, 3, 3, 3, 5][usize::try_from(world.below(5)).unwrap()];
        let targets = 1 + usize::try_from(world.below(3)).unwrap();
        let later = 1 + usize::try_from(world.below(2)).unwrap();
        let trouble = [1000, 300, 100][usize::try_from(world.below(3)).unwrap()];
        let mut cluster = Self::of(world, gateways, targets + later + caches);
        cluster.trouble = trouble;
        cluster.processes.iter_mut().skip(gateways + targets).for_each(|process| process.waits = true);
        cluster.with_caches(caches)
    }

    pub(super) fn of(world: Rc<World>, gateways: usize, targets: usize) -> Self {
        let at = |i: usize| NetInfo::new(format!("n{i}"), 1);
        let seeds: Vec<String> = (0..gateways).map(|i| at(i).authority()).collect();
        let process = |i: usize| {
            let roles = if i < gateways { Roles::Gateway } else { Roles::Target };
            // Frequent snapshots, so that a process that was away needs one.
            let config = MemberConfig {
                roles,
                snapshot_entries: 30,
                gateway: Some(NodeId::new(format!("gateway{i}")).unwrap()),
                target: Some(NodeId::new(format!("targetn{i}")).unwrap()),
                ..MemberConfig::new("/nowhere", at(i))
            };
            Process { config, disk: Disk::default(), disks: Disks::default(), waits: false, life: None }
        };
        let processes = (0..gateways + targets).map(process).collect();
        Self {
            world,
            answered: Arc::default(),
            history: History::default(),
            ledger: Ledger::default(),
            sights: None,
            forced: BTreeSet::new(),
            processes,
            gateways,
            guards_state: true,
            link: Link { seeds },
            trouble: 1000,
            renewed: 0,
            seen: Seen::default(),
            deeds: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.processes.len()
    }

    /// The processes whose Raft member runs.
    pub(super) fn rafts(&self) -> Vec<(Place, Arc<RaftNode>)> {
        let raft = |p: &Process| p.life.as_ref().and_then(|life| life.lock().raft.clone());
        self.processes.iter().enumerate().filter_map(|(place, p)| Some((place, raft(p)?))).collect()
    }

    /// The target's ID, if the process is a target.
    pub(super) fn target(&self, place: Place) -> Option<&NodeId> {
        let config = &self.processes[place].config;
        config.target.as_ref().filter(|_| config.roles.has_target())
    }

    /// The disks of a target.
    pub(super) fn disks(&self, target: &NodeId) -> Option<&Disks> {
        (0..self.len())
            .find(|place| self.target(*place) == Some(target))
            .map(|place| &self.processes[place].disks)
    }

    pub(super) fn live(&mut self) -> Result<(), Wrong> {
        self.start_all();
        let mut next = Duration::from_millis(500);
        let mut next_request = next;
        while self.world.elapsed() < TROUBLE {
            self.step()?;
            if self.world.elapsed() >= next {
                self.something();
                next = self.world.elapsed() + Duration::from_millis(20 + self.world.below(400));
            }
            if self.world.elapsed() >= next_request {
                self.request();
                next_request = self.world.elapsed() + Duration::from_millis(10 + self.world.below(110));
            }
        }
        self.make_peace();
        for _ in 0..500 {
            self.step()?;
        }
        self.ask();
        self.rest()
    }

    pub(super) fn start_all(&mut self) {
        // This timer lets time pass even when no process runs.
        self.world.spawn_at(NOBODY, async {
            loop {
                runtime::sleep(Duration::from_millis(50)).await;
            }
        });
        (0..self.len()).for_each(|place| self.start(place));
    }

    /// Runs until the cluster has settled.
    pub(super) fn rest(&mut self) -> Result<(), Wrong> {
        let begin = self.world.elapsed();
        while let Some(wrong) = unrest(self) {
            if self.world.elapsed() > begin + REST_MAX {
                return Err(format!("no rest: {wrong}"));
            }
            self.bring_back();
            for _ in 0..20 {
                self.step()?;
            }
        }
        self.processes.iter().try_for_each(|process| process.disks.verify())
    }

    pub(super) fn pass(&mut self, time: Duration) -> Result<(), Wrong> {
        let until = self.world.elapsed() + time;
        while self.world.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    pub(super) fn step(&mut self) -> Result<(), Wrong> {
        if !self.world.step() {
            return Err("nothing ever happens again".into());
        }
        if let Some(said) = self.world.panicked() {
            return Err(format!("a task panicked: {said}"));
        }
        let mut seen = std::mem::take(&mut self.seen);
        let checked = seen.check(self);
        self.seen = seen;
        checked
    }

    pub(super) fn start(&mut self, place: Place) {
        let process = &mut self.processes[place];
        if process.life.is_some() || process.waits {
            return;
        }
        trace(format_args!("process {place} starts; new disks: {}", process.disks.are_new()));
        let life = Arc::new(Mutex::new(Life::default()));
        process.life = Some(life.clone());
        let (config, open, disks) = (process.config.clone(), process.disk.open(), process.disks.clone());
        let (link, guards_state) = (self.link.clone(), self.guards_state);
        let happened = (self.history.clone(), self.ledger.clone());
        self.world.spawn_at(place, async move {
            if let Err(error) = begin(place, config, link, open, (disks, happened), guards_state, &life).await
            {
                life.lock().ended = Some(error.to_string());
            }
        });
    }

    pub(super) fn kill(&mut self, place: Place, power: bool) {
        let Some(life) = self.processes[place].life.take() else { return };
        trace(format_args!("process {place} is killed"));
        // Cut off the disk first: otherwise dropping the process's state below would close its file cleanly.
        self.processes[place].disk.died(power);
        self.processes[place].disks.died(&self.world, power);
        self.world.net.gone(place);
        let ended = std::mem::take(&mut *life.lock());
        drop(ended);
        self.world.kill(place);
        self.seen.died(place);
    }

    /// Restarts the processes that have stopped or given up. A target that was removed from the map starts as
    /// a new node with empty disks.
    pub(super) fn bring_back(&mut self) {
        for place in 0..self.len() {
            let Some(life) = self.processes[place].life.clone() else {
                self.start(place);
                continue;
            };
            let (is_over, is_off) = life.lock().end();
            if is_over {
                self.kill(place, false);
            }
            let target = self.processes[place].config.target.as_ref();
            if is_off && target.is_some_and(|id| !self.seen.is_mapped(id)) {
                self.renew(place);
            }
            self.start(place);
        }
    }

    /// Replaces a removed target: the process gets a new ID and empty disks.
    pub(super) fn renew(&mut self, place: Place) {
        self.renewed += 1;
        let renewed = NodeId::new(format!("targetx{}", self.renewed)).unwrap();
        let process = &mut self.processes[place];
        process.config.target = Some(renewed);
        (process.disk, process.disks) = Default::default();
    }

    pub(super) fn make_peace(&mut self) {
        self.world.net.heal();
        self.world.drives.heal();
        self.world.net.weather(0, 0);
        (0..self.len()).for_each(|place| self.world.stand(place, false));
        self.processes.iter_mut().for_each(|process| process.waits = false);
        self.bring_back();
    }

    pub(super) fn any(&self, of: usize) -> Place {
        usize::try_from(self.world.below(of as u64)).unwrap()
    }

    /// Causes a random event. Requests are more frequent than faults.
    fn something(&mut self) {
        self.deeds += 1;
        let (any, all) = (self.any(self.len()), self.len());
        let what = self.world.below(40);
        if what >= 20 && !self.world.chance(self.trouble) {
            return;
        }
        match what {
            0..12 => self.ask(),
            12..17 => self.change_members(),
            17 | 18 => self.begin_job(),
            19 => self.remove_bucket(),
            20..22 => self.kill(any, false),
            22..24 => self.kill(any, true),
            24 if self.world.chance(300) => (0..all).for_each(|place| self.kill(place, true)),
            24..28 => self.bring_back(),
            28..30 => self.world.stand(any, true),
            30..32 => (0..all).for_each(|place| self.world.stand(place, false)),
            32 => self.apart(),
            33 => self.cut_off(any),
            34..36 => self.world.net.heal(),
            36 => self.world.net.weather(self.world.below(150), self.world.below(100)),
            37 => self.world.net.weather(0, 0),
            38 => self.move_leadership(),
            _ => {}
        }
        if self.world.stands(any) && self.world.chance(200) {
            self.world.stand(any, false);
        }
    }

    /// Splits the network into two random sides that cannot reach each other.
    pub(super) fn apart(&self) {
        let sides: Vec<bool> = (0..self.len()).map(|_| self.world.chance(500)).collect();
        for (from, side) in sides.iter().enumerate() {
            let others = sides.iter().enumerate().filter(|(_, other)| *other != side);
            others.for_each(|(to, _)| self.world.net.cut(from, to));
        }
    }

    /// Cuts off one process: its incoming messages, its outgoing ones, or both.
    pub(super) fn cut_off(&self, one: Place) {
        let way = self.world.below(3);
        for other in 0..self.len() {
            if way != 0 {
                self.world.net.cut(one, other);
            }
            if way != 1 {
                self.world.net.cut(other, one);
            }
        }
    }
}

impl Life {
    /// Whether the run has stopped working, and whether the reason is that its node is off the map.
    fn end(&self) -> (bool, bool) {
        let refused =
            |raft: &RaftNode| raft.peers_state().and_then(|peers_state| peers_state.refused.lock().clone());
        let why = self.ended.clone().or_else(|| self.raft.as_deref().and_then(refused));
        let is_off = why.as_ref().is_some_and(|why| why.contains("removed from the cluster"));
        let is_asked = self.shard.as_ref().is_some_and(|shard| shard.stop_asked.load(Ordering::Relaxed));
        (is_off || is_asked || self.ended.is_some(), is_off)
    }
}

/// Starts a process in the same steps as the control thread.
async fn begin(
    place: Place,
    config: MemberConfig,
    link: Link,
    open: Open,
    (disks, happened): (Disks, (History, Ledger)),
    guards_state: bool,
    life: &Mutex<Life>,
) -> Result<(), ControlError> {
    let db = Db::over(open)?;
    let identity = identity(&db, &config, Some(&link)).await?;
    let raft = RaftNode::begin(db, identity, &config, Some(&link), None).await?;
    let shard = Arc::new(Shard::new(raft.clone(), disks, happened));
    let hub = PeerService::new(raft.clone(), Arc::new(Node(shard.clone())));
    if let Some(world) = World::here() {
        let listener = Listener { place, hub: hub.clone(), shard: shard.clone() };
        world.net.listen(&config.intra_control.authority(), listener);
    }
    raft.take_turns();
    if guards_state {
        raft.guard_state(Arc::new(Node(shard.clone())));
    }
    life.lock().raft = Some(Arc::new(raft.clone()));
    raft.settle(&config, runtime::now_ns()).await?;
    trace(format_args!("opens with the view of index {}", raft.view()?.index));
    shard.open();
    if has_failover() {
        World::spawn_here(shard.clone().monitor_links());
        World::spawn_here(shard.clone().monitor_disk());
    }
    let core = Core::begin(hub, &config, Default::default(), shard.cache.clone(), Arc::new(NoWeb));
    let mut life = life.lock();
    (life.shard, life.core) = (Some(shard), Some(core));
    Ok(())
}
