//! The walkers: one thread for each disk, which reads whole directories and copies files. Shards leave this work to
//! them, because a shard must never wait for a disk. Decision 71 has the reasons.
//!
//! A walker may block on its own disk. It reaches other disks without blocking, so a slow disk stalls only its own walker.

mod crew;
mod walk;
mod walker;

use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use weir_cluster::{NodeId, hrw};
use weir_replicas::Named;
use weir_store::{Access, Change, Outcome, Record, StoreError, Volume, Watch};
use weir_types::{Bucket, ObjectName};

pub(crate) use crew::{Crew, To};
pub(crate) use walk::{Part, Walk};
pub use walker::WALKER_BUFFERS;
pub(crate) use walker::Walker;

use crate::StartError;
use crate::change::change_by_name;
use crate::committer::CommitError;
use crate::mirror::{self, repair};
use crate::resilver::{self, Pass};
use crate::room::evictor::Budgets;
use crate::set::{Disk, Disks};
use crate::state::DiskState;
use crate::target::ThisTarget;
use crate::uring::{RingDisk, RingFile};
use crate::{relocate, room};

/// Sends work to the walkers. Work on a name goes to the walker of the name's disk. Any thread may use the port.
#[derive(Clone)]
pub struct WalkerPort {
    state: DiskState,
    budgets: Budgets,
    /// The threads by their numbers. A new walker takes the first number whose thread has ended.
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl WalkerPort {
    /// Runs `work` on the walker of a disk with a volume of that disk, and returns its result. Fails with `Stopped` if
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
        let run = move |walker: Rc<Walker>| async move { Ok(work(walker.own()?).await) };
        self.state.crew.ask(To::Disk(disk.id), run).await?
    }

    /// Like [`WalkerPort::call`], for work that needs two buffers at a time. It waits until the walker can spare them.
    pub async fn assemble<T, F>(
        &self,
        disk: &Disk,
        work: impl FnOnce(Volume<RingDisk>) -> F + Send + 'static,
    ) -> Result<T, CommitError>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let run = move |walker: Rc<Walker>| async move {
            let _place = walker.assemblies.take(1).await;
            Ok(work(walker.own()?).await)
        };
        self.state.crew.ask(To::Disk(disk.id), run).await?
    }

    /// Reads the metadata of an object, on whichever of the node's disks it is.
    pub async fn head(&self, bucket: &Bucket, name: &ObjectName) -> Result<Arc<Record>, CommitError> {
        let (to, bucket, name) = (home(bucket, name), bucket.clone(), name.clone());
        let find = move |walker: Rc<Walker>| async move {
            let found =
                relocate::find(&walker.volumes, &walker.state, &bucket, &name, Access::Buffered).await;
            found.map(|object| object.record().clone())
        };
        Ok(self.state.crew.ask(to, find).await??)
    }

    /// Carries out a change of a name, as a shard would. The change must not bring a work file.
    pub async fn change(&self, change: Change<RingFile>) -> Result<Outcome<RingFile>, CommitError> {
        let (bucket, name) = change.key();
        let to = home(bucket, name.ok_or(StoreError::Bug("a change names no object"))?);
        let work = move |walker: Rc<Walker>| async move {
            let Walker { volumes, state, .. } = &*walker;
            match change {
                Change::Evict { bucket, name } => room::partial::evict(volumes, state, bucket, name).await,
                change => change_by_name(volumes, state, change).await,
            }
        };
        self.state.crew.ask(to, work).await?
    }

    /// Queues a repair of a name's copies, if there is room for it and its disks respond.
    pub fn mend(&self, bucket: &Bucket, name: &ObjectName) {
        let digest = hrw::object_digest(bucket, name.as_str());
        let (set, copies) = (self.state.crew.disks().load(), self.state.views().copies(bucket));
        if set.holders(digest, copies).any(|disk| disk.watch.is_stalled()) {
            return;
        }
        if let Some(mended) = self.state.repairs.begin(digest, &self.state.replicas.out_of_sync) {
            let (bucket, name) = (bucket.clone(), name.clone());
            // If the work is dropped before it runs, it releases its reservation in `repairs`.
            let work = move |walker: Rc<Walker>| async move {
                mended.run(&walker.volumes, &walker.state, bucket, name).await;
            };
            if let Err(error) = self.state.crew.send(To::Name(digest), work) {
                tracing::debug!("an object is not repaired: {error}");
            }
        }
    }

    /// Runs one pass of the resilver: it moves every name to the disk that it belongs to.
    pub async fn resilver(&self, watch: Arc<dyn Watch>) -> Pass {
        resilver::pass(&self.state.crew, watch).await
    }

    /// Brings the copies of a bucket's objects in sync. If `thorough`, reads and checks every byte. Returns
    /// whether all are in sync, except for objects that are damaged on every disk.
    pub async fn repair_copies(&self, bucket: &Bucket, thorough: bool, watch: Arc<dyn Watch>) -> bool {
        repair::pass(&self.state.crew, bucket, thorough, watch).await
    }

    /// Brings the replicas of an object in sync with the object on this target, which must own the name. `at`
    /// is another target that may have the object, although it should not. Returns the number of bytes sent.
    pub async fn sync_replicas(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        at: Option<&NodeId>,
    ) -> Result<u64, CommitError> {
        let (to, bucket, name, at) = (home(bucket, name), bucket.clone(), name.clone(), at.cloned());
        let work = move |walker: Rc<Walker>| async move {
            let Walker { volumes, state, .. } = &*walker;
            ThisTarget { volumes, state }.sync(Named::new(&bucket, &name), at.as_ref()).await
        };
        self.state.crew.ask(to, work).await?
    }

    /// Returns the damage of an object that cannot be read whole from any of its copies. Damaged copies are
    /// repaired from a good one. `None` if the object is good or does not exist.
    pub async fn damage(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
    ) -> Result<Option<StoreError>, CommitError> {
        let (to, bucket, name) = (home(bucket, name), bucket.clone(), name.clone());
        let look = move |walker: Rc<Walker>| async move {
            let Walker { volumes, state, .. } = &*walker;
            if state.views().copies(&bucket) > 1 {
                return mirror::mend(volumes, state, (&bucket, &name), true).await.map(drop);
            }
            let found = relocate::find(volumes, state, &bucket, &name, Access::Direct).await;
            found?.verify().await.map_err(CommitError::Store)
        };
        match self.state.crew.ask(to, look).await? {
            Err(CommitError::Store(error)) if error.is_damage() || error.is_io() => Ok(Some(error)),
            Err(CommitError::Store(error)) if error.is_not_found() => Ok(None),
            looked => looked.map(|()| None),
        }
    }

    /// Starts the walker of a disk. Call this before the disk enters the disk set.
    pub fn start(&self, disk: &Disk) -> Result<(), StartError> {
        let mut threads = self.threads.lock();
        let number = threads.iter().position(JoinHandle::is_finished).unwrap_or(threads.len());
        let thread = walker::start(number, disk, self.state.clone(), self.budgets.clone())?;
        match threads.get_mut(number) {
            Some(ended) => *ended = thread,
            None => threads.push(thread),
        }
        Ok(())
    }

    /// Retires the walkers of disks that are not in the disk set, and has the others close those disks.
    pub fn follow(&self) {
        let (crew, set) = (&self.state.crew, self.state.crew.disks().now());
        crew.close(|disk| set.has(disk));
        // A walker follows the set before each piece of work. So one with a full queue needs no call.
        set.disks.iter().for_each(|disk| drop(crew.send(To::Disk(disk.id), |_| async {})));
    }

    /// The state that the walkers share with the shards.
    pub fn state(&self) -> &DiskState {
        &self.state
    }
}

fn home(bucket: &Bucket, name: &ObjectName) -> To {
    To::Name(hrw::object_digest(bucket, name.as_str()))
}

/// The running walkers. Dropping this value retires them.
pub struct Walkers {
    /// Sends work to the threads.
    pub port: WalkerPort,
}

impl Walkers {
    /// Starts a walker for each disk in the set.
    pub fn start(disks: Disks) -> Result<Self, StartError> {
        let (set, (budgets, threads)) = (disks.now(), Default::default());
        let walkers = Self { port: WalkerPort { state: DiskState::new(disks), budgets, threads } };
        set.disks.iter().try_for_each(|disk| walkers.port.start(disk))?;
        Ok(walkers)
    }

    /// Retires all walkers, and waits until they have ended.
    pub fn join(self) -> std::thread::Result<()> {
        let threads = std::mem::take(&mut *self.port.threads.lock());
        drop(self);
        threads.into_iter().try_for_each(JoinHandle::join)
    }
}

impl Drop for Walkers {
    fn drop(&mut self) {
        self.port.state.crew.close(|_| false);
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider, limits};

    use super::*;

    #[test]
    fn a_mending_that_is_refused_keeps_no_place() {
        let port = &Walkers::start(Disks::default()).unwrap().port;
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        for n in 0..=limits::MENDED_AT_ONCE_MAX {
            port.mend(&bucket, &ObjectName::new(format!("o{n}")).unwrap());
        }
        assert!(port.state.repairs.begin(7, &port.state.replicas.out_of_sync).is_some(), "no place is left");
        assert!(!port.state.are_even(), "nobody was told that copies may be uneven");
    }
}
