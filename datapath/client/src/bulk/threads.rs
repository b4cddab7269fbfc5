//! Runs the tasks of one call side by side. Its threads end with the call, so a fork finds no pool to repair.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, Scope};
use std::time::Instant;

use crate::wire::TICK;

/// The number of tasks that run at a time.
#[derive(Clone, Copy, Debug)]
pub struct Width {
    first: usize,
    most: usize,
}

impl Width {
    /// Doubles with each round trip, until tasks take twice as long as the fastest one. A task holds two descriptors and at most
    /// 2 MiB.
    pub const OF_LINK: Self = Self { first: 32, most: 128 };

    /// Exactly this many, if there are enough tasks.
    pub const fn fixed(tasks: usize) -> Self {
        Self { first: tasks, most: tasks }
    }
}

/// Calls `work` with each task, until `next` has no more. The calling thread works too. Afterwards it calls `waits` several times a
/// second, because only that thread may be able to see a signal.
pub fn in_threads<T>(
    width: Width,
    next: &(dyn Fn() -> Option<T> + Sync),
    work: &(dyn Fn(T) + Sync),
    waits: &dyn Fn(),
) {
    let (running, ended) = mpsc::channel();
    let crew = Crew { width, next, work, threads: 1.into(), fastest_ns: u64::MAX.into() };
    thread::scope(|scope| {
        crew.run(scope, running);
        while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            waits();
        }
    });
}

struct Crew<'a, T> {
    width: Width,
    next: &'a (dyn Fn() -> Option<T> + Sync),
    work: &'a (dyn Fn(T) + Sync),
    threads: AtomicUsize,
    fastest_ns: AtomicU64,
}

impl<T> Crew<'_, T> {
    fn run<'s>(&'s self, scope: &'s Scope<'s, '_>, running: Sender<()>) {
        let mut most = self.width.first;
        while let Some(task) = (self.next)() {
            if self
                .threads
                .fetch_update(Relaxed, Relaxed, |count| (count < most).then_some(count + 1))
                .is_ok()
            {
                let running = running.clone();
                // If a thread cannot start, the others take its tasks.
                drop(thread::Builder::new().spawn_scoped(scope, move || self.run(scope, running)));
            }
            let began = Instant::now();
            (self.work)(task);
            let took_ns = began.elapsed().as_nanos() as u64;
            let has_queued = took_ns / 2 > self.fastest_ns.fetch_min(took_ns, Relaxed);
            most = if has_queued { self.width.first } else { self.width.most };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Barrier, Mutex};

    use super::*;

    #[test]
    fn each_task_runs_once_within_the_width() {
        for width in [Width::fixed(0), Width::fixed(5), Width::OF_LINK] {
            let (tasks, done) = (Mutex::new(0..1000), Mutex::new(Vec::new()));
            let together = Barrier::new(width.first.max(1));
            let work = |task: usize| {
                if task < width.first {
                    together.wait();
                }
                done.lock().unwrap().push((task, thread::current().id()));
            };
            in_threads(width, &|| tasks.lock().unwrap().next(), &work, &|| ());
            let (mut tasks, threads): (Vec<_>, HashSet<_>) = done.into_inner().unwrap().into_iter().unzip();
            tasks.sort_unstable();
            assert!(
                tasks.into_iter().eq(0..1000) && (width.first..=width.most.max(1)).contains(&threads.len())
            );
        }
    }
}
