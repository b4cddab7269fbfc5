//! Races of a remote object's readers that [random requests](crate::readers) meet too rarely.

use std::time::Duration;

use weir_cache::Want;
use weir_types::ObjectName;

use crate::cached::Call;
use crate::checks::Wrong;
use crate::cluster::{Cluster, Outcome, story};
use crate::origin;
use crate::readers::{AGE, Faults, NAMES, Rule, list};

/// A program opens an object that changed long ago, just before its copy gets too old.
pub(super) fn run_late_opening(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 1), Cluster::late_opening)
}

/// The origin refuses a write, during which a listing finds the copy outdated.
pub(super) fn run_refusal_beside_listing(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 1), Cluster::refusal_beside_listing)
}

/// The write of an immutable name takes effect after its owner has restarted.
pub(super) fn run_write_of_earlier_process(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 1), Cluster::write_of_earlier_process)
}

fn name() -> ObjectName {
    ObjectName::new(NAMES[0]).unwrap()
}

fn new_write() -> origin::State {
    Some(origin::with(|origin, _| origin.new_write()))
}

fn write_directly() {
    let state = new_write();
    origin::with(|origin, now| origin.set(&name(), state, now));
}

impl Cluster {
    fn late_opening(&mut self) -> Result<(), Wrong> {
        let sights = self.begin_remote(Rule::Default, Faults::Origin)?;
        let opened_at = self.world.elapsed() + AGE - Duration::from_millis(self.world.below(200));
        self.begin_program(sights.clone(), name(), Call::Get(Want::Usual));
        self.pass(AGE / 3)?;
        write_directly();
        self.pass(opened_at - self.world.elapsed())?;
        self.begin_program(sights.clone(), name(), Call::Head(Want::Opening));
        self.pass(AGE / 3)?;
        sights.judge()
    }

    fn refusal_beside_listing(&mut self) -> Result<(), Wrong> {
        let sights = self.begin_remote(Rule::Default, Faults::Origin)?;
        origin::with(|origin, _| (origin.refused_writes, origin.lost_writes) = (1000, 0));
        for _ in 0..10 {
            self.begin_program(sights.clone(), name(), Call::Get(Want::Usual));
            self.pass(AGE / 6)?;
            write_directly();
            self.by_any(|core| list(core, sights.clone(), name()));
            self.pass(Duration::from_millis(self.world.below(60)))?;
            self.begin_program(sights.clone(), name(), Call::Change(new_write()));
            self.pass(AGE / 6)?;
        }
        sights.judge()
    }

    fn write_of_earlier_process(&mut self) -> Result<(), Wrong> {
        let sights = self.begin_remote(Rule::Immutable, Faults::Processes)?;
        origin::with(|origin, _| (origin.refused_writes, origin.lost_writes) = (0, 1000));
        self.begin_program(sights.clone(), name(), Call::Change(new_write()));
        self.pass(Duration::from_millis(100))?;
        self.kill(self.gateways, false);
        self.bring_back();
        let until = self.world.elapsed() + AGE;
        while self.world.elapsed() < until {
            // Evictions keep a download in progress, whenever the write takes effect.
            match [Call::Get(Want::Usual), Call::Head(Want::Usual)].get(self.any(3)) {
                Some(call) => self.begin_program(sights.clone(), name(), *call),
                None => self.evict(name()),
            }
            self.pass(Duration::from_millis(self.world.below(8)))?;
        }
        sights.judge()
    }
}
