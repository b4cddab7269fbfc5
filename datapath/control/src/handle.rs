//! The handle by which other threads use the control core.

use std::future::Future;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Instant;

use arc_swap::ArcSwap;
use futures_channel::oneshot;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError, mpsc};
use weir_agreement::{Applied, Command, ControlError, Identity};
use weir_cluster::{BucketInfo, BucketPropsPatch, ClusterView, Lease, NodeId};
use weir_types::{Bucket, BucketName};

use crate::core::ControlCore;
use crate::{ControlRequest, ControlResponse, NotInService, Overloaded, api};

/// Places of the queue that lookups of buckets at origins leave free. Any reader can cause lookups, and they may be slow.
const KEPT_FROM_LOOKUPS: usize = weir_types::limits::CONTROL_QUEUE_MAX / 8;

/// A message to the workers. The permit is held until the answer is sent, which limits the number of
/// requests in progress.
pub(crate) enum Message {
    Request(ControlRequest, OwnedSemaphorePermit),
    Call(Call, OwnedSemaphorePermit),
    Stop,
}

/// A call with a typed answer.
pub(crate) enum Call {
    Propose(Command, oneshot::Sender<Result<Applied, ControlError>>),
    CreateBucket(Bucket, BucketPropsPatch, oneshot::Sender<Result<BucketInfo, ControlError>>),
    FindRemote(Bucket, oneshot::Sender<Result<BucketInfo, ControlError>>),
    SetPrimary(NodeId, oneshot::Sender<Result<(), ControlError>>),
    ReportBypassed(NodeId, Vec<u64>, oneshot::Sender<Result<bool, ControlError>>),
    PrepareToStop(oneshot::Sender<Result<(), ControlError>>),
    FindName(BucketName, oneshot::Sender<Result<Option<(Bucket, BucketInfo)>, ControlError>>),
}

/// Gives access to the control core from any thread and any executor. Clones are cheap.
#[derive(Clone)]
pub struct ControlHandle {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) messages: mpsc::UnboundedSender<Message>,
    pub(crate) under_way: Arc<Semaphore>,
    pub(crate) views: Arc<ArcSwap<ClusterView>>,
    pub(crate) lease: Lease,
    pub(crate) identity: Identity,
    /// A strong reference would keep the state's file open after the core has stopped.
    pub(crate) core: Weak<ControlCore>,
    pub(crate) thread: Mutex<Option<JoinHandle<()>>>,
}

impl ControlHandle {
    /// Submits a request; its answer arrives on its own channel. Returns the request if
    /// [`weir_types::limits::CONTROL_QUEUE_MAX`] are in progress or the core has stopped. The calling thread
    /// itself answers probes, and the HEAD of a known bucket.
    pub fn try_submit(&self, request: ControlRequest) -> Result<(), Overloaded> {
        if let Some(response) = self.answer_from_view(&request) {
            // The send fails if the client has disconnected.
            let _ = request.reply.send(response);
            return Ok(());
        }
        let Ok(permit) = self.shared.under_way.clone().try_acquire_owned() else {
            return Err(Overloaded(Box::new(request)));
        };
        self.shared.messages.send(Message::Request(request, permit)).map_err(|unsent| match unsent.0 {
            Message::Request(request, _) => Overloaded(Box::new(request)),
            _ => unreachable!("the message that was not sent is the one given"),
        })
    }

    fn answer_from_view(&self, request: &ControlRequest) -> Option<ControlResponse> {
        let begun = Instant::now();
        let core = self.shared.core.upgrade().filter(|_| !self.shared.under_way.is_closed())?;
        let response = api::from_view(&core, request)?;
        core.figures.answered(request.op.dialect(), response.status, begun.elapsed());
        Some(response)
    }

    /// The current view.
    pub fn view(&self) -> Arc<ClusterView> {
        self.shared.views.load_full()
    }

    /// The place where views are published, for readers that load one per request.
    pub fn views(&self) -> Arc<ArcSwap<ClusterView>> {
        self.shared.views.clone()
    }

    /// This node's permission to change objects.
    pub fn lease(&self) -> Lease {
        self.shared.lease.clone()
    }

    /// Fails with the reason unless this process does its full share of the cluster's work.
    pub fn in_service(&self) -> Result<(), NotInService> {
        self.shared.core.upgrade().ok_or(NotInService::NotListening)?.in_service()
    }

    /// Why this process cannot follow the cluster's state until it restarts. `None` while it can.
    pub fn failure(&self) -> Option<String> {
        match self.shared.core.upgrade().filter(|_| !self.shared.messages.is_closed()) {
            Some(core) => core.raft.stopped(),
            None => Some("the control core has ended".into()),
        }
    }

    /// The IDs of this node.
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// Commits a command to the log and applies it. When this resolves, [`ControlHandle::view`] includes the
    /// change.
    pub fn propose(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<Applied, ControlError>> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::Propose(command, reply), answer)
    }

    /// Creates a bucket with the cluster's defaults and `props` on top.
    pub async fn create_bucket(
        &self,
        bucket: Bucket,
        props: BucketPropsPatch,
    ) -> Result<BucketInfo, ControlError> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::CreateBucket(bucket, props, reply), answer).await
    }

    /// Adds a remote bucket after a HEAD request to its origin. A known bucket is returned at once.
    pub async fn add_remote_bucket(&self, bucket: Bucket) -> Result<BucketInfo, ControlError> {
        if let Some(info) = self.view().bmd.get(&bucket) {
            return Ok(info.clone());
        }
        let (reply, answer) = oneshot::channel();
        self.call(Call::FindRemote(bucket, reply), answer).await
    }

    /// The only bucket with this name, whatever its provider, for the S3 API. A bucket that only an origin
    /// knows is added. Returns `None` if neither the cluster nor an origin has it.
    pub async fn bucket_by_name(
        &self,
        name: BucketName,
    ) -> Result<Option<(Bucket, BucketInfo)>, ControlError> {
        if let Some((bucket, info)) = self.view().bmd.by_name(&name) {
            return Ok(Some((bucket.clone(), info.clone())));
        }
        let (reply, answer) = oneshot::channel();
        self.call(Call::FindName(name, reply), answer).await
    }

    /// Removes a bucket from the metadata. The caller must delete its data.
    pub async fn destroy_bucket(&self, bucket: Bucket) -> Result<BucketInfo, ControlError> {
        self.propose(Command::DestroyBucket { bucket, bid: None }).await?.into_bucket()
    }

    /// Has an owner revalidate the keys with these digests. Returns `false` if it is dead or stays silent.
    pub async fn report_bypassed(&self, owner: NodeId, digests: Vec<u64>) -> Result<bool, ControlError> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::ReportBypassed(owner, digests, reply), answer).await
    }

    /// Makes a gateway the leader. Resolves when it leads.
    pub fn set_primary(
        &self,
        gateway: NodeId,
    ) -> impl Future<Output = Result<(), ControlError>> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::SetPrimary(gateway, reply), answer)
    }

    /// Hands this process's leadership and protected names to others, as far as that is possible within five seconds.
    /// The process must stop afterwards.
    pub fn prepare_to_stop(&self) -> impl Future<Output = Result<(), ControlError>> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        self.call(Call::PrepareToStop(reply), answer)
    }

    /// Asks the core to stop. Requests in progress are answered for a limited time, and new ones are refused.
    pub fn stop(&self) {
        self.shared.under_way.close();
        // The send fails if the core has stopped already.
        let _ = self.shared.messages.send(Message::Stop);
    }

    /// Stops the core and waits for its threads. Do not call this on one of them.
    pub fn join(&self) {
        self.stop();
        let thread = self.shared.thread.lock().take();
        if let Some(thread) = thread
            && thread.join().is_err()
        {
            tracing::error!("the control thread ended by a panic");
        }
    }

    /// Sends a call to the workers and waits for the answer.
    fn call<T: Send + 'static>(
        &self,
        call: Call,
        answer: oneshot::Receiver<Result<T, ControlError>>,
    ) -> impl Future<Output = Result<T, ControlError>> + Send + use<T> {
        let is_lookup = matches!(call, Call::FindRemote(..) | Call::FindName(..));
        let sent = match self.shared.under_way.clone().try_acquire_owned() {
            Ok(_) if is_lookup && self.shared.under_way.available_permits() < KEPT_FROM_LOOKUPS => {
                Err(ControlError::Overloaded)
            }
            Ok(permit) => {
                self.shared.messages.send(Message::Call(call, permit)).map_err(|_| ControlError::Stopped)
            }
            Err(TryAcquireError::NoPermits) => Err(ControlError::Overloaded),
            Err(TryAcquireError::Closed) => Err(ControlError::Stopped),
        };
        async move {
            sent?;
            answer.await.map_err(|_| ControlError::Stopped)?
        }
    }
}

impl std::fmt::Debug for ControlHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ControlHandle({})", self.shared.identity.gateway)
    }
}
