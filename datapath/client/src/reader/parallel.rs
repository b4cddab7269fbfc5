//! Runs the requests of one call side by side. Its threads end with the call, so a fork finds no pool to repair.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, OnceLock};
use std::thread;

use crate::wire::TICK;
use crate::{Client, Error, Result};

/// Requests of one call that are in flight together, however large the cluster is.
pub(super) const THREADS_MAX: usize = 16;

impl Client {
    pub(super) fn check_cancelled(&self) -> Result<()> {
        if self.is_cancelled(false) { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Runs all tasks, but starts none after the first error.
    pub(crate) fn in_parallel<T: Send>(
        &self,
        tasks: impl IntoIterator<Item = T>,
        run: impl Fn(T) -> Result<()> + Sync,
    ) -> Result<()> {
        let tasks = Vec::from_iter(tasks);
        let (threads, tasks, failure) =
            (tasks.len().min(THREADS_MAX), Mutex::new(tasks.into_iter()), OnceLock::new());
        let note = |result: Result<()>| result.unwrap_or_else(|error| drop(failure.set(error)));
        let next = || tasks.lock().ok()?.next().filter(|_| failure.get().is_none());
        let work = |_running: mpsc::Sender<()>| {
            std::iter::from_fn(next).for_each(|task| note(self.check_cancelled().and_then(|()| run(task))));
        };
        let (running, ended) = mpsc::channel();
        thread::scope(|scope| {
            for _ in 1..threads {
                let running = running.clone();
                // If a thread cannot start, the others take its tasks.
                drop(thread::Builder::new().spawn_scoped(scope, move || work(running)));
            }
            work(running);
            // Only the calling thread may be able to see a signal, so it keeps calling the hook.
            while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                note(self.check_cancelled());
            }
        });
        failure.into_inner().map_or(Ok(()), Err)
    }

    /// The results of all tasks, in order. An outage that has outlasted one task's retries also fails the tasks that
    /// have not started, instead of making each wait as long.
    pub(super) fn map_in_parallel<T: Sync, R: Send>(
        &self,
        tasks: &[T],
        run: impl Fn(&T) -> Result<R> + Sync,
    ) -> Vec<Result<R>> {
        let mut results = Vec::from_iter(tasks.iter().map(|_| None));
        let ended = self.in_parallel(tasks.iter().zip(&mut results), |(task, result)| {
            match result.insert(run(task)) {
                Err(error) if error.is_temporary() => Err(error.clone()),
                _ => Ok(()),
            }
        });
        let unstarted = || Err(ended.clone().expect_err("only an error skips a task"));
        results.into_iter().map(|result| result.unwrap_or_else(unstarted)).collect()
    }
}
