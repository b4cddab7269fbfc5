//! A pass over all objects of a bucket, on all disks, that brings their copies in sync ([`crate::mirror`]).

use std::sync::Arc;

use weir_cluster::hrw;
use weir_store::{Repaired, StoreError, Watch};
use weir_types::{Bucket, ObjectName};

use crate::background::{Crew, Part, Walk, Walker};
use crate::backoff::Backoff;
use crate::committer::CommitError;
use crate::mirror;

/// Runs the pass in rounds. Each round retries the objects that failed in the one before. If the disk set
/// changes, the pass starts again. Returns whether all copies are in sync, except for objects that are
/// damaged on every disk.
pub(crate) async fn pass(crew: &Crew, bucket: &Bucket, thorough: bool, watch: Arc<dyn Watch>) -> bool {
    let mut rests = Backoff::default();
    loop {
        let (walk, bucket) = (Walk::new(crew, watch.clone()), bucket.clone());
        walk.on_all(move |part| Repair { part, bucket, thorough }.disk()).await;
        if watch.is_over() {
            return false;
        }
        if !walk.is_current() {
            continue;
        }
        walk.left.tell(watch.as_ref());
        if walk.left.is_nothing() {
            return true;
        }
        // A thorough pass reads every byte, so repeating it for a few skipped names would cost too much.
        let again = walk.left.may_go_well();
        if again && !thorough && walk.rest(&mut rests).await {
            continue;
        }
        walk.left.fail(watch.as_ref());
        return !again;
    }
}

struct Repair {
    part: Part,
    bucket: Bucket,
    thorough: bool,
}

impl Repair {
    async fn disk(self) -> Result<(), StoreError> {
        let this = &self;
        let each = |name: ObjectName| async move {
            if this.is_first(&name).await {
                this.one(&name).await;
            }
        };
        self.part.names(&self.bucket, each).await
    }

    /// Whether this disk's walker must handle the name. Normally only the disk that the name belongs to
    /// handles it. If the object is missing there, every disk that has the object handles it.
    async fn is_first(&self, name: &ObjectName) -> bool {
        let Part { walk, walker, at, .. } = &self.part;
        let placed = walk.set.placed(hrw::object_digest(&self.bucket, name.as_str()));
        match placed.filter(|placed| placed != at).and_then(|placed| walker.volumes.at(&walk.set, placed)) {
            None => true,
            Some(volume) => volume.head(&self.bucket, name).await.is_err(),
        }
    }

    async fn one(&self, name: &ObjectName) {
        let (walk, walker @ Walker { volumes, state, .. }) = (&self.part.walk, &*self.part.walker);
        if !walk.goes_on() {
            return;
        }
        let mend = async || mirror::mend(volumes, state, (&self.bucket, name), self.thorough).await;
        match walker.patiently(|| walk.goes_on(), mend).await {
            Err(CommitError::Store(StoreError::BucketClosed { removing: false, .. })) => {}
            Err(error) => walk.left.note(format!("{}/{name}", self.bucket), &error),
            Ok(Repaired { copied: 0, removed: 0, .. }) => {}
            Ok(done) => {
                if done.damaged > 0 {
                    tracing::warn!(bucket = %self.bucket, %name, "{} damaged copies", done.damaged);
                }
                walk.watch.moved(done.copied + done.removed, done.bytes);
            }
        }
    }
}
