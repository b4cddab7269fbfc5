//! The committer thread: carries out the changes of one mountpath. It collects them from all shards and
//! passes them to the store in batches.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use weir_cluster::hrw;
use weir_ring::{Reactor, ReactorConfig, SendError, Sender, mailbox};
use weir_store::{
    Attach, Change, CombinedChange, Committer, Mountpath, MountpathOptions, Outcome, RECORD_BYTES_MAX,
    Recovered, Request, StoreError,
};
use weir_threads::Place;
use weir_types::{Class, Classified, limits};

use crate::StartError;
use crate::admission::Admission;
use crate::early::EarlyAnswers;
use crate::faults::{DiskWatch, Wait};
use crate::inbox::{Inbox, Urgency};
use crate::room::Room;
use crate::root::{RootId, RootLock};
use crate::set::{Disk, DiskId, Duty};
use crate::uring::{RingDisk, RingFile, Role};

/// Buffers of a committer's reactor. Few are enough: it copies sidecars and objects, but no client's bytes.
const BUFFERS: usize = 16;

/// Sends changes to the committer of one mountpath. Any thread may use it.
#[derive(Clone)]
pub struct CommitPort(Sender<Request<RingFile>>, Arc<DiskWatch>, Arc<EarlyAnswers>, Arc<Urgency>);

impl CommitPort {
    pub(crate) fn watch(&self) -> &Arc<DiskWatch> {
        &self.1
    }

    pub(crate) fn early(&self) -> &EarlyAnswers {
        &self.2
    }

    /// Sends a change and waits for its outcome. Fails at once if the queue is full, and as soon as the disk is stalled.
    pub async fn change(&self, change: Change<RingFile>) -> Result<Outcome<RingFile>, CommitError> {
        self.send(change, None, now_ns()).await
    }

    /// Like [`CommitPort::change`], for one copy's part of a combined change.
    pub async fn change_together(
        &self,
        change: Change<RingFile>,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Result<Outcome<RingFile>, CommitError> {
        self.send(change, Some(combined), now_ns).await
    }

    async fn send(
        &self,
        change: Change<RingFile>,
        combined: Option<CombinedChange>,
        now_ns: u64,
    ) -> Result<Outcome<RingFile>, CommitError> {
        self.1.admit(Wait::Write)?;
        let (tell, outcome) = oneshot::channel();
        let reply = Box::new(move |result| drop(tell.send(result)));
        let is_urgent = !change.may_wait();
        self.0.send_with_turn(Request { change, combined, now_ns, reply }).map_err(|e| match e {
            SendError::Full(_) => CommitError::Overloaded,
            SendError::Closed(_) => CommitError::Stopped,
        })?;
        if is_urgent {
            self.3.raise();
        }
        self.1
            .reply(Wait::Write, outcome)
            .await?
            .map_err(|_| CommitError::Stopped)?
            .map_err(CommitError::Store)
    }
}

/// Why a change was not made.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CommitError {
    /// The queue is full: try again later.
    #[error("the disk's queue of changes is full")]
    Overloaded,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
    /// The store refused or failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A running committer.
pub struct CommitterThread {
    /// The mountpath it owns.
    pub disk: Disk,
    /// The result of recovering the data of an earlier process.
    pub recovered: Recovered,
    thread: JoinHandle<()>,
}

/// The configuration of a committer.
pub struct CommitterConfig {
    /// The mountpath's directory.
    pub path: PathBuf,
    /// The identity that the mountpath must have.
    pub attach: Attach,
    /// The store's options.
    pub options: MountpathOptions,
    /// Decides which changes are refused.
    pub closed: Admission,
}

impl CommitterThread {
    /// Starts the thread, which attaches and recovers the mountpath. Blocks until that is done.
    pub fn start(config: CommitterConfig) -> Result<Self, StartError> {
        let (tell, started) = std::sync::mpsc::sync_channel(1);
        let path = config.path.clone();
        let thread = weir_threads::spawn("committer", Place::of_disk(&path), move || run(config, &tell))
            .map_err(|error| StartError::Io { what: "committer thread".into(), error })?;
        match started.recv() {
            Ok(Ok((disk, recovered))) => Ok(Self { disk, recovered, thread }),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(StartError::Mountpath {
                path: path.display().to_string(),
                error: Box::new(StoreError::Unavailable("the committer ended before it was ready")),
            }),
        }
    }

    /// Splits this value into the mountpath and the thread's handle. The thread ends when every port is dropped and all
    /// changes are carried out.
    pub fn part(self) -> (Disk, JoinHandle<()>) {
        (self.disk, self.thread)
    }
}

type Started = std::sync::mpsc::SyncSender<Result<(Disk, Recovered), StartError>>;

fn run(config: CommitterConfig, tell: &Started) {
    let lock = match RootLock::take(&config.path) {
        Ok(lock) => lock,
        Err(error) => return drop(tell.send(Err(error))),
    };
    let root = lock.id;
    let reactor = ReactorConfig {
        buffers: BUFFERS,
        // The committer sleeps between batches instead of spinning, because it shares its CPUs with other threads.
        spin: Duration::ZERO,
        ..ReactorConfig::default()
    };
    let reactor = match Reactor::new(&reactor) {
        Ok(reactor) => reactor,
        Err(error) => return drop(tell.send(Err(error.into()))),
    };
    let handle = reactor.handle();
    reactor.block_on(async move {
        let (sender, mailbox) = mailbox(limits::fitted(limits::COMMIT_QUEUE_MAX));
        let commits =
            CommitPort(sender, Arc::new(DiskWatch::new(&config.path)), Arc::default(), Arc::default());
        let inbox = Inbox::new(mailbox, commits.3.clone());
        match begin(&config, root, handle.clone(), commits).await {
            Err(error) => drop(tell.send(Err(error))),
            Ok((committer, disk, recovered)) => {
                let closed = config.closed.of(disk.id);
                let _watch = FailsWithItsCommitter(disk.mountpath.clone());
                if tell.send(Ok((disk, recovered))).is_ok() {
                    serve_changes(handle, committer, inbox, &closed).await;
                }
            }
        }
    });
}

/// Takes a mountpath out of service when its committer panics. Nobody else can carry out its changes. And
/// after a failed assertion, the state on disk may differ from the committer's idea of it.
struct FailsWithItsCommitter(Arc<Mountpath<RingFile>>);

impl Drop for FailsWithItsCommitter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail("its committer panicked; the log says why".into());
        }
    }
}

async fn begin(
    config: &CommitterConfig,
    root: RootId,
    handle: weir_ring::Handle,
    commits: CommitPort,
) -> Result<(Committer<RingDisk>, Disk, Recovered), StartError> {
    let failed =
        |error| StartError::Mountpath { path: config.path.display().to_string(), error: Box::new(error) };
    let buffered_only = Arc::new(AtomicBool::new(false));
    let mut disk = open_disk(handle, &config.path, Role::Committer, &buffered_only)?;
    disk.charge_to(config.options.allowance.clone());
    root.check(disk.root_dir())
        .map_err(|error| StartError::Io { what: config.path.display().to_string(), error })?;
    let mountpath = Mountpath::attach(&disk, &config.attach, config.options.clone()).await.map_err(failed)?;
    if mountpath.record_bytes_max() < RECORD_BYTES_MAX {
        tracing::warn!(
            "{}: its file system keeps {} bytes of metadata for an object, not {RECORD_BYTES_MAX}: objects with more are refused. \
             ext4 with blocks of 4 KiB (mkfs.ext4 -b 4096) keeps all",
            config.path.display(),
            mountpath.record_bytes_max(),
        );
    }
    let mut committer = Committer::new(disk, mountpath.clone());
    #[cfg(all(debug_assertions, feature = "sim"))]
    if let Some(bug) = crate::injected::of_committer() {
        committer.inject(bug);
    }
    let recovered = committer.recover().await.map_err(failed)?;
    let digest = hrw::digest(config.path.as_os_str().as_encoded_bytes());
    let shared = Disk {
        id: DiskId::next(),
        path: Arc::new(config.path.clone()),
        root,
        digest,
        room: Arc::new(Room::new(&config.path, mountpath.space().total())),
        mountpath,
        buffered_only,
        watch: commits.watch().clone(),
        admission: config.closed.clone(),
        commits,
        duty: Duty::Serving,
    };
    Ok((committer, shared, recovered))
}

/// Carries out changes until the last sender is dropped. Then it writes back all changes that are only in the
/// journal. If the node is shutting down and its time is up, they stay in the journal.
pub async fn serve_changes<D: weir_store::Disk>(
    handle: weir_ring::Handle,
    mut committer: Committer<D>,
    mut inbox: Inbox<D::File>,
    closed: &Admission,
) {
    let mut batch = Vec::with_capacity(limits::COMMIT_BATCH_MAX);
    let mut clock = Clock { tick: None };
    let mut chores = Chores::new(handle.now());
    // Start the write-back clock at once: the journal may still have changes of an earlier process.
    clock.start(&handle);
    loop {
        inbox.fill(&mut batch);
        if batch.is_empty() {
            match wait(&handle, &mut clock, &mut chores, &mut committer, &mut inbox).await {
                Some(request) => batch.push(request),
                None => break,
            }
            continue;
        }
        let mountpath = committer.mountpath().clone();
        let admit = |batch| closed.admit(batch, |version| mountpath.set_map_version(version));
        let until = Instant::now() + CHORES_STARVE_MAX;
        let more = || match !inbox.is_empty() && Instant::now() < until {
            true => admit(std::iter::from_fn(|| inbox.take()).take(limits::COMMIT_BATCH_MAX).collect()),
            false => Vec::new(),
        };
        committer.execute_with(admit(std::mem::take(&mut batch)), more).await;
        if !inbox.is_empty() {
            // A batch may need no ring operation. Without a turn, the reactor's clock and the background writes of the
            // index would stand still for as long as changes arrive.
            handle.yield_now().await;
        }
        clock.start(&handle);
        if clock.is_due(&handle) {
            clock.tick(&handle, &mut committer).await;
        }
        if chores.after_batch(handle.now()) {
            chores.step(&mut committer, || true).await;
        }
    }
    close(&handle, &mut committer, closed.closes_by()).await;
}

/// Writes back all changes and empties the journal. Gives up at the deadline `by`, if there is one.
async fn close<D: weir_store::Disk>(
    handle: &weir_ring::Handle,
    committer: &mut Committer<D>,
    by: Option<Instant>,
) {
    let closed = match by {
        None => committer.close(|| true).await,
        Some(by) => {
            // The committer checks the deadline between names, but not during a sync of the file system. Hence the
            // timeout.
            let left = || by.saturating_duration_since(Instant::now());
            let late = StoreError::Unavailable("the disk did not sync in time");
            handle.timeout(left(), committer.close(|| !left().is_zero())).await.unwrap_or(Err(late))
        }
    };
    if let Err(why) = closed {
        tracing::warn!(
            "acknowledged changes stay in the journal; the next start writes them to their files: {why}"
        );
    }
}

/// When the committer must next check the age of the changes in its journal.
struct Clock {
    tick: Option<Instant>,
}

/// Half of the maximum age of a change in the journal. So a change that one tick finds is due at the next tick.
const TICK: Duration = Duration::from_millis(limits::JOURNAL_AGE_MILLIS_MAX / 2);
const IDLE: Duration = Duration::from_millis(limits::JOURNAL_IDLE_MILLIS);
/// Interval between checks of the disk's free space while nothing changes.
const SPACE_LOOK: Duration = Duration::from_secs(limits::SPACE_LOOK_SECONDS);
/// Number of names that an idle committer writes back between two checks for new requests.
const FILED_PER_TURN: usize = 2;

impl Clock {
    fn start(&mut self, handle: &weir_ring::Handle) {
        self.tick.get_or_insert_with(|| handle.now() + TICK);
    }

    fn is_due(&self, handle: &weir_ring::Handle) -> bool {
        self.tick.is_some_and(|tick| handle.now() >= tick)
    }

    async fn tick<D: weir_store::Disk>(&mut self, handle: &weir_ring::Handle, committer: &mut Committer<D>) {
        self.tick = committer.tick().await.then(|| handle.now() + TICK);
        committer.look_at_space().await;
    }
}

/// Schedules the committer's housekeeping. It runs in short steps, which end early when a change arrives.
/// After each step the committer pauses for as long as the step took. Clients need the same processor and
/// file system, so housekeeping gets at most half of the time.
struct Chores {
    /// When the next step is due. `None` if there is nothing to do.
    next: Option<Instant>,
    /// When the last step ended.
    last: Instant,
}

/// Longest step of housekeeping. A shard that shares the committer's core may wait as long.
const CHORES_STEP: Duration = Duration::from_millis(1);
/// Longest time for which a continuous stream of changes may postpone housekeeping.
const CHORES_STARVE_MAX: Duration = Duration::from_millis(50);

impl Chores {
    fn new(now: Instant) -> Self {
        Self { next: Some(now), last: now }
    }

    /// Call after each batch, because a batch may create housekeeping work. Returns whether a step is overdue
    /// because changes have arrived without a pause.
    fn after_batch(&mut self, now: Instant) -> bool {
        let next = self.resume(now);
        now >= next && now.saturating_duration_since(self.last) >= CHORES_STARVE_MAX
    }

    /// Call when there may be more to do. Returns when the next step is due.
    fn resume(&mut self, now: Instant) -> Instant {
        *self.next.get_or_insert(now)
    }

    fn is_due(&self, now: Instant) -> bool {
        self.next.is_some_and(|next| now >= next)
    }

    /// Runs one step, which ends early once `nobody_waits` is false.
    async fn step<D: weir_store::Disk>(
        &mut self,
        committer: &mut Committer<D>,
        nobody_waits: impl Fn() -> bool,
    ) {
        let begun = Instant::now();
        let more = committer.do_housekeeping(|| nobody_waits() && begun.elapsed() < CHORES_STEP).await;
        self.last = Instant::now();
        self.next = more.then(|| self.last + (self.last - begun));
    }
}

/// Waits for the next change. Meanwhile the committer does housekeeping and writes back the changes that are due. After
/// `IDLE` without a request, it writes back the other changes too. `None` if every sender is dropped.
async fn wait<D: weir_store::Disk>(
    handle: &weir_ring::Handle,
    clock: &mut Clock,
    chores: &mut Chores,
    committer: &mut Committer<D>,
    inbox: &mut Inbox<D::File>,
) -> Option<Request<D::File>> {
    let idle = handle.now() + IDLE;
    loop {
        while committer.write_back_due(FILED_PER_TURN).await {
            if !inbox.is_idle() {
                return inbox.take();
            }
        }
        while handle.now() >= idle && committer.write_back_some(FILED_PER_TURN).await {
            handle.yield_now().await;
            if !inbox.is_idle() {
                return inbox.take();
            }
        }
        if clock.is_due(handle) {
            clock.tick(handle, committer).await;
            chores.resume(handle.now());
        }
        if chores.is_due(handle.now()) {
            chores.step(committer, || inbox.is_idle()).await;
        }
        let pause = committer.has_pending_write_back().then_some(idle);
        let alarm = [clock.tick, pause, chores.next].into_iter().flatten().min();
        let within = alarm.map_or(SPACE_LOOK, |at| at.saturating_duration_since(handle.now()));
        let request_or_saved = async {
            let request = pin!(inbox.recv(handle));
            let saved = pin!(committer.save_names());
            match select(request, saved).await {
                Either::Left((came, _)) => Some(came),
                Either::Right(_) => None,
            }
        };
        match handle.timeout(within, request_or_saved).await {
            Ok(Some(came)) => return came,
            Ok(None) => {
                chores.resume(handle.now());
                continue;
            }
            Err(_) => {}
        }
        if alarm.is_none() {
            // Run a step although none is due: housekeeping also checks the free space and retries failed deletions.
            chores.step(committer, || inbox.is_idle()).await;
        }
    }
}

/// Opens a mountpath's disk for the calling thread.
pub fn open_disk(
    handle: weir_ring::Handle,
    path: &Path,
    role: Role,
    buffered_only: &Arc<AtomicBool>,
) -> Result<RingDisk, StartError> {
    RingDisk::open_root(handle, path, role, buffered_only.clone())
        .map_err(|error| StartError::Io { what: format!("mountpath {}", path.display()), error })
}

/// Wall clock, nanoseconds since 1970.
pub fn now_ns() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64)
}

impl Classified for CommitError {
    #[deny(clippy::wildcard_enum_match_arm)]
    fn class(&self) -> Class {
        match self {
            Self::Overloaded | Self::Stopped => Class::Busy,
            Self::Store(error) => error.class(),
        }
    }
}
