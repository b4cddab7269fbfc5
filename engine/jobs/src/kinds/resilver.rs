//! The resilver moves a target's objects to the mountpaths where they belong.
//!
//! Objects stay readable all the time, so stopping a resilver loses nothing. When it begins again, it
//! continues from the actual content of the mountpaths.

use std::sync::Arc;

use weir_agreement::ControlError;
use weir_cluster::{Job, JobId, JobOrder, NodeId};
use weir_store::Watch;

use crate::core::Core;
use crate::runner::parts::Progress;

impl Watch for Progress {
    fn moved(&self, objects: u64, bytes: u64) {
        self.add(objects, bytes);
    }

    fn failed(&self, what: String) {
        self.fail(what);
    }

    fn left(&self, names: u64, why: &str) {
        self.leave(names, why);
    }

    fn width(&self, full: usize) -> usize {
        Progress::width(self, full)
    }

    fn is_over(&self) -> bool {
        Progress::is_over(self)
    }
}

/// Carries out this target's part.
pub async fn run(core: &Core, progress: &Arc<Progress>) {
    if let Err(error) = async { core.backend.mountpath_set()?.resilver(progress.clone()).await }.await {
        progress.fail(error.to_string());
    }
}

/// Begins a resilver of a target, and returns its ID. If one runs already, returns the ID of that one.
pub async fn start(core: &Core, target: &NodeId) -> Result<JobId, ControlError> {
    let order = JobOrder::Resilver { target: target.clone() };
    let runs = |job: &&Arc<Job>| job.order == order && job.runs() && job.stopped.is_none();
    if let Some(running) = core.view()?.jobs.iter().find(runs) {
        return Ok(running.id.clone());
    }
    crate::runner::parts::start(core, order).await
}
