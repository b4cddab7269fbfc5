//! One round: clients work, an event happens, everything is repaired, and the answers are checked.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_faultdisk::rng::Rng;

use crate::checks;
use crate::cluster::{BUCKETS, Cluster, GATEWAYS};
use crate::error::ChaosError;
use crate::events::{Event, Kind, prepare};
use crate::findings::Finding;
use crate::load::{Names, Records, work};
use crate::probe::Probe;
use crate::register::{Judged, Record, Told, judge};
use crate::scene::Scene;
use crate::unique::{Key, Ledger, write};
use crate::watch::Watch;

/// Number of objects that are written before the first round, for the probe to read.
const FIRST: usize = 60;

/// The settings of a round.
#[derive(Clone, Debug)]
pub struct Manner {
    /// Clients that use the contended names.
    pub clients: usize,
    /// Clients that write objects under names of their own.
    pub writers: usize,
    /// Contended names.
    pub names: usize,
    /// Minimum number of operations on contended names in each phase: before, during and after the event.
    pub phase: u64,
    /// Minimum number of operations on contended names in the whole round.
    pub operations: u64,
    /// Whether targets and mountpaths also change during the event.
    pub overlap: bool,
    /// Whether the contended names are hot objects.
    pub hot: bool,
    /// Whether the buckets survive the loss of a target.
    pub protected: bool,
}

/// The result of a round.
#[derive(Debug)]
pub struct Outcome {
    /// The kind of event.
    pub kind: Kind,
    /// The seed.
    pub seed: u64,
    /// Operations on contended names whose outcome is known.
    pub operations: u64,
    /// Operations with an unknown outcome, or that did not happen.
    pub failed: u64,
    /// Acknowledged objects of the writers, which write each object once.
    pub acknowledged: u64,
    /// Findings by kind, in the order of [`Finding::ALL`].
    pub findings: [u64; Finding::ALL.len()],
    /// Descriptions of the first findings.
    pub told: Vec<String>,
    /// Longest time during which reads of one object failed although its nodes were healthy.
    pub unread: Duration,
    /// Time until another gateway led, if the event measured it.
    pub led_after: Option<Duration>,
    /// Duration of the round.
    pub took: Duration,
    /// The error that ended the round early.
    pub error: Option<ChaosError>,
}

impl Outcome {
    /// Whether the round ended without an error and without findings.
    pub fn is_good(&self) -> bool {
        self.error.is_none() && self.is_clean()
    }

    /// Whether there are no findings. The round may have ended early.
    pub fn is_clean(&self) -> bool {
        self.findings.iter().all(|count| *count == 0)
    }
}

/// A cluster and the objects that it should have.
pub struct World {
    /// The cluster.
    pub cluster: Cluster,
    /// The known objects.
    pub ledger: Ledger,
    /// The seed for the content of objects.
    pub content: u64,
    /// Number of rounds on this cluster.
    pub rounds: u64,
}

impl World {
    /// Runs one round. `number` is the counter that gives each write of the run a unique number.
    pub fn round(&mut self, manner: &Manner, number: &AtomicU64, kind: Kind, seed: u64) -> Outcome {
        let begun = Instant::now();
        let Self { cluster, ledger, content, rounds } = self;
        *rounds += 1;
        let scene = Scene::new(cluster, number, *content, seed, *rounds);
        let round = Round {
            scene: &scene,
            manner,
            kind,
            watch: Watch::default(),
            led_after: Mutex::default(),
            unread: Mutex::default(),
            acknowledged: AtomicU64::new(0),
        };
        let error = round.run(ledger).err();
        Outcome {
            kind,
            seed,
            operations: scene.done.load(Ordering::Relaxed),
            failed: scene.failed.load(Ordering::Relaxed),
            acknowledged: round.acknowledged.load(Ordering::Relaxed),
            findings: scene.findings.counts(),
            told: scene.findings.told(),
            unread: *round.unread.lock(),
            led_after: *round.led_after.lock(),
            took: begun.elapsed(),
            error,
        }
    }
}

/// Ends the clients when it is dropped, also after an error or a panic.
struct Ending<'s, 'c>(&'s Scene<'c>);

impl Drop for Ending<'_, '_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

struct Round<'s, 'c> {
    scene: &'s Scene<'c>,
    manner: &'s Manner,
    kind: Kind,
    watch: Watch,
    led_after: Mutex<Option<Duration>>,
    unread: Mutex<Duration>,
    acknowledged: AtomicU64,
}

impl Round<'_, '_> {
    fn run(&self, ledger: &mut Ledger) -> Result<(), ChaosError> {
        let scene = self.scene;
        prepare(scene.cluster, self.kind)?;
        scene.cluster.whole()?;
        scene.cluster.at_rest()?;
        if ledger.there.is_empty() {
            self.fill(ledger)?;
        }
        let names = Names::new(scene.round, self.manner.names, self.manner.hot);
        let (happened, records) = self.clients(&names, ledger);
        self.watch.judge(scene);
        let settled = self.judge(&names, records);
        // All findings are already recorded, so returning the event's error here loses none.
        happened?;
        scene.cluster.whole()?;
        scene.cluster.at_rest()?;
        if self.manner.hot {
            checks::expect_extra_copies(scene)?;
        }
        checks::all(scene, ledger)?;
        let keys: Vec<Key> = (0..self.manner.names).map(|at| names.key(at)).collect();
        checks::remove(scene, &keys)?;
        ledger.gone.extend(settled);
        Ok(())
    }

    /// Writes the first objects.
    fn fill(&self, ledger: &mut Ledger) -> Result<(), ChaosError> {
        let scene = self.scene;
        let mut client = scene.client();
        for i in 0..FIRST {
            let key = (i % BUCKETS.len(), format!("u0/{i}"));
            let write = scene.next();
            let body = crate::content::body(scene.content, &key.1, write);
            let target = format!("/s3/{}/{}", BUCKETS[key.0], key.1);
            let request = crate::http::Request { method: "PUT", target: &target, body: &body };
            crate::cluster::until("the first objects are written", || {
                let answer = client.ask(scene.cluster.public(i % GATEWAYS), &request).ok()?;
                (answer.status == 200).then_some(())
            })?;
            ledger.there.insert(key, write);
        }
        Ok(())
    }

    /// Runs the clients and the event. Returns the result of the event, and the records of the clients.
    fn clients(&self, names: &Names, ledger: &mut Ledger) -> (Result<(), ChaosError>, Vec<Records>) {
        let scene = self.scene;
        let probe = Probe::choose(scene, &ledger.there);
        std::thread::scope(|scope| {
            let workers: Vec<_> =
                (0..self.manner.clients).map(|i| scope.spawn(move || work(scene, names, i))).collect();
            let writers: Vec<_> =
                (0..self.manner.writers).map(|i| scope.spawn(move || write(scene, i))).collect();
            (0..GATEWAYS).for_each(|i| drop(scope.spawn(move || self.watch.look(scene, i))));
            let reader = scope.spawn(|| probe.read(scene));
            let happened = self.run_phases();
            let mut panicked = reader.join().is_err();
            for writer in writers {
                match writer.join() {
                    Ok(own) => {
                        self.acknowledged.fetch_add(own.there.len() as u64, Ordering::Relaxed);
                        ledger.extend(own);
                    }
                    Err(_) => panicked = true,
                }
            }
            let joined: Vec<_> = workers.into_iter().map(|worker| worker.join()).collect();
            panicked |= joined.iter().any(Result::is_err);
            *self.unread.lock() = probe.longest();
            let happened = match (happened, panicked) {
                (Ok(()), true) => Err(ChaosError::Usage("a client panicked".into())),
                (happened, _) => happened,
            };
            (happened, joined.into_iter().flatten().collect())
        })
    }

    /// Lets the clients work, runs the event, and lets them work again.
    fn run_phases(&self) -> Result<(), ChaosError> {
        let (scene, manner) = (self.scene, self.manner);
        let _end = Ending(scene);
        let taken = Mutex::default();
        let event = Event {
            scene,
            watch: &self.watch,
            operations: manner.phase,
            promises_liveness: manner.protected && !manner.overlap,
            taken: &taken,
            led_after: &self.led_after,
        };
        scene.more(manner.phase)?;
        self.events(&event)?;
        scene.more(manner.phase)?;
        let done = scene.done.load(Ordering::Relaxed);
        let left = manner.operations.saturating_sub(done);
        // Wait in several steps, because each call of `more` has a time limit.
        for _ in 0..left.div_ceil(manner.phase.max(1)) {
            scene.more(manner.phase.min(left))?;
        }
        let died = scene.cluster.died();
        if died.is_empty() {
            Ok(())
        } else {
            Err(ChaosError::Program { command: "weir serve".into(), got: died.join("; ") })
        }
    }

    /// Runs the event, and with `overlap` a second one at the same time.
    fn events(&self, event: &Event<'_, '_>) -> Result<(), ChaosError> {
        let mut dice = Rng::new(self.scene.seed);
        let beside = match self.kind {
            _ if !self.manner.overlap => None,
            Kind::Mountpath | Kind::Moves => None,
            Kind::Join | Kind::Leave | Kind::Maintenance | Kind::All | Kind::Erase => Some(Kind::Mountpath),
            _ => Some(Kind::Moves),
        };
        let Some(beside) = beside else { return event.run(self.kind, &mut dice) };
        let mut other = Rng::new(dice.bits());
        std::thread::scope(|scope| {
            let moved = scope.spawn(|| event.run(beside, &mut other));
            let happened = event.run(self.kind, &mut dice);
            let panicked = |_| Err(ChaosError::Usage("the thread of an event panicked".into()));
            happened.and(moved.join().unwrap_or_else(panicked))
        })
    }

    /// Checks the answers about each contended name. Returns the names whose writes were all acknowledged:
    /// once removed, they must stay removed.
    fn judge(&self, names: &Names, all: Vec<Records>) -> Vec<Key> {
        let mut by_name: Vec<Vec<Record>> = vec![Vec::new(); self.manner.names];
        all.into_iter().flatten().for_each(|(at, record)| by_name[at].push(record));
        for (at, name) in names.all() {
            match judge(name, &by_name[at]) {
                Judged::Right => {}
                Judged::Violation(story) => self.scene.findings.note(Finding::Violation, || story),
                Judged::Unknown(story) => self.scene.findings.note(Finding::Unknown, || story),
            }
        }
        let is_settled =
            |at: usize| !by_name[at].iter().any(|r| matches!(r.told, Told::Put { sure: false, .. }));
        (0..by_name.len()).filter(|at| is_settled(*at)).map(|at| names.key(at)).collect()
    }
}
