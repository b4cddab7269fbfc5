//! One rule at one target. Requests on any thread use its table, and leave their wishes for the tasks of the control core.

mod accept;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_channel::oneshot;
use parking_lot::{Mutex, MutexGuard};
use weir_cluster::{ClusterView, WriteBack};
use weir_replicas::NameLocks;
use weir_store::ListQuery;
use weir_types::limits::ACCEPTED_HEADERS_MAX;
use weir_types::{Bucket, EntryId, Error, ObjectName};

use super::bell::Bell;
use super::entry::Entry;
use super::order::RoundStart;
use super::outcome::{Changes, expect_no_loss, is_halted};
use super::page::PendingPage;
use super::risk::Risk;
use super::sums::{Amount, Sums};
use super::table::{Done, Epoch, Loading, Step, Table, Versions};
use crate::Moment;
pub use accept::New;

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
    /// The requests that wait until the cluster knows [`Self::accepted_headers`].
    pub announcements: Asked<()>,
    /// Rings when a step may have become possible.
    pub work: Bell,
    table: Mutex<Table>,
    /// The sums of the last round for a request. Their `stored` leaves this owner out.
    last_round: Mutex<Sums>,
    /// The owners' long polls, with the stamp that each waits for.
    polls: Mutex<Vec<(u64, oneshot::Sender<()>)>>,
    accepted_headers: Mutex<Vec<u64>>,
    /// Each change that is being accepted has a clone.
    accepting: Arc<()>,
    pub(super) keys: NameLocks,
    is_served: AtomicBool,
    is_closed: AtomicBool,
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
        let (work, table, last_round, polls, accepted_headers, accepting, keys, is_served, is_closed) =
            Default::default();
        let (prefix, entries, loads, rounds) =
            (rule.prefix.clone(), rule.entries.clone(), Asked::new(), Asked::new());
        Self {
            bucket,
            prefix,
            entries,
            loads,
            rounds,
            announcements: Asked::new(),
            work,
            table,
            last_round,
            polls,
            accepted_headers,
            accepting,
            keys,
            is_served,
            is_closed,
        }
    }

    /// The change that readers of a name must see. Without one, the cached copy and the origin are current.
    pub(crate) async fn newest(
        &self,
        views: &impl Views,
        name: &ObjectName,
    ) -> Result<Option<Arc<Entry>>, Error> {
        let newest = self.of_own(views, name, |table, rule, _| match table.newest(name, rule) {
            // A change from after a loss is newer than all that may be lost.
            Some(entry) if entry.id.map_version >= rule.trusted_from => Ok(Some(entry.clone())),
            newest => expect_no_loss(&self.bucket, rule).map(|()| newest.cloned()),
        });
        newest.await?
    }

    /// Notes that the origin has taken a write-through with this risk, so that such changes write back from now on.
    pub async fn note_accepted(&self, risk: Risk) {
        let Risk::Headers(digest) = risk else { return };
        {
            let mut all = self.accepted_headers.lock();
            all.retain(|other| *other != digest);
            all.insert(0, digest);
            all.truncate(ACCEPTED_HEADERS_MAX);
        }
        // If this fails, each other owner writes through once too.
        drop(self.wait_for(&self.announcements).await);
    }

    /// The digests of the sets of headers that the origin has accepted from this owner.
    pub fn accepted_headers(&self) -> Vec<u64> {
        self.accepted_headers.lock().clone()
    }

    /// Some of this owner's pending changes.
    pub async fn changes(
        &self,
        view: &Arc<ClusterView>,
        is_meant: impl Fn(&Entry) -> bool,
    ) -> Result<Changes, Error> {
        self.loaded(&|| view.clone(), |table, rule, _| {
            Changes::of(table.waiting(rule).filter(|entry| is_meant(entry)))
        })
        .await
    }

    /// Waits until the origin has this owner's changes up to a stamp. The caller must set a timeout.
    pub async fn sent(&self, stamp: u64) {
        let (tell, told) = oneshot::channel();
        self.polls.lock().push((stamp, tell));
        self.end_polls();
        let _ = told.await;
    }

    fn end_polls(&self) {
        let table = self.table.lock();
        self.polls.lock().retain(|(stamp, tell)| !table.has_sent(*stamp) && !tell.is_canceled());
    }

    pub(super) fn stored(&self) -> Amount {
        self.table.lock().stored()
    }

    /// The sums of all owners, from a round that begins after this call.
    pub async fn round(&self) -> Result<Sums, Error> {
        self.wait_for(&self.rounds).await
    }

    /// The sums of this owner under a view: of all entries, or of those up to a stamp.
    pub(super) async fn sums(&self, view: &Arc<ClusterView>, until: Option<u64>) -> Result<Sums, Error> {
        // Under the table's lock, a change is still being accepted or is in the table.
        self.loaded(&|| view.clone(), |table, rule, _| Sums {
            accepting: self.accepting(),
            ..table.sums(rule, until)
        })
        .await
    }

    /// The number of changes that are being accepted.
    pub(super) fn accepting(&self) -> u64 {
        Arc::strong_count(&self.accepting) as u64 - 1
    }

    /// Like [`Self::sums`], as far as the table knows them.
    pub fn known_sums(&self, rule: &WriteBack) -> Sums {
        self.table.lock().sums(rule, None)
    }

    /// The state that this owner's entries give the first names of a listing.
    pub async fn page(&self, view: &Arc<ClusterView>, query: &ListQuery) -> Result<PendingPage, Error> {
        self.loaded(&|| view.clone(), |table, rule, _| {
            expect_no_loss(&self.bucket, rule).map(|()| table.page(rule, query))
        })
        .await?
    }

    /// Makes the failed entries ready for another try.
    pub fn retry(&self) {
        self.table.lock().retry();
        self.work.ring();
    }

    /// Like [`Self::loaded`], for a name that this target must own.
    pub(super) async fn of_own<T>(
        &self,
        views: &impl Views,
        name: &ObjectName,
        work: impl FnOnce(&mut Table, &WriteBack, &ClusterView) -> T,
    ) -> Result<T, Error> {
        let done = self.loaded(views, |table, rule, view| {
            view.is_own(&self.bucket, name.as_str()).then(|| work(table, rule, view))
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
        drop((self.loads.take(), self.rounds.take(), self.announcements.take()));
        [&self.loads.bell, &self.rounds.bell, &self.announcements.bell, &self.work]
            .into_iter()
            .for_each(Bell::ring);
    }

    fn table_for(&self, view: &ClusterView) -> Option<MutexGuard<'_, Table>> {
        Some(self.table.lock()).filter(|table| table.is_for(Epoch::of(view, &self.entries)))
    }

    /// Begins to read the disks, unless the table is complete for this view.
    pub fn begin_load(&self, view: &ClusterView) -> Option<Loading> {
        let (mut table, epoch) = (self.table.lock(), Epoch::of(view, &self.entries));
        let versions = epoch.and_then(|epoch| Versions::of(view, epoch));
        if table.is_for(epoch) {
            table.versions = versions;
            return None;
        }
        Some(table.begin_load(versions))
    }

    /// Ends that read with the entries that this target owns. A former owner's requests may take effect until `late_until`.
    pub fn load(&self, loading: &Loading, epoch: Epoch, found: Vec<Entry>, late_until: Moment) {
        self.table.lock().load(loading, epoch, found, late_until);
        self.work.ring();
    }

    /// Notes the sums of a round, for the limits. `elsewhere` are the entries of the other owners.
    pub fn note_usage(&self, sums: &Sums, elsewhere: Amount) {
        *self.last_round.lock() = Sums { stored: elsewhere, stuck: None, ..*sums };
    }

    /// The smallest stamp for which an entry waits.
    pub fn awaited(&self) -> Option<u64> {
        self.table.lock().order().awaited()
    }

    /// Call this before the first question of a round.
    pub fn begin_round(&self) -> RoundStart {
        self.table.lock().order().begin_round()
    }

    /// Applies the sums of all owners.
    pub fn end_round(&self, view: &ClusterView, start: RoundStart, sums: &Sums) {
        // After a loss, a disk may still bring earlier changes back.
        let is_complete = view.write_back.at(&self.bucket, &self.prefix).is_some_and(|rule| !is_halted(rule));
        if is_complete && self.table.lock().end_round(start, sums) {
            self.work.ring();
        }
    }

    /// The steps that can begin under this view.
    pub fn next_steps(&self, view: &ClusterView, now: Moment) -> Vec<Step> {
        let both = self.table_for(view).zip(view.write_back.at(&self.bucket, &self.prefix));
        both.map(|(mut table, rule)| table.next_steps(&self.bucket, rule, now)).unwrap_or_default()
    }

    /// Ends [`Step::Stage`] or [`Step::Send`]. If it `may_be_late`, one of its requests may take effect until that time.
    pub fn end_step(&self, id: EntryId, done: Done, may_be_late: Option<Moment>, now: Moment) {
        self.table.lock().end_step(id, done, may_be_late, now);
        self.end_polls();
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
