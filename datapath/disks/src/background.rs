//! The walker: one thread that reads whole directories and copies files. Shards leave this work to it,
//! because a shard must never wait for a disk.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_channel::oneshot;
use weir_cluster::{NodeId, hrw};
use weir_ring::{Reactor, ReactorConfig, Sender, mailbox};
use weir_store::{Change, Outcome, Record, StoreError, Volume, Watch};
use weir_threads::Place;
use weir_types::{Bucket, ObjectName, limits};

use crate::StartError;
use crate::change::change_by_name;
use crate::committer::CommitError;
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::mirror;
use crate::mirror::delayed;
use crate::mirror::repair;
use crate::resilver::{self, Pass};
use crate::set::{Disk, Disks};
use crate::uring::{RingDisk, RingFile, Role};
use crate::{blocks, relocate, replicas, room};

/// Buffers of the walker's reactor. Each file copy in progress uses two.
const BUFFERS: usize = 64;

type Work = Box<dyn FnOnce(Rc<Volumes>) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Sends work to the walker. Any thread may use it.
#[derive(Clone)]
pub struct WalkerPort {
    jobs: Sender<Work>,
    moves: NameLocks,
}

impl WalkerPort {
    /// Runs `work` on the walker with a volume of the disk, and returns its result. Fails with `Stopped` if
    /// the disk has left the node or cannot be opened.
    pub async fn call<T, F>(
        &self,
        disk: &Disk,
        work: impl FnOnce(Volume<RingDisk>) -> F + Send + 'static,
    ) -> Result<T, CommitError>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let disk = disk.clone();
        let run = move |volumes: Rc<Volumes>| async move {
            if !volumes.disks().load().has(disk.id) {
                return None;
            }
            let opened = volumes.of(&disk).inspect_err(|error| tracing::error!("{error}"));
            drop(disk);
            Some(work(opened.ok()?).await)
        };
        self.run(run).await?.ok_or(CommitError::Stopped)
    }

    /// Reads the metadata of an object, on whichever of the node's disks it is.
    pub async fn head(&self, bucket: &Bucket, name: &ObjectName) -> Result<Arc<Record>, CommitError> {
        let (bucket, name, moves) = (bucket.clone(), name.clone(), self.moves.clone());
        let find = move |volumes: Rc<Volumes>| async move {
            let found = relocate::find(&volumes, &moves, &bucket, &name, weir_store::Access::Buffered).await;
            found.map(|object| object.record().clone())
        };
        Ok(self.run(find).await??)
    }

    /// Carries out a change of a name, as a shard would. The change must not bring a work file.
    pub async fn change(&self, change: Change<RingFile>) -> Result<Outcome<RingFile>, CommitError> {
        let moves = self.moves.clone();
        let work = move |volumes: Rc<Volumes>| async move {
            match change {
                Change::Evict { bucket, name } => room::partial::evict(&volumes, &moves, bucket, name).await,
                change => change_by_name(&volumes, &moves, change).await,
            }
        };
        self.run(work).await?
    }

    /// Queues a repair of a name's copies, if there is room for it.
    pub fn mend(&self, bucket: &Bucket, name: &ObjectName) {
        let digest = hrw::object_digest(bucket, name.as_str());
        if let Some(mended) = self.moves.repairs.begin(digest, self.moves.out_of_sync()) {
            let (moves, bucket, name) = (self.moves.clone(), bucket.clone(), name.clone());
            // If the job is dropped before it runs, it releases its reservation in `repairs`.
            let job: Work = Box::new(move |volumes| Box::pin(mended.run(volumes, moves, bucket, name)));
            if self.jobs.send(job).is_err() {
                tracing::debug!("the walker's queue is full: an object is not repaired");
            }
        }
    }

    /// Runs one pass of the resilver: it moves every name to the disk that it belongs to.
    pub async fn resilver(&self, watch: Arc<dyn Watch>) -> Result<Pass, CommitError> {
        let moves = self.moves.clone();
        self.run(move |volumes| resilver::pass(volumes, moves, watch)).await
    }

    /// Brings the copies of a bucket's objects in sync. If `thorough`, reads and checks every byte. Returns
    /// whether all are in sync, except for objects that are damaged on every disk.
    pub async fn repair_copies(
        &self,
        bucket: &Bucket,
        thorough: bool,
        watch: Arc<dyn Watch>,
    ) -> Result<bool, CommitError> {
        let (bucket, moves) = (bucket.clone(), self.moves.clone());
        self.run(move |volumes| repair::pass(volumes, moves, bucket, thorough, watch)).await
    }

    /// Brings the replicas of an object in sync with the object on this target, which must own the name. `at`
    /// is another target that may have the object, although it should not. Returns the number of bytes sent.
    pub async fn sync_replicas(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        at: Option<&NodeId>,
    ) -> Result<u64, CommitError> {
        let (bucket, name, at, moves) = (bucket.clone(), name.clone(), at.cloned(), self.moves.clone());
        let work = move |volumes: Rc<Volumes>| async move {
            replicas::sync(&volumes, &moves, (&bucket, &name), at.as_ref()).await
        };
        self.run(work).await?
    }

    /// Returns the damage of an object that cannot be read whole from any of its copies. Damaged copies are
    /// repaired from a good one. `None` if the object is good or does not exist.
    pub async fn damage(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<Option<StoreError>, CommitError> {
        let (bucket, name, moves) = (bucket.clone(), name.clone(), self.moves.clone());
        let look = move |volumes: Rc<Volumes>| async move {
            if moves.copies(&bucket) > 1 {
                return mirror::mend(&volumes, &moves, (&bucket, &name), true).await.map(drop);
            }
            let found = relocate::find(&volumes, &moves, &bucket, &name, weir_store::Access::Direct).await;
            found?.verify().await.map_err(CommitError::Store)
        };
        match self.run(look).await? {
            Err(CommitError::Store(error)) if error.is_damage() || error.is_io() => Ok(Some(error)),
            Err(CommitError::Store(error)) if error.is_not_found() => Ok(None),
            looked => looked.map(|()| None),
        }
    }

    /// Closes the walker's volumes of disks that have left the disk set.
    pub async fn follow(&self) -> Result<(), CommitError> {
        self.run(|volumes| async move { drop(volumes.follow()) }).await
    }

    /// The locks on names, which the walker shares with the shards.
    pub fn moves(&self) -> &NameLocks {
        &self.moves
    }

    async fn run<T, F>(&self, work: impl FnOnce(Rc<Volumes>) -> F + Send + 'static) -> Result<T, CommitError>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let (tell, result) = oneshot::channel();
        let job: Work =
            Box::new(move |volumes| Box::pin(async move { drop(tell.send(work(volumes).await)) }));
        self.jobs.send(job).map_err(|e| match e {
            weir_ring::SendError::Full(_) => CommitError::Overloaded,
            weir_ring::SendError::Closed(_) => CommitError::Stopped,
        })?;
        result.await.map_err(|_| CommitError::Stopped)
    }
}

/// The running walker.
pub struct WalkerThread {
    /// Sends work to the thread.
    pub port: WalkerPort,
    thread: JoinHandle<()>,
}

impl WalkerThread {
    /// Starts the thread over a node's disks.
    pub fn start(disks: Disks) -> Result<Self, StartError> {
        let (sender, mut inbound) = mailbox::<Work>(limits::WALKER_QUEUE_MAX);
        let (tell, started) = std::sync::mpsc::sync_channel(1);
        let (moves, waiting) = NameLocks::new();
        let own = moves.clone();
        let body = move || {
            let config = ReactorConfig { buffers: BUFFERS, spin: Duration::ZERO, ..ReactorConfig::default() };
            let reactor = match Reactor::new(&config) {
                Ok(reactor) => reactor,
                Err(error) => return drop(tell.send(Err(error.into()))),
            };
            let handle = reactor.handle();
            handle.on_task_panic(|text| tracing::error!("the walker panicked: {text}"));
            reactor.block_on(async move {
                let volumes = Rc::new(Volumes::new(handle.clone(), Role::Background, disks));
                let blocks = blocks::run(volumes.clone(), own.clone());
                let evictor = room::evictor::run(volumes.clone(), own.clone());
                let copies = delayed::run(waiting, volumes.clone(), own);
                let begun =
                    handle.spawn(copies).and(handle.spawn(blocks)).and(handle.spawn(evictor)).map_err(|_| {
                        StartError::Io {
                            what: "walker".into(),
                            error: std::io::Error::other("no room for a task"),
                        }
                    });
                if tell.send(begun).is_err() {
                    return;
                }
                while let Some(job) = inbound.recv().await {
                    if handle.spawn(job(volumes.clone())).is_err() {
                        // The refused job drops the sender of its answer, so its caller gets an error.
                        tracing::warn!("the walker's queue is full");
                    }
                }
            });
        };
        let io = |error| StartError::Io { what: "walker thread".into(), error };
        let thread = weir_threads::spawn("walker", Place::Service, body).map_err(io)?;
        match started.recv() {
            Ok(Ok(())) => Ok(Self { port: WalkerPort { jobs: sender, moves }, thread }),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(io(std::io::Error::other("ended before it was ready"))),
        }
    }

    /// Waits until every port is dropped and their work is done.
    pub fn join(self) -> std::thread::Result<()> {
        drop(self.port);
        self.thread.join()
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn a_mending_that_is_refused_keeps_no_place() {
        let (jobs, inbound) = mailbox::<Work>(1);
        drop(inbound);
        let (moves, _waiting) = NameLocks::new();
        let port = WalkerPort { jobs, moves };
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        for n in 0..=limits::MENDED_AT_ONCE_MAX {
            port.mend(&bucket, &ObjectName::new(format!("o{n}")).unwrap());
        }
        assert!(port.moves.repairs.begin(7, port.moves.out_of_sync()).is_some(), "no place is left");
        assert!(!port.moves.are_even(), "nobody was told that copies may be uneven");
    }
}
