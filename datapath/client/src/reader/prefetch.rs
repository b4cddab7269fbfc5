//! Reads samples ahead of their consumer, in order and within a memory budget.
//!
//! The budget is divided into windows, each with one batch for each owner. Windows ignore the borders of steps, so a
//! larger budget keeps batches large in a large cluster.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::{io, thread, vec};

use super::{Failure, Index, Loaded, Sample};
use crate::wire::TICK;
use crate::{Client, Error};

/// The consumer empties one window while the others load.
const WINDOWS: u64 = 3;
/// The memory that describes a part, in bytes. It bounds a window of tiny samples.
const PART_OVERHEAD_BYTES: u64 = 1024;

type Samples = Peekable<Box<dyn Iterator<Item = io::Result<Sample>> + Send>>;
type Window = Result<Vec<Result<Loaded, Failure>>, Failure>;

/// A stream of samples. Dropping it cancels its requests.
pub struct Prefetch {
    client: Client,
    is_dropped: Arc<AtomicBool>,
    budget: u64,
    unread: Samples,
    /// Each with its share of the budget.
    loading: VecDeque<(u64, Receiver<Window>)>,
    ready: vec::IntoIter<Result<Loaded, Failure>>,
}

impl Prefetch {
    /// Reads the samples with these numbers. It holds at most `budget` bytes, or one sample if that is more.
    pub fn new(
        client: &Client,
        index: Arc<Index>,
        numbers: impl Iterator<Item = u64> + Send + 'static,
        budget: u64,
    ) -> Self {
        let is_dropped = Arc::new(AtomicBool::new(false));
        let flag = is_dropped.clone();
        let unread: Box<dyn Iterator<Item = _> + Send> =
            Box::new(numbers.map(move |number| index.sample(number)));
        let (client, (loading, ready)) =
            (client.cancelled_by(move |_| flag.load(Relaxed)), Default::default());
        Self { client, is_dropped, budget, unread: unread.peekable(), loading, ready }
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

    /// Fills the budget. No sample is ready, so only the loading windows count.
    fn start_windows(&mut self) -> Result<(), Failure> {
        while let Some(first) = self.unread.peek().map(cost) {
            let limit = first.max(self.budget / WINDOWS);
            let held: u64 = self.loading.iter().map(|(bytes, _)| bytes).sum();
            if !self.loading.is_empty() && held + limit > self.budget {
                break;
            }
            let (mut samples, mut bytes) = (Vec::new(), 0);
            while let Some(sample) = self.unread.next_if(|sample| bytes + cost(sample) <= limit) {
                bytes += cost(&sample);
                samples.push(sample.map_err(Failure::of_index)?);
            }
            let (client, (sender, window)) = (self.client.clone(), mpsc::sync_channel(1));
            let load = move || drop(sender.send(client.load_samples(samples)));
            let started = thread::Builder::new().name("weir-prefetch".into()).spawn(load);
            started.map_err(|error| Failure::of("prefetch thread")(Error::Source(error.into())))?;
            self.loading.push_back((limit, window));
        }
        Ok(())
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        self.is_dropped.store(true, Relaxed);
    }
}

fn cost(sample: &io::Result<Sample>) -> u64 {
    sample.iter().flat_map(|sample| &sample.parts).map(|part| part.size + PART_OVERHEAD_BYTES).sum()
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
        for (budget, windows, samples) in [(0, 1, 1), (25_000, 2, 2), (310_000, 3, 30), (1 << 30, 1, 100)] {
            let mut prefetch = Prefetch::new(&client, index.clone(), [0; 100].into_iter(), budget);
            prefetch.take(0, &client).unwrap();
            assert_eq!((prefetch.loading.len(), 100 - prefetch.unread.by_ref().count()), (windows, samples));
        }
    }
}
