//! Runs many transfers concurrently. It counts them, and collects their failures.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use serde::Serialize;
use weir_client::bulk::{Width, in_threads};

use super::Context;
use crate::error::ToolError;
use crate::output::{self, Output};
use crate::progress::Parts;

/// Most failures that are reported individually. Further ones are only counted.
const ERRORS_MAX: usize = 20;

/// Sums over many transfers.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Total {
    pub(crate) objects: usize,
    pub(crate) bytes: u64,
    pub(crate) seconds: f64,
}

impl Total {
    /// Prints the totals, as in `42 objects, 1.0 GiB in 2.1 s (487.6 MiB/s)`.
    pub(crate) fn print(self, output: Output, verb: &str) -> Result<(), ToolError> {
        output.result(&self, |out| {
            let (size, speed) = (output::size(self.bytes), output::speed(self.bytes, self.seconds));
            let s = if self.objects == 1 { "" } else { "s" };
            writeln!(out, "{verb} {} object{s}, {size} in {:.2} s ({speed})", self.objects, self.seconds)
        })
    }
}

/// Runs `work` over `items` on `jobs` threads, or on as many as the link needs. A failure does not stop the other items,
/// unless they would all fail too ([`ToolError::ends_all`]). An error from the iterator itself ends the list.
pub(crate) fn run<T: Send>(
    jobs: impl Into<Option<usize>>,
    items: impl Iterator<Item = Result<T, ToolError>> + Send,
    work: impl Fn(T) -> Result<u64, ToolError> + Sync,
) -> Result<Total, ToolError> {
    let begin = Instant::now();
    let items = Mutex::new(
        items.scan(true, |goes_on, item| std::mem::replace(goes_on, item.is_ok()).then_some(item)).fuse(),
    );
    let (done, failed, bytes) = (AtomicUsize::new(0), AtomicUsize::new(0), AtomicU64::new(0));
    let (errors, stop) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let next = || if stop.load(Ordering::Relaxed) { None } else { lock(&items).next() };
    let one = |item: Result<T, ToolError>| match item.and_then(&work) {
        Ok(n) => {
            done.fetch_add(1, Ordering::Relaxed);
            bytes.fetch_add(n, Ordering::Relaxed);
        }
        Err(error) => {
            failed.fetch_add(1, Ordering::Relaxed);
            stop.fetch_or(error.ends_all(), Ordering::Relaxed);
            let mut errors = lock(&errors);
            if errors.len() < ERRORS_MAX {
                errors.push(error);
            }
        }
    };
    in_threads(jobs.into().map_or(Width::OF_LINK, Width::fixed), &next, &one, &|| ());
    let (objects, failed) = (done.into_inner(), failed.into_inner());
    let untried = if stop.into_inner() { lock(&items).by_ref().count() } else { 0 };
    let mut errors = errors.into_inner().unwrap_or_else(PoisonError::into_inner);
    match errors.len() {
        0 => Ok(Total { objects, bytes: bytes.into_inner(), seconds: begin.elapsed().as_secs_f64() }),
        1 if objects + untried == 0 => Err(errors.remove(0)),
        _ => Err(ToolError::Some { failed, all: objects + failed, untried, errors }),
    }
}

/// The same for tasks that show no bytes while they run, so its progress bar counts them.
pub(crate) fn counted<T: Send>(
    context: &Context,
    items: Vec<T>,
    work: impl Fn(T) -> Result<u64, ToolError> + Sync,
) -> Result<Total, ToolError> {
    let (bar, all, done) = (
        Mutex::new(Parts::start(context.progress && items.len() > 1, "objects")),
        items.len(),
        AtomicUsize::new(0),
    );
    let total = run(None, items.into_iter().map(Ok), |item| {
        work(item).inspect(|_| lock(&bar).show(done.fetch_add(1, Ordering::Relaxed) + 1, all, String::new()))
    });
    lock(&bar).end();
    total
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refuse(n: u64) -> Result<u64, ToolError> {
        if n == 7 { Err(ToolError::Usage("seven".into())) } else { Ok(n) }
    }

    #[test]
    fn all_are_done_and_failures_counted() {
        let total = run(4, (0..100u64).map(Ok), Ok).unwrap();
        assert_eq!((total.objects, total.bytes), (100, 4950));
        let error = run(4, (0..10).map(Ok), refuse).unwrap_err();
        assert_eq!(error.to_string(), "1 of 10 failed; the first: seven");
        assert_eq!(run(1, [7].into_iter().map(Ok), refuse).unwrap_err().to_string(), "seven");
        let broken = [Ok(1), Err(ToolError::Usage("list".into()))].into_iter();
        assert!(run(2, broken, Ok).is_err());
    }

    #[test]
    fn each_failure_is_told_up_to_a_number() {
        let error = run(2, (0..50).map(|_| Ok(7)), refuse).unwrap_err();
        assert_eq!(error.to_string(), "50 of 50 failed; the first: seven");
        assert_eq!(error.others().len(), ERRORS_MAX - 1);
    }

    #[test]
    fn a_full_disk_ends_the_others() {
        let full = |n: u64| match n {
            3 => Err(ToolError::file("out/3")(std::io::ErrorKind::StorageFull.into())),
            n => Ok(n),
        };
        let error = run(1, (0..10).map(Ok), full).unwrap_err().to_string();
        assert!(error.starts_with("1 of 4 failed, 6 more were not tried; the first: out/3: "), "{error}");
    }
}
