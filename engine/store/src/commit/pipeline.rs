//! Passes groups of small changes through the journal, one write after the other. During a write the committer plans
//! the next group, and writes names back.
//!
//! | rule | reason |
//! |---|---|
//! | one write is in flight | recovery stops at the first missing batch |
//! | a group is published before the next one is written | the changes of a name keep their order |
//! | if a write fails, the next group fails too | its plans assume the failed changes |
//! | a group is planned ahead only if the segment in use has room for it | making room may fail, and a plan cannot become a request again |

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::task::Poll;

use weir_types::limits::COMMIT_BATCH_MAX;

use super::Committer;
use super::journal_plan::{Group, Planned};
use super::journaled::bytes_of;
use crate::journal::{AppendError, Appending};
use crate::{Disk, Request, StoreError};

/// Names that are written back between two looks at the write in flight.
const FILED_PER_LOOK: usize = 2;
/// Larger objects bypass a journal that cannot keep up for this many ticks: about ten seconds.
const LAG_TICKS: usize = 20;
/// They do so only if this many bytes queued up while the committer waited for a segment: 24 objects of the largest
/// size. Files of their own need two syncs in a row, so with fewer objects in a round they are slower than the journal.
const LAG_BYTES_MIN: usize = 3 << 19;

/// The requests that are not planned yet.
struct Intake<'a, F> {
    /// Changes for the journal, in order.
    waiting: VecDeque<Request<F>>,
    /// A batch with other changes. It ends the intake.
    rest: Vec<Request<F>>,
    more: &'a mut dyn FnMut() -> Vec<Request<F>>,
}

impl<D: Disk> Committer<D> {
    /// Carries out changes through the journal, in order, and then the batches from `more`. Returns the first of these
    /// batches that has changes which bypass the journal.
    pub(super) async fn execute_journaled(
        &mut self,
        requests: Vec<Request<D::File>>,
        more: &mut dyn FnMut() -> Vec<Request<D::File>>,
    ) -> Vec<Request<D::File>> {
        let mut intake = Intake { waiting: VecDeque::new(), rest: Vec::new(), more };
        self.receive(&mut intake, requests);
        let mut next = Group::default();
        loop {
            if next.changes() > 0 {
                self.plan_ahead(&mut intake, &mut next, &[]).await;
            } else if self.has_waiting(&mut intake) {
                next = self.plan_with_room(&mut intake).await;
            } else {
                return intake.rest;
            }
            self.mountpath().batches.fetch_add(1, Ordering::Relaxed);
            let group = std::mem::take(&mut next);
            let (changes, mut filed) = (group.changes(), 0);
            match self.write_group(&group.planned, &mut intake, &mut next, &mut filed).await {
                Ok(()) => self.publish(group),
                Err(error) => [group, std::mem::take(&mut next)].into_iter().for_each(|g| g.fail(&error)),
            }
            self.file_after_batch(changes, filed).await;
            self.refresh_work_files().await;
        }
    }

    fn receive(&mut self, intake: &mut Intake<'_, D::File>, batch: Vec<Request<D::File>>) {
        batch.iter().for_each(|request| self.tell_of_removal(request));
        let queued = || batch.iter().map(|request| bytes_of(&request.change)).sum::<usize>();
        if std::mem::take(&mut self.has_waited) && queued() >= LAG_BYTES_MIN {
            self.mountpath().lag_ticks.store(LAG_TICKS, Ordering::Relaxed);
        }
        intake.waiting.extend(batch);
    }

    /// Whether a change for the journal waits. Asks for another batch if there is none.
    fn has_waiting(&mut self, intake: &mut Intake<'_, D::File>) -> bool {
        if intake.waiting.is_empty() && intake.rest.is_empty() {
            let batch = (intake.more)();
            if !batch.is_empty() && self.are_journaled(&batch) {
                self.receive(intake, batch);
            } else {
                intake.rest = batch;
            }
        }
        !intake.waiting.is_empty()
    }

    /// Takes the next requests that fit into a group, and adds their bytes to it. With `needs_room`, the group must
    /// also fit into the segment in use.
    fn take(
        &mut self,
        intake: &mut Intake<'_, D::File>,
        group: &mut Group<D::File>,
        needs_room: bool,
    ) -> Vec<Request<D::File>> {
        let mut taken = Vec::new();
        while group.changes() + taken.len() < COMMIT_BATCH_MAX
            && self.has_waiting(intake)
            && let (Some(journal), Some(request)) = (&mut self.journal, intake.waiting.front())
        {
            let bytes = group.bytes + bytes_of(&request.change);
            if (group.bytes > 0 && bytes > journal.batch_max()) || (needs_room && !journal.has_room(bytes)) {
                break;
            }
            group.bytes = bytes;
            taken.extend(intake.waiting.pop_front());
        }
        taken
    }

    /// Plans a group while no write is in flight, after making room for it.
    async fn plan_with_room(&mut self, intake: &mut Intake<'_, D::File>) -> Group<D::File> {
        let mut group = Group::default();
        let requests = self.take(intake, &mut group, false);
        let requests = self.refuse_objects_if_full(requests).await;
        match self.make_room(group.bytes).await {
            Ok(()) => self.plan_group(requests, &mut group, &[]).await,
            Err(error) => Box::pin(self.without_journal(requests, error)).await,
        }
        group
    }

    /// Adds waiting requests to the next group, as far as there is room for them. Returns whether it added any.
    async fn plan_ahead(
        &mut self,
        intake: &mut Intake<'_, D::File>,
        next: &mut Group<D::File>,
        writing: &[Planned<D::File>],
    ) -> bool {
        if self.was_stuck() || self.journal.as_mut().is_none_or(|journal| journal.backlog.is_crowded()) {
            return false;
        }
        let requests = self.take(intake, next, true);
        let has_added = !requests.is_empty();
        self.plan_group(requests, next, writing).await;
        has_added
    }

    /// Writes a group to the journal. Meanwhile it plans `next`, and adds the names that it writes back to `filed`.
    async fn write_group(
        &mut self,
        planned: &[Planned<D::File>],
        intake: &mut Intake<'_, D::File>,
        next: &mut Group<D::File>,
        filed: &mut usize,
    ) -> Result<(), StoreError> {
        // Without other work, a blocking write is cheaper and ends sooner.
        let has_work = self.has_waiting(intake) || self.should_write_back();
        let disk = if has_work { &self.parallel.disk } else { &self.volume.disk }.clone();
        let Some(mut write) = self.begin_append(disk, planned).await? else { return Ok(()) };
        let mut is_busy = true;
        let written = loop {
            if let Some(written) = pause(&mut write, is_busy).await {
                break written;
            }
            is_busy = self.plan_ahead(intake, next, planned).await;
            if !is_busy {
                // Even without names, this advances the emptying of the other segment.
                let names = if self.should_write_back() { FILED_PER_LOOK } else { 0 };
                is_busy = self.write_back_some(names).await && names > 0;
                *filed += names;
                self.refresh_work_files().await;
            }
        };
        let appended = self.journal.as_mut().map_or(Ok(()), |journal| journal.end_append(written));
        self.note_append(appended)
    }

    /// Whether names are due, or will soon make a change wait for their memory. Other names wait for write-back,
    /// because they may change again.
    fn should_write_back(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.is_late() || journal.backlog.is_half_full())
    }
}

/// Gives the thread's reactor one turn, and returns the result of the write if it has ended. Unless `is_busy`, the
/// turn lasts until an operation of the committer ends.
async fn pause<B>(write: &mut Appending<B>, is_busy: bool) -> Option<(B, Result<(), AppendError>)> {
    let mut has_paused = false;
    poll_fn(|cx| match write.as_mut().poll(cx) {
        Poll::Ready(written) => Poll::Ready(Some(written)),
        Poll::Pending if std::mem::replace(&mut has_paused, true) => Poll::Ready(None),
        Poll::Pending => {
            if is_busy {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        }
    })
    .await
}
