//! A pass over all objects of a bucket, on all disks, that brings their copies in sync ([`crate::mirror`]).

use std::rc::Rc;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use weir_cluster::hrw;
use weir_store::{Repaired, StoreError, Watch};
use weir_types::{Bucket, ObjectName, limits};

use crate::backoff::{Backoff, Skipped};
use crate::committer::CommitError;
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::mirror;
use crate::resilver::{self, AGAIN, TRIES};
use crate::set::DiskSet;

/// Runs the pass in rounds. Each round retries the objects that failed in the one before. If the disk set
/// changes, the pass starts again. Returns whether all copies are in sync, except for objects that are
/// damaged on every disk.
pub async fn pass(
    volumes: Rc<Volumes>,
    moves: NameLocks,
    bucket: Bucket,
    thorough: bool,
    watch: Arc<dyn Watch>,
) -> bool {
    let mut rests = Backoff::default();
    loop {
        let set = volumes.disks().now();
        let left = Skipped::default();
        let walk = Walk {
            volumes: &volumes,
            moves: &moves,
            watch: watch.as_ref(),
            set: &set,
            bucket: &bucket,
            thorough,
            left: &left,
        };
        for (at, disk) in set.disks.iter().enumerate() {
            if let Err(error) = walk.disk(at).await {
                left.note(format!("{bucket} on {}", disk.path.display()), &error.into());
            }
        }
        if watch.is_over() {
            return false;
        }
        if volumes.disks().load().version != set.version {
            continue;
        }
        left.tell(watch.as_ref());
        if left.is_nothing() {
            return true;
        }
        // A thorough pass reads every byte, so repeating it for a few skipped names would cost too much.
        let again = left.may_go_well();
        if again && !thorough && rests.rest(volumes.handle(), || walk.goes_on()).await {
            continue;
        }
        left.fail(watch.as_ref());
        return !again;
    }
}

struct Walk<'w> {
    volumes: &'w Volumes,
    moves: &'w NameLocks,
    watch: &'w dyn Watch,
    set: &'w DiskSet,
    bucket: &'w Bucket,
    thorough: bool,
    left: &'w Skipped,
}

impl Walk<'_> {
    fn goes_on(&self) -> bool {
        !self.watch.is_over() && self.volumes.disks().load().version == self.set.version
    }

    async fn disk(&self, at: usize) -> Result<(), StoreError> {
        let volume =
            self.volumes.at(self.set, at).ok_or(StoreError::Unavailable("a disk could not be opened"))?;
        let each = async |names: Vec<ObjectName>| {
            stream::iter(names)
                .for_each_concurrent(limits::RESILVER_OBJECTS_MAX, |name| async move {
                    if self.is_first(at, &name).await {
                        self.one(&name).await;
                    }
                })
                .await;
        };
        resilver::over(&volume, self.bucket, || self.goes_on(), each).await
    }

    /// Whether the walk over disk `at` must handle the name. Normally only the disk that the name belongs to
    /// handles it. If the object is missing there, every disk that has the object handles it.
    async fn is_first(&self, at: usize, name: &ObjectName) -> bool {
        let placed = self.set.placed(hrw::object_digest(self.bucket, name.as_str()));
        let volume =
            placed.filter(|placed| *placed != at).and_then(|placed| self.volumes.at(self.set, placed));
        match volume {
            None => true,
            Some(volume) => volume.head(self.bucket, name).await.is_err(),
        }
    }

    async fn one(&self, name: &ObjectName) {
        let mut tries = 0;
        while self.goes_on() {
            match mirror::mend(self.volumes, self.moves, (self.bucket, name), self.thorough).await {
                Err(CommitError::Overloaded | CommitError::Store(StoreError::NoLease)) if tries < TRIES => {
                    tries += 1;
                    self.volumes.handle().sleep(AGAIN).await;
                }
                Err(CommitError::Store(StoreError::BucketClosed { removing: false, .. })) => return,
                Err(error) => return self.left.note(format!("{}/{name}", self.bucket), &error),
                Ok(Repaired { copied: 0, removed: 0, .. }) => return,
                Ok(done) => {
                    if done.damaged > 0 {
                        tracing::warn!(bucket = %self.bucket, %name, "{} damaged copies", done.damaged);
                    }
                    return self.watch.moved(done.copied + done.removed, done.bytes);
                }
            }
        }
    }
}
