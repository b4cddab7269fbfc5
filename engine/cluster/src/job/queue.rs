//! The queue of jobs, and the users' shares of it and of the running jobs.
//!
//! A user gets another place only while they hold fewer than are free. So one user gets at most half of the places, and
//! the next one half of the rest.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_types::limits::{JOB_QUEUE_SLOT_BYTES, JOBS_QUEUED_MAX, JOBS_RESERVED, JOBS_RUNNING_MAX};
use weir_types::tagged;

use super::Jobs;
use crate::{Division, JobId, JobOrder};

/// A job's place in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Queued {
    /// The log index at which the job was submitted.
    index: u64,
    slots: usize,
}

impl JobId {
    /// Precedes the digest of the caller in the ID of a user's job. No other ID has this character.
    pub const CALLER_MARK: char = '_';
    /// So many digits at the start of that digest depend on the user alone.
    pub const USER_DIGITS: usize = 6;

    /// The part that the IDs of all jobs of one user share. `None` for a job of an administrator or a node.
    pub fn user(&self) -> Option<&str> {
        self.as_str().split_once(Self::CALLER_MARK)?.1.get(..Self::USER_DIGITS)
    }
}

impl Jobs {
    /// Whether a new job with this ID would be within its caller's share of the running jobs.
    pub fn may_run(&self, id: &JobId) -> bool {
        self.running().allow(id, 1)
    }

    /// Whether a new job can start, or else wait in the queue.
    pub fn accepts(&self, id: &JobId, order: &JobOrder) -> bool {
        let queued = self.iter().filter_map(|job| Some((&job.id, job.queued?.slots)));
        !self.must_wait(id, order) || Places::of(JOBS_QUEUED_MAX, queued).allow(id, slots(order))
    }

    /// The place in the queue of a new job in the log entry `index`. `None` if it can start.
    pub fn queue_place(&self, id: &JobId, order: &JobOrder, index: u64) -> Option<Queued> {
        self.must_wait(id, order).then(|| Queued { index, slots: slots(order) })
    }

    /// Puts a job that was just recorded into the queue.
    pub fn enqueue(&mut self, id: &JobId, place: Queued) {
        if let Some(job) = self.jobs.get_mut(id).filter(|job| job.runs()) {
            Arc::make_mut(job).queued = Some(place);
        }
    }

    /// The oldest queued job that may start. A stopped one needs no place, because its parts only end.
    pub fn next_due(&self) -> Option<&JobId> {
        let running = self.running();
        let queued = self.iter().filter(|job| job.queued.is_some());
        let due = queued.filter(|job| job.stopped.is_some() || running.allow(&job.id, 1));
        due.min_by_key(|job| job.queued).map(|job| &job.id)
    }

    /// Takes a job out of the queue. The state machine has no clock, so the job starts when the last one ended.
    pub fn dequeue(&mut self, id: &JobId) {
        let now_ns = self.iter().filter_map(|job| job.ended_ns).max().unwrap_or(0);
        if let Some(job) = self.jobs.get_mut(id).map(Arc::make_mut) {
            (job.queued, job.started_ns) = (None, job.started_ns.max(now_ns));
        }
    }

    fn must_wait(&self, id: &JobId, order: &JobOrder) -> bool {
        takes_place(order) && !self.jobs.contains_key(id) && !self.may_run(id)
    }

    fn running(&self) -> Places<'_> {
        let running = self.iter().filter(|job| job.is_active() && takes_place(&job.order));
        Places::of(JOBS_RUNNING_MAX, running.map(|job| (&job.id, 1)))
    }
}

/// A target's care of its own disks never waits, because running jobs may need it. A target has one such job of a kind.
fn takes_place(order: &JobOrder) -> bool {
    !matches!(order.division(), Division::Own(_))
}

/// The positional encoding has the same length in every release, so all nodes get the same result.
fn slots(order: &JobOrder) -> usize {
    tagged::encode_positional(order).map_or(1, |bytes| bytes.len().div_ceil(JOB_QUEUE_SLOT_BYTES))
}

/// The use of a limited number of places.
struct Places<'j> {
    free: usize,
    by_user: BTreeMap<Option<&'j str>, usize>,
}

impl<'j> Places<'j> {
    fn of(all: usize, taken: impl Iterator<Item = (&'j JobId, usize)>) -> Self {
        let mut by_user = BTreeMap::new();
        taken.for_each(|(id, count)| *by_user.entry(id.user()).or_default() += count);
        Self { free: all.saturating_sub(by_user.values().sum()), by_user }
    }

    fn allow(&self, id: &JobId, count: usize) -> bool {
        let kept_free =
            id.user().map_or(0, |user| JOBS_RESERVED + self.by_user.get(&Some(user)).unwrap_or(&0));
        kept_free + count <= self.free
    }
}
