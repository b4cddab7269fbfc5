//! Reads samples ahead of their consumer, in order and within a memory budget.
//!
//! The budget is divided into windows, each with one batch for each owner. Windows ignore the borders of steps, so a
//! larger budget keeps batches large in a large cluster.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::{thread, vec};

use super::sample::rooms_for;
use super::{Allocate, Failure, Index, Loaded, Sample};
use crate::wire::TICK;
use crate::{Client, Error};

/// The consumer empties one window while the others load.
const WINDOWS: u64 = 3;
/// The samples of the first window. Each further one may have twice as many, so the first batch waits only for a few.
const FIRST_SAMPLES: usize = 32;
/// The memory that describes a part, in bytes. It bounds a window of tiny samples.
const PART_OVERHEAD_BYTES: u64 = 1024;

type Window = Result<Vec<Result<Loaded, Failure>>, Failure>;

/// A stream of samples. Dropping it cancels its requests.
pub struct Prefetch {
    client: Client,
    is_dropped: Arc<AtomicBool>,
    budget: u64,
    /// The most samples of the next window.
    samples_max: usize,
    allocate: Allocate,
    /// The numbers of the samples that no window has yet, in runs of one dataset.
    unread: VecDeque<(Arc<Index>, vec::IntoIter<u64>)>,
    /// The sample before those, which did not fit into the last window.
    peeked: Option<Sample>,
    /// Each with its share of the budget.
    loading: VecDeque<(u64, Receiver<Window>)>,
    ready: vec::IntoIter<Result<Loaded, Failure>>,
}

impl Prefetch {
    /// An empty stream that holds at most `budget` bytes, or one sample if that is more. Only the consumer's
    /// thread calls `allocate`.
    pub fn new(client: &Client, budget: u64, allocate: Allocate) -> Self {
        let is_dropped = Arc::new(AtomicBool::new(false));
        let flag = is_dropped.clone();
        let (client, (unread, peeked, loading, ready)) =
            (client.cancelled_by(move |_| flag.load(Relaxed)), Default::default());
        Self {
            client,
            is_dropped,
            budget,
            samples_max: FIRST_SAMPLES,
            allocate,
            unread,
            peeked,
            loading,
            ready,
        }
    }

    /// Appends the samples with these numbers.
    pub fn extend(&mut self, index: Arc<Index>, numbers: Vec<u64>) {
        self.unread.push_back((index, numbers.into_iter()));
    }

    /// The next `count` samples, or fewer at the end. The hook of `waiter` can end the wait. An error loses the position.
    pub fn take(&mut self, count: usize, waiter: &Client) -> Result<Vec<Loaded>, Failure> {
        let mut taken = Vec::new();
        while taken.len() < count {
            if let Some(sample) = self.ready.next() {
                taken.push(sample?);
                continue;
            }
            self.start_windows()?;
            let Some((_, window)) = self.loading.pop_front() else { break };
            self.ready = wait(&window, waiter)?.into_iter();
        }
        if self.ready.len() == 0 {
            self.start_windows()?;
        }
        Ok(taken)
    }

    fn peek(&mut self) -> Result<Option<&Sample>, Failure> {
        while self.peeked.is_none()
            && let Some((index, numbers)) = self.unread.front_mut()
        {
            match numbers.next() {
                Some(number) => self.peeked = Some(index.sample(number).map_err(Failure::of_index)?),
                None => drop(self.unread.pop_front()),
            }
        }
        Ok(self.peeked.as_ref())
    }

    /// Fills the budget. No sample is ready, so only the loading windows count.
    fn start_windows(&mut self) -> Result<(), Failure> {
        while let Some(first) = self.peek()?.map(cost) {
            let limit = first.max(self.budget / WINDOWS);
            let held: u64 = self.loading.iter().map(|(bytes, _)| bytes).sum();
            if !self.loading.is_empty() && held + limit > self.budget {
                break;
            }
            let (mut samples, mut bytes) = (Vec::new(), 0);
            while samples.len() < self.samples_max
                && let Some(next) = self.peek()?.map(cost).filter(|next| bytes + next <= limit)
            {
                bytes += next;
                samples.extend(self.peeked.take());
            }
            let (client, (sender, window)) = (self.client.clone(), mpsc::sync_channel(1));
            let rooms = rooms_for(&samples, self.allocate);
            let load = move || drop(sender.send(client.load_samples(samples, rooms)));
            let started = thread::Builder::new().name("weir-prefetch".into()).spawn(load);
            started.map_err(|error| Failure::of("prefetch thread")(Error::Source(error.into())))?;
            self.loading.push_back((limit, window));
            self.samples_max = self.samples_max.saturating_mul(2);
        }
        Ok(())
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.is_dropped.store(true, Relaxed);
    }
}

fn cost(sample: &Sample) -> u64 {
    sample.parts.iter().map(|part| part.size + PART_OVERHEAD_BYTES).sum()
}

fn wait(window: &Receiver<Window>, waiter: &Client) -> Window {
    loop {
        match window.recv_timeout(TICK) {
            Err(RecvTimeoutError::Timeout) => waiter.check_cancelled().map_err(Failure::of("prefetch"))?,
            window => return window.expect("a prefetch thread has panicked"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{IndexWriter, Location, Part};
    use super::*;

    #[test]
    fn the_budget_bounds_the_samples_that_are_read_ahead() {
        let file = tempfile::tempfile().unwrap();
        let mut writer = IndexWriter::new(&file);
        let parts = vec![Part {
            extension: "data".into(),
            location: Location::Object,
            size: 10_000 - PART_OVERHEAD_BYTES,
        }];
        writer
            .push(&Sample { uri: "ais://data/key".into(), version: 0, stem: String::new(), parts })
            .unwrap();
        writer.finish().unwrap();
        let (index, (client, _)) = (Arc::new(Index::open(file).unwrap()), crate::mock::node(Vec::new()));
        for (budget, windows, samples) in [(0, 1, 1), (25_000, 2, 2), (310_000, 3, 30), (1 << 30, 3, 100)] {
            let mut prefetch = Prefetch::new(&client, budget, |_| Vec::new());
            (0..50).for_each(|_| prefetch.extend(index.clone(), vec![0; 2]));
            prefetch.take(0, &client).unwrap();
            let unread = prefetch.unread.iter().map(|(_, numbers)| numbers.len()).sum::<usize>();
            let started = 100 - unread - prefetch.peeked.iter().count();
            assert_eq!((prefetch.loading.len(), started), (windows, samples));
        }
    }
}
