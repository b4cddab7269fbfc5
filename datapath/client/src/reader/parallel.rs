//! Runs the requests of one call side by side, and ends them at an error or a cancellation.

use std::sync::{Mutex, OnceLock};

use crate::bulk::{Width, in_threads};
use crate::{Client, Error, Result};

/// Requests of one call that are in flight together, however large the cluster is.
pub(super) const THREADS_MAX: usize = 16;

impl Client {
    pub(crate) fn check_cancelled(&self) -> Result<()> {
        if self.is_cancelled(false) { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Runs all tasks, but starts none after the first error.
    pub(crate) fn in_parallel<T: Send>(
        &self,
        tasks: impl IntoIterator<Item = T>,
        run: impl Fn(T) -> Result<()> + Sync,
    ) -> Result<()> {
        let tasks = Vec::from_iter(tasks);
        self.try_each(Width::fixed(tasks.len().min(THREADS_MAX)), tasks, run, |error| error)
    }

    /// The same with another width and type of error.
    pub fn try_each<T: Send, E: Send + Sync>(
        &self,
        width: Width,
        tasks: Vec<T>,
        run: impl Fn(T) -> Result<(), E> + Sync,
        cancelled: impl Fn(Error) -> E + Sync,
    ) -> Result<(), E> {
        let (tasks, failure) = (Mutex::new(tasks.into_iter()), OnceLock::new());
        let note = |result: Result<(), E>| result.unwrap_or_else(|error| drop(failure.set(error)));
        let check = || self.check_cancelled().map_err(&cancelled);
        let next = || tasks.lock().ok()?.next().filter(|_| failure.get().is_none());
        in_threads(width, &next, &|task| note(check().and_then(|()| run(task))), &|| note(check()));
        failure.into_inner().map_or(Ok(()), Err)
    }

    /// The results of all tasks, in order. An outage that has outlasted one task's retries also fails the tasks that
    /// have not started, instead of making each wait as long.
    pub(super) fn map_in_parallel<T: Sync, R: Send>(
        &self,
        tasks: &[T],
        run: impl Fn(&T) -> Result<R> + Sync,
    ) -> Vec<Result<R>> {
        self.map_on_threads(THREADS_MAX, tasks, run)
    }

    /// The same with another number of threads.
    pub(super) fn map_on_threads<T: Sync, R: Send>(
        &self,
        threads: usize,
        tasks: &[T],
        run: impl Fn(&T) -> Result<R> + Sync,
    ) -> Vec<Result<R>> {
        let mut results = Vec::from_iter(tasks.iter().map(|_| None));
        let one = |(task, result): (&T, &mut Option<Result<R>>)| match result.insert(run(task)) {
            Err(error) if error.is_temporary() => Err(error.clone()),
            _ => Ok(()),
        };
        let width = Width::fixed(tasks.len().min(threads));
        let ended = self.try_each(width, tasks.iter().zip(&mut results).collect(), one, |error| error);
        let unstarted = || Err(ended.clone().expect_err("only an error skips a task"));
        results.into_iter().map(|result| result.unwrap_or_else(unstarted)).collect()
    }
}
