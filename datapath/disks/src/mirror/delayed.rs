//! Delayed copies: copies and replicas that are made after the PUT was answered.
//!
//! An object whose first copy is durable waits in a bounded queue until its disk's walker copies it. A PUT
//! reserves its place in the queue before it is committed. If the queue is full, the PUT makes all copies before it is
//! answered. If the node stops or a disk fails first, a pass over all copies makes the missing ones
//! ([`crate::mirror::dirty`]).

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use weir_cluster::hrw;
use weir_store::StoreError;
use weir_types::{Bucket, ObjectName, limits};

use crate::background::{Crew, To, Walker};
use crate::committer::CommitError;
use crate::mirror::dirty::Changing;
use crate::resilver::{AGAIN, TRIES};
use crate::{mirror, replicas};

/// The sending end of the queue. Clones share it.
#[derive(Clone)]
pub struct DelayedCopies {
    crew: Crew,
    /// Number of reserved places: objects that wait, objects that are being copied, and PUTs that may need a
    /// place.
    taken: Arc<AtomicUsize>,
}

/// A reserved place in the queue.
pub struct QueueSlot(Arc<AtomicUsize>);

impl Drop for QueueSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

/// An object whose first copy is durable.
struct Waiting {
    bucket: Bucket,
    name: ObjectName,
    changing: Changing,
    _room: QueueSlot,
}

impl DelayedCopies {
    pub(crate) fn new(crew: Crew) -> Self {
        Self { crew, taken: Arc::default() }
    }

    /// Reserves a place if fewer than `most` are taken.
    pub fn room(&self, most: usize) -> Option<QueueSlot> {
        let most = most.min(limits::COPIES_AFTER_MAX);
        let one_more = |taken: usize| (taken < most).then_some(taken + 1);
        let taken = self.taken.fetch_update(Ordering::AcqRel, Ordering::Acquire, one_more);
        taken.is_ok().then(|| QueueSlot(self.taken.clone()))
    }

    /// Whether no object waits or is being copied.
    pub fn is_empty(&self) -> bool {
        self.taken.load(Ordering::Acquire) == 0
    }

    /// Queues an object: its disk's walker makes its other copies.
    pub fn follow(&self, (bucket, name): (Bucket, ObjectName), room: QueueSlot, changing: Changing) {
        let to = To::Name(hrw::object_digest(&bucket, name.as_str()));
        let waiting = Waiting { bucket, name, changing, _room: room };
        if let Err(error) = self.crew.send(to, move |walker| copy(waiting, walker)) {
            tracing::debug!("a pass over all copies makes the missing ones: {error}");
        }
    }
}

async fn copy(object: Waiting, walker: Rc<Walker>) {
    let Waiting { bucket, name, changing, _room } = object;
    let Walker { volumes, moves, delayed, .. } = &*walker;
    let _place = delayed.take(1).await;
    let mut tries = 0;
    loop {
        let copied = async {
            mirror::mend(volumes, moves, (&bucket, &name), false).await?;
            replicas::sync(volumes, moves, (&bucket, &name), None).await
        };
        match copied.await {
            Err(CommitError::Overloaded | CommitError::Store(StoreError::NoLease)) if tries < TRIES => {
                tries += 1;
                volumes.handle().sleep(AGAIN).await;
            }
            Ok(_) | Err(CommitError::Store(StoreError::BucketClosed { removing: false, .. })) => {
                return changing.whole();
            }
            Err(error) => {
                return tracing::warn!(%bucket, %name, "its copies are not made yet: {error}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_bounded_and_given_back() {
        let later = DelayedCopies::new(Crew::default());
        let first = later.room(2).unwrap();
        let second = later.room(2).unwrap();
        assert!(later.room(2).is_none() && later.room(0).is_none() && !later.is_empty());
        drop(first);
        let third = later.room(2).unwrap();
        drop((second, third));
        assert!(later.is_empty());
        let all: Vec<QueueSlot> = std::iter::from_fn(|| later.room(usize::MAX)).collect();
        assert_eq!(all.len(), limits::COPIES_AFTER_MAX);
    }
}
