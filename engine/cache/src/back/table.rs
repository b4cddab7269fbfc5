//! The entries of one rule that a target owns, and the next step of each. It is all in memory, and is read again from
//! the disks whenever owners may have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_cluster::{ClusterView, WriteBack};
use weir_store::ListQuery;
use weir_types::limits::{PENDING_SENDS_MAX, PENDING_STAGES_MAX};
use weir_types::{Absent, Bucket, Class, EntryId, Error, ObjectName};
use weir_work::{EntryCall, Sending, Staged};

use super::entry::Entry;
use super::page::{Item, PendingPage};
use super::sums::{Amount, Stuck, Sums};
use crate::Moment;
use crate::cache::SECOND;
use crate::injected::{Bug, injected};

/// The first entries in the order, among which the next steps are sought.
const AHEAD_MAX: usize = 1024;
/// The first and the longest pause before a failed step is tried again. It doubles with each failure.
const AGAIN: [u64; 2] = [SECOND / 4, 30 * SECOND];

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

/// The beginning of a read of the disks.
pub struct Loading {
    failures: u64,
    /// The entries that are being committed or removed. The disks may show either state, so the change itself tells.
    pub changing: BTreeSet<EntryId>,
}

/// Work on an entry.
#[derive(Debug)]
pub enum Step {
    /// Send the parts.
    Stage(EntryCall),
    /// Have the origin carry the change out.
    Send(EntryCall, Option<Staged>),
    /// Remove parts that will never be used.
    Abandon(EntryCall, Staged),
    /// Remove the entry.
    Remove(EntryId),
}

/// The result of [`Step::Stage`] or [`Step::Send`].
pub enum Done {
    /// The origin has the parts.
    Staged(Staged),
    /// The origin has the change.
    Arrived,
    /// The step has failed.
    Failed(Error),
}

struct Held {
    entry: Arc<Entry>,
    /// The table's `moment` when it got the entry.
    since: u64,
    /// Set while a step runs, and while the origin has the parts.
    progress: Option<Arc<Sending>>,
    is_busy: bool,
    staged: Option<Staged>,
    /// Until then, a request for this change may still take effect.
    late_until: Moment,
    /// Whether readers must not get it: the origin has it and it is being removed, or it is discarded.
    is_hidden: bool,
    failures: u32,
    not_before: Moment,
}

#[derive(Default)]
pub(super) struct Table {
    /// `None` while the table may lack entries.
    epoch: Option<Epoch>,
    /// The last epoch that was loaded.
    loaded: Option<Epoch>,
    /// Number of commits and removals whose outcome is unknown.
    failures: u64,
    held: BTreeMap<EntryId, Held>,
    names: BTreeMap<ObjectName, BTreeSet<Arc<Entry>>>,
    /// The entries that the origin lacks, and those of them that have failed.
    waiting: BTreeSet<Arc<Entry>>,
    stuck: BTreeMap<Arc<Entry>, Stuck>,
    /// The other entries, by the time from which they may be removed.
    done: BTreeSet<(Moment, EntryId)>,
    /// The entries that are being committed, with their bytes, or removed.
    changing: BTreeMap<EntryId, Option<u64>>,
    /// The entries that have a `progress`.
    active: BTreeSet<EntryId>,
    abandoned: Vec<(Arc<Entry>, Staged)>,
    /// Counts the entries that the table got. It serves as the time.
    moment: u64,
    /// The `moment` at which the last round began, and the smallest stamp that it showed.
    turn: (u64, u64),
    /// The discarding that was last applied to all entries.
    discarded: Option<(String, u64)>,
    greatest: u64,
    pending: Amount,
    stored: Amount,
}

impl Table {
    pub(super) fn is_for(&self, epoch: Option<Epoch>) -> bool {
        self.epoch.is_some() && self.epoch == epoch
    }

    /// No change may begin until [`Self::load`].
    pub(super) fn begin_load(&mut self) -> Loading {
        self.epoch = None;
        Loading { failures: self.failures, changing: self.changing.keys().copied().collect() }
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
        let before = self.moment;
        found
            .into_iter()
            .filter(|entry| !loading.changing.contains(&entry.id))
            .for_each(|entry| self.insert(entry));
        let has_same_owners =
            self.loaded.is_some_and(|last| (last.bid, last.owners) == (epoch.bid, epoch.owners));
        for first in Vec::from_iter(self.names.values().filter_map(|entries| Some(entries.first()?.id))) {
            let is_inherited =
                !has_same_owners || self.held.get(&first).is_some_and(|held| held.since > before);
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
        (self.moment, self.greatest) = (self.moment + 1, self.greatest.max(entry.stamp));
        self.pending += Amount::of(entry.bytes());
        self.stored += Amount::of(entry.bytes());
        self.names.entry(entry.name.clone()).or_default().insert(entry.clone());
        self.waiting.insert(entry.clone());
        let (progress, is_busy, staged, late_until, is_hidden, failures, not_before) = Default::default();
        let (id, since) = (entry.id, self.moment);
        self.held.insert(
            id,
            Held { entry, since, progress, is_busy, staged, late_until, is_hidden, failures, not_before },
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

    /// A stamp above `floor`, and above all entries of the name.
    pub(super) fn next_stamp(&self, name: &ObjectName, floor: u64) -> u64 {
        self.names.get(name).and_then(BTreeSet::last).map_or(floor, |entry| entry.stamp.max(floor)) + 1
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
        let active = self.active.iter().filter_map(|id| self.held.get(id)).filter(|held| counts(&held.entry));
        let staged_bytes =
            active.filter_map(|held| Some(held.progress.as_ref()?.bytes.load(Ordering::Relaxed))).sum();
        let first = self.waiting.first().filter(|entry| counts(entry));
        let distrusted = first.filter(|entry| entry.id.map_version < rule.trusted_from).map(|entry| Stuck {
            name: entry.name.clone(),
            why: "the cluster was restored, or has lost too many targets, so this change may be outdated"
                .into(),
            is_lasting: true,
            is_distrusted: true,
        });
        let is_discarded = |held: &&Held| rule.discards(held.entry.name.as_str(), held.entry.stamp);
        let stuck = self.stuck.iter().filter(|(entry, _)| counts(entry)).map(|(_, stuck)| stuck);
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
            stuck: distrusted.or_else(|| stuck.min_by_key(|stuck| !stuck.is_lasting).cloned()),
        }
    }

    /// Makes the failed entries ready for another try.
    pub(super) fn retry(&mut self) {
        for entry in std::mem::take(&mut self.stuck).keys() {
            self.held.entry(entry.id).and_modify(|held| (held.failures, held.not_before) = (0, 0));
        }
    }

    /// The moment at which a round begins, if some entry waits for one. Also returns that entry's stamp.
    pub(super) fn wants_round(&self) -> Option<(u64, u64)> {
        let first = self.waiting.first()?.stamp;
        let equal = self.waiting.iter().take(AHEAD_MAX).take_while(|entry| entry.stamp == first);
        equal
            .filter_map(|entry| self.held.get(&entry.id))
            .any(|held| !self.is_due(held))
            .then_some((self.moment, first))
    }

    /// Notes the result of a round that began at this moment.
    pub(super) fn note_round(&mut self, moment: u64, sums: &Sums) {
        self.turn = (moment, sums.least.unwrap_or(0));
        self.greatest = self.greatest.max(sums.greatest);
    }

    fn is_due(&self, held: &Held) -> bool {
        held.since <= self.turn.0 && held.entry.stamp <= self.turn.1
            || held.entry.object.is_none() && injected(Bug::DeletionUnordered)
    }

    /// The steps that can begin. Each must end with [`Self::end_step`] or [`Self::end_change`], except an abandonment.
    pub(super) fn next_steps(&mut self, bucket: &Bucket, rule: &WriteBack, now: Moment) -> Vec<Step> {
        let call = |entry: &Entry, is_replaced, progress| EntryCall {
            bucket: bucket.clone(),
            name: entry.name.clone(),
            id: entry.id,
            stamp: entry.stamp,
            is_deletion: entry.object.is_none(),
            is_replaced,
            progress,
        };
        self.discard(rule);
        let abandon =
            |(entry, staged): (Arc<Entry>, _)| Step::Abandon(call(&entry, true, Arc::default()), staged);
        let mut steps = Vec::from_iter(self.abandoned.drain(..).map(abandon));
        let mut busy =
            self.active.iter().filter(|id| self.held.get(id).is_some_and(|held| held.is_busy)).count();
        let mut with_parts = 0;
        for entry in Vec::from_iter(self.waiting.iter().take(AHEAD_MAX).cloned()) {
            let (Some(held), Some(of_name)) = (self.held.get(&entry.id), self.names.get(&entry.name)) else {
                continue;
            };
            let (is_first, is_replaced) = (of_name.first() == Some(&entry), of_name.last() != Some(&entry));
            let (is_due, must_stage) = (self.is_due(held), entry.has_parts && held.staged.is_none());
            with_parts += usize::from(entry.has_parts);
            let is_trusted = super::is_trusted(rule, entry.id, &entry.name, entry.stamp);
            let may_begin =
                if must_stage { is_due || with_parts <= PENDING_STAGES_MAX } else { is_due && is_first };
            if held.is_busy || held.not_before > now || !is_trusted || !may_begin || busy >= PENDING_SENDS_MAX
            {
                continue;
            }
            if is_replaced && injected(Bug::VersionsMerged) {
                self.end_waiting(entry.id);
                continue;
            }
            let Some(held) = self.held.get_mut(&entry.id) else { continue };
            let call = call(&entry, is_replaced, held.progress.get_or_insert_default().clone());
            steps.push(if must_stage { Step::Stage(call) } else { Step::Send(call, held.staged.clone()) });
            (held.is_busy, busy) = (true, busy + 1);
            self.active.insert(entry.id);
            if !must_stage && injected(Bug::RemovedBeforeAnswer) {
                self.end_waiting(entry.id);
            }
        }
        let ripe = self.done.iter().take_while(|(time, _)| *time <= now).map(|(_, id)| *id);
        for id in Vec::from_iter(ripe.take(PENDING_SENDS_MAX).filter(|id| !self.changing.contains_key(id))) {
            self.held.entry(id).and_modify(|held| held.is_hidden = true);
            self.changing.insert(id, None);
            steps.push(Step::Remove(id));
        }
        steps
    }

    /// Gives up the entries that the rule discards. One that is on its way has its step ended first.
    fn discard(&mut self, rule: &WriteBack) {
        // Without a new order, only an entry that was busy or has come since can be left, and that has a small stamp.
        let most = if self.discarded == rule.discarded { AHEAD_MAX } else { usize::MAX };
        self.discarded.clone_from(&rule.discarded);
        let meant =
            self.waiting.iter().take(most).filter(|entry| rule.discards(entry.name.as_str(), entry.stamp));
        for id in Vec::from_iter(meant.map(|entry| entry.id)) {
            if let Some(held) = self.held.get_mut(&id).filter(|held| !held.is_busy) {
                held.is_hidden = true;
                self.end_waiting(id);
            }
        }
    }

    /// Notes the result of a step. If it `may_be_late`, a request of it may still take effect until that time.
    pub(super) fn end_step(&mut self, id: EntryId, done: Done, may_be_late: Option<Moment>, now: Moment) {
        may_be_late
            .into_iter()
            .filter(|_| !injected(Bug::NoWaitAfterLostAnswer))
            .for_each(|time| self.keep_until(id, time));
        let Some(held) = self.held.get_mut(&id) else { return };
        held.is_busy = false;
        let error = match done {
            Done::Staged(staged) => {
                (held.staged, held.failures) = (Some(staged), 0);
                self.stuck.remove(&held.entry);
                return;
            }
            Done::Arrived => {
                held.staged = None;
                return self.end_waiting(id);
            }
            Done::Failed(error) => error,
        };
        // The origin may have dropped the parts, or may refuse them.
        if !error.is_temporary() {
            self.abandoned.extend(held.staged.take().map(|staged| (held.entry.clone(), staged)));
        }
        if held.staged.is_none() {
            held.progress = None;
            self.active.remove(&id);
        }
        held.not_before = now + (AGAIN[0] << held.failures.min(16)).min(AGAIN[1]);
        held.failures += 1;
        let is_lasting = !error.is_temporary()
            && !matches!(error.class, Class::Absent(Absent::Upload(_)) | Class::Origin(_));
        let stuck =
            Stuck { name: held.entry.name.clone(), why: error.message, is_lasting, is_distrusted: false };
        if self.waiting.contains(&held.entry) {
            self.stuck.insert(held.entry.clone(), stuck);
        }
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
