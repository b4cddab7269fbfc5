//! One round of a pass over the names on all disks. Each disk's walker reads its own names, and all do so at once.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::{Either, join_all, select};
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt as _, TryStreamExt as _};
use weir_store::{StoreError, Volume, Watch};
use weir_types::{Bucket, ObjectName, limits};

use super::{Crew, To, Walker};
use crate::backoff::{Backoff, Skipped};
use crate::set::DiskSet;
use crate::uring::RingDisk;

/// The state that the walkers share in a round.
pub(crate) struct Walk {
    crew: Crew,
    pub(crate) set: Arc<DiskSet>,
    pub(crate) watch: Arc<dyn Watch>,
    pub(crate) left: Skipped,
}

/// One disk's part of a round.
pub(crate) struct Part {
    pub(crate) walk: Arc<Walk>,
    pub(crate) walker: Rc<Walker>,
    /// The disk's index in the set.
    pub(crate) at: usize,
    pub(crate) volume: Volume<RingDisk>,
}

impl Walk {
    /// Prepares a round under the current disk set.
    pub(crate) fn new(crew: &Crew, watch: Arc<dyn Watch>) -> Arc<Self> {
        Arc::new(Self { crew: crew.clone(), set: crew.disks().now(), watch, left: Skipped::default() })
    }

    /// Whether the disk set is still the same.
    pub(crate) fn is_current(&self) -> bool {
        self.crew.disks().load().version == self.set.version
    }

    /// Whether to continue: the pass is still wanted and the disk set is the same.
    pub(crate) fn goes_on(&self) -> bool {
        !self.watch.is_over() && self.is_current()
    }

    /// Runs `work` on the walker of each disk, and waits for all. A disk whose work fails counts as skipped.
    pub(crate) async fn on_all<F: Future<Output = Result<(), StoreError>> + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(Part) -> F + Clone + Send + 'static,
    ) {
        let mut parts = Vec::new();
        for (at, disk) in self.set.disks.iter().enumerate() {
            let (walk, work) = (self.clone(), work.clone());
            parts.push(self.crew.run(To::Disk(disk.id), move |walker| async move {
                let volume = walker.volumes.at(&walk.set, at);
                let volume = volume.ok_or(StoreError::Unavailable("a disk could not be opened"))?;
                work(Part { walk, walker, at, volume }).await
            }));
        }
        let ended = join_all(parts).await;
        for (disk, ended) in self.set.disks.iter().zip(ended) {
            if let Err(error) = ended.and_then(|done| Ok(done?)) {
                self.left.note(disk.path.display(), &error);
            }
        }
    }

    /// Pauses before the next round, while the walk goes on. Returns `false` at once if the pauses are used up.
    pub(crate) async fn rest(self: &Arc<Self>, rests: &mut Backoff) -> bool {
        let Some(pause) = rests.next_pause() else { return false };
        let walk = self.clone();
        // The caller's thread may have no reactor. If no walker is left, the disk set has changed.
        let rested = self.crew.run(To::Name(0), move |walker| async move {
            Backoff::rest(walker.volumes.handle(), pause, || walk.goes_on()).await;
        });
        drop(rested.await);
        true
    }
}

impl Part {
    /// Calls `each` for the names of a bucket on the disk, while the walk goes on. Several calls run at a time, and
    /// fewer while clients are slowed down.
    ///
    /// A call in progress is always finished. If it were dropped, its committers might still carry out part of it, and
    /// the next call for the name would not expect that.
    pub(crate) async fn names<F: Future<Output = ()>>(
        &self,
        bucket: &Bucket,
        each: impl Fn(ObjectName) -> F,
    ) -> Result<(), StoreError> {
        let mut names = pin!(stream::try_unfold(self.volume.names(bucket).await?, |mut names| async move {
            Ok::<_, StoreError>(names.next().await?.map(|name| (name, names)))
        }));
        let mut running = FuturesUnordered::new();
        let mut ended = Ok(());
        while self.walk.goes_on() {
            let name = if running.is_empty() {
                names.try_next().await
            } else if running.len() >= self.walk.watch.width(limits::JOB_OBJECTS_OF_DISK) {
                running.next().await;
                continue;
            } else {
                match select(names.try_next(), running.next()).await {
                    Either::Left((name, _)) => name,
                    Either::Right(_) => continue,
                }
            };
            match name {
                Ok(Some(name)) => running.push(each(name)),
                last => {
                    ended = last.map(drop);
                    break;
                }
            }
        }
        running.collect::<()>().await;
        ended
    }
}
