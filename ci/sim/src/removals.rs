//! Scenarios for abandoned removals of buckets.

use std::time::Duration;

use weir_agreement::RaftNode;
use weir_types::Bucket;

use crate::checks::Wrong;
use crate::clients::bucket;
use crate::cluster::{Cluster, Outcome, story};
use crate::world::Place;

/// How long each awaited event may take. An abandoned mark without an identity stays for five minutes.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The process that has marked a bucket dies, restarts, or never learns that it has succeeded.
pub(super) fn run_abandoned_removal(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 3, 1), Cluster::abandoned_removal)
}

fn is_marked(raft: &RaftNode, bucket: &Bucket) -> bool {
    raft.view().is_ok_and(|view| view.bmd.removing().contains(bucket))
}

impl Cluster {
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
