//! Programs that save checkpoints through write-back and read them, while targets are lost and the origin fails.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use weir_agreement::{Command, runtime};
use weir_cache::Want;
use weir_cache::back::{Risk, may_stand_in};
use weir_cluster::{Edit, IMMUTABLE, NodeActionKind, NodeId, WriteBackChange, WriteBackEdit};
use weir_jobs::{Caller, Core};
use weir_store::ListQuery;
use weir_types::ObjectName;

use crate::cached::Call;
use crate::cluster::{Cluster, Outcome, story};
use crate::losses::LOST_AFTER;
use crate::outcomes::{Mishap, flush};
use crate::promises::Promises;
use crate::readers::{AGE, bucket};
use crate::shard::Shard;
use crate::world::Place;
use crate::{Wrong, content, origin};

/// How long faults occur, in simulated time.
const TROUBLE: Duration = Duration::from_secs(15);
/// A little longer than the origin's latest effect of a request.
pub(super) const LATE: Duration = Duration::from_millis(3500);
/// How long the origin may take to get all changes after the faults have stopped.
const DRAIN_MAX: Duration = Duration::from_secs(400);

/// A name, and whether the change writes it or deletes it.
type Wish = (String, bool);

/// A program that makes one change after the other, and repeats a change that fails.
struct Saver {
    /// Gives the changes of a checkpoint.
    plan: fn(u64) -> Vec<Wish>,
    saves: u64,
    left: VecDeque<Wish>,
    /// Says whether the change that is under way has succeeded.
    answer: Option<oneshot::Receiver<()>>,
}

/// PyTorch's distributed checkpoints: the data, then a copy of the temporary metadata.
fn distributed(save: u64) -> Vec<Wish> {
    let steps = [("0.tar", true), ("tmp", true), ("meta", false), ("meta", true), ("tmp", false)];
    steps.map(|(name, writes)| (format!("d{}/{name}", save % 2), writes)).into()
}

/// Lightning: the new checkpoint, then the deletion of an old one.
fn keeping_two(save: u64) -> Vec<Wish> {
    vec![
        (format!("e{}.tar", save % 4), true),
        (format!("e{}.tar", (save + 2) % 4), false),
        ("last".into(), true),
    ]
}

/// TensorStore: data, then the manifest. It also writes a name of another program.
fn manifests(save: u64) -> Vec<Wish> {
    vec![
        (format!("t{}", save % 3), true),
        ("manifest".into(), true),
        ("last".into(), !save.is_multiple_of(3)),
    ]
}

pub(super) fn run_savers(seed: u64) -> Result<Outcome, Wrong> {
    let (targets, replicas) = [(4, 2), (3, 2), (5, 3)][(seed % 3) as usize];
    story(
        seed,
        |world| Cluster::of(world, 1, targets),
        |cluster| cluster.savers(replicas, Mishap::of(seed / 3)),
    )
}

/// Scenario: an owner restarts at once while its request is on the way to the origin, and the name has a later change.
pub(super) fn run_late_request(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::late_request)
}

/// Scenario: the first pending change passes to an owner that does not hear of it, and has a later change.
pub(super) fn run_unheard_hand_over(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::unheard_hand_over)
}

/// Scenario: an owner returns with its copy of a name that another target has written meanwhile.
pub(super) fn run_return_with_a_copy(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3), Cluster::return_with_a_copy)
}

pub(super) fn promises<T>(work: impl FnOnce(&mut Promises, Duration) -> T) -> T {
    origin::with(|origin, now| work(&mut origin.promises, now))
}

pub(super) fn name_of(text: &str) -> ObjectName {
    ObjectName::new(text).unwrap()
}

impl Cluster {
    pub(super) fn begin_write_back(&mut self, replicas: u8) -> Result<(), Wrong> {
        self.start_all();
        self.pass(Duration::from_secs(4))?;
        self.agree(Command::AddRemoteBucket { bucket: bucket(), now_ns: runtime::now_ns() })?;
        match self.world.below(3) {
            0 => self.set_rule(|rule| rule.max_age = Edit::Set(IMMUTABLE))?,
            1 => self.set_rule(|rule| rule.metadata_ttl = Edit::Set(AGE))?,
            _ => {}
        }
        // The first rebalance may still run.
        while self
            .edit_write_back(WriteBackEdit::Set { bytes_max: u64::MAX, changes_max: 60, replicas })
            .is_err()
        {
            self.pass(Duration::from_millis(500))?;
        }
        self.pass(Duration::from_millis(500))
    }

    pub(super) fn edit_write_back(&mut self, edit: WriteBackEdit) -> Result<(), Wrong> {
        self.agree(Command::WriteBack(Box::new(WriteBackChange {
            bucket: bucket(),
            prefix: String::new(),
            edit,
        })))
    }

    fn savers(&mut self, replicas: u8, mishap: Mishap) -> Result<(), Wrong> {
        self.processes.last_mut().unwrap().waits = true;
        self.begin_write_back(replicas)?;
        let (refused, lost) = ([0, 50][self.any(2)], [0, 10, 60][self.any(3)]);
        origin::with(|origin, _| (origin.refused_writes, origin.lost_writes) = (refused, lost));
        let plans: [fn(u64) -> Vec<Wish>; 3] = [distributed, keeping_two, manifests];
        let mut savers = plans.map(|plan| Saver { plan, saves: 0, left: VecDeque::new(), answer: None });
        let (mut next_fault, mut emptied) = (self.world.elapsed(), BTreeSet::new());
        let (end, pause) = (next_fault + TROUBLE, [40, 120][self.any(2)]);
        while self.world.elapsed() < end {
            if self.world.elapsed() >= next_fault {
                if self.world.chance(400) && mishap != Mishap::None {
                    self.cause(mishap, replicas.into());
                } else {
                    self.trouble_savers(&mut emptied, replicas.into());
                }
                next_fault = self.world.elapsed() + Duration::from_millis(50 + self.world.below(2500));
            }
            match self.any(6) {
                saver @ 0..3 => self.go_on(&mut savers[saver], mishap),
                3 if self.world.chance(100) => self.by_any(flush),
                3 if self.world.chance(100) => self.commit_beside_origin(),
                3 if self.world.chance(100) => self.write_untried(),
                3 => self.by_any(list),
                _ => {
                    let names = Vec::from_iter(promises(|promises, _| promises.names()));
                    names.get(self.any(names.len().max(1))).into_iter().for_each(|name| {
                        if self.world.chance(100) { self.evict(name.clone()) } else { self.read(name) }
                    });
                }
            }
            self.watch(Duration::from_millis(self.world.below(pause)))?;
        }
        self.drain()
    }

    fn trouble_savers(&mut self, emptied: &mut BTreeSet<Place>, replicas: usize) {
        match self.world.below(12) {
            0 => {
                (0..self.len()).for_each(|place| self.kill(place, true));
                self.bring_back();
            }
            1 => {
                let any = self.any(self.len());
                self.kill(any, self.world.chance(500));
                self.start(any);
            }
            2 => origin::with(|origin, _| origin.is_down = !origin.is_down),
            _ => self.lose_something(emptied, replicas),
        }
    }

    /// Lets time pass, and judges the promises after each step.
    pub(super) fn watch(&mut self, time: Duration) -> Result<(), Wrong> {
        let until = self.world.elapsed() + time;
        while self.world.elapsed() < until {
            self.step()?;
            promises(|promises, _| promises.judge())?;
        }
        Ok(())
    }

    /// Ends the faults, and waits until no entry is left. Then the origin and every read must have the last changes.
    pub(super) fn drain(&mut self) -> Result<(), Wrong> {
        self.make_peace();
        origin::with(|origin, _| {
            (
                origin.is_down,
                origin.refused_writes,
                origin.lost_writes,
                origin.refused_name,
                origin.denies_all,
            ) = Default::default();
        });
        self.watch(LOST_AFTER)?;
        self.rest()?;
        self.wait_for_entries()?;
        if let Some(number) = promises(|promises, _| promises.lacking(Duration::MAX)) {
            return Err(format!("change {number} is lost"));
        }
        let (names, before) = promises(|promises, _| (promises.names(), promises.answered));
        self.world.is_calm.set(true);
        self.expect_flush()?;
        for name in &names {
            origin::with(|origin, now| {
                let state = origin.state(name);
                origin.promises.see("the origin", name, state, now, now);
            });
            self.read(name);
        }
        self.watch(Duration::from_secs(1))?;
        let answered = promises(|promises, _| promises.answered) - before;
        (answered == names.len() as u64)
            .then_some(())
            .ok_or_else(|| "a name cannot be read at the end".into())
    }

    /// Waits until no entry has existed for a while. A late request must not change the result, and a change that has
    /// waited since the faults may still become an entry.
    fn wait_for_entries(&mut self) -> Result<(), Wrong> {
        let (began, mut last_seen) = (self.world.elapsed(), self.world.elapsed());
        loop {
            self.unblock()?;
            let now = self.world.elapsed();
            match self.processes.iter().find_map(|process| process.disks.all().pop()) {
                Some(((_, id), record)) if now > began + DRAIN_MAX => {
                    return Err(format!("the entry {id} of change {} stays", content::write_of(&record)));
                }
                Some(_) => last_seen = now,
                None if now > last_seen + LATE => return Ok(()),
                None => {}
            }
            self.watch(Duration::from_millis(500))?;
        }
    }

    fn go_on(&self, saver: &mut Saver, mishap: Mishap) {
        match saver.answer.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(None)) => return,
            Some(Ok(Some(()))) => drop(saver.left.pop_front()),
            Some(Err(oneshot::Canceled)) | None => {}
        }
        if saver.left.is_empty() {
            saver.saves += 1;
            saver.left = (saver.plan)(saver.saves).into();
        }
        let (name, writes) = &saver.left[0];
        let is_refused =
            *writes && matches!(mishap, Mishap::Refusals | Mishap::Discards) && self.world.chance(40);
        saver.answer = Some(self.change_with(&name_of(name), *writes, Risk::None, is_refused));
    }

    pub(super) fn any_shard(&self) -> Option<(Place, Arc<Shard>)> {
        let shards = self.shards();
        shards.get(self.any(shards.len().max(1))).cloned()
    }

    /// Sends a change to any process. The receiver gets a value if it is acknowledged.
    pub(super) fn change(&self, name: &ObjectName, writes: bool) -> oneshot::Receiver<()> {
        self.change_with(name, writes, Risk::None, false)
    }

    pub(super) fn change_with(
        &self,
        name: &ObjectName,
        writes: bool,
        risk: Risk,
        is_refused: bool,
    ) -> oneshot::Receiver<()> {
        let ((tell, told), name) = (oneshot::channel(), name.clone());
        let Some((place, shard)) = self.any_shard() else { return told };
        let number = origin::with(|origin, _| origin.new_write());
        let state = writes.then_some(number);
        promises(|promises, now| {
            promises.asked += 1;
            promises.begin(number, &name, state, now);
            if is_refused {
                promises.refuse(number);
            }
        });
        self.world.spawn_at(place, async move {
            if shard.request_remote(&name, Call::Later(number, state, risk)).await.is_ok() {
                promises(|promises, now| {
                    promises.answered += 1;
                    promises.settle(number, now);
                });
                let _ = tell.send(());
            }
        });
        told
    }

    pub(super) fn change_now(&mut self, name: &ObjectName, writes: bool) -> Result<(), Wrong> {
        let mut told = self.change(name, writes);
        while told.try_recv().map_err(|_| format!("a change of {name} has failed"))?.is_none() {
            self.watch(Duration::from_millis(1))?;
        }
        Ok(())
    }

    pub(super) fn read(&self, name: &ObjectName) {
        let (Some((place, shard)), name) = (self.any_shard(), name.clone()) else { return };
        self.world.spawn_at(place, async move {
            let begun = promises(|promises, now| {
                promises.asked += 1;
                now
            });
            let (state, is_stale) = match shard.request_remote(&name, Call::Get(Want::Usual)).await {
                Ok((state, _, is_stale)) => (state, is_stale),
                Err(_) if shard.view().is_ok_and(|view| may_stand_in(&view, &bucket(), name.as_str())) => {
                    let Ok(record) = origin::read(&name, None).await else { return };
                    (Some(content::write_of(&record)), !shard.raft.lease().holds(runtime::now()))
                }
                Err(_) => return,
            };
            promises(|promises, now| {
                promises.answered += 1;
                if !is_stale {
                    promises.see("a read", &name, state, begun, now);
                }
            });
        });
    }

    /// A name whose targets are these, the owner first.
    pub(super) fn name_at(&self, targets: &[Place]) -> Result<ObjectName, Wrong> {
        let (view, wanted) =
            (self.seen.newest().ok_or("there is no view")?, targets.iter().map(|at| self.target(*at)));
        let wanted: Vec<&NodeId> = wanted.flatten().collect();
        let is_there = |name: &String| {
            let digest = weir_cluster::hrw::object_digest(&bucket(), name);
            view.witnessed(&bucket(), name, digest).is_some_and(|name| name.witnesses() == wanted)
        };
        (0..1000)
            .map(|number| format!("s{number}"))
            .find(is_there)
            .map(|name| name_of(&name))
            .ok_or("no name is there".into())
    }

    fn late_request(&mut self) -> Result<(), Wrong> {
        self.begin_write_back(2)?;
        let name = self.name_at(&[1, 2])?;
        origin::with(|origin, _| origin.lost_writes = 1000);
        self.change_now(&name, true)?;
        self.change_now(&name, false)?;
        self.kill(1, false);
        origin::with(|origin, _| origin.lost_writes = 0);
        self.start(1);
        self.drain()
    }

    fn return_with_a_copy(&mut self) -> Result<(), Wrong> {
        self.begin_write_back(2)?;
        let name = self.name_at(&[1, 2])?;
        self.change_now(&name, true)?;
        self.watch(LATE)?;
        self.kill(1, false);
        self.watch(LOST_AFTER)?;
        while self.change_now(&name, true).is_err() {
            self.watch(Duration::from_millis(500))?;
        }
        self.watch(LATE)?;
        // Otherwise the newer copy would migrate to the owner.
        self.evict(name);
        self.watch(Duration::from_millis(500))?;
        self.drain()
    }

    fn unheard_hand_over(&mut self) -> Result<(), Wrong> {
        self.begin_write_back(2)?;
        // The next owner is the coordinator of rounds. Any other would wait for its view to catch up.
        let mut places = [1, 2, 3];
        let coordinator =
            weir_cluster::hrw::pick_node(places.iter().filter_map(|place| self.target(*place)), 0);
        places.sort_by_key(|place| self.target(*place) != coordinator);
        let [next, former, third] = places;
        let (first, second) = (self.name_at(&[former, next])?, self.name_at(&[next, third])?);
        origin::with(|origin, _| origin.refused_name = Some(first.clone()));
        self.change_now(&first, true)?;
        self.change_now(&second, true)?;
        // A new owner sends nothing for this long, which would outlast the lease of the one that is cut off.
        self.watch(LATE)?;
        let former = self.target(former).cloned().ok_or("it is no target")?;
        self.order(NodeActionKind::StartMaintenance, &former);
        // One log entry can end all parts of the sync, so the next owner is cut off as soon as it reports its own.
        let has_done_its_part = |cluster: &Self| {
            let mut jobs = cluster.seen.newest().into_iter().flat_map(|view| view.jobs.iter());
            cluster.world.net.take_requests(next).get("propose").is_some_and(|[_, own]| *own > 0)
                && jobs.any(|job| job.order.syncs().is_some() && job.is_active())
        };
        while !has_done_its_part(self) {
            self.step()?;
        }
        self.world.net.cut(0, next);
        self.watch(Duration::from_secs(3))?;
        self.drain()
    }
}

/// Lists the bucket page by page, and judges each name that a page covers.
async fn list(core: Arc<Core>) {
    let mut query = ListQuery { limit: 5, ..ListQuery::default() };
    loop {
        let (begun, began) = (origin::with(|_, now| now), runtime::now());
        let Ok((page, _)) = Caller::named("user").scope(core.client_page(&bucket(), &query, false)).await
        else {
            return;
        };
        if core.raft.lease().stale_since(began, runtime::now()).is_some() {
            return;
        }
        // During an outage, a stored listing is served although it may lack the writes of a lost target.
        let is_stored = core.view().is_ok_and(|view| view.cache.metadata_ttl(&bucket()).is_some());
        if is_stored && origin::with(|origin, _| origin.was_down(begun)) {
            return;
        }
        let until = page.last().filter(|_| page.more);
        let is_covered = |name: &&ObjectName| {
            name.as_str() > query.start_after.as_str() && until.is_none_or(|until| name.as_str() <= until)
        };
        for name in promises(|promises, _| promises.names()).iter().filter(is_covered) {
            let state = page
                .entries
                .iter()
                .find(|entry| entry.name == *name)
                .and_then(|entry| entry.etag.as_ref()?.parse().ok());
            promises(|promises, now| promises.see("a listing", name, state, begun, now));
        }
        let Some(until) = until else { return };
        query.start_after = until.to_owned();
    }
}
