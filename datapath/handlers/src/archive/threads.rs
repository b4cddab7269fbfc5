//! Limits the threads that pack, unpack and sort for the shards.
//!
//! A stream thread runs for as long as its client takes, so a request is refused if all stream threads are in use. A
//! short thread does not depend on a client, so work waits if all short threads are in use. The two kinds have separate
//! limits, because a stream may wait for a short thread.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_channel::oneshot;
use weir_shard::Failure;
use weir_threads::Place;
use weir_types::limits;

static STREAMS: Pool = Pool::new(limits::PACKING_THREADS_MAX);
static SHORT: Pool = Pool::new(limits::SHORT_THREADS_MAX);
/// A paused stream keeps its thread, so this stays far below the other limits.
static PAUSED: Pool = Pool::new(limits::SHORT_THREADS_MAX / 4);
/// Each shard limits its scans itself.
static SCANS: Pool = Pool::new(usize::MAX);

struct Pool(Mutex<Places>);

struct Places {
    free: usize,
    /// The tasks of the shards bound its length.
    waiting: VecDeque<oneshot::Sender<Slot>>,
}

impl Pool {
    const fn new(free: usize) -> Self {
        Self(Mutex::new(Places { free, waiting: VecDeque::new() }))
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&'static self, places: &mut Places) -> Result<Slot, Failure> {
        places.free = places.free.checked_sub(1).ok_or_else(busy)?;
        Ok(Slot(self))
    }
}

/// The right to run one thread.
pub(crate) struct Slot(&'static Pool);

impl Slot {
    /// For a thread that waits for a client.
    pub(crate) fn of_stream() -> Result<Self, Failure> {
        STREAMS.take(&mut STREAMS.places())
    }

    /// The right of a stream to keep its thread while nobody reads it.
    pub(super) fn of_pause() -> Option<Self> {
        let mut places = PAUSED.places();
        places.free = places.free.checked_sub(1)?;
        Some(Self(&PAUSED))
    }

    /// A slot for a scan that is already within its shard's limit of scans.
    pub(crate) fn of_scan() -> Result<Self, Failure> {
        SCANS.take(&mut SCANS.places())
    }

    /// A slot for a short thread, whose result goes into memory. Waits until a slot is free.
    pub(crate) async fn short() -> Result<Self, Failure> {
        let (give, given) = oneshot::channel();
        {
            let mut places = SHORT.places();
            match SHORT.take(&mut places) {
                Ok(slot) => return Ok(slot),
                Err(_) => places.waiting.push_back(give),
            }
        }
        given.await.map_err(|_| busy())
    }

    /// Runs `work` on a thread of its own.
    pub(crate) fn run(self, name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
        let run = move || {
            let _slot = self;
            work();
        };
        weir_threads::spawn(name, Place::Service, run).map(drop).map_err(|_| busy())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut places = self.0.places();
        let next = std::iter::from_fn(|| places.waiting.pop_front()).find(|next| !next.is_canceled());
        let Some(next) = next else {
            places.free += 1;
            return;
        };
        drop(places);
        // If the waiting task has just ended, the slot is dropped again and goes to the next waiting task.
        drop(next.send(Self(self.0)));
    }
}

fn busy() -> Failure {
    weir_conn::Scarce::PackingThreads.note_shortage();
    Failure::Overloaded("too many archives are packed and unpacked")
}
