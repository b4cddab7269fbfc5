//! Scenarios for buckets with slices: changes of the scheme and of the members, and an overwrite that is cut short.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use weir_cluster::NodeActionKind;
use weir_store::Record;

use crate::checks::{Wrong, unrest};
use crate::cluster::{Cluster, Outcome, story};
use crate::content::{self, Form};
use crate::losses::{LOST_AFTER, NAMES, key};
use crate::shard::Op;
use crate::store::{Key, digest, owner};
use crate::world::Place;

/// The number of targets that may be lost.
const PARITY: usize = 2;
const RACKS: usize = 3;

/// Scenario: a target joins, the scheme changes, and a target goes into maintenance. No target is lost, so every object
/// must keep its full protection at every step.
pub(super) fn run_reshaping(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 8), Cluster::reshaping)
}

/// Scenario: every object must outlive the loss of any one of three racks.
pub(super) fn run_racks(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 3 * RACKS), Cluster::racks)
}

/// Scenario: an owner is lost when only some holders have the slices of an overwrite.
pub(super) fn run_half_the_slices(seed: u64) -> Result<Outcome, Wrong> {
    story(seed, |world| Cluster::of(world, 1, 7), Cluster::half_the_slices)
}

impl Cluster {
    fn reshaping(&mut self) -> Result<(), Wrong> {
        self.processes.last_mut().unwrap().waits = true;
        self.fill()?;
        let before = self.slices();
        self.make_peace();
        self.rest_protected()?;
        let mut moved = BTreeMap::<_, usize>::new();
        self.slices().difference(&before).for_each(|(key, ..)| *moved.entry(key.1.clone()).or_default() += 1);
        if moved.is_empty() || moved.values().any(|slices| *slices > 1) {
            return Err(format!("one target joins, and these numbers of slices move: {moved:?}"));
        }
        self.set_data_slices(4);
        self.rest_protected()?;
        self.order(NodeActionKind::StartMaintenance, self.target(self.gateways).unwrap());
        self.rest_protected()
    }

    fn racks(&mut self) -> Result<(), Wrong> {
        for (place, process) in self.processes.iter_mut().enumerate() {
            process.config.domain = format!("rack-{}", place % RACKS);
        }
        self.fill()?;
        self.rest()?;
        (0..RACKS).try_for_each(|rack| self.outlives(&Vec::from_iter((rack..self.len()).step_by(RACKS))))
    }

    fn half_the_slices(&mut self) -> Result<(), Wrong> {
        self.fill()?;
        let view = self.seen.newest().ok_or("there is no view")?.clone();
        let place = |id| (0..self.len()).find(|at| self.target(*at) == Some(id));
        let sliced = |name: usize| {
            let first = place(&owner(&view, &key(name))?.id)?;
            let (key, info) = (key(name), view.bmd.get(&key(name).0)?);
            let scheme = content::scheme(&info.props, self.processes[first].disks.object(&key)?.size)?;
            Some((name, first, view.bmd.protected(&key.0, digest(&key))?.slice_holders(scheme)?))
        };
        let (name, first, holders) = (0..NAMES).find_map(sliced).ok_or("no object has slices")?;
        let unreached: Vec<_> =
            (0..self.len()).filter(|at| holders[2..].iter().any(|id| self.target(*at) == Some(id))).collect();
        unreached.into_iter().for_each(|holder| self.world.net.cut(first, holder));
        self.request_at(first, name, Op::Put);
        self.pass(Duration::from_secs(1))?;
        self.kill(first, true);
        self.world.net.heal();
        self.pass(LOST_AFTER)?;
        self.read_all()?;
        self.bring_back();
        self.rest()
    }

    /// Starts the cluster, and writes every name of a bucket with the scheme 3+2.
    fn fill(&mut self) -> Result<(), Wrong> {
        self.start_all();
        self.create_protected(PARITY + 1, Some(3))?;
        (0..NAMES).for_each(|name| self.request_at(0, name, Op::Put));
        self.pass(Duration::from_secs(5))?;
        self.outlives(&[])
    }

    /// Every slice with its target and its number.
    fn slices(&self) -> BTreeSet<(Key, Place, Form)> {
        let of = |place: Place| {
            let slices =
                self.processes[place].disks.all().into_iter().filter(|(key, _)| key.0.slices_of().is_some());
            slices.map(move |(key, slice)| (key, place, Form::Slice(slice.slice_number())))
        };
        (0..self.len()).flat_map(of).collect()
    }

    /// Runs until the cluster has settled. After each change on a disk, every object must survive the loss of
    /// any two targets.
    fn rest_protected(&mut self) -> Result<(), Wrong> {
        let (begin, mut checked) = (self.world.elapsed(), 0);
        while self.world.elapsed() < begin + Duration::from_secs(2) || unrest(self).is_some() {
            if self.world.elapsed() > begin + Duration::from_secs(60) {
                return self.rest();
            }
            for _ in 0..200 {
                self.step()?;
                let changes = self.processes.iter().map(|process| process.disks.changes()).sum();
                if std::mem::replace(&mut checked, changes) != changes {
                    (1..self.len())
                        .try_for_each(|one| (1..one).try_for_each(|other| self.outlives(&[one, other])))?;
                }
            }
        }
        Ok(())
    }

    /// Checks that the disks of the other targets have every object: whole, or as a stub with enough slices.
    fn outlives(&self, lost: &[Place]) -> Result<(), Wrong> {
        let left = || {
            (0..self.len()).filter(|place| !lost.contains(place)).map(|place| &self.processes[place].disks)
        };
        let slices = self
            .seen
            .newest()
            .and_then(|view| view.bmd.slices(&key(0).0))
            .ok_or("the bucket has no slices")?;
        for key in (0..NAMES).map(key) {
            let has_bytes = |replica: Arc<Record>| {
                let Some(id) = replica.slices() else { return true };
                let slice = (slices.clone(), id.name(&key.1).unwrap());
                let numbers = left().filter_map(|disks| Some(disks.object(&slice)?.slice_number()));
                BTreeSet::from_iter(numbers).len() >= id.scheme.data.into()
            };
            if !left().filter_map(|disks| disks.object(&key)).any(has_bytes) {
                return Err(format!("{} would not outlive the loss of {lost:?}", key.1));
            }
        }
        Ok(())
    }
}
