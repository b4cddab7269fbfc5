//! The parts of jobs that run in this process, and their progress.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use weir_agreement::{Command, ControlError, runtime};
use weir_cluster::{Done, Gaps, JobId, JobOrder};

use super::batch::Batches;
use super::pace::Pace;
use super::protection::Underprotected;
use super::shared_listing::Listings;
use super::step::Elsewhere;
use crate::core::Core;

/// The parts that run in this process.
#[derive(Default)]
pub struct Parts {
    pub(crate) running: Mutex<BTreeMap<JobId, Arc<Progress>>>,
    /// The messages of the parts that ended last. The replicated state has no place for them.
    ended: Mutex<VecDeque<(JobId, String)>>,
    /// The listings that this target makes for others.
    pub listings: Listings,
    /// The number of this target's objects that lack replicas.
    pub underprotected: Underprotected,
    /// The steps that other targets carry out for these parts.
    pub(crate) elsewhere: Elsewhere,
    /// The widths of all jobs.
    pub pace: Arc<Pace>,
    /// The batches that targets send here.
    pub batches: Batches,
    /// Held from the count of a caller's jobs until its next one has begun.
    pub starting: tokio::sync::Mutex<()>,
}

/// Progress of a part, and whether it must stop.
#[derive(Default)]
pub struct Progress {
    objects: AtomicU64,
    bytes: AtomicU64,
    stop: AtomicBool,
    pace: Arc<Pace>,
    error: Mutex<Option<String>>,
    gaps: Mutex<Gaps>,
    /// Whether the gaps make the part fail.
    has_omitted: AtomicBool,
    /// A message for users: how many names the part could not process yet, and why.
    left: Mutex<Option<String>>,
    /// A message for users: why the part did less than they may expect.
    why: Mutex<Option<String>>,
}

impl Progress {
    pub(crate) fn new(pace: Arc<Pace>) -> Self {
        Self { pace, ..Self::default() }
    }

    /// Tells the part whether it must stop.
    pub(crate) fn set_over(&self, is_over: bool) {
        self.stop.store(is_over, Ordering::Relaxed);
    }

    /// Counts one object of this many bytes.
    pub fn count(&self, bytes: u64) {
        self.add(1, bytes);
    }

    /// Counts objects.
    pub fn add(&self, objects: u64, bytes: u64) {
        self.objects.fetch_add(objects, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Takes back the count of objects whose work must be repeated.
    pub(crate) fn take_back(&self, objects: u64, bytes: u64) {
        self.objects.fetch_sub(objects, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Notes an error. Only the first one is kept.
    pub fn fail(&self, what: String) {
        self.error.lock().get_or_insert(what);
    }

    /// Notes an input that the part leaves out. The part goes on, and fails at its end.
    pub fn omit(&self, name: &str, why: &str) {
        self.pass_over(name, why);
        self.has_omitted.store(true, Ordering::Relaxed);
    }

    /// Like [`Self::omit`], for a gap that AIS counts as success. AIS's clients see no error, but `weir` does.
    pub(crate) fn pass_over(&self, name: &str, why: &str) {
        self.gaps.lock().add(name, why);
    }

    /// Like [`Self::omit`], for gaps that were collected elsewhere.
    pub(crate) fn omit_all(&self, gaps: &Gaps) {
        self.gaps.lock().merge(gaps);
        self.has_omitted.fetch_or(gaps.count > 0, Ordering::Relaxed);
    }

    /// Like [`Self::pass_over`], for gaps that were collected elsewhere.
    pub(crate) fn pass_over_all(&self, gaps: &Gaps) {
        self.gaps.lock().merge(gaps);
    }

    /// Notes how many names the part could not process yet, and the reason for the first of them.
    pub fn leave(&self, names: u64, why: &str) {
        *self.left.lock() = (names > 0).then(|| format!("{names} left: {why}"));
    }

    /// Notes why the part did less than a user may expect. That is no error, and shows after the part's end too.
    pub(crate) fn explain(&self, why: String) {
        *self.why.lock() = Some(why);
    }

    /// How much of the width `full` the part may use at the moment. At least 1.
    pub fn width(&self, full: usize) -> usize {
        self.pace.width(full)
    }

    /// Whether the part must stop.
    pub fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// The number of objects so far.
    pub fn objects(&self) -> u64 {
        self.objects.load(Ordering::Relaxed)
    }

    /// The progress so far.
    pub fn done(&self) -> Done {
        let gaps = self.gaps.lock().clone();
        let omitted = || self.has_omitted.load(Ordering::Relaxed).then(|| gaps.to_string());
        Done {
            objects: self.objects(),
            bytes: self.bytes.load(Ordering::Relaxed),
            error: self.error.lock().clone().or_else(omitted),
            gaps,
        }
    }
}

impl Parts {
    /// The progress of a part that runs here, and its message about names that it could not process yet.
    pub fn progress(&self, job: &JobId) -> Option<(Done, Option<String>)> {
        self.running.lock().get(job).map(|progress| (progress.done(), progress.left.lock().clone()))
    }

    /// Keeps the explanation of a part that has ended, if it gave one.
    pub(crate) fn keep_explanation(&self, job: &JobId, progress: &Progress) {
        if let Some(why) = progress.why.lock().take() {
            let mut ended = self.ended.lock();
            ended.truncate(weir_types::limits::JOBS_KEPT_MAX - 1);
            ended.push_front((job.clone(), why));
        }
    }

    /// The explanation of a part that has ended here, if it gave one.
    pub fn explanation(&self, job: &JobId) -> Option<String> {
        self.ended.lock().iter().find(|(id, _)| id == job).map(|(_, why)| why.clone())
    }
}

/// Starts a job of this target, and returns its ID.
pub(crate) async fn start(core: &Core, order: JobOrder) -> Result<JobId, ControlError> {
    let id = JobId::generate(runtime::random());
    start_as(core, id.clone(), order).await?;
    Ok(id)
}

/// Starts a job under an ID that may have been requested before. The job begins only once.
pub(crate) async fn start_as(core: &Core, id: JobId, order: JobOrder) -> Result<(), ControlError> {
    let order = Box::new(order);
    core.raft
        .propose(Command::StartJob { id, order, now_ns: runtime::now_ns(), caller: None })
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_work_is_reported_until_it_is_done() {
        let (parts, progress) = (Parts::default(), Arc::new(Progress::default()));
        let job = JobId::new("job000001").unwrap();
        assert_eq!(parts.progress(&job), None);
        parts.running.lock().insert(job.clone(), progress.clone());
        progress.leave(2, "b/x: busy");
        assert_eq!(parts.progress(&job), Some((Done::default(), Some("2 left: b/x: busy".into()))));
        progress.leave(0, "");
        assert_eq!(parts.progress(&job), Some((Done::default(), None)));
    }
}
