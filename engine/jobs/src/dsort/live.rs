//! The progress of sorts at this target.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_cluster::{JobId, SortReport};

/// Warnings that a report keeps.
const WARNINGS_MAX: usize = 16;

/// The progress of this process's running parts of sorts, by job.
#[derive(Default)]
pub struct Sorts(Mutex<BTreeMap<JobId, Arc<Live>>>);

impl Sorts {
    /// Begins to track the progress of this target's part of a sort, from its `last` report if there is one.
    pub(super) fn open(&self, job: &JobId, last: Option<&SortReport>) -> Arc<Live> {
        let live = Arc::new(Live(Mutex::new(last.cloned().unwrap_or_default())));
        self.0.lock().insert(job.clone(), live.clone());
        live
    }

    pub(super) fn close(&self, job: &JobId) {
        self.0.lock().remove(job);
    }

    pub fn of(&self, job: &JobId) -> Option<SortReport> {
        self.0.lock().get(job).map(|live| live.get())
    }
}

/// The progress of one part.
pub(super) struct Live(Mutex<SortReport>);

impl Live {
    pub(super) fn get(&self) -> SortReport {
        self.0.lock().clone()
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut SortReport)) {
        change(&mut self.0.lock());
    }

    pub(super) fn warn(&self, what: String) {
        let warnings = &mut self.0.lock().notes.warnings;
        if warnings.len() < WARNINGS_MAX {
            warnings.push(what);
        }
    }
}
