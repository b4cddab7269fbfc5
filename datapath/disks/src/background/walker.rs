//! The thread of one walker.

use std::cell::Cell;
use std::rc::Rc;
use std::thread::JoinHandle;
use std::time::Duration;

use weir_ring::{Mailbox, Reactor, ReactorConfig};
use weir_store::Volume;
use weir_threads::Place;
use weir_types::Classified as _;
use weir_types::limits;

use super::crew::Work;
use crate::StartError;
use crate::committer::CommitError;
use crate::handles::Volumes;
use crate::room::evictor::{self, Budgets};
use crate::set::{Disk, DiskId};
use crate::state::DiskState;
use crate::uring::RingDisk;
use crate::uring::budget::Ration;

/// I/O buffers of each walker.
pub const WALKER_BUFFERS: usize = 64;
/// Partial objects whose blocks a walker removes at a time.
const PARTIALS_AT_ONCE: usize = 16;
/// Pause between two looks of a retired walker for its last tasks.
const LOOK: Duration = Duration::from_millis(10);

/// The state that the tasks of one walker share.
pub(crate) struct Walker {
    pub(crate) disk: DiskId,
    pub(crate) volumes: Volumes,
    pub(crate) state: DiskState,
    /// Places for joining the parts of uploads. Each such task keeps one buffer while it waits for a second.
    pub(crate) assemblies: Ration,
    /// Places for removing the blocks of partial objects.
    pub(crate) partials: Ration,
    /// Places for making delayed copies.
    pub(crate) delayed: Ration,
    /// Whether the walker's queue is closed.
    pub(crate) is_retired: Cell<bool>,
}

/// Starts the walker of a disk, and waits until it is ready.
pub(super) fn start(
    number: usize,
    disk: &Disk,
    state: DiskState,
    budgets: Budgets,
) -> Result<JoinHandle<()>, StartError> {
    let (tell, started) = std::sync::mpsc::sync_channel(1);
    let id = disk.id;
    let body = move || {
        let config =
            ReactorConfig { buffers: WALKER_BUFFERS, spin: Duration::ZERO, ..ReactorConfig::default() };
        let reactor = match Reactor::new(&config) {
            Ok(reactor) => reactor,
            Err(error) => return drop(tell.send(Err(StartError::from(error)))),
        };
        let handle = reactor.handle();
        handle.on_task_panic(|text| tracing::error!("a walker panicked: {text}"));
        let queue = state.crew.open(id);
        let walker = Rc::new(Walker {
            disk: id,
            volumes: Volumes::of_walker(handle, id, state.crew.disks().clone()),
            state,
            assemblies: Ration::new(WALKER_BUFFERS / 2),
            partials: Ration::new(PARTIALS_AT_ONCE),
            delayed: Ration::new(limits::COPIES_AFTER_TOGETHER_MAX),
            is_retired: Cell::new(false),
        });
        drop(tell.send(Ok(())));
        reactor.block_on(async move {
            walker.spawn(evictor::run(walker.clone(), budgets));
            walker.serve(queue).await;
        });
    };
    let io = |error| StartError::Io { what: format!("the walker of {}", disk.path.display()), error };
    let thread =
        weir_threads::spawn(format!("walker-{number}"), Place::of_disk(&disk.path), body).map_err(io)?;
    started.recv().unwrap_or_else(|_| Err(io(std::io::Error::other("it ended before it was ready"))))?;
    Ok(thread)
}

/// Pause before a walker repeats a change.
const AGAIN: Duration = Duration::from_millis(50);
/// How long a walker repeats a change. After that the name is left to a later pass.
const PATIENCE: Duration = Duration::from_secs(5);

impl Walker {
    /// Repeats work while its error is temporary and `goes_on` is true. Clients' requests have priority, so a full queue
    /// is such an error.
    pub(crate) async fn patiently<T>(
        &self,
        goes_on: impl Fn() -> bool,
        work: impl AsyncFn() -> Result<T, CommitError>,
    ) -> Result<T, CommitError> {
        let handle = self.volumes.handle();
        let give_up = handle.now() + PATIENCE;
        loop {
            match work().await {
                Err(error) if error.is_temporary() && goes_on() && handle.now() < give_up => {
                    handle.sleep(AGAIN).await
                }
                done => return done,
            }
        }
    }

    /// The walker's disk. Fails with `Stopped` if it has left the set or cannot be opened.
    pub(crate) fn own(&self) -> Result<Volume<RingDisk>, CommitError> {
        let set = self.volumes.disks().load();
        let at = set.disks.iter().position(|disk| disk.id == self.disk);
        at.and_then(|at| self.volumes.at(&set, at)).ok_or(CommitError::Stopped)
    }

    /// Starts a task. The walker outlives it, unless the node shuts down.
    pub(crate) fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let held = self.clone();
        let task = async move {
            task.await;
            drop(held);
        };
        if self.volumes.handle().spawn(task).is_err() {
            // The refused task drops the sender of its answer, so its caller gets an error.
            tracing::warn!("a walker has too many tasks");
        }
    }

    async fn serve(self: Rc<Self>, mut queue: Mailbox<Work>) {
        while let Some(work) = queue.recv().await {
            self.volumes.follow();
            self.spawn(work(self.clone()));
        }
        self.is_retired.set(true);
        // A change that began here may go on at other disks. It holds the name's lock until their committers answer.
        while Rc::strong_count(&self) > 1 && self.volumes.disks().closes_by().is_none() {
            self.volumes.follow();
            self.volumes.handle().sleep(LOOK).await;
        }
    }
}
