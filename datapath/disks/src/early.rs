//! The downloads whose clients have their bytes before the commit. A client that asks next whether the object is cached must hear
//! that it is, so lookups and listings wait for these commits.

use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use weir_store::Change;
use weir_types::{Bucket, limits};

use crate::CommitPort;

/// Counters for the names. With 100 commits in progress, one lookup in 160 waits for another name's.
const SLOTS: usize = 16 << 10;
/// Beyond this many such commits, a slow disk slows the readers down. They would otherwise fill its queue, which writers need too.
const COMMITS_MAX: usize = limits::COMMIT_QUEUE_MAX / 16;

pub(crate) struct EarlyAnswers {
    all: AtomicUsize,
    by_digest: Box<[AtomicU16]>,
}

/// Counts one such commit until it is dropped.
pub struct EarlyAnswer<'e>(&'e EarlyAnswers, u64);

impl Default for EarlyAnswers {
    fn default() -> Self {
        Self { all: AtomicUsize::new(0), by_digest: (0..SLOTS).map(|_| AtomicU16::new(0)).collect() }
    }
}

impl EarlyAnswers {
    fn slot(&self, digest: u64) -> &AtomicU16 {
        &self.by_digest[digest as usize % SLOTS]
    }
}

impl Drop for EarlyAnswer<'_> {
    fn drop(&mut self) {
        self.0.slot(self.1).fetch_sub(1, Ordering::Release);
        self.0.all.fetch_sub(1, Ordering::Release);
    }
}

impl CommitPort {
    /// Call this before the readers of a name get its last byte, and submit the commit without a wait in between. `None` if they
    /// must wait for the commit.
    pub fn answer_early(&self, digest: u64) -> Option<EarlyAnswer<'_>> {
        let early = self.early();
        let before = early.all.fetch_add(1, Ordering::Relaxed);
        early.slot(digest).fetch_add(1, Ordering::Relaxed);
        Some(EarlyAnswer(early, digest)).filter(|_| before < limits::fitted(COMMITS_MAX))
    }

    /// Whether a client may have the bytes of this name, or of any, before their commit.
    #[inline]
    pub fn has_answered_early(&self, digest: Option<u64>) -> bool {
        let early = self.early();
        early.all.load(Ordering::Acquire) > 0
            && digest.is_none_or(|digest| early.slot(digest).load(Ordering::Acquire) > 0)
    }

    /// Waits for the commits of such downloads. The caller's own use of the disk meets any error again.
    pub async fn wait_for_early_answers(&self, bucket: &Bucket) {
        if (bucket.is_remote() || bucket.holds_blocks()) && self.has_answered_early(None) {
            drop(self.change(Change::Barrier { bucket: bucket.clone() }).await);
        }
    }
}
