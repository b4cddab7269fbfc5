//! Disks for tests: one in memory with a volatile cache, and a wrapper that fails at a chosen call.
//!
//! The model promises less than any journalling file system, so code that is correct on it is correct on those. Until a
//! file is synced, its writes and attributes may be lost, be torn at 512 bytes, or reach the disk out of order. Until a
//! directory is synced, each of its names may be in any state since the last sync. That state is independent of other
//! names and of the files.

mod disk;
mod faulty;
mod names;
mod state;

pub use crate::extents::is_part_of_segment;
pub use disk::{SimDir, SimDisk};
pub use faulty::{Fault, Faulty};
pub use state::Crash;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Parses a batch of a journal without its checksum, which a fuzzer could not get past. Returns whether it is valid.
pub fn is_journal_batch(bytes: &[u8]) -> bool {
    crate::journal::format::is_batch(bytes)
}

/// The same for the rows in one block of the index of names.
pub fn is_block_of_names(rows: &[u8]) -> bool {
    let mut position = crate::sorted::block::Position::default();
    loop {
        match position.advance(rows) {
            Ok(true) => {}
            end => return end.is_ok(),
        }
    }
}

/// Polls without a wake-up after which a future counts as hanging.
const IDLE_POLLS_MAX: u64 = 50_000_000;

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Release);
    }
}

/// Runs a future on this thread. Panics if nothing wakes it for a very long time.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let flag = Arc::new(Flag(AtomicBool::new(true)));
    let waker = Waker::from(flag.clone());
    let mut cx = Context::from_waker(&waker);
    let mut idle = 0;
    loop {
        if flag.0.swap(false, Ordering::AcqRel) {
            idle = 0;
            if let Poll::Ready(value) = future.as_mut().poll(&mut cx) {
                return value;
            }
        } else {
            idle += 1;
            assert!(idle < IDLE_POLLS_MAX, "future hangs: nothing wakes it");
            std::thread::yield_now();
        }
    }
}

/// Lets other futures of the task run once.
#[derive(Default)]
pub struct Yield(bool);

impl Future for Yield {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.0, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Pseudorandom numbers from a seed (splitmix64), the same on every machine.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Starts the sequence of a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Any number.
    pub fn any(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.any() % bound.max(1)
    }

    /// `true` or `false`, with equal probability.
    pub fn coin(&mut self) -> bool {
        self.any() & 1 == 1
    }
}
