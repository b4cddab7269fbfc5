//! The committer: the only writer of a mountpath's names.
//!
//! Once answered, a durable change survives a power loss, and a relaxed change only the death of the process. Before
//! the answer, readers see the old state or the new one, never a mixture. A round carries out changes of different
//! names side by side:
//!
//! | step | call | afterwards durable | dying here leaves |
//! |---|---|---|---|
//! | 1 | record set on the work file | - | old state; work file swept |
//! | 2 | work files synced | bytes and record, under no name | old state; work file swept |
//! | 3 | sidecar renamed into place, its directory synced | block checksums | old state; the sweep finds the orphan |
//! | 4 | rename, unlink, or attribute set | - | old or new state, whole |
//! | 5 | directories (and changed files) synced | the new state | new state |
//! | 6 | answer; then files that are no longer needed are removed | | new state; leftovers swept |
//!
//! A relaxed change skips step 2, the sync in step 3, and step 5. Its record has the host's boot ID. After a power
//! loss, readers therefore trust the object only once all its bytes were read and checked.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;

use crate::journal::Journal;
use crate::{Change, Disk, DiskError, DiskErrorKind, DiskPath, Mountpath, Request, StoreError, Volume};

mod adopt;
mod batch;
mod beside;
mod dirs;
mod extents;
mod extents_upkeep;
mod full;
mod housekeeping;
mod injected;
#[cfg(any(test, feature = "sim"))]
mod injected_round;
mod journal_plan;
mod journaled;
mod lookup;
mod names;
mod open_names;
mod open_uploads;
mod pipeline;
mod plan;
mod removal;
mod replay;
mod round;
mod step;
mod upload;
mod writeback;

use crate::generation::{Generations, Slot};
use injected::Bug;
#[cfg(any(test, feature = "sim"))]
pub use injected::InjectedBug;
pub(crate) use open_uploads::Uploader;
use step::{Action, Step};

/// The committer of one mountpath. It lives on one thread, and nothing else changes names on that mountpath.
pub struct Committer<D: Disk> {
    volume: Volume<D>,
    /// The same mountpath, for opens and writes that must not block the thread.
    parallel: Volume<D>,
    /// Directories that survive a power loss, because this process synced their parents.
    known_dirs: HashSet<DiskPath>,
    /// Directories in `%wk/` that wait to be removed with their contents.
    discarded: housekeeping::Discarded<D>,
    /// Directories of completed uploads that could not be moved to `%wk/` yet.
    over: Vec<DiskPath>,
    sweep: housekeeping::Sweep<D>,
    uploads: open_uploads::OpenUploads,
    /// The journal, which takes small changes first. `None` before [`recover`](Self::recover), and on a
    /// mountpath without a journal.
    journal: Option<Journal<D>>,
    /// Whether changes have waited for an empty segment of the journal since the last batch arrived.
    has_waited: bool,
    /// Set if the last write-back that failed lacked descriptors or memory instead of space.
    shortage: Option<StoreError>,
    /// Work on the index of names.
    upkeep: names::Upkeep<D>,
    /// Set once the mountpath has had an extent.
    keeper: Option<crate::extents::Keeper<D>>,
    /// The sizes of its segments, and whether it is large enough for new extents.
    geometry: (crate::extents::Geometry, bool),
    unswept: extents_upkeep::Unswept,
    /// Whether shards may have extents open that have left the index with their rows.
    has_lost_extents: bool,
    #[cfg(any(test, feature = "sim"))]
    injected: Option<InjectedBug>,
}

impl<D: Disk> Committer<D> {
    /// Creates the committer of a mountpath. A mountpath must have only one.
    pub fn new(disk: D, mountpath: Arc<Mountpath<D::File>>) -> Self {
        Self {
            keeper: None,
            geometry: extents::geometry_of(&mountpath),
            unswept: Vec::new(),
            has_lost_extents: false,
            parallel: Volume::new(disk.in_parallel(), mountpath.clone()),
            volume: Volume::new(disk, mountpath),
            known_dirs: HashSet::new(),
            discarded: housekeeping::Discarded::default(),
            over: Vec::new(),
            sweep: housekeeping::Sweep::default(),
            uploads: open_uploads::OpenUploads::default(),
            journal: None,
            has_waited: false,
            shortage: None,
            upkeep: names::Upkeep::default(),
            #[cfg(any(test, feature = "sim"))]
            injected: None,
        }
    }

    /// The committer's own view of the mountpath.
    pub fn volume(&self) -> &Volume<D> {
        &self.volume
    }

    /// Injects a bug.
    #[cfg(any(test, feature = "sim"))]
    pub fn inject(&mut self, bug: InjectedBug) {
        self.injected = Some(bug);
        let bugs = self.journal_bugs();
        if let Some(journal) = &mut self.journal {
            journal.inject(bugs);
        }
    }

    async fn execute_in_rounds(&mut self, batch: Vec<Request<D::File>>) {
        let mut waiting = batch;
        while !waiting.is_empty() {
            let only_puts = waiting.iter().all(|request| matches!(request.change, Change::Put(_)));
            let (now, later) = match only_puts && self.has_bug(Bug::SameVersionTwice) {
                true => (waiting, Vec::new()),
                false => round::split(waiting),
            };
            let mut ready = Vec::with_capacity(now.len());
            for request in now {
                match self.settle(&request).await {
                    Ok(()) => ready.push(request),
                    Err(error) => (request.reply)(Err(error)),
                }
            }
            // The removal of a bucket appends to the journal in the middle of its round, which may empty a segment.
            // That segment must not hold names of other changes that the index still lacks, so removals get their own
            // round.
            let (buckets, named): (Vec<_>, Vec<_>) = ready.into_iter().partition(names::removes_bucket);
            match self.make_room_for_names(&named).await {
                Ok(()) => self.round(named).await,
                Err(error) => named.into_iter().for_each(|request| (request.reply)(Err(error.clone()))),
            }
            self.round(buckets).await;
            waiting = later;
        }
    }

    async fn round(&mut self, requests: Vec<Request<D::File>>) {
        if requests.is_empty() {
            return;
        }
        let mut steps = self.plan_all(requests).await;
        #[cfg(any(test, feature = "sim"))]
        if let Some(bug) = self.injected {
            return self.round_with(bug, steps).await;
        }
        self.prepare_extents(&mut steps).await;
        self.sync_files_and_log(&mut steps).await;
        self.place_sidecars(&mut steps).await;
        let changing = Changing::begin(&self.mountpath().generations, &steps);
        self.append_extents(&mut steps).await;
        self.make_visible(&mut steps).await;
        self.sync_names(&mut steps).await;
        self.conclude(steps, changing).await;
    }

    /// Step 2: syncs the work files of all durable changes in parallel.
    async fn sync_files(&self, steps: &mut [Step<D::File>]) {
        let disk = &self.volume.disk;
        let syncs = steps.iter().map(|step| async move {
            if step.error.is_some() || !step.durable || step.bytes_synced {
                return Ok(());
            }
            if let Action::File { work, .. } = &step.action {
                disk.sync(work.file()).await?;
            }
            for (beside, _) in &step.beside {
                disk.sync(beside.file()).await?;
            }
            Ok(())
        });
        let done = join_all(syncs).await;
        for (step, done) in steps.iter_mut().zip(done) {
            self.note(step, done);
            step.bytes_synced = step.error.is_none();
        }
    }

    /// Step 3: renames the files beside objects into place and syncs their directories. It also syncs the directories
    /// that must be durable before a name is escaped.
    async fn place_sidecars(&mut self, steps: &mut [Step<D::File>]) {
        let mut dirs = dirs::ToSync::default();
        for step in steps.iter_mut() {
            self.refuse_if_poisoned(step);
            if let (None, Action::File { before, .. }) = (&step.error, &mut step.action) {
                before.drain(..).for_each(|dir| dirs.add_if_there(dir));
            }
            while let Some((file, to)) = step.beside.pop_if(|_| step.error.is_none()) {
                let placed = self.rename_making_dirs(&step.name.0, file.path(), &to).await;
                if placed.is_ok() {
                    file.named();
                    if step.durable {
                        self.add_parents(&mut dirs, &to);
                    }
                    step.placed_beside.push(to);
                }
                self.note(step, placed);
            }
        }
        if let Err(error) = self.sync_dirs(dirs).await {
            for step in steps.iter_mut().filter(|s| s.changes_names() && s.error.is_none()) {
                step.error = Some(error.clone());
            }
        }
    }

    /// Step 4: makes the changes visible.
    async fn make_visible(&mut self, steps: &mut [Step<D::File>]) {
        for step in steps.iter_mut() {
            self.refuse_if_poisoned(step);
            if step.error.is_some() || !step.changes_names() {
                continue;
            }
            let done = self.make_one_visible(step).await;
            step.visible = done.is_ok();
            self.note(step, done);
            if !step.visible {
                self.doubt(&step.name).await;
            }
            if let (true, (bucket, None)) = (step.visible, &step.name) {
                self.mountpath().names.remove(bucket);
                self.drop_group(bucket).await;
                if let Err(error) = self.forget_pending_write_back(bucket).await {
                    step.error = Some(error);
                }
            }
        }
    }

    async fn make_one_visible(&mut self, step: &mut Step<D::File>) -> Result<(), DiskError> {
        assert!(step.beside.is_empty(), "{:?}: changed before the files beside it", step.name);
        match std::mem::replace(&mut step.action, Action::None) {
            Action::File { work, to, .. } => {
                assert!(step.bytes_synced || !step.durable, "{to}: named before its bytes are durable");
                self.rename_making_dirs(&step.name.0, work.path(), &to).await?;
                work.named();
                step.touched = Some(to);
            }
            Action::Remove { path } => {
                self.volume.disk.unlink(&path).await?;
                step.touched = Some(path);
            }
            Action::Record { file, record } => {
                self.volume.disk.xattr_set(&file, crate::record::RECORD_XATTR, &record).await?;
                step.changed_file = Some(file);
            }
            Action::Tree { path } => match self.remove_later(&path).await {
                Err(e) if e.kind == DiskErrorKind::NotFound => {}
                done => {
                    done?;
                    step.touched = Some(path);
                }
            },
            Action::Extent | Action::Cold | Action::None => {}
        }
        Ok(())
    }

    /// Step 5: syncs the directories of all durable changes, each once, and the files changed in place. All
    /// syncs run in parallel.
    async fn sync_names(&mut self, steps: &mut [Step<D::File>]) {
        let mut dirs = dirs::ToSync::default();
        for step in steps.iter().filter(|s| s.visible && s.durable) {
            if let Some(path) = &step.touched {
                self.add_parents(&mut dirs, path);
            }
        }
        let disk = &self.volume.disk;
        let files = steps.iter().filter(|s| s.durable).filter_map(|s| s.changed_file.as_ref());
        let files = join_all(files.map(|file| disk.sync(file))).await;
        // Not `NoSpace`, because that error promises that nothing of the change is kept.
        let files = files.into_iter().collect::<Result<(), _>>().map_err(StoreError::Disk);
        let synced = self.sync_dirs(dirs).await.and(files);
        if let Err(error) = &synced {
            // The changes are visible, but may not be durable. Poison the disk, so that no later successful
            // sync hides this failure.
            self.mountpath().poison(error);
        }
        for step in steps.iter_mut().filter(|s| s.visible) {
            match &synced {
                Ok(()) => step.names_synced = true,
                Err(error) => step.error = Some(error.clone()),
            }
        }
    }

    /// Step 6: answers the requests, then removes files and directories that are no longer needed.
    async fn conclude(&mut self, mut steps: Vec<Step<D::File>>, changing: Changing) {
        for step in &mut steps {
            if let (true, None, Some(dir)) = (step.visible, &step.error, step.done_upload.take()) {
                // The object is in place. If the upload's directory cannot be removed, housekeeping retries,
                // and the next recovery removes it at the latest.
                if let Err(error) = self.remove_upload(&dir, step.durable).await {
                    self.note_leftover(error);
                    self.over.push(dir);
                }
            }
            if step.visible && step.error.is_some() {
                self.doubt(&step.name).await;
            }
            self.update_index(step);
            self.conclude_extent(step);
        }
        changing.end(&self.mountpath().generations);
        self.close_lost_extents();
        let mut leftovers = Vec::with_capacity(steps.len());
        let disk = self.volume.disk.clone();
        let wakes = disk.hold_wakes();
        for mut step in steps {
            let useless =
                std::mem::take(if step.visible { &mut step.stale_beside } else { &mut step.placed_beside });
            leftovers.push((useless, step.empty_below.take().filter(|_| step.visible)));
            self.answer(step);
        }
        drop(wakes);
        for (useless, empty) in leftovers {
            for path in useless {
                self.discard(&path).await;
            }
            if let Some((from, until)) = empty {
                self.remove_empty(from, &until).await;
            }
        }
    }

    fn update_index(&self, step: &Step<D::File>) {
        if !step.visible || step.error.is_some() {
            return;
        }
        let mountpath = self.mountpath();
        match (&step.name, &step.listed) {
            ((bucket, Some(name)), step::Listed::Set(record)) => {
                mountpath.set_row(bucket, name, Some(record))
            }
            ((bucket, Some(name)), step::Listed::Gone) => mountpath.set_row(bucket, name, None),
            ((bucket, None), _) => mountpath.index.forget(bucket),
            _ => {}
        }
    }

    fn answer(&mut self, mut step: Step<D::File>) {
        if step.error.is_none() && step.refusal.is_none() && step.visible {
            assert!(step.names_synced || !step.durable, "{:?}: acknowledged before it is durable", step.name);
            self.mountpath().commits.fetch_add(1, Ordering::Relaxed);
            self.count_uploads(&mut step);
        }
        if let Some(lead) = step.flight.take() {
            match &step.error {
                None => lead.finish(),
                Some(error) => lead.fail(error.into()),
            }
            if let (bucket, Some(name)) = &step.name {
                self.mountpath().flights.forget(bucket, name, self.mountpath().map_version());
            }
        }
        let outcome = match (step.error.take().or(step.refusal.take()), &step.action) {
            (Some(error), _) => Err(error),
            (None, Action::Cold) => Ok(self.cold(&mut step)),
            (None, _) => step.outcome.take().ok_or(StoreError::Bug("a committed change has no outcome")),
        };
        if let Some(reply) = step.reply.take() {
            reply(outcome);
        }
    }

    /// Records the failure of a disk operation in its step. After an I/O error, the mountpath also refuses
    /// every later change.
    fn note(&self, step: &mut Step<D::File>, done: Result<(), DiskError>) {
        if let Err(error) = done {
            let error = StoreError::from(error);
            if error.is_io() {
                self.mountpath().poison(&error);
            }
            step.error.get_or_insert(error);
        }
    }

    /// Poisons the mountpath after an I/O error: it accepts no more changes.
    fn poison_if_io(&self, error: &StoreError) {
        if error.is_io() {
            self.mountpath().poison(error);
        }
    }

    fn refuse_if_poisoned(&self, step: &mut Step<D::File>) {
        if step.error.is_none()
            && step.changes_names()
            && let Err(error) = self.mountpath().refuse_poisoned()
        {
            step.error = Some(error);
        }
    }

    /// The mountpath whose names this committer changes.
    pub fn mountpath(&self) -> &Arc<Mountpath<D::File>> {
        &self.volume.mountpath
    }
}

/// The generation counters that a round affects. They are odd while the round's changes become visible.
#[derive(Default)]
struct Changing {
    slots: HashSet<Slot>,
    all: bool,
}

impl Changing {
    fn begin<F>(generations: &Generations, steps: &[Step<F>]) -> Self {
        let mut changing = Self::default();
        for step in steps.iter().filter(|step| step.visible || step.error.is_none() && step.changes_names()) {
            changing.add(generations, step);
        }
        changing
    }

    fn add<F>(&mut self, generations: &Generations, step: &Step<F>) {
        if step.changes_all() && !std::mem::replace(&mut self.all, true) {
            generations.begin_all();
        }
        if let Some(slot) = step.slot()
            && self.slots.insert(slot)
        {
            generations.begin(slot);
        }
    }

    fn end(self, generations: &Generations) {
        for slot in self.slots {
            generations.end(slot);
        }
        if self.all {
            generations.end_all();
        }
    }
}
