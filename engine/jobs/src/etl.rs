//! Transformers (ETL): starts and stops this target's processes to match the replicated state, and reports
//! their status.
//!
//! | event | who acts |
//! |---|---|
//! | a user defines, starts, stops or removes a transformer | the gateway that is asked changes the state |
//! | the state has changed | each target starts and stops its own processes |
//! | a process is ready, or has failed for good | its target reports that to the state |
//!
//! So a target that joins, or returns after a crash, starts its transformers by itself.

use std::sync::Arc;
use std::time::Duration;

use weir_agreement::{Command, runtime};
use weir_cluster::{ClusterView, EtlChange, EtlFacts, EtlStage, EtlState, Etls, JobId, NodeId};

use crate::core::Core;

/// Pause between two checks of the transformers' processes.
const LOOK: Duration = Duration::from_millis(50);

impl Core {
    /// Starts and stops this target's transformers to match the replicated state, and reports their status.
    /// Returns at once if the process is not a target, or if its configuration allows no transformers.
    pub(crate) async fn keep_etls_forever(self: Arc<Self>) {
        let Some(own) = self.raft.published().me().target.clone() else { return };
        let Some(host) = self.backend.etls() else { return };
        let mut kept: Option<Arc<Etls>> = None;
        loop {
            runtime::sleep(LOOK).await;
            let Ok(view) = self.view() else { continue };
            if kept.as_ref().is_none_or(|kept| !Arc::ptr_eq(kept, &view.etls)) {
                host.keep(&view.etls);
                kept = Some(view.etls.clone());
            }
            for facts in if view.etls.is_empty() { Vec::new() } else { host.facts() } {
                if let Some(change) = report(&view, &own, facts) {
                    self.change_etls(change).await;
                }
            }
        }
    }

    /// Commits a report. If that fails, the next check produces the same report again.
    async fn change_etls(&self, change: EtlChange) {
        if let Err(error) = self.raft.propose(Command::Etl(Box::new(change))).await {
            tracing::debug!("cannot commit the state of an etl yet: {error}");
        }
    }
}

/// The change that reports a transformer's process as ready or failed. `None` if there is nothing new to report.
fn report(view: &ClusterView, own: &NodeId, facts: EtlFacts) -> Option<EtlChange> {
    let etl = view.etls.get(&facts.name).filter(|etl| etl.run.as_str() == facts.run)?;
    let run: JobId = etl.run.clone();
    match facts.state {
        EtlState::Ready if etl.stage != EtlStage::Aborted && !etl.ready.contains(own) => {
            Some(EtlChange::Ready { run, target: own.clone() })
        }
        EtlState::Failed(why) if etl.stage != EtlStage::Aborted => {
            Some(EtlChange::End { run, why: format!("t[{own}]: {why}") })
        }
        _ => None,
    }
}
