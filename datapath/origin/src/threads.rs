//! Chooses the origin thread for a task.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::Handle;

thread_local! {
    /// The number of this shard or origin thread.
    static NUMBER: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Has one origin thread carry out the calls of the calling thread. Parts and ranges still go to all threads, so that one object
/// can use them all.
pub(crate) fn bind_thread(number: usize) {
    NUMBER.set(Some(number));
}

/// The calling thread's entry in a table that has one for each origin thread.
pub(crate) fn own<T>(of_threads: &[T]) -> Option<&T> {
    of_threads.get(NUMBER.get()? % of_threads.len())
}

/// The runtimes of the origin threads.
#[derive(Debug)]
pub(crate) struct Threads {
    /// Never empty.
    runtimes: Vec<Handle>,
    next: AtomicUsize,
}

impl Threads {
    pub(crate) fn new(runtimes: Vec<Handle>) -> Self {
        Self { runtimes, next: AtomicUsize::new(0) }
    }

    /// The thread that the caller is bound to, or else the next one.
    pub(crate) fn near(&self) -> &Handle {
        own(&self.runtimes).unwrap_or_else(|| self.next())
    }

    /// Each thread in turn.
    pub(crate) fn next(&self) -> &Handle {
        &self.runtimes[self.next.fetch_add(1, Ordering::Relaxed) % self.runtimes.len()]
    }
}
