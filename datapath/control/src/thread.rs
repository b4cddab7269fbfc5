//! The threads of the control core: starts Raft, answers the requests that shards submit, and shuts down cleanly.
//!
//! | threads | run |
//! |---|---|
//! | `control` | Raft, keepalives and leases, with their connections |
//! | `control-state` | Raft's blocking work: redb, and applying the log |
//! | `control-worker` | everything that grows with the users' work: requests, listings, jobs |
//!
//! [Decision 73](../../../docs/decisions/0073-control-workers.md) has the reasons.

use std::cell::RefCell;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use weir_agreement::{ControlError, Db, Identity, RaftNode, begin_term, identity, runtime};
use weir_auth::{IntraTls, PeerVerifier};
use weir_jobs::PeerService;
use weir_threads::Place;
use weir_types::limits::CONTROL_QUEUE_MAX;
use weir_types::meter::{self, Meter};
use weir_work::Backend;

use crate::core::{ControlCore, Link};
use crate::handle::{Call, Message, Shared};
use crate::users::Follower;
use crate::{ControlConfig, ControlHandle, ControlRequest, api, peers};

/// Threads for Raft's blocking work. The workers have at least as many for theirs.
const BLOCKING_MAX: usize = 8;
/// Threads for long or blocking work, for each worker. With one worker for four cores, they can use all cores.
const BLOCKING_OF_WORKER: usize = 4;
/// How long a shutdown waits for requests in progress, in seconds.
const STOP_SECONDS_MAX: u64 = 10;
/// How long a join may go on after a signal, so that an ordinary start ends with a clean stop.
const JOIN_GRACE: Duration = Duration::from_secs(15);

/// The control core of a node.
pub struct Control;

impl Control {
    /// The IDs of a node with this configuration. They are created and stored at the first call. This is for
    /// parts of the node that need the IDs before the control core runs. It fails while a control core uses
    /// the same directory.
    pub fn identity(config: &ControlConfig) -> Result<Identity, ControlError> {
        let db = Db::open(&config.member.state_dir)?;
        let runtime = Builder::new_current_thread().enable_all().build();
        runtime.map_err(|e| ControlError::Thread(e.to_string()))?.block_on(async {
            peers::expect_upgrade_path(&db, config).await?;
            identity(&db, &config.member, config.network()).await
        })
    }

    /// Starts the control thread. Waits until the node has formed or joined its cluster, and a view is
    /// published. Until then `backend` gets requests only from other nodes.
    pub fn start(config: ControlConfig, backend: Arc<dyn Backend>) -> Result<ControlHandle, ControlError> {
        let (ready, started) = std::sync::mpsc::sync_channel(1);
        let (messages, incoming) = mpsc::unbounded_channel();
        let under_way = Arc::new(Semaphore::new(CONTROL_QUEUE_MAX));
        let permits = under_way.clone();
        let program = move || {
            let result = runtimes(config.sizes.control_workers).and_then(|(control, workers)| {
                let core = control.block_on(prepare(config, backend.clone(), workers.handle()))?;
                Ok((control, workers, core))
            });
            match result {
                Ok((control, workers, core)) => {
                    let first = (core.raft.published().views().cloned(), core.raft.lease().clone());
                    // `start` waits for this message. If the receiver is gone, the sender of `incoming` is
                    // gone too, and `serve` ends at once.
                    let _ = ready.send(Ok((core.identity().clone(), first, Arc::downgrade(&core))));
                    if let Err(error) = control.block_on(workers.spawn(serve(core, incoming, permits))) {
                        tracing::error!("the control core has stopped: {error}");
                        backend.request_stop();
                    }
                    // The workers go first, because their tasks wait for those of the control thread.
                    workers.shutdown_timeout(Duration::from_secs(STOP_SECONDS_MAX));
                    control.shutdown_timeout(Duration::from_secs(STOP_SECONDS_MAX));
                }
                Err(e) => {
                    let _ = ready.send(Err(e));
                }
            }
        };
        let thread = weir_threads::spawn("control", Place::Control, program)
            .map_err(|e| ControlError::Thread(e.to_string()))?;
        let died = |_| ControlError::Thread("it ended while starting".into());
        let (identity, (views, lease), core) = started.recv().map_err(died)??;
        let views = views.ok_or_else(|| ControlError::NoAgreement("no view after start".into()))?;
        let thread = Mutex::new(Some(thread));
        let shared = Shared { messages, under_way, views, lease, identity, core, thread };
        Ok(ControlHandle { shared: Arc::new(shared) })
    }
}

/// Creates the runtime of the control thread, and that of the workers.
fn runtimes(workers: usize) -> Result<(Runtime, Runtime), ControlError> {
    let build = |builder: &mut Builder| {
        let built = builder.enable_all().on_thread_start(|| Place::Service.enter()).build();
        built.map_err(|e| ControlError::Thread(e.to_string()))
    };
    let control =
        build(Builder::new_current_thread().thread_name("control-state").max_blocking_threads(BLOCKING_MAX))?;
    let workers = build(
        Builder::new_multi_thread()
            .thread_name("control-worker")
            .thread_stack_size(weir_threads::STACK_BYTES)
            .worker_threads(workers.max(1))
            .max_blocking_threads(BLOCKING_MAX.max(workers * BLOCKING_OF_WORKER)),
    )?;
    Ok((control, workers))
}

async fn prepare(
    config: ControlConfig,
    backend: Arc<dyn Backend>,
    workers: &Handle,
) -> Result<Arc<ControlCore>, ControlError> {
    let db = Db::open(&config.member.state_dir)?;
    let (member, network) = (&config.member, config.network());
    let identity = identity(&db, member, network).await?;
    begin_term(&db, &identity, member, network).await?;
    let users = Arc::new(Follower::new(config.users.clone(), config.openers.clone()));
    let follower = users.clone();
    let follow = Arc::new(move |users: &_| follower.follow(users));
    let raft = RaftNode::begin(db, identity, member, network, Some(follow)).await?;
    let (hub, link) = (PeerService::new(raft.clone(), backend.clone()), Link::default());
    let settled = match begin_company(&hub, &config, backend, &link, workers).await {
        Ok(()) => tokio::select! {
            settled = raft.settle(member, runtime::now_ns()) => settled,
            error = until_join_is_cancelled(&config) => Err(error),
        },
        failed => failed,
    };
    // A node whose disk is still full must not begin to serve its old state.
    let stopped = raft.stopped().map(|reason| ControlError::Thread(format!("Raft has stopped: {reason}")));
    if let Some(error) = settled.err().or(stopped) {
        raft.shutdown().await;
        return Err(error);
    }
    let core = {
        // The core starts its background work on the current runtime.
        let _workers = workers.enter();
        ControlCore::begin(hub, config, users)
    };
    link.get_or_init(|| Arc::downgrade(&core));
    if core.raft.peers_state().is_none() {
        core.end_removals().await?;
    }
    Ok(core)
}

/// A join waits for as long as the cluster responds, so a signal must be able to end it.
async fn until_join_is_cancelled(config: &ControlConfig) -> ControlError {
    while !(config.is_stop_asked)() {
        runtime::sleep(Duration::from_secs(1)).await;
    }
    runtime::sleep(JOIN_GRACE).await;
    ControlError::NoAgreement("this node was stopped before the cluster admitted it".into())
}

/// Opens the listener for other nodes, and starts the background work of a cluster member. Both end with the
/// runtime.
async fn begin_company(
    hub: &PeerService,
    config: &ControlConfig,
    backend: Arc<dyn Backend>,
    link: &Link,
    workers: &Handle,
) -> Result<(), ControlError> {
    let Some(peers_config) = &config.peers else { return Ok(()) };
    let (raft, identity) = (&hub.raft, hub.raft.identity());
    let ids: Vec<String> = identity.me(config.member.roles).ids().map(ToString::to_string).collect();
    let verifier = PeerVerifier::new(peers_config.key.clone(), identity.cluster.as_str(), ids);
    let listener = peers::listen(peers_config.listen).await?;
    raft.guard_state(backend);
    let tls = peers_config.published_tls(raft.published());
    let has_auth = peers_config.parity.is_on();
    tokio::spawn(peers::serve(listener, verifier, tls, has_auth, hub.clone(), link.clone(), workers.clone()));
    // A cluster that never encrypts writes no keys to its log, so versions without support for keys can read the log.
    let own = peers_config.tls.as_ref().filter(|(_, mode)| *mode != IntraTls::Off);
    tokio::spawn(raft.clone().publish_key_forever(own.map(|(key, _)| key.public())));
    raft.take_turns();
    Ok(())
}

/// Handles messages until the core is told to stop, then lets the requests in progress finish.
async fn serve(
    core: Arc<ControlCore>,
    mut incoming: mpsc::UnboundedReceiver<Message>,
    permits: Arc<Semaphore>,
) {
    let (mut tasks, watchdog) = (JoinSet::new(), tokio::spawn(exit_with_raft(core.clone())));
    loop {
        tokio::select! {
            message = incoming.recv() => match message {
                Some(Message::Stop) | None => break,
                Some(message) => begin(&mut tasks, &core, message, &permits),
            },
            Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
        }
    }
    watchdog.abort();
    core.warn_of_pending();
    // Requests that were accepted just before the stop are answered too.
    incoming.close();
    while let Some(message) = incoming.recv().await {
        begin(&mut tasks, &core, message, &permits);
    }
    let all = async { while tasks.join_next().await.is_some() {} };
    if tokio::time::timeout(Duration::from_secs(STOP_SECONDS_MAX), all).await.is_err() {
        tracing::warn!("control requests were cut off after {STOP_SECONDS_MAX} s of stopping");
    }
    core.raft.shutdown().await;
}

/// Ends the process if Raft stops, as it does after a failed write of its log. Only a restart reopens the log, and until
/// then the node would serve objects and accept keys that the cluster has replaced.
async fn exit_with_raft(core: Arc<ControlCore>) {
    let reason = core.raft.until_stopped().await;
    tracing::error!("Raft has stopped on this node, which needs a restart: {reason}");
    // The state of a node without peers cannot become stale, so it goes on serving its objects.
    if core.raft.peers_state().is_some() {
        core.backend.request_stop();
    }
}

fn begin(tasks: &mut JoinSet<()>, core: &Arc<ControlCore>, message: Message, permits: &Arc<Semaphore>) {
    match message {
        Message::Request(request, permit) => {
            tasks.spawn(answer(core.clone(), request, permit, permits.clone()));
        }
        Message::Call(call, permit) => {
            tasks.spawn(carry_out(core.clone(), call, permit));
        }
        Message::Stop => {}
    }
}

/// Answers one request. If that panics, the client gets a 500.
async fn answer(
    core: Arc<ControlCore>,
    request: ControlRequest,
    permit: OwnedSemaphorePermit,
    permits: Arc<Semaphore>,
) {
    let begun = Instant::now();
    let ControlRequest { op, head, body, grant, peer, request_id, reply } = request;
    let dialect = op.dialect();
    let under_way = CONTROL_QUEUE_MAX - permits.available_permits().min(CONTROL_QUEUE_MAX);
    let asked = api::Asked { head: head.head(), body, grant, peer, request_id: &request_id, under_way };
    let mut work = pin!(AssertUnwindSafe(api::answer(&core, op, asked)).catch_unwind());
    let mut measured = Meter::default();
    let answered = poll_fn(|context| {
        // The task may move to another thread, so it shares its meter only during a poll.
        let shared = Rc::new(RefCell::new(std::mem::take(&mut measured)));
        let polled = meter::poll(&shared, false, Instant::now, || work.as_mut().poll(context));
        measured = RefCell::take(&shared);
        polled
    });
    let mut response = answered.await.unwrap_or_else(|_| {
        tracing::error!(request_id, "a control request panicked: {:?}", head.head());
        crate::ControlResponse::new(500)
    });
    *response.costs = measured.totals();
    core.figures.answered(dialect, response.status, begun.elapsed());
    drop(permit);
    // The send fails if the client has disconnected.
    let _ = reply.send(response);
}

async fn carry_out(core: Arc<ControlCore>, call: Call, permit: OwnedSemaphorePermit) {
    // Each send fails if the caller has gone, and then nobody needs the answer.
    match call {
        Call::Propose(command, reply) => {
            let _ = reply.send(core.raft.propose(command).await);
        }
        Call::CreateBucket(bucket, props, reply) => {
            let _ = reply.send(crate::api::create_bucket(&core, bucket, props).await);
        }
        Call::SetPrimary(gateway, reply) => {
            let _ = reply.send(core.raft.set_primary(&gateway).await);
        }
        Call::PrepareToStop(reply) => {
            // Afterwards other targets own its keys.
            core.warn_of_pending();
            core.raft.prepare_to_stop().await;
            let _ = reply.send(Ok(()));
        }
        Call::ReportBypassed(owner, digests, reply) => {
            let _ = reply.send(crate::bypasses::report(&core, &owner, digests).await);
        }
        Call::FindRemote(bucket, reply) => {
            let _ = reply.send(core.bucket(&bucket, false).await);
        }
        Call::FindName(name, reply) => {
            let _ = reply.send(core.find_by_name(&name, "").await);
        }
    }
    drop(permit);
}
