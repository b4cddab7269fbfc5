//! One rule at one target. Requests on any thread use its table, and leave their wishes for the tasks of the control core.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_channel::oneshot;
use parking_lot::{Mutex, MutexGuard};
use weir_cluster::{ClusterView, WriteBack};
use weir_replicas::NameLocks;
use weir_store::{ListQuery, Record};
use weir_types::{Bucket, EntryId, Error, ObjectName};

use super::bell::Bell;
use super::entry::{self, Entry};
use super::page::PendingPage;
use super::sums::{Amount, Sums, expect_room};
use super::table::{Done, Epoch, Loading, Step, Table};
use crate::Moment;
use crate::injected::{Bug, injected};

/// How often a request has the table loaded before it gives up, because owners keep changing.
const LOADS_MAX: usize = 3;

/// Gives the current view of the cluster.
pub trait Views: Fn() -> Arc<ClusterView> {}

impl<F: Fn() -> Arc<ClusterView>> Views for F {}

/// The requests that wait for one result.
pub struct Asked<T> {
    waiting: Mutex<Vec<oneshot::Sender<Result<T, Error>>>>,
    /// Rings when one more waits.
    pub bell: Bell,
}

/// One rule at one target.
pub struct Queue {
    /// The remote bucket.
    pub bucket: Bucket,
    /// The rule's prefix.
    pub prefix: String,
    /// The internal bucket.
    pub entries: Bucket,
    /// The requests that wait for the table.
    pub loads: Asked<()>,
    /// The requests that wait for a round which begins after their call.
    pub rounds: Asked<Sums>,
    /// Rings when a step may have become possible.
    pub work: Bell,
    table: Mutex<Table>,
    /// The entries of the other owners, at the last round.
    elsewhere: Mutex<Amount>,
    turns: NameLocks,
    is_served: AtomicBool,
    is_closed: AtomicBool,
}

/// A change that a client has sent.
pub struct New<'n> {
    /// From [`Pending::new_id`](super::Pending::new_id).
    pub id: EntryId,
    /// The name of the remote object.
    pub name: &'n ObjectName,
    /// The size of the new object.
    pub bytes: u64,
    /// Whether the origin gets the object in parts. `None` for a deletion.
    pub has_parts: Option<bool>,
}

/// A commit or a removal of an entry. Unless it ends with a result, the table is loaded again: the change may have
/// reached some disks.
pub struct Changing<'q> {
    queue: &'q Queue,
    id: EntryId,
    outcome: Option<Option<Entry>>,
}

impl<T: Clone> Asked<T> {
    fn new() -> Self {
        Self { waiting: Mutex::default(), bell: Bell::default() }
    }

    /// Takes the requests that wait, and returns the function that answers them. `None` if none waits.
    pub fn take(&self) -> Option<impl FnOnce(&Result<T, Error>) + use<T>> {
        let all = Some(std::mem::take(&mut *self.waiting.lock())).filter(|all| !all.is_empty())?;
        Some(move |result: &Result<T, Error>| all.into_iter().for_each(|one| drop(one.send(result.clone()))))
    }
}

impl Queue {
    pub(super) fn new(bucket: Bucket, rule: &WriteBack) -> Self {
        let (work, table, elsewhere, turns, is_served, is_closed) = Default::default();
        let (prefix, entries, loads, rounds) =
            (rule.prefix.clone(), rule.entries.clone(), Asked::new(), Asked::new());
        Self { bucket, prefix, entries, loads, rounds, work, table, elsewhere, turns, is_served, is_closed }
    }

    /// Steps 2 and 3. `judge` checks the request's conditions against the name's pending change, or else at the origin.
    /// `commit` stores the entry with this value of `reserved::PENDING`.
    pub async fn accept<E: From<Error>>(
        &self,
        views: &impl Views,
        new: New<'_>,
        judge: impl AsyncFnOnce(Option<Arc<Entry>>) -> Result<(), E>,
        commit: impl AsyncFnOnce(String) -> Result<Arc<Record>, E>,
    ) -> Result<Arc<Record>, E> {
        expect_second_target(&views())?;
        let floor = if injected(Bug::StampWithoutRound) { 0 } else { self.round().await?.greatest };
        let _turn = self.turns.lock(new.id.digest).await;
        judge(self.newest(views, new.name).await?).await?;
        // The view is read under the table's lock. So a round that knows of the rule's end also counts this entry.
        let stamp = self.of_own(views, new.name, |table, rule| {
            self.expect_room(table, rule, new.bytes)?;
            table.begin_commit(new.id, new.bytes);
            let discarded = rule.discarded.as_ref().map_or(0, |(_, last)| *last);
            Ok::<_, Error>(table.next_stamp(new.name, floor.max(discarded)))
        });
        let stamp = stamp.await??;
        let mut changing = Changing { queue: self, id: new.id, outcome: None };
        let record = commit(entry::note(stamp, new.name, new.has_parts)).await?;
        let entry =
            Entry::of_record(new.id, &record).ok_or_else(|| Error::internal("an entry has lost its note"))?;
        changing.outcome = Some(Some(entry));
        // The other target may have been marked away just before the commit.
        expect_second_target(&views())?;
        Ok(record)
    }

    /// Refuses a body of this size before it is received, if the rule has no room for it.
    pub async fn admit(&self, views: &impl Views, name: &ObjectName, bytes: u64) -> Result<(), Error> {
        expect_second_target(&views())?;
        let has_room = || self.of_own(views, name, |table, rule| self.expect_room(table, rule, bytes));
        if has_room().await?.is_err() {
            // The other owners may have made room since the last round.
            self.round().await?;
            return has_room().await?;
        }
        Ok(())
    }

    fn expect_room(&self, table: &Table, rule: &WriteBack, bytes: u64) -> Result<(), Error> {
        let mut stored = table.stored();
        stored += *self.elsewhere.lock();
        expect_room(&self.bucket, rule, stored, bytes)
    }

    /// The change that readers of a name must see. Without one, the cached copy and the origin are current.
    pub(crate) async fn newest(
        &self,
        views: &impl Views,
        name: &ObjectName,
    ) -> Result<Option<Arc<Entry>>, Error> {
        self.of_own(views, name, |table, rule| table.newest(name, rule).cloned()).await
    }

    /// Whether the origin lacks a change of the name.
    pub(super) async fn is_waiting(&self, views: &impl Views, name: &ObjectName) -> Result<bool, Error> {
        self.of_own(views, name, |table, _| table.is_waiting(name)).await
    }

    /// Whether the name has an entry, even one that the origin has.
    pub(super) async fn has_entries(&self, views: &impl Views, name: &ObjectName) -> Result<bool, Error> {
        self.of_own(views, name, |table, _| table.has_entries(name)).await
    }

    /// The sums of all owners, from a round that begins after this call.
    pub async fn round(&self) -> Result<Sums, Error> {
        self.wait_for(&self.rounds).await
    }

    /// The sums of this owner under a view: of all entries, or of those up to a stamp.
    pub async fn sums(&self, view: &Arc<ClusterView>, until: Option<u64>) -> Result<Sums, Error> {
        self.loaded(&|| view.clone(), |table, rule, _| table.sums(rule, until)).await
    }

    /// Like [`Self::sums`], as far as the table knows them.
    pub fn known_sums(&self, rule: &WriteBack) -> Sums {
        self.table.lock().sums(rule, None)
    }

    /// The state that this owner's entries give the first names of a listing.
    pub async fn page(&self, view: &Arc<ClusterView>, query: &ListQuery) -> Result<PendingPage, Error> {
        self.loaded(&|| view.clone(), |table, rule, _| table.page(rule, query)).await
    }

    /// Makes the failed entries ready for another try.
    pub fn retry(&self) {
        self.table.lock().retry();
        self.work.ring();
    }

    /// Like [`Self::loaded`], for a name that this target must own.
    async fn of_own<T>(
        &self,
        views: &impl Views,
        name: &ObjectName,
        work: impl FnOnce(&mut Table, &WriteBack) -> T,
    ) -> Result<T, Error> {
        let done = self.loaded(views, |table, rule, view| {
            view.is_own(&self.bucket, name.as_str()).then(|| work(table, rule))
        });
        done.await?.ok_or_else(|| Error::unavailable("the object has another owner: try again"))
    }

    /// Runs `work` with the table, once that is complete for the view.
    async fn loaded<T>(
        &self,
        views: &impl Views,
        work: impl FnOnce(&mut Table, &WriteBack, &ClusterView) -> T,
    ) -> Result<T, Error> {
        for _ in 0..LOADS_MAX {
            {
                let (mut table, view) = (self.table.lock(), views());
                let rule = view.write_back.at(&self.bucket, &self.prefix).ok_or_else(|| self.ended())?;
                if table.is_for(Epoch::of(&view, &self.entries)) {
                    return Ok(work(&mut table, rule, &view));
                }
            }
            self.wait_for(&self.loads).await?;
        }
        Err(Error::unavailable("the owners of pending changes are changing: try again"))
    }

    async fn wait_for<T>(&self, asked: &Asked<T>) -> Result<T, Error> {
        let (tell, told) = oneshot::channel();
        asked.waiting.lock().push(tell);
        asked.bell.ring();
        if self.is_closed() {
            return Err(self.ended());
        }
        told.await.map_err(|_| self.ended())?
    }

    fn ended(&self) -> Error {
        Error::unavailable(format_args!(
            "the write-back of {}/{} has just ended: try again",
            self.bucket, self.prefix
        ))
    }
}

fn expect_second_target(view: &ClusterView) -> Result<(), Error> {
    let why =
        "write-back needs two targets, and only one is present: start another, or remove those that are lost";
    if super::lacks_second_target(view) { Err(Error::unavailable(why)) } else { Ok(()) }
}

/// The calls of the tasks that serve a queue.
impl Queue {
    /// Returns `true` to the one caller that must start those tasks.
    pub fn claim(&self) -> bool {
        !self.is_served.swap(true, Ordering::SeqCst)
    }

    /// Whether the tasks must end.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        drop((self.loads.take(), self.rounds.take()));
        [&self.loads.bell, &self.rounds.bell, &self.work].into_iter().for_each(Bell::ring);
    }

    fn table_for(&self, view: &ClusterView) -> Option<MutexGuard<'_, Table>> {
        Some(self.table.lock()).filter(|table| table.is_for(Epoch::of(view, &self.entries)))
    }

    /// Begins to read the disks, unless the table is complete for this view.
    pub fn begin_load(&self, view: &ClusterView) -> Option<Loading> {
        let mut table = self.table.lock();
        (!table.is_for(Epoch::of(view, &self.entries))).then(|| table.begin_load())
    }

    /// Ends that read with the entries that this target owns. A former owner's requests may take effect until `late_until`.
    pub fn load(&self, loading: &Loading, epoch: Epoch, found: Vec<Entry>, late_until: Moment) {
        self.table.lock().load(loading, epoch, found, late_until);
        self.work.ring();
    }

    /// Notes the entries of the other owners, for the limits.
    pub fn note_elsewhere(&self, stored: Amount) {
        *self.elsewhere.lock() = stored;
    }

    /// Runs a round if some entry waits for its turn. Returns by how many stamps the first entry is still behind, or
    /// `None` if no entry waits.
    pub async fn seek_turn(&self) -> Result<Option<u64>, Error> {
        let Some((moment, first)) = self.table.lock().wants_round() else { return Ok(None) };
        let sums = self.round().await?;
        self.table.lock().note_round(moment, &sums);
        Ok(Some(sums.least.map_or(1, |least| first.saturating_sub(least))))
    }

    /// The steps that can begin under this view.
    pub fn next_steps(&self, view: &ClusterView, now: Moment) -> Vec<Step> {
        let both = self.table_for(view).zip(view.write_back.at(&self.bucket, &self.prefix));
        both.map(|(mut table, rule)| table.next_steps(&self.bucket, rule, now)).unwrap_or_default()
    }

    /// Ends [`Step::Stage`] or [`Step::Send`]. If it `may_be_late`, one of its requests may take effect until that time.
    pub fn end_step(&self, id: EntryId, done: Done, may_be_late: Option<Moment>, now: Moment) {
        self.table.lock().end_step(id, done, may_be_late, now);
        self.work.ring();
    }

    /// Stands for a [`Step::Remove`] until it is dropped.
    pub fn removing(&self, id: EntryId) -> Changing<'_> {
        Changing { queue: self, id, outcome: None }
    }
}

impl Changing<'_> {
    /// Notes that the entry is gone from all its targets.
    pub fn removed(mut self) {
        self.outcome = Some(None);
    }
}

impl Drop for Changing<'_> {
    fn drop(&mut self) {
        self.queue.table.lock().end_change(self.id, self.outcome.take());
        self.queue.work.ring();
    }
}
