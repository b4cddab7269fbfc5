//! The entries of one rule that a target owns. It is all in memory, and is read again from
//! the disks whenever owners may have changed.

mod steps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_cluster::{ClusterView, WriteBack};
use weir_store::ListQuery;
use weir_types::{Bucket, EntryId, ObjectName};
use weir_work::{Sending, Staged};

use super::entry::Entry;
use super::order::{Entries, Order, RoundStart};
use super::page::{Item, PendingPage};
use super::sums::{Amount, Stuck, Sums};
use crate::Moment;
use crate::injected::{Bug, injected};
pub use steps::{Done, Step};

/// The first entries in the order, among which the next steps are sought.
const AHEAD_MAX: usize = 1024;

/// The state of the cluster for which a table is complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Epoch {
    /// The ID of the internal bucket.
    pub bid: u64,
    /// The replica plan.
    pub plan: u64,
    /// The map version with which owners last changed.
    owners: u64,
}

impl Epoch {
    /// The epoch of a view, for the entries in this bucket.
    pub fn of(view: &ClusterView, entries: &Bucket) -> Option<Self> {
        let (replicas, info) = view.bmd.replicas().zip(view.bmd.get(entries))?;
        Some(Self { bid: info.bid, plan: replicas.plan, owners: replicas.changed() })
    }
}

/// The versions of a view that tell whether a key can have had another owner since.
#[derive(Clone, Copy)]
pub(super) struct Versions {
    map: u64,
    sync: u64,
}

impl Versions {
    /// `None` after so many losses that keys can move without a new version.
    pub(super) fn of(view: &ClusterView, epoch: Epoch) -> Option<Self> {
        let replicas = view.bmd.replicas().filter(|replicas| !replicas.may_be_unsure(epoch.bid))?;
        Some(Self { map: view.smap.version, sync: replicas.last_sync() })
    }

    /// Whether a key can have left a target and returned. That takes two changes of owners, one of them by a sync.
    fn allow_return(self, later: Self, epoch: Epoch) -> bool {
        later.sync != self.sync && epoch.owners > self.map + 1
    }
}

/// The beginning of a read of the disks.
pub struct Loading {
    versions: Option<Versions>,
    failures: u64,
    /// The entries that are being committed or removed. The disks may show either state, so the change itself tells.
    pub changing: BTreeSet<EntryId>,
}

struct Held {
    entry: Arc<Entry>,
    /// Set while a step runs, and while the origin has the parts.
    progress: Option<Arc<Sending>>,
    is_busy: bool,
    staged: Option<Staged>,
    /// Until then, a request for this change may still take effect.
    late_until: Moment,
    /// Whether readers must not get it: the origin has it and it is being removed, or it is discarded.
    is_hidden: bool,
    /// Whether it has arrived in the place of earlier entries. Those must be removed first, or a new owner would send them.
    has_superseded: bool,
    /// Whether its last attempt failed for a reason that does not pass.
    is_refused: bool,
    /// Whether its key had a later change when that attempt began.
    was_replaced: bool,
    failures: u32,
    not_before: Moment,
}

#[derive(Default)]
pub(super) struct Table {
    /// `None` while the table may lack entries.
    epoch: Option<Epoch>,
    /// The last epoch that was loaded.
    loaded: Option<Epoch>,
    /// The last view that was seen in that epoch.
    pub(super) versions: Option<Versions>,
    /// The entries that were changing during that load, so that they may have had another owner.
    unconfirmed: BTreeSet<EntryId>,
    /// Number of commits and removals whose outcome is unknown.
    failures: u64,
    held: BTreeMap<EntryId, Held>,
    names: BTreeMap<ObjectName, Entries>,
    /// The entries that the origin lacks, and those of them that have failed.
    waiting: Entries,
    stuck: BTreeMap<Arc<Entry>, Stuck>,
    /// Those of them that go in parts.
    multipart: Entries,
    order: Order,
    /// The other entries, by the time from which they may be removed.
    done: BTreeSet<(Moment, EntryId)>,
    /// The entries that are being committed, with their bytes, or removed.
    changing: BTreeMap<EntryId, Option<u64>>,
    /// The entries that have a `progress`.
    active: BTreeSet<EntryId>,
    abandoned: Vec<(Arc<Entry>, Staged)>,
    /// The [`WriteBack::changed`] at which no discarded entry was left waiting.
    discarded: Option<u64>,
    greatest: u64,
    pending: Amount,
    stored: Amount,
}

impl Table {
    pub(super) fn is_for(&self, epoch: Option<Epoch>) -> bool {
        self.epoch.is_some() && self.epoch == epoch
    }

    /// No change may begin until [`Self::load`].
    pub(super) fn begin_load(&mut self, versions: Option<Versions>) -> Loading {
        self.epoch = None;
        Loading { versions, failures: self.failures, changing: self.changing.keys().copied().collect() }
    }

    /// Takes the entries that the disks have, unless a change has failed meanwhile. An earlier owner or process may have
    /// sent the first entry of each name a moment ago, so that entry stays until `late_until`.
    pub(super) fn load(&mut self, loading: &Loading, epoch: Epoch, found: Vec<Entry>, late_until: Moment) {
        if loading.failures != self.failures {
            return;
        }
        let stays =
            BTreeSet::from_iter(found.iter().map(|entry| entry.id).chain(loading.changing.iter().copied()));
        for gone in Vec::from_iter(self.held.keys().filter(|id| !stays.contains(id)).copied()) {
            self.remove(gone);
        }
        let new =
            BTreeSet::from_iter(found.iter().map(|entry| entry.id).filter(|id| !self.held.contains_key(id)));
        found
            .into_iter()
            .filter(|entry| !loading.changing.contains(&entry.id))
            .for_each(|entry| self.insert(entry));
        let has_same_owners =
            self.loaded.is_some_and(|last| (last.bid, last.owners) == (epoch.bid, epoch.owners));
        // If every change of owners restarted the wait, a rolling restart or a flapping host would stall the rule.
        let before = std::mem::replace(&mut self.versions, loading.versions);
        let has_kept_keys =
            before.zip(self.versions).is_some_and(|(before, now)| !before.allow_return(now, epoch));
        let unconfirmed = std::mem::replace(&mut self.unconfirmed, loading.changing.clone());
        for first in Vec::from_iter(self.names.values().filter_map(|entries| Some(entries.first()?.id))) {
            let was_own = has_same_owners || has_kept_keys && !unconfirmed.contains(&first);
            let is_inherited = !was_own || new.contains(&first);
            if is_inherited && !injected(Bug::NoWaitAfterTakeover) {
                self.keep_until(first, late_until);
            }
        }
        (self.epoch, self.loaded, self.discarded) = (Some(epoch), Some(epoch), None);
    }

    fn insert(&mut self, entry: Entry) {
        if self.held.contains_key(&entry.id) {
            return;
        }
        let entry = Arc::new(entry);
        self.greatest = self.greatest.max(entry.stamp);
        if let Some(refused) = self.refused(&entry.name).cloned() {
            self.retry_one(&refused);
        }
        self.pending += Amount::of(entry.bytes());
        self.stored += Amount::of(entry.bytes());
        self.names.entry(entry.name.clone()).or_default().insert(entry.clone());
        self.waiting.insert(entry.clone());
        self.multipart.extend(entry.has_parts.then(|| entry.clone()));
        self.order.add(&entry);
        if entry.object.is_none() && injected(Bug::DeletionUnordered) {
            self.order.make_due(&entry);
        }
        let (progress, is_busy, staged, late_until, is_hidden, failures, not_before) = Default::default();
        let (id, (has_superseded, is_refused, was_replaced)) = (entry.id, Default::default());
        self.held.insert(
            id,
            Held {
                entry,
                has_superseded,
                is_refused,
                was_replaced,
                progress,
                is_busy,
                staged,
                late_until,
                is_hidden,
                failures,
                not_before,
            },
        );
    }

    fn remove(&mut self, id: EntryId) {
        self.end_waiting(id);
        let Some(Held { entry, late_until, .. }) = self.held.remove(&id) else { return };
        self.done.remove(&(late_until, id));
        self.stored -= Amount::of(entry.bytes());
        if self.names.get_mut(&entry.name).is_some_and(|entries| entries.remove(&entry) && entries.is_empty())
        {
            self.names.remove(&entry.name);
        }
    }

    /// Notes that the origin has an entry, or must not get it from this target.
    fn end_waiting(&mut self, id: EntryId) {
        let Some(held) = self.held.get_mut(&id).filter(|held| self.waiting.remove(&held.entry)) else {
            return;
        };
        self.abandoned.extend(held.staged.take().map(|staged| (held.entry.clone(), staged)));
        held.progress = None;
        self.active.remove(&id);
        self.stuck.remove(&held.entry);
        self.multipart.remove(&held.entry);
        self.order.remove(&held.entry, &self.names[&held.entry.name]);
        self.pending -= Amount::of(held.entry.bytes());
        self.done.insert((held.late_until, id));
    }

    fn keep_until(&mut self, id: EntryId, time: Moment) {
        let Some(held) = self.held.get_mut(&id) else { return };
        if self.done.remove(&(held.late_until, id)) {
            self.done.insert((time, id));
        }
        held.late_until = time;
    }

    /// Notes that a commit of this many bytes begins.
    pub(super) fn begin_commit(&mut self, id: EntryId, bytes: u64) {
        self.changing.insert(id, Some(bytes));
        self.stored += Amount::of(bytes);
    }

    /// Notes the end of a commit or a removal: with the entry that the disks have now, or `None` if that is unknown.
    pub(super) fn end_change(&mut self, id: EntryId, outcome: Option<Option<Entry>>) {
        if let Some(Some(bytes)) = self.changing.remove(&id) {
            self.stored -= Amount::of(bytes);
        }
        match outcome {
            Some(Some(entry)) => self.insert(entry),
            Some(None) => self.remove(id),
            None => (self.epoch, self.failures) = (None, self.failures + 1),
        }
    }

    /// Makes a new entry due, because nothing was pending when it began.
    pub(super) fn note_first(&mut self, id: EntryId) {
        if let Some(held) = self.held.get(&id).filter(|held| self.names[&held.entry.name].len() == 1) {
            self.order.make_due(&held.entry);
        }
    }

    /// Notes that the rule's discard covers an entry which still waits.
    pub(super) fn discard_again(&mut self) {
        self.discarded = None;
    }

    /// The key's last change, if the origin has refused it.
    pub(super) fn refused(&self, name: &ObjectName) -> Option<&Arc<Entry>> {
        let last = self.names.get(name)?.last().filter(|last| self.waiting.contains(*last))?;
        self.held[&last.id].is_refused.then_some(last)
    }

    /// The entries that the origin lacks, and that are not discarded.
    pub(super) fn waiting<'t>(&'t self, rule: &'t WriteBack) -> impl Iterator<Item = &'t Entry> {
        self.waiting
            .iter()
            .map(|entry| &**entry)
            .filter(|entry| !rule.discards(entry.name.as_str(), entry.stamp))
    }

    /// Whether the origin has this owner's changes up to a stamp.
    pub(super) fn has_sent(&self, stamp: u64) -> bool {
        self.waiting.first().is_none_or(|first| first.stamp > stamp)
    }

    /// The change that readers of a name must see.
    pub(super) fn newest(&self, name: &ObjectName, rule: &WriteBack) -> Option<&Arc<Entry>> {
        self.names.get(name).and_then(|entries| self.shown(entries, rule))
    }

    fn shown<'t>(&self, entries: &'t BTreeSet<Arc<Entry>>, rule: &WriteBack) -> Option<&'t Arc<Entry>> {
        entries.last().filter(|entry| {
            !rule.discards(entry.name.as_str(), entry.stamp)
                && self.held.get(&entry.id).is_some_and(|held| !held.is_hidden)
        })
    }

    /// Whether the origin lacks a change of the name.
    pub(super) fn is_waiting(&self, name: &ObjectName) -> bool {
        self.names.get(name).and_then(BTreeSet::last).is_some_and(|entry| self.waiting.contains(entry))
    }

    pub(super) fn has_entries(&self, name: &ObjectName) -> bool {
        self.names.contains_key(name)
    }

    /// The greatest stamp of a key's entries; 0 without any.
    pub(super) fn last_stamp(&self, name: &ObjectName) -> u64 {
        self.names.get(name).and_then(BTreeSet::last).map_or(0, |entry| entry.stamp)
    }

    pub(super) fn stored(&self) -> Amount {
        self.stored
    }

    /// The sums of all entries, or of those up to a stamp.
    pub(super) fn sums(&self, rule: &WriteBack, until: Option<u64>) -> Sums {
        let counts = |entry: &Entry| until.is_none_or(|until| entry.stamp <= until);
        let mut pending = if until.is_none() { self.pending } else { Amount::default() };
        let counted = self.waiting.iter().take_while(|entry| until.is_some() && counts(entry));
        counted.for_each(|entry| pending += Amount::of(entry.bytes()));
        // Discarded entries stay in `waiting` until the next steps are chosen, or their own step ends.
        let is_dropped = |entry: &Entry| rule.discards(entry.name.as_str(), entry.stamp);
        if rule.discarded.is_some() && self.discarded != Some(rule.changed) {
            let dropped = self.waiting.iter().filter(|entry| counts(entry) && is_dropped(entry));
            dropped.for_each(|entry| pending -= Amount::of(entry.bytes()));
        }
        let active = self.active.iter().filter_map(|id| self.held.get(id)).filter(|held| counts(&held.entry));
        let staged_bytes =
            active.filter_map(|held| Some(held.progress.as_ref()?.bytes.load(Ordering::Relaxed))).sum();
        let first = self.waiting.first().filter(|entry| counts(entry));
        let mut due = self.order.due().iter().take(if rule.held.is_some() { AHEAD_MAX } else { 0 });
        let is_held = |entry: &Entry| {
            entry.object.is_none()
                && rule.holds_deletion(entry.stamp)
                && !rule.discards(entry.name.as_str(), entry.stamp)
        };
        let held = due.find(|entry| is_held(entry)).map(|entry| Stuck {
            name: entry.name.clone(),
            why: "its deletion may depend on a write that was discarded or lost".into(),
            is_lasting: true,
            needs_confirmation: true,
            is_conflict: false,
        });
        let (least_write, repairs_until) = self.order.repair_stamps();
        let is_discarded = |held: &&Held| is_dropped(&held.entry);
        // A later change that is due may be the repair for which an earlier one waits.
        let stuck = self
            .stuck
            .iter()
            .filter(|(entry, _)| !is_dropped(entry) && (counts(entry) || self.order.due().contains(*entry)))
            .map(|(_, stuck)| stuck);
        Sums {
            least: first.map(|entry| entry.stamp),
            greatest: self.greatest,
            pending,
            staged_bytes,
            stored: self.stored,
            discarded: if until.is_some() && rule.discarded.is_some() {
                self.held.values().filter(is_discarded).count() as u64
            } else {
                0
            },
            oldest_ns: first.map(|entry| entry.accepted_ns),
            stuck: held.or_else(|| stuck.min_by_key(|stuck| !stuck.is_lasting).cloned()),
            least_write,
            repairs_until,
            ..Sums::default()
        }
    }

    /// Makes the failed entries ready for another try.
    pub(super) fn retry(&mut self) {
        std::mem::take(&mut self.stuck).keys().for_each(|entry| self.retry_one(entry));
    }

    fn retry_one(&mut self, entry: &Entry) {
        self.stuck.remove(entry);
        self.held.entry(entry.id).and_modify(|held| (held.failures, held.not_before) = (0, 0));
    }

    pub(super) fn order(&self) -> &Order {
        &self.order
    }

    /// Applies the sums of all owners. Returns whether an entry has become due.
    pub(super) fn end_round(&mut self, start: RoundStart, sums: &Sums) -> bool {
        self.greatest = self.greatest.max(sums.greatest);
        self.order.end_round(start, sums, &self.names)
    }

    /// The state that the entries give the first names of a listing.
    pub(super) fn page(&self, rule: &WriteBack, query: &ListQuery) -> PendingPage {
        let from = match query.start_after < query.prefix {
            true => Bound::Included(query.prefix.as_str()),
            false => Bound::Excluded(query.start_after.as_str()),
        };
        let names = self.names.range::<str, _>((from, Bound::Unbounded));
        let names = names.take_while(|(name, _)| name.as_str().starts_with(&query.prefix));
        let item = |entry: &Entry| match entry.object.clone() {
            Some(object) => Item::Object(object, entry.accepted_ns),
            None => Item::Deleted,
        };
        let shown =
            names.filter_map(|(name, entries)| Some((name.as_str(), item(self.shown(entries, rule)?))));
        PendingPage::of(shown, query)
    }
}
