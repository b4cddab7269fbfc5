//! Answers the requests of other nodes.

use std::sync::{Arc, OnceLock, Weak};

use weir_agreement::{ControlError, PeerAnswer, PeerCall, RaftNode};
use weir_types::Error;
use weir_work::{Backend, unsupported};

use crate::core::Core;
use crate::gather;
use crate::kinds::sync_replicas;
use crate::removal::Removals;
use crate::runner::{batch, step};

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

    /// Carries out a request that only targets get; `None` for any other request.
    pub(crate) async fn of_target(&self, call: &PeerCall) -> Option<Result<PeerAnswer, Error>> {
        let done = |result: Result<(), Error>| result.map(|()| PeerAnswer::Done);
        Some(match call {
            PeerCall::Settle(bucket) => done(self.backend.settle(bucket).await),
            PeerCall::IsEmpty(bucket) => self.backend.is_empty(bucket).await.map(PeerAnswer::Is),
            PeerCall::RemoveData(bucket) => {
                done(self.removals.remove(&self.raft, self.backend.as_ref(), bucket).await)
            }
            PeerCall::DropCopies(bucket) => {
                self.core.core().inspect(|core| core.listings.forget(bucket));
                done(self.backend.remove_bucket_data(bucket).await)
            }
            _ => return None,
        })
    }

    /// Answers a request about this node's objects, or one that changes them.
    async fn of_holder(&self, call: PeerCall) -> Result<PeerAnswer, ControlError> {
        let backend = self.backend.as_ref();
        Ok(match call {
            PeerCall::List { bucket, part } => PeerAnswer::Page(gather::page(backend, &bucket, part).await?),
            PeerCall::Count { bucket, prefix, start_after } => {
                let (sums, next) =
                    gather::counted(&self.raft.view()?, backend, &bucket, &prefix, start_after).await?;
                PeerAnswer::Counted(sums, next)
            }
            PeerCall::Uploads { bucket, after } => {
                let (uploads, more) = gather::uploads_after(backend, &bucket, after).await?;
                PeerAnswer::Uploads(uploads, more)
            }
            PeerCall::Remove { bucket, objects, index } => {
                self.raft.await_applied(index).await?;
                PeerAnswer::Removed(gather::removed(backend, self.raft.views()?, &bucket, objects).await)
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
            other => return Err(unsupported(other.name()).into()),
        })
    }

    /// Carries out a request of an authenticated peer.
    pub async fn answer(&self, call: PeerCall) -> PeerAnswer {
        match call {
            PeerCall::Who
            | PeerCall::Append(_)
            | PeerCall::Vote(_)
            | PeerCall::Snapshot(_)
            | PeerCall::Keepalive(_)
            | PeerCall::Stopping(_)
            | PeerCall::Propose(_)
            | PeerCall::Applied { .. }
            | PeerCall::Elect
            | PeerCall::Lead { .. } => self.raft.answer(call).await,
            PeerCall::Settle(_)
            | PeerCall::IsEmpty(_)
            | PeerCall::RemoveData(_)
            | PeerCall::DropCopies(_) => {
                let answer = self.of_target(&call).await;
                let missing = || Err(unsupported(call.name()));
                answer.unwrap_or_else(missing).unwrap_or_else(|e| PeerAnswer::Failed(e.to_string()))
            }
            PeerCall::Stop => {
                self.backend.request_stop();
                PeerAnswer::Done
            }
            // The owner of the API answers these requests before they come here, once it has started.
            PeerCall::About { .. } | PeerCall::ChangeMountpath(_) => {
                PeerAnswer::Failed("it is starting".into())
            }
            PeerCall::Budgets(report) => match (self.core.core(), self.raft.view()) {
                (Some(core), Ok(view)) => PeerAnswer::Budgets(Box::new(core.reports.hear(&view, *report))),
                _ => PeerAnswer::Failed("it is starting".into()),
            },
            PeerCall::Listing(call) => match self.core.core() {
                Some(core) => match crate::listings::answer(core, *call).await {
                    Ok(bytes) => PeerAnswer::Page(bytes),
                    Err(e) => PeerAnswer::Failed(e.to_string()),
                },
                None => PeerAnswer::Failed("it is starting".into()),
            },
            PeerCall::Step { step, index } => {
                match (self.raft.await_applied(index).await, self.core.core()) {
                    (Ok(()), Some(core)) => PeerAnswer::Stepped(step::here(&core, &step).await),
                    _ => PeerAnswer::Failed("it has not caught up with the cluster yet".into()),
                }
            }
            PeerCall::Batch { bucket, errand, objects, index } => {
                match (self.raft.await_applied(index).await, self.core.core()) {
                    (Ok(()), Some(core)) => {
                        PeerAnswer::Batch(batch::answer(&core, &bucket, &errand, &objects).await)
                    }
                    _ => PeerAnswer::Failed("it has not caught up with the cluster yet".into()),
                }
            }
            PeerCall::List { .. }
            | PeerCall::Count { .. }
            | PeerCall::Uploads { .. }
            | PeerCall::Remove { .. }
            | PeerCall::Own { .. }
            | PeerCall::OwnUpload { .. }
            | PeerCall::Promotable { .. }
            | PeerCall::Promote { .. }
            | PeerCall::Compare { .. }
            | PeerCall::SyncReplicas { .. }
            | PeerCall::Space => {
                self.of_holder(call).await.unwrap_or_else(|e| PeerAnswer::Failed(e.to_string()))
            }
        }
    }
}
