//! Scenarios for the finalization of a running cluster, and for abandoned removals of buckets.

use std::time::Duration;

use weir_agreement::RaftNode;
use weir_cluster::Format;
use weir_types::Bucket;

use crate::checks::Wrong;
use crate::clients::bucket;
use crate::cluster::{Cluster, Outcome, story};
use crate::world::Place;

/// How long each awaited event may take. An abandoned mark without an identity stays for five minutes.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A gateway gets the finalization together with later entries, so it stores those before it has applied it.
pub(super) fn run_missed_finalization(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1).upgraded(), Cluster::missed_finalization)
}

/// The process that has marked a bucket dies, restarts, or never learns that it has succeeded.
pub(super) fn run_abandoned_removal(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::abandoned_removal)
}

fn is_marked(raft: &RaftNode, bucket: &Bucket) -> bool {
    raft.view().is_ok_and(|view| view.bmd.removing().contains(bucket))
}

impl Cluster {
    /// The same cluster as an earlier release would have created it.
    pub(super) fn upgraded(mut self) -> Self {
        self.processes.iter_mut().for_each(|process| process.config.format = Format::POSITIONAL);
        self
    }

    /// An operator asks any process to finalize the cluster.
    pub(super) fn finalize(&self) {
        let all = self.rafts();
        if let Some((place, raft)) = all.get(self.any(all.len().max(1))).cloned() {
            self.world.spawn_at(place, async move { drop(raft.finalize().await) });
        }
    }

    fn missed_finalization(&mut self) -> Result<(), Wrong> {
        let doomed = self.start_with_bucket()?;
        let (place, leader) = self.leader()?;
        let (slow, last) = ((place + 1) % self.gateways, leader.progress().last_log);
        self.finalize();
        self.await_event("the proposal", || leader.progress().last_log > last)?;
        self.world.net.cut(place, slow);
        self.await_event("the finalization", || leader.view().is_ok_and(|view| view.is_finalized()))?;
        self.begin_to_destroy(place, &doomed)?;
        self.await_event("the mark", || is_marked(&leader, &doomed))?;
        if self.world.chance(500) {
            self.kill(place, true);
        }
        self.make_peace();
        self.pass(Duration::from_secs(15))?;
        self.rest()?;
        // A process that has dropped the mark's identity ignores the command that clears it.
        match self.rafts().iter().find(|(_, raft)| is_marked(raft, &doomed) || !raft.format().is_tagged()) {
            Some((place, _)) => Err(format!("process {place} has another state")),
            None => Ok(()),
        }
    }

    fn abandoned_removal(&mut self) -> Result<(), Wrong> {
        let doomed = self.start_with_bucket()?;
        let ((place, leader), target) = (self.leader()?, self.gateways);
        self.begin_to_destroy(target, &doomed)?;
        self.await_event("the mark", || is_marked(&leader, &doomed))?;
        match self.world.below(3) {
            0 => self.kill(target, true),
            1 => {
                self.kill(target, false);
                self.start(target);
            }
            _ => self.world.net.cut(place, target),
        }
        self.await_event("the reopening", || {
            leader.view().is_ok_and(|view| view.bmd.takes_objects(&doomed).is_ok())
        })?;
        self.make_peace();
        self.rest()
    }

    fn start_with_bucket(&mut self) -> Result<Bucket, Wrong> {
        self.start_all();
        self.rest()?;
        self.ask();
        self.pass(Duration::from_secs(1))?;
        Ok(bucket(&self.answered.lock().buckets.pop_first().ok_or("the bucket was not created")?))
    }

    fn begin_to_destroy(&self, place: Place, doomed: &Bucket) -> Result<(), Wrong> {
        let (_, core) =
            self.cores().into_iter().find(|(at, _)| *at == place).ok_or("the process does not run")?;
        let doomed = doomed.clone();
        self.world.spawn_at(place, async move { drop(core.destroy_bucket(doomed, None).await) });
        Ok(())
    }

    fn await_event(&mut self, what: &str, has_happened: impl Fn() -> bool) -> Result<(), Wrong> {
        let until = self.world.elapsed() + WAIT_MAX;
        while !has_happened() {
            if self.world.elapsed() > until {
                return Err(format!("{what} did not happen"));
            }
            self.step()?;
        }
        Ok(())
    }
}
