//! Transforms the objects of a job. Which objects, and where their results go, is decided as for copies.

use weir_agreement::Command;
use weir_cluster::{ClusterView, EtlOrder, EtlStage, Job, JobOrder, Pipeline};
use weir_types::Error;
use weir_work::{CopyCall, TransformCall};

use super::parts::Progress;
use crate::core::Core;

/// The transformers of a job.
pub(crate) struct Transform<'t> {
    core: &'t Core,
    job: &'t Job,
    etl: &'t EtlOrder,
}

impl<'t> Transform<'t> {
    /// `None` if the job transforms nothing.
    pub(crate) fn of(core: &'t Core, job: &'t Job) -> Option<Self> {
        let JobOrder::Transform(etl) = &job.order else { return None };
        Some(Self { core, job, etl })
    }

    /// Whether all transformers still run. If not, the job's part fails.
    pub(crate) fn goes_on(&self, view: &ClusterView, progress: &Progress) -> bool {
        let is_running =
            |name: &&String| view.etls.get(name).is_some_and(|etl| etl.stage == EtlStage::Running);
        let Some(ended) = self.etl.stages.iter().find(|name| !is_running(name)) else { return true };
        let why = view.etls.get(ended).map_or("it was removed", |etl| &etl.why);
        progress.fail(format!("etl {ended} ended: {why}"));
        false
    }

    /// Transforms one object, and returns its size. The target that tried the object records an error.
    pub(crate) async fn object(&self, call: CopyCall) -> Result<Option<u64>, Error> {
        let EtlOrder { copy, stages, args, .. } = self.etl;
        let call = TransformCall {
            from: call.from,
            name: call.name,
            to: (!copy.dry_run).then_some((call.to, call.as_name)),
            pipeline: Pipeline { stages: stages.clone(), args: args.clone() },
            job: self.job.id.to_string(),
        };
        self.core.backend.contents()?.transform_object(&call).await
    }

    /// Whether the job goes on after an object that cannot be transformed.
    pub(crate) fn continues_on_error(&self) -> bool {
        self.etl.continue_on_error
    }

    /// Notes an object that cannot be transformed. It ends the job, unless the job continues on errors.
    pub(crate) async fn leave_out(&self, name: &str, why: &str, progress: &Progress) {
        // AIS counts such a job on selected objects as successful, whatever happens to the objects.
        if self.etl.continue_on_error && self.etl.kind() == "etl-listrange" {
            return progress.pass_over(name, why);
        }
        progress.omit(name, why);
        if self.etl.continue_on_error {
            return;
        }
        let stop = Command::StopJob { id: self.job.id.clone(), why: format!("{name}: {why}") };
        if let Err(error) = self.core.raft.propose(stop).await {
            tracing::debug!("cannot commit the end of {} yet: {error}", self.job.id);
        }
    }
}
