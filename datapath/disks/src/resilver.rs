//! The resilver: moves every name to the disk that it belongs to. All disks are walked at once, and the walker of the
//! disk that has an object moves it.
//!
//! It keeps no state, because it decides by what is on the disks. So it can stop at any point and start
//! again, also with another disk set. An object that cannot be moved stays on its disk, where readers still
//! find it. It is retried when the others are done.

use std::sync::Arc;

use weir_cluster::hrw;
use weir_store::{StoreError, Watch};
use weir_types::{Bucket, ObjectName};

use crate::background::{Crew, Part, Walk, Walker};
use crate::backoff::Backoff;
use crate::committer::CommitError;
use crate::relocate::{Moved, What};
use crate::set::Duty;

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
pub(crate) async fn pass(crew: &Crew, watch: Arc<dyn Watch>) -> Pass {
    let mut rests = Backoff::default();
    loop {
        let walk = Walk::new(crew, watch.clone());
        if walk.set.settled {
            return Pass::Settled(walk.set.version);
        }
        walk.on_all(|part| Resilver(part).disk()).await;
        if !walk.is_current() {
            return Pass::Changed;
        }
        walk.left.tell(watch.as_ref());
        if watch.is_over() {
            return Pass::Ended;
        }
        if walk.left.is_nothing() {
            return Pass::Settled(walk.set.version);
        }
        if !(walk.left.may_go_well() && walk.rest(&mut rests).await) {
            walk.left.fail(watch.as_ref());
            return Pass::Ended;
        }
    }
}

struct Resilver(Part);

impl Resilver {
    /// Moves the names on the disk that belong to another one.
    async fn disk(self) -> Result<(), StoreError> {
        let Part { walk, at, volume, .. } = &self.0;
        for bucket in volume.buckets().await? {
            if let Err(error) = self.bucket(&bucket).await {
                walk.left.note(format!("{bucket} on {}", walk.set.disks[*at].path.display()), &error.into());
            }
        }
        Ok(())
    }

    async fn bucket(&self, bucket: &Bucket) -> Result<(), StoreError> {
        let each = |name: ObjectName| async move {
            // An object with copies is visited even on its own disk: other disks may lack a copy.
            if self.belongs_elsewhere(bucket, &name) || self.0.walker.state.views().copies(bucket) > 1 {
                self.one(bucket, &name, What::Object).await;
            }
        };
        self.0.names(bucket, each).await?;
        for upload in self.0.volume.uploads(bucket).await? {
            if self.belongs_elsewhere(bucket, &upload.name) {
                self.one(bucket, &upload.name, What::Upload(&upload.id)).await;
            }
        }
        Ok(())
    }

    fn belongs_elsewhere(&self, bucket: &Bucket, name: &ObjectName) -> bool {
        self.0.walk.set.placed(hrw::object_digest(bucket, name.as_str())) != Some(self.0.at)
    }

    async fn one(&self, bucket: &Bucket, name: &ObjectName, what: What<'_>) {
        let Part { walk, walker, .. } = &self.0;
        if walk.goes_on()
            && let Err(error) =
                walker.patiently(|| walk.goes_on(), async || self.try_one(bucket, name, what).await).await
        {
            walk.left.note(format!("{bucket}/{name}"), &error);
        }
    }

    async fn try_one(&self, bucket: &Bucket, name: &ObjectName, what: What<'_>) -> Result<(), CommitError> {
        let (Part { walk, at, .. }, Walker { volumes, state, .. }) = (&self.0, &*self.0.walker);
        let returning = walk.set.disks.get(*at).is_some_and(|disk| disk.duty == Duty::Returning);
        let done = match returning {
            true => state.give_way(volumes, &walk.set, *at, (bucket, name)).await,
            false => state.settle(volumes, bucket, name, what).await.map(|(_, moved)| moved),
        };
        match done {
            Ok(Moved { objects, bytes }) => {
                walk.watch.moved(objects, bytes);
                Ok(())
            }
            // The bucket is deleted, and its remaining objects are removed with it.
            Err(CommitError::Store(StoreError::BucketClosed { removing: false, .. })) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
