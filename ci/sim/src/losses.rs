//! A protected bucket whose targets are killed, emptied, replaced and brought back in any order, while clients use it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{Command, runtime};
use weir_cluster::{BucketPropsPatch, ClusterView, NodeAction, NodeActionKind, NodeId};
use weir_jobs::node_actions::act;
use weir_types::{Bucket, BucketName, ObjectName, Provider};

use crate::checks::Wrong;
use crate::cluster::{Cluster, Outcome, story};
use crate::shard::Op;
use crate::store::{Key, digest};
use crate::world::Place;

/// How long faults occur, in simulated time.
const TROUBLE: Duration = Duration::from_secs(20);
/// A little longer than the time after which a silent target loses its names to other targets.
pub(super) const LOST_AFTER: Duration = Duration::from_secs(7);
/// Names of the objects that clients use.
pub(super) const NAMES: usize = 12;

/// Runs one seed. The objects have two or three replicas, or slices. With 7 targets, one absent target often
/// leaves too few targets for the slices.
pub(super) fn run_losses(seed: u64) -> Result<Outcome, Wrong> {
    let schemes = [(5, 2, None), (5, 3, None), (7, 3, Some(3)), (8, 3, Some(3))];
    let (targets, replicas, data) = schemes[usize::try_from(seed % 4).unwrap()];
    story(seed, |world| Cluster::of(world, 1, targets), |cluster| cluster.losses(replicas, data))
}

/// Scenario: an owner dies when its last change has reached only one other target. That target answers a
/// read, and then dies too.
pub(super) fn run_half_a_change(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 5), Cluster::half_a_change)
}

/// Scenario: one of the two targets of a name is down, and the other one loses its disks. The first one returns with
/// the last replica.
pub(super) fn run_last_replica(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::last_replica)
}

/// Scenario: one target after the other restarts at once with a new disk, too quickly to be marked away.
pub(super) fn run_new_disks(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::new_disks)
}

/// Scenario: a target restarts with a new disk and an old view, and hears nobody for a while. Meanwhile the other target
/// of some names is lost, and returns with their last replicas.
pub(super) fn run_new_disk_unheard(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::new_disk_unheard)
}

/// Scenario: an owner is paused in the middle of a PUT. It goes on after the next owner has deleted the object.
pub(super) fn run_paused_owner(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 5), Cluster::paused_owner)
}

/// Scenario: no target is lost, but connections break and their requests arrive late, after the retries.
pub(super) fn run_late_messages(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::late_messages)
}

/// Scenario: a target goes into maintenance, and does not hear that the sync has ended. Clients still reach it.
pub(super) fn run_hand_over(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 4), Cluster::hand_over)
}

/// Scenario: targets announce their stop while clients use their names. Some are cut off halfway, or announce it and
/// run on for a while.
pub(super) fn run_restarts(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 4), Cluster::restarts)
}

/// Scenario: all targets announce their stop at once, as when an operator stops every host.
pub(super) fn run_stop_of_all(seed: u64) -> Result<Outcome, Wrong> {
    // A single voter would commit the first mark before the next announcement arrives.
    story(seed, |world| Cluster::of(world, 3, 4), Cluster::stop_of_all)
}

/// Scenario: a change fails at one target while a sync runs, which may have passed the name already.
pub(super) fn run_failure_during_sync(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::failure_during_sync)
}

pub(super) fn key(number: usize) -> Key {
    let bucket = Bucket::global(Provider::Ais, BucketName::new("protected").unwrap());
    (bucket, ObjectName::new(format!("o{number}")).unwrap())
}

fn patch(props: &[(&str, &dyn ToString)]) -> BucketPropsPatch {
    BucketPropsPatch::new(props.iter().map(|(name, value)| ((*name).to_owned(), value.to_string())), true)
        .unwrap()
}

impl Cluster {
    fn losses(&mut self, replicas: usize, data: Option<u8>) -> Result<(), Wrong> {
        if self.world.chance(300) {
            for (place, process) in self.processes.iter_mut().enumerate() {
                process.config.domain = format!("rack-{}", place % 4);
            }
        }
        self.processes.last_mut().unwrap().waits = true;
        self.start_all();
        self.create_protected(replicas, data)?;
        let (mut next, mut next_request) = (self.world.elapsed(), self.world.elapsed());
        let end = next + TROUBLE;
        let mut emptied = BTreeSet::new();
        while self.world.elapsed() < end {
            self.step()?;
            if self.world.elapsed() >= next {
                self.lose_something(&mut emptied, replicas);
                if data.is_some() && self.world.chance(50) {
                    self.set_data_slices([1, 3, 4][self.any(3)]);
                }
                next = self.world.elapsed() + Duration::from_millis(50 + self.world.below(1500));
            }
            if self.world.elapsed() >= next_request {
                self.request_protected(self.any(NAMES), None);
                next_request = self.world.elapsed() + Duration::from_millis(5 + self.world.below(60));
            }
        }
        self.make_peace();
        self.pass(LOST_AFTER)?;
        self.rest()?;
        self.read_all()
    }

    /// Reads every name, and fails unless each gets an answer within a second. The simulation makes no long pauses
    /// meanwhile, because two of them in one read could take that second.
    pub(super) fn read_all(&mut self) -> Result<(), Wrong> {
        let (_, answered) = self.ledger.count();
        self.world.is_calm.set(true);
        (0..NAMES).for_each(|name| self.request_protected(name, Some(Op::Get)));
        self.pass(Duration::from_secs(1))?;
        self.world.is_calm.set(false);
        let (_, now) = self.ledger.count();
        (now == answered + NAMES as u64)
            .then_some(())
            .ok_or_else(|| "a name cannot be read at the end".into())
    }

    /// Begins a PUT that cannot reach the last of the name's three targets. Returns the targets, the owner first.
    fn interrupt_a_change(&mut self) -> Result<[Place; 3], Wrong> {
        self.start_all();
        self.create_protected(3, None)?;
        self.request_at(self.gateways, 0, Op::Put);
        self.pass(Duration::from_secs(1))?;
        let view = self.rafts()[0].1.view().map_err(|e| e.to_string())?;
        let name = view.bmd.protected(&key(0).0, digest(&key(0))).ok_or("the bucket is not protected")?;
        let places: Vec<Place> = name
            .witnesses()
            .into_iter()
            .filter_map(|id| (0..self.len()).find(|at| self.target(*at) == Some(id)))
            .collect();
        let [first, second, third] = places[..] else { return Err(format!("it is at {places:?}")) };
        self.world.net.cut(first, third);
        self.request_at(first, 0, Op::Put);
        self.pass(Duration::from_secs(1))?;
        Ok([first, second, third])
    }

    fn paused_owner(&mut self) -> Result<(), Wrong> {
        let [first, second, _] = self.interrupt_a_change()?;
        self.world.stand(first, true);
        self.world.net.heal();
        // The owner must not hear that it has lost its names.
        self.world.net.cut(0, first);
        self.pass(LOST_AFTER)?;
        self.request_at(second, 0, |_| Op::Delete);
        self.pass(Duration::from_secs(1))?;
        self.world.stand(first, false);
        self.pass(Duration::from_secs(1))?;
        self.request_at(second, 0, |_| Op::Get);
        self.pass(Duration::from_secs(1))?;
        self.make_peace();
        self.pass(LOST_AFTER)?;
        self.rest()
    }

    fn new_disks(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        (0..NAMES).for_each(|name| self.request_at(0, name, Op::Put));
        for place in [1, 2] {
            self.pass(Duration::from_secs(4))?;
            self.kill(place, true);
            self.processes[place].disks = Default::default();
            self.start(place);
        }
        self.pass(Duration::from_secs(4))?;
        self.read_all()?;
        self.rest()
    }

    fn new_disk_unheard(&mut self) -> Result<(), Wrong> {
        // The power must fail before the view with the bucket is synced.
        self.guards_state = false;
        self.start_all();
        self.create_protected(2, None)?;
        (0..NAMES).for_each(|name| self.request_at(0, name, Op::Put));
        self.pass(Duration::from_secs(1))?;
        self.kill(1, true);
        self.processes[1].disks = Default::default();
        self.kill(2, false);
        // Its keepalives arrive, and protection bears no second mark. So it stays online.
        (0..self.len()).for_each(|other| self.world.net.cut(other, 1));
        self.pass(Duration::from_secs(3))?;
        self.start(1);
        self.pass(2 * LOST_AFTER)?;
        self.make_peace();
        self.pass(LOST_AFTER)?;
        self.rest()?;
        self.read_all()
    }

    fn late_messages(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        self.world.net.weather(0, 100);
        self.use_names(Duration::from_secs(15))?;
        self.make_peace();
        self.pass(LOST_AFTER)?;
        self.rest()?;
        self.read_all()
    }

    fn half_a_change(&mut self) -> Result<(), Wrong> {
        let [first, second, third] = self.interrupt_a_change()?;
        self.kill(first, true);
        self.world.net.heal();
        // Without this cut, the sync would complete the change before any client reads it.
        self.world.net.cut(second, third);
        for owner in [second, third] {
            self.pass(LOST_AFTER)?;
            self.request_at(owner, 0, |_| Op::Get);
            self.pass(Duration::from_secs(1))?;
            self.kill(owner, true);
            self.world.net.heal();
        }
        self.bring_back();
        self.rest()
    }

    fn last_replica(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        (0..NAMES).for_each(|name| self.request_at(0, name, Op::Put));
        self.pass(Duration::from_secs(1))?;
        self.kill(1, true);
        self.pass(LOST_AFTER)?;
        self.kill(2, true);
        self.processes[2].disks = Default::default();
        self.start(2);
        self.pass(LOST_AFTER * 2)?;
        self.bring_back();
        self.pass(Duration::from_secs(1))?;
        self.rest()?;
        self.read_all()
    }

    fn hand_over(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        (0..NAMES).for_each(|name| self.request_at(0, name, Op::Put));
        self.pass(Duration::from_secs(1))?;
        let former = self.target(1).cloned().ok_or("it is no target")?;
        self.order(NodeActionKind::StartMaintenance, &former);
        let has_done_its_part = |view: &Arc<ClusterView>| {
            let mut syncs = view.jobs.iter().filter(|job| job.order.syncs().is_some());
            syncs.any(|job| job.parts.get(&former).is_some_and(|part| part.ended_ns.is_some()))
        };
        while !self.seen.newest().is_some_and(has_done_its_part) {
            self.step()?;
        }
        self.world.net.cut(0, 1);
        for (place, op) in [(0, Op::Put as fn(u64) -> Op), (1, |_| Op::Get)] {
            self.pass(Duration::from_millis(500))?;
            (0..NAMES).for_each(|name| self.request_at(place, name, op));
        }
        self.pass(Duration::from_secs(1))?;
        self.make_peace();
        self.pass(LOST_AFTER)?;
        self.rest()?;
        self.read_all()
    }

    fn restarts(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        for round in 0..4 {
            let (place, raft) =
                self.rafts().swap_remove(self.gateways + self.any(self.len() - self.gateways));
            let id = self.target(place).cloned().ok_or("it is no target")?;
            self.world.spawn_at(place, async move { raft.prepare_to_stop().await });
            if round == 0 {
                self.use_names(Duration::from_secs(1))?;
                let replicas = self.seen.newest().and_then(|view| view.bmd.replicas());
                if replicas.is_none_or(|replicas| replicas.has_all(id.as_str())) {
                    return Err(format!("{id} has its names a second after it announced its stop"));
                }
            } else {
                self.use_names(Duration::from_millis(self.world.below(150)))?;
                if self.world.chance(500) {
                    self.cut_off(place);
                }
                self.use_names(Duration::from_millis(self.world.below(4000)))?;
            }
            self.kill(place, false);
            self.world.net.heal();
            self.use_names(Duration::from_millis(self.world.below(2000)))?;
            self.start(place);
            self.use_names(Duration::from_millis(self.world.below(4000)))?;
        }
        self.pass(LOST_AFTER)?;
        self.rest()?;
        self.read_all()
    }

    fn stop_of_all(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        self.use_names(Duration::from_secs(1))?;
        for (place, raft) in self.rafts().split_off(self.gateways) {
            self.world.spawn_at(place, async move { raft.prepare_to_stop().await });
        }
        self.use_names(Duration::from_secs(2))?;
        let lost = self.seen.newest().and_then(|view| Some(view.bmd.replicas()?.lost_count()));
        if lost != Some(1) {
            return Err(format!("expected one target out of sync, got {lost:?}"));
        }
        (0..self.len()).for_each(|place| self.kill(place, false));
        self.bring_back();
        self.rest()?;
        self.read_all()
    }

    fn failure_during_sync(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(2, None)?;
        self.use_names(Duration::from_secs(1))?;
        self.rest()?;
        self.pass(Duration::from_secs(5))?;
        let shards = self.shards();
        let (first, second) = (shards[1].1.clone(), shards[2].1.clone());
        let syncs = || {
            second.view().map_or(0, |view| view.jobs.iter().filter(|job| job.order.syncs().is_some()).count())
        };
        let before = syncs();
        first.state.out_of_sync.mark();
        while syncs() == before {
            self.step()?;
        }
        // The sync cannot end without the third target.
        self.world.stand(3, true);
        second.state.out_of_sync.mark();
        self.pass(Duration::from_millis(1500))?;
        self.world.stand(3, false);
        self.pass(Duration::from_secs(20))?;
        self.rest()?;
        (syncs() > before + 1).then_some(()).ok_or_else(|| "no sync has begun after the failure".into())
    }

    /// Lets time pass while clients read and change the names.
    fn use_names(&mut self, time: Duration) -> Result<(), Wrong> {
        let end = self.world.elapsed() + time;
        while self.world.elapsed() < end {
            self.request_protected(self.any(NAMES), None);
            self.pass(Duration::from_millis(5 + self.world.below(40)))?;
        }
        Ok(())
    }

    /// Creates the bucket. `data` is its number of data slices, if it has slices.
    pub(super) fn create_protected(&mut self, replicas: usize, data: Option<u8>) -> Result<(), Wrong> {
        self.pass(Duration::from_secs(4))?;
        let props = patch(&[
            ("ec.enabled", &true),
            ("ec.objsize_limit", &if data.is_some() { 0 } else { -1 }),
            ("ec.data_slices", &data.unwrap_or(1)),
            ("ec.parity_slices", &(replicas - 1)),
        ]);
        self.propose(Command::CreateBucket { bucket: key(0).0, props, now_ns: runtime::now_ns() });
        self.pass(Duration::from_secs(1))
    }

    pub(super) fn set_data_slices(&self, data: u8) {
        self.propose(Command::SetBucketProps {
            bucket: key(0).0,
            props: patch(&[("ec.data_slices", &data)]),
        });
    }

    /// Proposes a command at the gateway.
    fn propose(&self, command: Command) {
        let (place, raft) = self.rafts().swap_remove(0);
        self.world.spawn_at(place, async move { drop(raft.propose(command).await) });
    }

    /// Reads, writes or deletes an object through a random process.
    fn request_protected(&self, name: usize, op: Option<Op>) {
        let shards = self.shards();
        if shards.is_empty() {
            return;
        }
        let any = match self.world.below(11) {
            0..5 => |_| Op::Get,
            5..8 => Op::Put,
            8 => |_| Op::Tag,
            _ => |_| Op::Delete,
        };
        let (place, _) = shards[self.any(shards.len())];
        self.request_at(place, name, |write| op.unwrap_or_else(|| any(write)));
    }

    /// Sends a request to one process. `op` gets the number of a new write.
    pub(super) fn request_at(&self, place: Place, name: usize, op: impl FnOnce(u64) -> Op) {
        let shard = self.shards().into_iter().find(|(at, _)| *at == place);
        let Some((_, shard)) = shard else { return };
        let (key, ledger) = (key(name), self.ledger.clone());
        let (begun, write) = ledger.asks();
        let op = op(write);
        self.world.spawn_at(place, async move {
            let told = shard.request(&key, op).await;
            ledger.told(&key, begun, op, &told);
        });
    }

    /// Whether one more target can be emptied without destroying the last replica of any object.
    fn may_empty(&self, emptied: &mut BTreeSet<Place>, replicas: usize) -> bool {
        let Some(view) = self.seen.newest() else { return false };
        let Some(targets) = view.bmd.replicas() else { return false };
        let all_run =
            self.processes[self.gateways..].iter().all(|one| one.life.is_some() && !one.disks.are_new());
        if targets.is_settled() && all_run && view.smap.targets.values().all(weir_cluster::Node::is_here) {
            emptied.clear();
        }
        let lost = |place: Place| self.target(place).is_some_and(|id| !targets.has_all(id.as_str()));
        let out = (self.gateways..self.len())
            .filter(|place| emptied.contains(place) || self.processes[*place].life.is_none() || lost(*place));
        out.count() + 1 < replicas
    }

    /// Causes a random fault, or lets something recover.
    pub(super) fn lose_something(&mut self, emptied: &mut BTreeSet<Place>, replicas: usize) {
        self.deeds += 1;
        let any = self.gateways + self.any(self.len() - self.gateways);
        match self.world.below(20) {
            0..3 => self.kill(any, true),
            3..7 if self.may_empty(emptied, replicas) => {
                self.kill(any, true);
                self.processes[any].disks = Default::default();
                emptied.insert(any);
                if let Some(id) = self.target(any).cloned().filter(|_| self.world.chance(300)) {
                    self.forced.insert(id.clone());
                    self.order(NodeActionKind::RemoveUnsafe, &id);
                }
            }
            7..12 => self.bring_back(),
            12 => self.world.stand(any, true),
            13 | 14 => (0..self.len()).for_each(|place| self.world.stand(place, false)),
            15 => self.cut_off(any),
            16 => self.world.net.heal(),
            17 => self.world.net.weather(self.world.below(50), self.world.below(100)),
            18 => self.world.net.weather(0, 0),
            19 => {
                let joins = std::mem::take(&mut self.processes[any].waits);
                let kinds = [NodeActionKind::StartMaintenance, NodeActionKind::StopMaintenance];
                if let Some(id) = self.target(any).cloned().filter(|_| !joins) {
                    self.order(kinds[self.any(2)], &id);
                }
            }
            _ => {}
        }
    }

    /// Asks a random process to change the membership of a target.
    pub(super) fn order(&self, kind: NodeActionKind, target: &NodeId) {
        let nodes = vec![target.to_string()];
        self.by_any(|core| async move {
            let action =
                NodeAction { kind, nodes, skip_rebalance: false, rm_user_data: false, no_shutdown: true };
            // The cluster may refuse this.
            let _ = act(&core, &action).await;
        });
    }
}
