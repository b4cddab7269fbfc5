//! The daily totals on a node. Only one run of one process writes each, so copies merge by their versions.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use weir_types::DAY_SECONDS;
use weir_types::limits::{USAGE_DAY_ROWS_MAX, USAGE_DAYS_MAX, USAGE_KEYS_MAX, USAGE_ROWS_MAX};
use weir_types::usage::{DayTotals, OTHERS};

use super::add_table;
use super::lane::Counts;

pub(super) struct Days {
    node: String,
    run: u64,
    /// By day and run.
    all: BTreeMap<(u32, u64), DayTotals>,
    pub(super) changed: BTreeSet<u32>,
}

impl Days {
    pub(super) fn new(node: String) -> Self {
        Self { run: RandomState::new().hash_one(&node), node, all: BTreeMap::new(), changed: BTreeSet::new() }
    }

    pub(super) fn newest_first(&self) -> impl Iterator<Item = &DayTotals> {
        self.all.values().rev()
    }

    /// Adds this process's counts at a time in seconds since 1970.
    pub(super) fn add(&mut self, Counts { usage, keys }: Counts, seconds: u64) {
        if usage.users.is_empty() {
            return;
        }
        let own = self.change_own((seconds / u64::from(DAY_SECONDS)) as u32);
        add_table(&mut own.users, &usage.users, USAGE_ROWS_MAX);
        add_table(&mut own.buckets, &usage.buckets, USAGE_ROWS_MAX);
        for key in keys {
            let has_room = own.keys.len() < USAGE_KEYS_MAX || own.keys.contains_key(&key);
            own.keys.insert(if has_room { key } else { OTHERS.into() }, seconds);
        }
    }

    /// The next version of this process's totals of a day.
    fn change_own(&mut self, day: u32) -> &mut DayTotals {
        let new = || DayTotals { day, run: self.run, node: self.node.clone(), ..DayTotals::default() };
        let own = self.all.entry((day, self.run)).or_insert_with(new);
        own.version += 1;
        self.changed.insert(day);
        own
    }

    pub(super) fn store(&mut self, copy: DayTotals) {
        if self.all.get(&(copy.day, copy.run)).is_none_or(|known| known.version < copy.version) {
            self.changed.insert(copy.day);
            self.all.insert((copy.day, copy.run), copy);
        }
    }

    /// Drops the oldest totals that exceed a limit. It counts days and not their age, so a wrong clock deletes nothing.
    pub(super) fn trim(&mut self, today: u32) {
        let (mut rows, mut days, mut last) = (0, 0, None);
        let first_over = self.all.iter().rev().find(|((day, _), totals)| {
            rows += totals.users.len() + totals.buckets.len() + totals.keys.len();
            days += u32::from(last.replace(*day) != Some(*day));
            rows > USAGE_DAY_ROWS_MAX || days > USAGE_DAYS_MAX
        });
        let Some((&end, _)) = first_over else { return };
        let mut last_use = None;
        for ((day, _), dropped) in self.all.extract_if(..=end, |id, _| *id != (today, self.run)) {
            self.changed.insert(day);
            last_use = last_use.max(dropped.keys.into_values().max());
        }
        if let Some(seconds) = last_use {
            let latest = self.change_own(today).keys.entry(OTHERS.into()).or_default();
            *latest = seconds.max(*latest);
        }
    }
}
