//! The connections and the memory that a node has for all its origins.
//!
//! A request that somebody needs waits for its turn. Requests that only add speed take spare capacity, and never wait. A read never
//! waits for memory either: without it, it moves small pieces.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_types::limits::Sizes;

use crate::OriginError;

/// Memory is counted in units of this many bytes, because one permit covers at most `u32::MAX` units.
const UNIT_BYTES: usize = 1 << 10;

/// For whom a request works.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rank {
    Client,
    Job,
}

#[derive(Debug)]
pub(crate) struct Budget {
    requests: Arc<Semaphore>,
    requests_max: usize,
    memory: Arc<Semaphore>,
    units_max: usize,
    /// Objects that are read with several requests, by [`Rank`].
    sharers: [Arc<AtomicUsize>; 2],
}

/// A share of the node's memory for bodies. Dropping it gives the memory back.
#[derive(Debug)]
pub struct Memory(#[expect(dead_code, reason = "held for its drop")] pub(crate) OwnedSemaphorePermit);

/// An object that has a share of the memory for ranges.
pub(crate) struct Sharer {
    sharers: Arc<AtomicUsize>,
    bytes_of_all: usize,
}

impl Budget {
    pub(crate) fn new(sizes: Sizes) -> Self {
        let (requests_max, units_max) = (sizes.origin_requests.max(1), sizes.origin_bytes / UNIT_BYTES);
        Self {
            requests: Arc::new(Semaphore::new(requests_max)),
            requests_max,
            memory: Arc::new(Semaphore::new(units_max)),
            units_max,
            sharers: Default::default(),
        }
    }

    /// Waits for the right to send a request.
    pub(crate) async fn request(&self) -> Result<OwnedSemaphorePermit, OriginError> {
        self.requests.clone().acquire_owned().await.map_err(|_| OriginError::Stopped)
    }

    /// Waits for memory. The caller takes its request first, so that no two callers wait for each other.
    pub(crate) async fn memory(&self, bytes: usize) -> Result<OwnedSemaphorePermit, OriginError> {
        let units = bytes.div_ceil(UNIT_BYTES).min(self.units_max) as u32;
        self.memory.clone().acquire_many_owned(units).await.map_err(|_| OriginError::Stopped)
    }

    /// The right to send a request, if enough are left for clients.
    pub(crate) fn spare_request(&self) -> Option<OwnedSemaphorePermit> {
        self.has_spare_request().then(|| self.requests.clone().try_acquire_owned().ok())?
    }

    /// Memory, if enough is left for more urgent uses.
    pub(crate) fn spare_memory(&self, bytes: usize, rank: Rank) -> Option<OwnedSemaphorePermit> {
        let units = bytes.div_ceil(UNIT_BYTES);
        let take = || self.memory.clone().try_acquire_many_owned(units as u32).ok();
        // Another thread may have taken the same spare memory meanwhile.
        self.has_spare_memory(units, rank).then(take)?.filter(|_| self.has_spare_memory(0, rank))
    }

    /// Memory for a download's buffer, if any is free.
    pub(crate) fn free_memory(&self, bytes: usize) -> Option<Memory> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).ok()?;
        self.memory.clone().try_acquire_many_owned(units).ok().map(Memory)
    }

    /// Memory for one receive. The last eighth stays free for small objects, which would otherwise need files.
    pub(crate) fn memory_for_chunk(&self, bytes: usize) -> Option<Memory> {
        (self.memory.available_permits() > self.units_max / 8).then(|| self.free_memory(bytes))?
    }

    pub(super) fn has_spare(&self, rank: Rank) -> bool {
        self.has_spare_request() && self.has_spare_memory(1, rank)
    }

    pub(crate) fn has_spare_request(&self) -> bool {
        self.requests_in_use() < self.spare_requests_max()
    }

    fn has_spare_memory(&self, units: usize, rank: Rank) -> bool {
        self.units_max - self.memory.available_permits() + units <= self.spare_units_max(rank)
    }

    pub(super) fn spare_requests_max(&self) -> usize {
        self.requests_max / 4 * 3
    }

    fn spare_units_max(&self, rank: Rank) -> usize {
        match rank {
            Rank::Client => self.units_max / 4 * 3,
            Rank::Job => self.units_max / 2,
        }
    }

    pub(crate) fn requests_in_use(&self) -> usize {
        self.requests_max - self.requests.available_permits()
    }

    /// Counts an object among those that divide the spare memory.
    pub(crate) fn share(&self, rank: Rank) -> Sharer {
        let sharers = self.sharers[rank as usize].clone();
        sharers.fetch_add(1, Ordering::Relaxed);
        Sharer { sharers, bytes_of_all: self.spare_units_max(rank) * UNIT_BYTES }
    }
}

impl Sharer {
    /// The share in bytes. It changes as other objects come and go.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes_of_all / self.sharers.load(Ordering::Relaxed).max(1)
    }
}

impl Drop for Sharer {
    fn drop(&mut self) {
        self.sharers.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn jobs_leave_memory_for_the_ranges_of_clients_and_those_for_first_requests() {
        let budget = Budget::new(Sizes { origin_bytes: 16 << 20, ..Sizes::default() });
        let all = |rank| std::iter::from_fn(|| budget.spare_memory(1 << 20, rank)).collect::<Vec<_>>();
        let (of_jobs, of_clients) = (all(Rank::Job), all(Rank::Client));
        let chunks = Vec::from_iter(std::iter::from_fn(|| budget.memory_for_chunk(1 << 20)));
        let objects = Vec::from_iter(std::iter::from_fn(|| budget.free_memory(1 << 20)));
        assert_eq!([of_jobs.len(), of_clients.len(), chunks.len(), objects.len()], [8, 4, 2, 2]);
        assert!(budget.memory(1).now_or_never().is_none());
    }
}
