//! Keeps all slots of a disk within one size. The running caches divide it by their records, and idle slots go if those need the space.

use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use weir_node::{JobCache, Node};

use super::node::buckets_on;
use super::shares::{self, Part};
use crate::output::size;
use crate::run::disk::{Disk, Found, SHARED_MEMORY, Slots, at};
use crate::run::plan::{Mode, Plan};
use crate::run::slot::{Record, Slot, now_ns};
use crate::run::{SIZE_MIN, source};

/// The size of a node that only passes requests on. It holds the objects that are in transit.
pub(super) const PASSING_BYTES: u64 = 256 << 20;
/// How long the process outlasts its last run for the removal of slots. The next one continues.
const REMOVAL_MAX: Duration = Duration::from_secs(5);

pub(super) struct Space {
    disk: Disk,
    pub(super) slot: Slot,
    pub(super) record: Record,
    /// The size of a node that ignores `--size`.
    fixed: Option<u64>,
    used_at_start: u64,
    removals: Vec<JoinHandle<()>>,
}

impl Space {
    /// Fails if the disk is full.
    pub(super) fn open(slot: Slot, plan: &Plan) -> Result<Self, String> {
        let disk = Disk { dir: slot.dir.parent().unwrap_or(&slot.dir).to_owned() };
        let slots = disk.slots()?;
        let (mut record, cached) = (Record::read(&slot.dir), buckets_on(&slot.disk()));
        record.directories.retain(|directory| cached.contains(&source::bucket_of(directory)));
        let (fixed, used_at_start) = ((plan.mode == Mode::Uncached).then_some(PASSING_BYTES), record.used);
        let mut space = Self { disk, slot, record, fixed, used_at_start, removals: Vec::new() };
        space.record.size_flag = fixed.or(plan.settings.size);
        let room = space.room(&slots)?;
        if room < 2 * SIZE_MIN {
            return Err(format!("the disk of {} is full: {} are free", space.disk.dir.display(), size(room)));
        }
        space.record.size = space.size(&slots, room);
        drop(slots);
        space.clean_shared_memory();
        Ok(space)
    }

    /// A run of 0.6.0 that had no cache and was killed has left its slot there.
    fn clean_shared_memory(&mut self) {
        let disk =
            Disk::existing(Path::new(SHARED_MEMORY)).ok().flatten().filter(|disk| disk.dir != self.disk.dir);
        if let Some(mut slots) = disk.and_then(|disk| disk.slots().ok()) {
            slots
                .all
                .iter_mut()
                .filter(|found| found.record.origin.is_empty())
                .for_each(|found| self.remove(found));
        }
    }

    pub(super) fn note_directories(&mut self, directories: &[PathBuf]) {
        let known = &mut self.record.directories;
        known.extend_from_slice(directories);
        known.sort();
        known.dedup();
    }

    /// Gives the node its present share. After a failure it keeps the last one.
    pub(super) fn adjust(&mut self, node: &Node, size_flag: Option<u64>) {
        let Ok(mut slots) = self.disk.slots() else { return };
        (self.record.used, self.record.size_flag) = (node.used_bytes(), self.fixed.or(size_flag));
        let Ok(room) = self.room(&slots) else { return };
        let size = self.size(&slots, room);
        let written = slots
            .all
            .iter()
            .position(|found| found.dir == self.slot.dir)
            .map(|at| slots.all.remove(at).record);
        self.remove_leftovers(&mut slots.all);
        // The node would evict beyond seven eighths of its limit, and an object that does not fit still counts as fetched.
        let demand = (self.used_at_start + node.fetched_bytes()).max(self.record.used) / 4 * 5;
        let busy = Vec::from_iter(slots.all.iter().filter(|found| found.idle.is_none()).map(part_of));
        let needed = demand + busy.iter().map(|part| part.used).sum::<u64>();
        let mut idle = Vec::from_iter(slots.all.iter_mut().filter(|found| found.idle.is_some()));
        let kept: u64 = idle.iter().map(|found| found.record.used).sum();
        let is_short = needed + kept > size;
        idle.sort_by_key(|found| found.record.last_use);
        self.removals.retain(|removal| !removal.is_finished());
        if let Some(oldest) = idle.first_mut().filter(|_| is_short && self.removals.is_empty()) {
            self.remove(oldest);
        }
        let limit = shares::limit(size.saturating_sub(kept), self.record.used, &busy);
        (self.record.size, self.record.claim) = (size, limit);
        if written.as_ref() != Some(&self.record) {
            drop(self.slot.write(&self.record));
        }
        node.resize(limit);
    }

    /// The space that is free or the cache's own.
    fn room(&self, slots: &Slots) -> Result<u64, String> {
        let others: u64 =
            slots.all.iter().filter(|found| found.dir != self.slot.dir).map(|found| found.record.used).sum();
        Ok(JobCache::free_bytes(&slots.lock).map_err(at(&self.disk.dir))? + others + self.record.used)
    }

    /// The smallest `--size` of all runs counts.
    fn size(&self, slots: &Slots, room: u64) -> u64 {
        let busy = slots.all.iter().filter(|found| found.idle.is_none() && found.dir != self.slot.dir);
        let flags = busy.filter(|found| !found.record.admits.is_empty()).map(|found| found.record.size_flag);
        shares::size(flags.chain([self.record.size_flag]).flatten().min(), room)
    }

    /// Removes half-removed slots, and the further copies that parallel runs of 0.6.0 have made.
    fn remove_leftovers(&mut self, others: &mut [Found]) {
        let rank = |found: &Found| (!found.record.origin.is_empty(), found.record.used, found.dir.clone());
        let ranks = Vec::from_iter(others.iter().map(rank).chain([(true, 0, self.slot.dir.clone())]));
        for found in others.iter_mut().filter(|found| found.idle.is_some()) {
            let is_better = |other: &(bool, u64, PathBuf)| {
                Slot::origin_of(&other.2) == Slot::origin_of(&found.dir) && *other > rank(found)
            };
            if !Slot::has_objects(&found.dir) || found.record.origin.is_empty() && ranks.iter().any(is_better)
            {
                self.remove(found);
            }
        }
    }

    /// The slot counts as busy until its files are gone.
    fn remove(&mut self, found: &mut Found) {
        let Some(slot) = found.idle.take() else { return };
        found.record = Record { used: found.record.used, ..Record::default() };
        drop(slot.write(&found.record));
        self.removals.push(thread::spawn(|| slot.remove().unwrap_or_else(|why| tracing::warn!("{why}"))));
    }

    pub(super) fn admit_nobody(&mut self) {
        self.record.admits.clear();
        drop(self.disk.slots().and_then(|_locked| self.slot.write(&self.record)));
    }

    /// Call this after the node has stopped.
    pub(super) fn finish(mut self, used: u64, is_temporary: bool) {
        drop(self.slot.remove_state());
        (self.record.used, self.record.last_use) = (used, now_ns());
        self.admit_nobody();
        if is_temporary {
            drop(self.slot.remove());
        }
        let end = Instant::now() + REMOVAL_MAX;
        while !self.removals.iter().all(JoinHandle::is_finished) && Instant::now() < end {
            thread::sleep(Duration::from_millis(10));
        }
    }
}

fn part_of(found: &Found) -> Part {
    Part { used: found.record.used, claim: found.record.claim }
}
