//! Transforms the objects of a job. Which objects, and where their results go, is decided as for copies.

use weir_ais::Pipeline;
use weir_cluster::{ClusterView, EtlOrder, EtlStage, Job};

use crate::core::Core;
use crate::jobs::Progress;
use crate::raft::command::Command;
use crate::{BackendError, CopyCall, TransformCall};

/// The transformers of a job.
pub(crate) struct Transform<'t> {
    pub(crate) core: &'t Core,
    pub(crate) job: &'t Job,
    pub(crate) etl: &'t EtlOrder,
    pub(crate) progress: &'t Progress,
}

impl Transform<'_> {
    /// Whether all transformers still run. If not, the job's part fails.
    pub(crate) fn goes_on(&self, view: &ClusterView) -> bool {
        let is_running =
            |name: &&String| view.etls.get(name).is_some_and(|etl| etl.stage == EtlStage::Running);
        let Some(ended) = self.etl.stages.iter().find(|name| !is_running(name)) else { return true };
        let why = view.etls.get(ended).map_or("it was removed", |etl| &etl.why);
        self.progress.fail(format!("etl {ended} ended: {why}"));
        false
    }

    /// Transforms one object, and returns its size. An object that cannot be transformed ends the job, unless
    /// the job continues on errors. The target that tried the object records the error.
    pub(crate) async fn object(&self, call: &CopyCall) -> Result<Option<u64>, BackendError> {
        let EtlOrder { copy, stages, args, continue_on_error } = self.etl;
        let call = TransformCall {
            from: call.from.clone(),
            name: call.name.clone(),
            to: (!copy.dry_run).then(|| (call.to.clone(), call.as_name.clone())),
            pipeline: Pipeline { stages: stages.clone(), args: args.clone() },
            job: self.job.id.to_string(),
        };
        let done = self.core.backend.transform_object(&call).await;
        let Err(BackendError::Failed(why)) = &done else { return done };
        if *continue_on_error {
            // AIS counts a job on selected objects as successful, whatever happens to the objects.
            return if self.etl.kind() == "etl-listrange" { Ok(None) } else { done };
        }
        let stop = Command::StopJob { id: self.job.id.clone(), why: format!("{}: {why}", call.name) };
        if let Err(error) = self.core.raft.propose(stop).await {
            tracing::debug!("cannot commit the end of {} yet: {error}", self.job.id);
        }
        done
    }
}
