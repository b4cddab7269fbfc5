//! Sends requests to other nodes, and answers theirs.

use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use weir_agreement::{ControlError, PeerAnswer, PeerCall, RaftNode};
use weir_cluster::Node;
use weir_types::meter::{self, Cause};
use weir_work::Backend;

use crate::core::Core;
use crate::gather::unless_stalled;
use crate::kinds::sync_replicas;
use crate::removal::Removals;
use crate::runner::{batch, step};
use crate::{Caller, Stage, gather, links, listings, write_back};

/// The parts of this process that answer other nodes.
#[derive(Clone)]
pub struct PeerService {
    /// The Raft member.
    pub raft: RaftNode,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) removals: Removals,
    /// The control core, once it has started.
    pub(crate) core: CoreLink,
}

/// A link to the control core, which starts after the listener for other nodes. Most requests of other nodes
/// do not need the core.
#[derive(Clone, Default)]
pub(crate) struct CoreLink(Arc<OnceLock<Weak<Core>>>);

impl CoreLink {
    /// Connects the link to the core. Only the first call has an effect.
    pub(crate) fn tie(&self, core: &Arc<Core>) {
        let _ = self.0.set(Arc::downgrade(core));
    }

    fn core(&self) -> Option<Arc<Core>> {
        self.0.get().and_then(Weak::upgrade)
    }
}

impl PeerService {
    /// Creates the service of a process whose core has not started yet.
    pub fn new(raft: RaftNode, backend: Arc<dyn Backend>) -> Self {
        Self { raft, backend, removals: Removals::default(), core: CoreLink::default() }
    }

    /// Answers a request of an authenticated peer.
    pub async fn answer(&self, call: PeerCall) -> PeerAnswer {
        let known = call.known_owners().map(|(bucket, known)| (bucket.clone(), known));
        let answer = self.carry_out(call).await;
        // The view is read after the work: a target learns of new owners before it gives an object away.
        if let Some((bucket, known)) = known
            && let Ok(view) = self.raft.view()
            && view.owners_changed(&bucket, known)
        {
            return PeerAnswer::Ahead { index: view.index };
        }
        answer.unwrap_or_else(|error| PeerAnswer::Failed(error.to_string()))
    }

    async fn carry_out(&self, call: PeerCall) -> Result<PeerAnswer, ControlError> {
        let backend = self.backend.as_ref();
        let starting = || ControlError::Elsewhere("it is starting".into());
        let core = || self.core.core().ok_or_else(starting);
        Ok(match call {
            PeerCall::Who
            | PeerCall::Format
            | PeerCall::Append(_)
            | PeerCall::Vote(_)
            | PeerCall::PreVote(_)
            | PeerCall::Confirm(_)
            | PeerCall::Snapshot(_)
            | PeerCall::Keepalive(_)
            | PeerCall::Stopping(_)
            | PeerCall::Propose(_)
            | PeerCall::Applied { .. }
            | PeerCall::Follow(_)
            | PeerCall::Unfollow { .. }
            | PeerCall::Elect
            | PeerCall::Lead { .. } => self.raft.answer(call).await,
            // The owner of the API answers these requests before they come here, once it has started.
            PeerCall::About { .. } | PeerCall::ChangeMountpath(_) | PeerCall::Bypassed(_) => {
                return Err(starting());
            }
            PeerCall::Stop => {
                backend.request_stop();
                PeerAnswer::Done
            }
            PeerCall::Settle(bucket) => {
                unless_stalled(&self.raft, backend.settle(&bucket)).await.map(|()| PeerAnswer::Done)?
            }
            PeerCall::IsEmpty(bucket) | PeerCall::HasNoObjects { bucket, .. } => {
                PeerAnswer::Is(unless_stalled(&self.raft, backend.is_empty(&bucket)).await?)
            }
            PeerCall::RemoveData(bucket) => {
                self.removals.remove(&self.raft, backend, &bucket).await?;
                PeerAnswer::Done
            }
            PeerCall::DropCopies(bucket) => {
                if let Some(core) = self.core.core() {
                    core.listings.forget(&bucket);
                    core.cache.forget_answers(&bucket, |_| true);
                }
                unless_stalled(&self.raft, backend.remove_bucket_data(&bucket)).await?;
                PeerAnswer::Done
            }
            PeerCall::List { bucket, part, caller, .. } => {
                let page = self.on_disks(Stage::Page, gather::page(backend, &bucket, part));
                PeerAnswer::Page(Caller(caller).scope(page).await?)
            }
            PeerCall::Count { bucket, prefix, start_after, caller, .. } => {
                let view = self.raft.view()?;
                let count = gather::counted(&view, backend, &bucket, &prefix, start_after);
                let (sums, next) = Caller(caller).scope(self.on_disks(Stage::Count, count)).await?;
                PeerAnswer::Counted(sums, next)
            }
            PeerCall::Uploads { bucket, after, .. } => {
                let (uploads, more) =
                    unless_stalled(&self.raft, gather::uploads_after(backend, &bucket, after)).await?;
                PeerAnswer::Uploads(uploads, more)
            }
            PeerCall::Remove { bucket, objects, index } => {
                self.raft.await_applied(index).await?;
                let state = (&*self.raft.view()?, self.raft.lease());
                PeerAnswer::Removed(match gather::expect_timely(state, &bucket, &objects, index) {
                    Ok(()) => gather::removed(backend, self.raft.views()?, &bucket, objects).await,
                    Err(error) => vec![weir_work::peer::Removed::Later(error.to_string()); objects.len()],
                })
            }
            PeerCall::Forward { to, call } => {
                let answer = links::forward(&self.raft, &to, &call).await;
                answer.unwrap_or_else(|error| PeerAnswer::Failed(error.to_string()))
            }
            PeerCall::StoreDays(copies) => {
                backend.records()?.store_days(copies);
                PeerAnswer::Done
            }
            PeerCall::Space => PeerAnswer::Space(backend.mountpaths().await?),
            PeerCall::Own { bucket, name, index } => {
                self.raft.await_applied(index).await?;
                if let (Some(bytes), Some(core)) =
                    (backend.own_object(&bucket, &name).await?, self.core.core())
                {
                    core.count_received(bytes);
                }
                PeerAnswer::Done
            }
            PeerCall::OwnUpload { bucket, name, upload, index } => {
                self.raft.await_applied(index).await?;
                backend.own_upload(&bucket, &name, &upload).await?;
                PeerAnswer::Done
            }
            PeerCall::Promotable { path } => {
                PeerAnswer::Promotable(backend.files()?.promotable(&path).await.map_err(|e| e.to_string()))
            }
            PeerCall::Promote { call, index } => {
                self.raft.await_applied(index).await?;
                PeerAnswer::Promoted(backend.files()?.promote(&call).await?)
            }
            PeerCall::Compare { bucket, after, objects, index } => {
                self.raft.await_applied(index).await?;
                PeerAnswer::Differ(sync_replicas::differing(backend, &bucket, after, &objects).await?)
            }
            PeerCall::SyncReplicas { bucket, name, at, index } => {
                self.raft.await_applied(index).await?;
                backend.sync_replicas(&bucket, &name, Some(&at)).await?;
                PeerAnswer::Done
            }
            PeerCall::Budgets(report) => {
                PeerAnswer::Budgets(Box::new(core()?.reports.hear(&*self.raft.view()?, *report)))
            }
            PeerCall::Listing(call) => PeerAnswer::Page(listings::answer(core()?, *call).await?),
            PeerCall::Pending(call) => {
                PeerAnswer::Page(write_back::answer(&*self.caught_up(call.index).await?, *call).await?)
            }
            PeerCall::Step { step, index } => {
                PeerAnswer::Stepped(step::here(&*self.caught_up(index).await?, &step).await)
            }
            PeerCall::Batch { bucket, errand, objects, index } => {
                let core = self.caught_up(index).await?;
                PeerAnswer::Batch(batch::answer(&core, &bucket, &errand, &objects).await)
            }
        })
    }

    /// Reads from this target's disks when it is the current user's turn.
    pub(crate) async fn on_disks<T, E: Into<ControlError>>(
        &self,
        stage: Stage,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ControlError> {
        let (core, work) = (self.core.core(), Box::pin(work));
        match &core {
            Some(core) => unless_stalled(&self.raft, core.turns.run(stage, work)).await,
            None => work.await.map_err(Into::into),
        }
    }

    /// The core, once this process has applied the log up to `index`.
    async fn caught_up(&self, index: u64) -> Result<Arc<Core>, ControlError> {
        let core = self.raft.await_applied(index).await.ok().and_then(|()| self.core.core());
        core.ok_or_else(|| ControlError::Elsewhere("it has not caught up with the cluster yet".into()))
    }
}

impl Core {
    /// Sends a request to one node, which may be this process.
    pub async fn ask(
        &self,
        target: &Node,
        call: PeerCall,
        within: Duration,
    ) -> Result<PeerAnswer, ControlError> {
        let name = call.name();
        let answer = match self.raft.peers_state() {
            Some(_) if !self.raft.published().me().is(target) => {
                let sent = pin!(self.links.send(&self.raft, target, &call, within));
                let answer = meter::waiting(Cause::Peer, "", sent).await;
                answer
                    .map_err(|e| ControlError::Unreachable(format!("the request to {target} failed: {e}")))?
            }
            // The failure of a request about a whole bucket keeps its class.
            _ if matches!(
                call,
                PeerCall::Settle(_)
                    | PeerCall::IsEmpty(_)
                    | PeerCall::RemoveData(_)
                    | PeerCall::DropCopies(_)
            ) =>
            {
                self.hub().carry_out(call).await?
            }
            _ => self.hub().answer(call).await,
        };
        match answer {
            PeerAnswer::Failed(why) => Err(ControlError::NoAgreement(format!("{name} at {target}: {why}"))),
            answer => Ok(answer),
        }
    }
}
