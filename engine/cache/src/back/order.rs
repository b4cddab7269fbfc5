//! Decides which of an owner's entries may go to the origin.
//!
//! An entry is *due* once the origin has every change that was acknowledged before it began. If the origin refuses one
//! entry while it takes others, the next change of that key *supersedes* it:
//!
//! | the next change | goes | because |
//! |---|---|---|
//! | a write | at once, in the place of the refused one | later changes may need the object |
//! | a deletion | after the writes between the two, and before the deletions between them | one of those may be the source of a move, whose data is now in a later write |
//!
//! A superseded entry stays until its successor has arrived. So a new owner needs no state to come to the same result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_types::ObjectName;

use super::entry::Entry;
use super::sums::Sums;

/// Entries in the order of their stamps.
pub(super) type Entries = BTreeSet<Arc<Entry>>;

/// Each entry that the origin lacks is blocked, due or superseded.
#[derive(Default)]
pub(super) struct Order {
    /// Counts the entries that were added. A round says nothing about one that was added after it began.
    added: u64,
    /// By [`Entry::after`], with the count at which each was added.
    blocked: BTreeMap<(u64, Arc<Entry>), u64>,
    due: Entries,
    superseded: Entries,
    /// The writes, except those that a deletion supersedes.
    writes: Entries,
    /// The deletions that supersede a refused change.
    repairs: Entries,
}

/// The beginning of a round.
#[derive(Clone, Copy)]
pub struct RoundStart(u64);

impl Order {
    pub(super) fn add(&mut self, entry: &Arc<Entry>) {
        assert!(entry.after < entry.stamp, "an entry cannot wait for itself");
        self.added += 1;
        self.blocked.insert((entry.after, entry.clone()), self.added);
        self.writes.extend(entry.object.as_ref().map(|_| entry.clone()));
    }

    /// Forgets an entry. `of_key` are all entries of its key: those that it would have superseded count again.
    pub(super) fn remove(&mut self, entry: &Arc<Entry>, of_key: &Entries) {
        self.unblock(entry);
        for set in [&mut self.due, &mut self.superseded, &mut self.writes, &mut self.repairs] {
            set.remove(entry);
        }
        for earlier in of_key.range::<Arc<Entry>, _>(..entry).rev() {
            if !self.superseded.remove(earlier) {
                break;
            }
            self.add(earlier);
        }
    }

    fn unblock(&mut self, entry: &Arc<Entry>) -> bool {
        self.blocked.remove(&(entry.after, entry.clone())).is_some()
    }

    pub(super) fn make_due(&mut self, entry: &Arc<Entry>) {
        if self.unblock(entry) {
            self.due.insert(entry.clone());
        }
    }

    pub(super) fn due(&self) -> &Entries {
        &self.due
    }

    pub(super) fn is_superseded(&self, entry: &Entry) -> bool {
        self.superseded.contains(entry)
    }

    /// Lets the next change of its key supersede a refused entry. Returns `false` if it is not due, or there is none.
    pub(super) fn supersede(&mut self, refused: &Arc<Entry>, of_key: &Entries) -> bool {
        let next = of_key.range::<Arc<Entry>, _>(refused..).skip(1).find(|next| !self.is_superseded(next));
        let Some(next) = next.filter(|_| self.due.remove(refused)) else { return false };
        self.superseded.insert(refused.clone());
        if next.object.is_some() {
            self.make_due(next);
        } else {
            of_key.range::<Arc<Entry>, _>(..next).for_each(|earlier| _ = self.writes.remove(earlier));
            self.repairs.insert(next.clone());
        }
        true
    }

    /// This owner's [`Sums::least_write`] and [`Sums::repairs_until`].
    pub(super) fn repair_stamps(&self) -> (Option<u64>, Option<u64>) {
        (self.writes.first().map(|entry| entry.stamp), self.repairs.last().map(|entry| entry.stamp))
    }

    /// The smallest stamp for which an entry waits.
    pub(super) fn awaited(&self) -> Option<u64> {
        self.blocked.first_key_value().map(|((after, _), _)| *after)
    }

    pub(super) fn begin_round(&self) -> RoundStart {
        RoundStart(self.added)
    }

    /// Applies the sums of all owners. Returns whether an entry has become due.
    pub(super) fn end_round(
        &mut self,
        start: RoundStart,
        sums: &Sums,
        keys: &BTreeMap<ObjectName, Entries>,
    ) -> bool {
        let (least, before) = (sums.least.unwrap_or(0), self.due.len());
        self.blocked_below(start, least).iter().for_each(|entry| self.make_due(entry));
        let Some(until) = sums.repairs_until else { return self.due.len() > before };
        let least_write = sums.least_write.unwrap_or(u64::MAX);
        for entry in self.blocked_below(start, least_write.min(until)) {
            if entry.object.is_some() && entry.stamp < until {
                // The write must not wait for a deletion of its key, because that waits for the write.
                for earlier in keys[&entry.name].range::<Arc<Entry>, _>(..&entry) {
                    if earlier.object.is_none() && self.unblock(earlier) {
                        self.superseded.insert(earlier.clone());
                    }
                }
                self.make_due(&entry);
            } else if entry.stamp <= until && until <= least_write && self.repairs.contains(&entry) {
                self.make_due(&entry);
            }
        }
        self.due.len() > before
    }

    /// The blocked entries that a round covers, and that wait only for smaller stamps than this one.
    fn blocked_below(&self, start: RoundStart, stamp: u64) -> Vec<Arc<Entry>> {
        let below = self.blocked.iter().take_while(|((after, _), _)| *after < stamp);
        below.filter(|(_, added)| **added <= start.0).map(|((_, entry), _)| entry.clone()).collect()
    }
}
