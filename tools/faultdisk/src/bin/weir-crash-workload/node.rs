//! One mountpath with its committer, set up as in a node: the committer on one thread, the clients on
//! others.

use crate::Failure;
use crate::skipping::{Skip, Skipping};
use futures_channel::oneshot;
use std::cell::Cell;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;
use weir_disks::{Admission, RingDisk, RingFile, Role, serve_changes};
use weir_ring::{Handle, Reactor, ReactorConfig, Sender, mailbox};
use weir_store::{
    Attach, BootId, Change, Committer, Mountpath, MountpathOptions, Outcome, Request, StoreError, Volume,
};
use weir_types::{Bucket, BucketName, Provider, limits};

/// Number of buffers of a reactor: enough for a few clients with one chunk each.
const BUFFERS: usize = 32;
/// The start of the clock. Any time will do, as long as the clock advances.
const EPOCH_NS: u64 = 1_700_000_000_000_000_000;

/// The bucket with all names.
pub(crate) fn bucket() -> Result<Bucket, Failure> {
    Ok(Bucket::global(Provider::Ais, BucketName::new("crash")?))
}

/// One run of the mountpath in a directory.
pub(crate) struct Life {
    pub(crate) root: PathBuf,
    /// The boot ID of this run.
    pub(crate) boot: u8,
    pub(crate) skip: Skip,
}

/// The parts of a node that clients use.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) volume: Rc<Volume<Skipping>>,
    pub(crate) handle: Handle,
    changes: Sender<Request<RingFile>>,
    now: Arc<AtomicU64>,
}

impl Node {
    /// Sends a change to the committer and waits until it has the requested durability.
    pub(crate) async fn change(&self, change: Change<RingFile>) -> Result<Outcome<RingFile>, Failure> {
        let (tell, outcome) = oneshot::channel();
        let reply = Box::new(move |result: Result<_, StoreError>| drop(tell.send(result)));
        let now_ns = EPOCH_NS + self.now.fetch_add(1, Ordering::Relaxed);
        let request = Request { change, combined: None, now_ns, reply };
        self.changes.send(request).map_err(|_| "the committer's queue is full or closed")?;
        Ok(outcome.await.map_err(|_| "the committer ended")??)
    }
}

/// Attaches and recovers the mountpath, runs `clients` on one shard, and stops the committer.
pub(crate) fn live<F: Future<Output = Result<(), Failure>>>(
    life: &Life,
    clients: impl FnOnce(Node) -> F,
) -> Result<(), Failure> {
    live_with(life, |attached| attached.shard(1, clients))
}

/// The same for work that starts its own shards.
pub(crate) fn live_with(
    life: &Life,
    work: impl FnOnce(&Attached<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (tell, started) = sync_channel(1);
    let thread = committer(Life { root: life.root.clone(), ..*life }, tell);
    let (mountpath, changes) = started.recv().map_err(|_| "the committer's thread ended")??;
    let result = work(&Attached { life, mountpath, changes, now: Arc::default() });
    // The last sender is dropped, so the committer finishes its work and returns.
    thread.join().map_err(|_| "the committer panicked")?;
    result
}

/// A mountpath whose committer runs.
pub(crate) struct Attached<'a> {
    life: &'a Life,
    mountpath: Arc<Mountpath<RingFile>>,
    changes: Sender<Request<RingFile>>,
    now: Arc<AtomicU64>,
}

impl Attached<'_> {
    /// Makes the calling thread one of `shards` shards, and runs `clients` there.
    pub(crate) fn shard<F: Future<Output = Result<(), Failure>>>(
        &self,
        shards: usize,
        clients: impl FnOnce(Node) -> F,
    ) -> Result<(), Failure> {
        let reactor = Reactor::new(&config())?;
        let handle = reactor.handle();
        let disk = disk(&handle, &self.life.root, Role::Shard { of: shards }, self.life.skip)?;
        let volume = Rc::new(Volume::new(disk, self.mountpath.clone()));
        reactor.block_on(clients(Node {
            volume,
            handle,
            changes: self.changes.clone(),
            now: self.now.clone(),
        }))
    }
}

fn config() -> ReactorConfig {
    ReactorConfig { buffers: BUFFERS, spin: Duration::ZERO, ..ReactorConfig::default() }
}

fn disk(handle: &Handle, root: &Path, role: Role, skip: Skip) -> Result<Skipping, Failure> {
    let disk = RingDisk::open_root(handle.clone(), root, role, Arc::new(AtomicBool::new(false)))?;
    Ok(Skipping { disk, skip, active: Rc::new(Cell::new(matches!(role, Role::Shard { .. }))) })
}

type Started = Result<(Arc<Mountpath<RingFile>>, Sender<Request<RingFile>>), String>;

fn committer(life: Life, tell: SyncSender<Started>) -> JoinHandle<()> {
    std::thread::spawn(move || {
        let begun = Reactor::new(&config()).map_err(Failure::from).and_then(|reactor| {
            let disk = disk(&reactor.handle(), &life.root, Role::Committer, life.skip)?;
            Ok((reactor, disk))
        });
        let (reactor, disk) = match begun {
            Ok(begun) => begun,
            Err(e) => return drop(tell.send(Err(e.to_string()))),
        };
        let handle = reactor.handle();
        reactor.block_on(async {
            let active = disk.active.clone();
            let (sender, mailbox) = mailbox(limits::COMMIT_QUEUE_MAX);
            match attach(disk, life.boot).await {
                Err(e) => drop(tell.send(Err(e.to_string()))),
                Ok((committer, mountpath)) => {
                    active.set(true);
                    if tell.send(Ok((mountpath, sender))).is_ok() {
                        serve_changes(handle, committer, mailbox.into(), &Admission::default()).await;
                    }
                }
            }
        });
    })
}

async fn attach(
    disk: Skipping,
    boot: u8,
) -> Result<(Committer<Skipping>, Arc<Mountpath<RingFile>>), StoreError> {
    let whose = Attach {
        cluster: "crash".into(),
        node: "crash".into(),
        mountpath: Some("crash".into()),
        epoch_min: 0,
        create: true,
    };
    let options = MountpathOptions { ready_files: 4, ..MountpathOptions::new(BootId([boot; 16])) };
    let mountpath = Mountpath::attach(&disk, &whose, options).await?;
    let mut committer = Committer::new(disk, mountpath.clone());
    committer.recover().await?;
    Ok((committer, mountpath))
}
