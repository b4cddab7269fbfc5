//! The state of a job's files on this target, as users see it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use weir_agreement::runtime::now_ns;
use weir_ais::{DownloadCounts, DownloadError, DownloadPart, DownloadTask};
use weir_types::limits::DOWNLOAD_TASKS_KEPT_MAX;

use super::transfer::Task;

/// The files of a job that this target owns.
#[derive(Default)]
pub(crate) struct Tasks(Mutex<State>);

#[derive(Default)]
struct State {
    counts: DownloadCounts,
    current: Vec<Arc<Task>>,
    /// The last finished files and the last errors.
    finished: VecDeque<DownloadTask>,
    errors: VecDeque<DownloadError>,
}

impl Tasks {
    pub(super) fn begin(&self, task: Arc<Task>) {
        let mut state = self.0.lock();
        state.counts.scheduled += 1;
        state.current.push(task);
    }

    /// Records the outcome for a file. `Ok(true)` means downloaded; `Ok(false)` means that the bucket had it already.
    pub(super) fn end(&self, task: &Arc<Task>, outcome: Result<bool, String>) {
        let mut state = self.0.lock();
        state.current.retain(|other| !Arc::ptr_eq(other, task));
        match outcome {
            Ok(is_new) => {
                state.counts.finished += 1;
                state.counts.skipped += u64::from(!is_new);
                keep(&mut state.finished, shown(task, now_ns()));
            }
            Err(error) => {
                state.counts.errors += 1;
                keep(&mut state.errors, DownloadError { name: task.name.clone(), error });
            }
        }
    }

    /// Takes back a file whose object has got another owner.
    pub(super) fn withdraw(&self, task: &Arc<Task>) {
        let mut state = self.0.lock();
        state.counts.scheduled -= 1;
        state.current.retain(|other| !Arc::ptr_eq(other, task));
    }

    /// Notes whether this target has no file left under the current owners.
    pub(super) fn set_idle(&self, is_idle: bool) {
        self.0.lock().counts.all_dispatched = is_idle;
    }

    /// The state, for the node that answers a user.
    pub(crate) fn part(&self) -> DownloadPart {
        let state = self.0.lock();
        DownloadPart {
            counts: state.counts,
            current: state.current.iter().map(|task| shown(task, 0)).collect(),
            finished: state.finished.iter().cloned().collect(),
            errors: state.errors.iter().cloned().collect(),
        }
    }
}

fn keep<T>(kept: &mut VecDeque<T>, new: T) {
    if kept.len() == DOWNLOAD_TASKS_KEPT_MAX {
        kept.pop_front();
    }
    kept.push_back(new);
}

fn shown(task: &Task, ended_ns: u64) -> DownloadTask {
    let received = task.received.load(Ordering::Relaxed);
    DownloadTask::new(&task.name, received, task.total.load(Ordering::Relaxed), task.started_ns, ended_ns)
}
