//! The resilver: moves every name to the disk that it belongs to. It walks one disk after the other and moves
//! several names at a time.
//!
//! It keeps no state, because it decides by what is on the disks. So it can stop at any point and start
//! again, also with another disk set. An object that cannot be moved stays on its disk, where readers still
//! find it. It is retried when the others are done.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use weir_cluster::hrw;
use weir_store::{StoreError, Volume, Watch};
use weir_types::{Bucket, ObjectName, limits};

use crate::backoff::{Backoff, Skipped};
use crate::committer::CommitError;
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::relocate::{Moved, What};
use crate::set::{DiskSet, Duty};
use crate::uring::RingDisk;

/// Names that are read from a directory at a time.
const NAMES_AT_ONCE: usize = 1000;
/// Pause before a retry of a name for which the disks were too busy.
pub const AGAIN: Duration = Duration::from_millis(50);
/// Attempts for one object in a pass. Each attempt but the first follows a pause.
pub const TRIES: u32 = 100;

/// How a pass over the disks ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pass {
    /// Every name is on the disk that it belongs to, under the disk set with this version.
    Settled(u64),
    /// The disk set changed during the pass: start again.
    Changed,
    /// The pass was told to stop, or some names could not be moved in any round.
    Ended,
}

/// Runs a pass over all disks in rounds. Each round retries the names that could not be moved in the one
/// before.
pub async fn pass(volumes: Rc<Volumes>, moves: NameLocks, watch: Arc<dyn Watch>) -> Pass {
    let mut rests = Backoff::default();
    loop {
        let set = volumes.disks().now();
        if set.settled {
            return Pass::Settled(set.version);
        }
        let left = Skipped::default();
        let round = Walk { volumes: &volumes, moves: &moves, watch: watch.as_ref(), set: &set, left: &left };
        for at in 0..set.disks.len() {
            round.disk(at).await;
            if volumes.disks().load().version != set.version {
                return Pass::Changed;
            }
        }
        left.tell(watch.as_ref());
        if watch.is_over() {
            return Pass::Ended;
        }
        if left.is_nothing() {
            return Pass::Settled(set.version);
        }
        if !(left.may_go_well() && rests.rest(volumes.handle(), || round.goes_on()).await) {
            left.fail(watch.as_ref());
            return Pass::Ended;
        }
    }
}

/// Calls `each` for the names of a bucket on a disk, up to `NAMES_AT_ONCE` per call, while `goes_on`.
pub async fn over(
    volume: &Volume<RingDisk>,
    bucket: &Bucket,
    goes_on: impl Fn() -> bool,
    mut each: impl AsyncFnMut(Vec<ObjectName>),
) -> Result<(), StoreError> {
    let mut names = volume.names(bucket).await?;
    while goes_on() {
        let some = names.next_some(NAMES_AT_ONCE).await?;
        if some.is_empty() {
            break;
        }
        each(some).await;
    }
    Ok(())
}

struct Walk<'w> {
    volumes: &'w Volumes,
    moves: &'w NameLocks,
    watch: &'w dyn Watch,
    set: &'w DiskSet,
    left: &'w Skipped,
}

impl Walk<'_> {
    /// Whether to continue: the pass is still wanted and the disk set is the same.
    fn goes_on(&self) -> bool {
        !self.watch.is_over() && self.volumes.disks().load().version == self.set.version
    }

    /// Moves the names on one disk that belong to another one.
    async fn disk(&self, at: usize) {
        let Some(disk) = self.set.disks.get(at) else { return };
        let opened =
            self.volumes.at(self.set, at).ok_or(StoreError::Unavailable("a disk could not be opened"));
        let (volume, buckets) = match opened {
            Ok(volume) => {
                let buckets = volume.buckets().await;
                (volume, buckets)
            }
            Err(error) => return self.left.note(disk.path.display(), &error.into()),
        };
        match buckets {
            Ok(buckets) => {
                for bucket in buckets {
                    if let Err(error) = self.bucket(&volume, at, &bucket).await {
                        self.left.note(format!("{bucket} on {}", disk.path.display()), &error.into());
                    }
                }
            }
            Err(error) => self.left.note(disk.path.display(), &error.into()),
        }
    }

    async fn bucket(&self, volume: &Volume<RingDisk>, at: usize, bucket: &Bucket) -> Result<(), StoreError> {
        let each = async |names: Vec<ObjectName>| {
            let copies = self.moves.copies(bucket);
            // An object with copies is visited even on its own disk: other disks may lack a copy.
            let names =
                names.into_iter().filter(|name| copies > 1 || self.belongs_elsewhere(at, bucket, name));
            // A move in progress is always finished. If it were dropped, its committers might still carry out
            // part of it, and the next move would not expect that.
            stream::iter(names)
                .for_each_concurrent(limits::RESILVER_OBJECTS_MAX, |name| async move {
                    self.one(at, bucket, &name, What::Object).await;
                })
                .await;
        };
        over(volume, bucket, || self.goes_on(), each).await?;
        for upload in volume.uploads(bucket).await? {
            if self.belongs_elsewhere(at, bucket, &upload.name) && self.goes_on() {
                self.one(at, bucket, &upload.name, What::Upload(&upload.id)).await;
            }
        }
        Ok(())
    }

    fn belongs_elsewhere(&self, at: usize, bucket: &Bucket, name: &ObjectName) -> bool {
        self.set.placed(hrw::object_digest(bucket, name.as_str())) != Some(at)
    }

    async fn one(&self, at: usize, bucket: &Bucket, name: &ObjectName, what: What<'_>) {
        let mut tries = 0;
        while self.goes_on() {
            match self.try_one(at, bucket, name, what).await {
                // Clients' requests have priority, so wait and retry. Also retry in a bucket that is being removed: the
                // removal may still be refused, and then its objects stay.
                Err(
                    CommitError::Overloaded
                    | CommitError::Store(StoreError::NoLease | StoreError::BucketClosed { removing: true, .. }),
                ) if tries < TRIES => {
                    tries += 1;
                    self.volumes.handle().sleep(AGAIN).await;
                }
                Err(error) => return self.left.note(format!("{bucket}/{name}"), &error),
                Ok(()) => return,
            }
        }
    }

    async fn try_one(
        &self,
        at: usize,
        bucket: &Bucket,
        name: &ObjectName,
        what: What<'_>,
    ) -> Result<(), CommitError> {
        let returning = self.set.disks.get(at).is_some_and(|disk| disk.duty == Duty::Returning);
        let done = match returning {
            true => self.moves.give_way(self.volumes, self.set, at, (bucket, name)).await,
            false => self.moves.settle(self.volumes, bucket, name, what).await.map(|(_, moved)| moved),
        };
        match done {
            Ok(Moved { objects, bytes }) => {
                self.watch.moved(objects, bytes);
                Ok(())
            }
            // The bucket is deleted, and its remaining objects are removed with it.
            Err(CommitError::Store(StoreError::BucketClosed { removing: false, .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
