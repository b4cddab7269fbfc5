//! Delayed copies: copies and replicas that are made after the PUT was answered.
//!
//! An object whose first copy is durable waits in a bounded queue until its disk's walker copies it. A PUT
//! reserves its place in the queue before it is committed. If the queue is full, the PUT makes all copies before it is
//! answered. If the node stops or a disk fails first, a pass over all copies makes the missing ones
//! ([`weir_replicas::OutOfSync`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use weir_types::limits;

/// The places of the queue. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct DelayedCopies {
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

impl DelayedCopies {
    /// Reserves a place if fewer than `most` are taken.
    pub(crate) fn room(&self, most: usize) -> Option<QueueSlot> {
        let most = most.min(limits::COPIES_AFTER_MAX);
        let one_more = |taken: usize| (taken < most).then_some(taken + 1);
        let taken = self.taken.fetch_update(Ordering::AcqRel, Ordering::Acquire, one_more);
        taken.is_ok().then(|| QueueSlot(self.taken.clone()))
    }

    /// Whether no object waits or is being copied.
    pub(crate) fn is_empty(&self) -> bool {
        self.taken.load(Ordering::Acquire) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_bounded_and_given_back() {
        let later = DelayedCopies::default();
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
