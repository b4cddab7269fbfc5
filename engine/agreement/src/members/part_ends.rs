//! Commits the ends of jobs' parts in batches. Every log entry reaches every host, so one entry for each part would make
//! the messages of a job grow with the square of the hosts.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_channel::oneshot;
use weir_cluster::ClusterView;
use weir_types::limits::COMMAND_BYTES_MAX;
use weir_types::tagged;

use crate::peers::Proposed;
use crate::{Command, PartEnd, RaftNode, runtime};

/// How long an end waits for those of its job's other parts. Targets notice a new job within this time.
const GATHER_MAX: Duration = Duration::from_millis(100);
/// Pause between two checks whether those have come.
const LOOK: Duration = Duration::from_millis(10);

/// The ends that wait for their log entry. Each belongs to a request in progress, which bounds their number.
#[derive(Default)]
pub(super) struct PartEnds {
    waiting: Vec<(PartEnd, oneshot::Sender<Proposed>)>,
    has_task: bool,
}

impl RaftNode {
    /// Commits a command on the leader, alone or in a batch, and waits for all lease holders to apply it.
    pub(crate) async fn propose_leading(&self, command: Command) -> Proposed {
        let may_batch = self.leads();
        let end = match command {
            Command::EndPart { job, target, done, now_ns } if may_batch => {
                PartEnd { owners: None, job, target, done, now_ns }
            }
            Command::EndWalk { owners, job, target, done, now_ns } if may_batch => {
                PartEnd { owners: Some(owners), job, target, done, now_ns }
            }
            other => return self.commit_leading(other).await,
        };
        let Some(state) = self.peers_state() else { return Proposed::NotLeader };
        let (tell, told) = oneshot::channel();
        {
            let mut ends = state.part_ends.lock();
            ends.waiting.push((end, tell));
            if !std::mem::replace(&mut ends.has_task, true) {
                runtime::spawn(self.clone().commit_part_ends());
            }
        }
        told.await.unwrap_or_else(|_| Proposed::Unknown("the leader is stopping".into()))
    }

    /// Commits one batch after the other, until no end waits.
    async fn commit_part_ends(self) {
        let Some(ends) = self.peers_state().map(|state| &state.part_ends) else { return };
        loop {
            let began = runtime::now();
            while runtime::since(began) < GATHER_MAX
                && self.view().is_ok_and(|view| ends.lock().expects_more(&view))
            {
                runtime::sleep(LOOK).await;
            }
            let (batch, callers) = ends.lock().take();
            if batch.is_empty() {
                return;
            }
            let outcome = self.commit_leading(Command::EndParts(batch)).await;
            callers.into_iter().for_each(|caller| drop(caller.send(outcome.clone())));
        }
    }
}

impl PartEnds {
    /// Whether ends wait, and a commit of them would complete no job.
    fn expects_more(&self, view: &ClusterView) -> bool {
        let ended = BTreeSet::from_iter(self.waiting.iter().map(|(end, _)| (&end.job, &end.target)));
        !ended.is_empty()
            && view.jobs.iter().filter(|job| job.is_active()).all(|job| {
                job.parts.iter().any(|(id, part)| part.ended_ns.is_none() && !ended.contains(&(&job.id, id)))
            })
    }

    /// The first ends that fit into one log entry. If there are none, the task must end.
    fn take(&mut self) -> (Vec<PartEnd>, Vec<oneshot::Sender<Proposed>>) {
        self.waiting.retain(|(_, caller)| !caller.is_canceled());
        self.has_task = !self.waiting.is_empty();
        let mut bytes = 0;
        let beyond = self.waiting.iter().position(|(end, _)| {
            bytes += tagged::encode(end).map_or(COMMAND_BYTES_MAX, |encoded| encoded.len());
            bytes > COMMAND_BYTES_MAX / 2
        });
        let count = beyond.map_or(self.waiting.len(), |count| count.max(1));
        self.waiting.drain(..count).unzip()
    }
}
