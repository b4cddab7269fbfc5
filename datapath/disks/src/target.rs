//! Gives [`weir_replicas`] this node's disks, its clock and its connections to other targets.

use std::rc::Rc;
use std::time::{Duration, Instant};

use weir_cluster::{ClusterView, NodeId, Replicas};
use weir_replicas::{
    Answer, Arrival, Changing, Message, NameGuard, Named, ReplicaState, Site, Target, Undelivered,
};
use weir_store::{Change, CommitId, Outcome, StoreError};
use weir_types::{Bucket, Error, ObjectName};

use crate::Rare;
use crate::background::{To, Walker};
use crate::committer::{CommitError, now_ns};
use crate::faults::Wait;
use crate::handles::Volumes;
use crate::mirror::delayed::QueueSlot;
use crate::mirror::{self, site};
use crate::relocate::{End, What};
use crate::set::DiskSet;
use crate::state::DiskState;
use crate::uring::{RingDisk, RingFile};

/// This target, as one thread has its disks open.
#[derive(Clone, Copy)]
pub struct ThisTarget<'t> {
    /// The thread's disks.
    pub volumes: &'t Volumes,
    /// The state that all threads share.
    pub state: &'t DiskState,
}

impl<'t> ThisTarget<'t> {
    /// Carries out a change on all copies and replicas of an object, under the disk set of its work file.
    #[inline(never)]
    pub(crate) fn change(
        self,
        named: Named<'t>,
        set: &'t DiskSet,
        change: Change<RingFile>,
        arrival: Option<&'t Arrival>,
    ) -> Rare<'t, Result<Outcome<RingFile>, CommitError>> {
        Box::pin(async move {
            let (views, Named { bucket, name, digest }) = (self.state.views(), named);
            let copies = views.copies(bucket);
            if matches!(change, Change::Delete { .. } | Change::Release { .. })
                && arrival.is_none()
                && let Some(away) = set.away_of_copies(digest, copies)
                && !views.ignores_away(bucket, digest)
            {
                // A disk that is out of service may have a copy, and bring the object back when it returns.
                let disk = away.path.display().to_string();
                return Err(StoreError::Away { name: name.clone(), disk }.into());
            }
            if self.disk_set() != set.version || set.are_about_to_move(digest, copies) {
                return Ok(Outcome::Misplaced(Box::new(change)));
            }
            if matches!(change, Change::Delete { .. } | Change::Release { .. })
                && let Some(disk) = set.stalled()
            {
                // A removal goes to every disk.
                return Err(disk.watch.error().into());
            }
            let site = site(self.volumes, set, digest, copies)?;
            weir_replicas::change(&self, named, &site, change, arrival).await
        })
    }

    /// See [`weir_replicas::confirm`].
    #[inline(never)]
    pub fn confirm(
        self,
        view: &'t ClusterView,
        named: Named<'t>,
        found: Result<CommitId, &'t StoreError>,
    ) -> Rare<'t, Result<bool, CommitError>> {
        Box::pin(async move { weir_replicas::confirm(&self, view, named, found).await })
    }

    /// See [`weir_replicas::restore`].
    #[inline(never)]
    pub fn restore(self, named: Named<'t>, bad: CommitId) -> Rare<'t, Result<(), CommitError>> {
        Box::pin(async move { weir_replicas::restore(&self, named, bad).await })
    }

    /// See [`weir_replicas::sync`].
    #[inline(never)]
    pub(crate) fn sync(self, named: Named<'t>, at: Option<&'t NodeId>) -> Rare<'t, Result<u64, CommitError>> {
        Box::pin(async move { weir_replicas::sync(&self, named, at).await })
    }
}

impl Target for ThisTarget<'_> {
    type Disk = RingDisk;
    type Error = CommitError;
    type Holder = End;
    type Slot = QueueSlot;

    fn state(&self) -> &ReplicaState {
        &self.state.replicas
    }

    fn now(&self) -> Instant {
        self.volumes.handle().now()
    }

    fn now_ns(&self) -> u64 {
        now_ns()
    }

    async fn sleep(&self, time: Duration) {
        self.volumes.handle().sleep(time).await;
    }

    async fn send(&self, message: Message<RingFile>) -> Result<Answer<RingFile>, Undelivered> {
        let busy = |why: &str| Undelivered::Failed(Error::busy(why));
        let port = self.state.port.get().ok_or_else(|| busy("this node is starting"))?;
        port.send(message).await.map_err(|_| busy("too many messages to other targets are in flight"))?
    }

    async fn site(&self, named: Named<'_>) -> Result<Site<End>, CommitError> {
        let (set, _) = self.state.settle(self.volumes, named.bucket, named.name, What::Object).await?;
        set.placed(named.digest).ok_or(StoreError::Unavailable("no disk is in service"))?;
        Ok(site(self.volumes, &set, named.digest, self.state.views().copies(named.bucket))?)
    }

    async fn lock(&self, named: Named<'_>) -> Result<NameGuard<'_>, StoreError> {
        let guard = self.state.lock(named.digest).await?;
        let set = self.volumes.disks().load();
        if set.stalled().is_some() {
            let copies = self.state.views().copies(named.bucket);
            set.holders(named.digest, copies).try_for_each(|disk| disk.watch.admit(Wait::Write))?;
        }
        Ok(guard)
    }

    fn disk_set(&self) -> u64 {
        self.volumes.disks().load().version
    }

    fn reserve(&self, most: usize) -> Option<QueueSlot> {
        self.state.delayed.room(most)
    }

    fn copy_later(&self, named: Named<'_>, slot: QueueSlot, changing: Changing) {
        let object = (named.bucket.clone(), named.name.clone());
        let work = move |walker| make_copies(walker, object, slot, changing);
        if let Err(error) = self.state.crew.send(To::Name(named.digest), work) {
            tracing::debug!("a pass over all copies makes the missing ones: {error}");
        }
    }
}

/// Makes the other copies and the replicas of an object whose PUT was answered.
async fn make_copies(
    walker: Rc<Walker>,
    (bucket, name): (Bucket, ObjectName),
    _slot: QueueSlot,
    changing: Changing,
) {
    let Walker { volumes, state, delayed, .. } = &*walker;
    let _place = delayed.take(1).await;
    let copy = async || {
        mirror::mend(volumes, state, (&bucket, &name), false).await?;
        ThisTarget { volumes, state }.sync(Named::new(&bucket, &name), None).await
    };
    // While a sync is due, that sync makes the replicas.
    let is_settled =
        || state.views().load().is_some_and(|view| view.bmd.replicas().is_none_or(Replicas::is_settled));
    match walker.patiently(is_settled, copy).await {
        Ok(_) | Err(CommitError::Store(StoreError::BucketClosed { removing: false, .. })) => changing.whole(),
        Err(error) => tracing::warn!(%bucket, %name, "its mirror copies are not made yet: {error}"),
    }
}
