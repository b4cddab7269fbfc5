//! The figures that a mount reports to its cluster.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use weir_ais::mount::COUNTS;

/// A figure, in the order of [`COUNTS`].
#[derive(Clone, Copy)]
pub(crate) enum Count {
    PassedOpens,
    CachedOpens,
    FetchedOpens,
    PassedBytes,
    ReadBytes,
    WrittenBytes,
    Errors,
    HiddenNames,
    Restarts,
}

const _: () = assert!(Count::Restarts as usize + 1 == COUNTS.len());

/// The growth of each figure since the last report.
#[derive(Default)]
pub(crate) struct Counts([AtomicU64; COUNTS.len()]);

impl Counts {
    pub(crate) fn add(&self, count: Count, more: u64) {
        self.0[count as usize].fetch_add(more, Relaxed);
    }

    /// Reports the figures that have grown. They count as reported if `send` succeeds.
    pub(crate) fn report<T, E>(
        &self,
        send: impl FnOnce(&[(&'static str, u64)]) -> Result<T, E>,
    ) -> Result<T, E> {
        let now = self.0.each_ref().map(|count| count.load(Relaxed));
        let grown =
            COUNTS.iter().zip(now).map(|((name, _), count)| (*name, count)).filter(|(_, count)| *count > 0);
        let answer = send(&Vec::from_iter(grown))?;
        for (count, sent) in self.0.iter().zip(now) {
            count.fetch_sub(sent, Relaxed);
        }
        Ok(answer)
    }
}
