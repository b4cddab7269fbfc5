//! Measures the CPU time of each thread of some processes, from the scheduler's statistics.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use procfs::process::{Process, Task};

use crate::cpu::Sample;
use crate::error::LoadError;

/// Shortest time between two samples. An idle worker of io_uring lives for 5 s, so a sample sees all of its time.
const SAMPLE_PAUSE: Duration = Duration::from_millis(200);
/// The kernel names a worker of io_uring with this prefix and the ID of the thread that it works for.
const WORKER_PREFIX: &str = "iou-wrk-";

/// A measurement in progress.
#[derive(Debug)]
pub struct Meter {
    pids: Vec<i32>,
    begun: Instant,
    sampled: Instant,
    processes: Sample,
    first: Threads,
    last: Threads,
}

/// The name and the CPU time in nanoseconds of each thread, by its ID.
type Threads = BTreeMap<i32, (String, u64)>;

/// The result of a measurement.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    /// Length of the measurement.
    pub seconds: f64,
    /// All threads except the workers of io_uring.
    pub threads: Vec<ThreadTime>,
    /// CPU seconds of threads that ended between two samples.
    pub ended_seconds: f64,
}

/// The CPU time of one thread.
#[derive(Debug, Clone, PartialEq)]
pub struct ThreadTime {
    /// The thread's name, as in `shard-3`.
    pub name: String,
    /// CPU seconds of the thread itself.
    pub own_seconds: f64,
    /// CPU seconds of the kernel's workers for the thread's io_uring.
    pub worker_seconds: f64,
}

impl Meter {
    /// Starts to measure these processes.
    pub fn start(pids: &[u32]) -> Result<Self, LoadError> {
        let pids: Vec<i32> = pids.iter().map(|pid| pid.cast_signed()).collect();
        let (first, processes, now) = (read(&pids), Sample::take(&pids)?, Instant::now());
        Ok(Self { pids, begun: now, sampled: now, processes, last: first.clone(), first })
    }

    /// Records the time of the threads that run. Call it at least once a second, because threads come and go.
    pub fn sample(&mut self) {
        if self.sampled.elapsed() >= SAMPLE_PAUSE {
            self.last.extend(read(&self.pids));
            self.sampled = Instant::now();
        }
    }

    /// Ends the measurement. Fails if a process has ended.
    pub fn stop(mut self) -> Result<Usage, LoadError> {
        let seconds = self.begun.elapsed().as_secs_f64();
        let (processes, _) = Sample::take(&self.pids)?.since(&self.processes);
        self.last.extend(read(&self.pids));
        let mut usage = Usage { seconds, threads: spent(&self.first, &self.last), ended_seconds: 0.0 };
        let whole: f64 = processes.iter().map(|(_, seconds)| seconds).sum();
        usage.ended_seconds = (whole - usage.cpu_seconds()).max(0.0);
        Ok(usage)
    }
}

impl Usage {
    /// CPU seconds of all threads together.
    pub fn cpu_seconds(&self) -> f64 {
        self.threads.iter().map(ThreadTime::seconds).sum::<f64>() + self.ended_seconds
    }
}

impl ThreadTime {
    /// The name without the number at its end.
    pub fn kind(&self) -> &str {
        self.name.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches('-')
    }

    /// CPU seconds of the thread and its workers.
    pub fn seconds(&self) -> f64 {
        self.own_seconds + self.worker_seconds
    }
}

fn read(pids: &[i32]) -> Threads {
    let tasks = pids.iter().flat_map(|pid| Process::new(*pid)?.tasks()).flatten().flatten();
    // A thread may end at any moment. Then its files are gone, and it keeps the time of the sample before.
    let one =
        |task: Task| Some((task.tid, (task.stat().ok()?.comm, task.schedstat().ok()?.sum_exec_runtime)));
    tasks.filter_map(one).collect()
}

/// The time of each thread between two samples. A worker whose owner is not known counts as a thread.
fn spent(first: &Threads, last: &Threads) -> Vec<ThreadTime> {
    let mut threads = BTreeMap::new();
    for (id, (name, ns)) in last {
        let seconds = ns.saturating_sub(first.get(id).map_or(0, |(_, ns)| *ns)) as f64 / 1e9;
        let owner = name.strip_prefix(WORKER_PREFIX).and_then(|id| last.get_key_value(&id.parse().ok()?));
        let (key, name) = owner.map_or((id, name), |(id, (name, _))| (id, name));
        let fresh = || ThreadTime { name: name.clone(), own_seconds: 0.0, worker_seconds: 0.0 };
        let thread = threads.entry(*key).or_insert_with(fresh);
        *(if owner.is_some() { &mut thread.worker_seconds } else { &mut thread.own_seconds }) += seconds;
    }
    threads.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_count_with_their_owner() {
        let threads = |all: &[(i32, &str, u64)]| -> Threads {
            all.iter().map(|(id, name, s)| (*id, ((*name).to_owned(), s * 1_000_000_000))).collect()
        };
        let first = threads(&[(7, "shard-12", 5), (8, "iou-wrk-7", 1)]);
        let last =
            threads(&[(3, "iou-wrk-7", 4), (7, "shard-12", 6), (8, "iou-wrk-7", 3), (9, "iou-wrk-1", 2)]);
        let spent = spent(&first, &last);
        let got: Vec<_> = spent.iter().map(|t| (t.kind(), t.own_seconds, t.worker_seconds)).collect();
        assert_eq!(got, [("shard", 1.0, 6.0), ("iou-wrk", 2.0, 0.0)]);
    }

    #[test]
    fn the_threads_of_this_process_are_found() {
        let meter = Meter::start(&[std::process::id()]).unwrap();
        let work = move || {
            while crate::cpu::of_this_thread() < Duration::from_millis(30) {}
            meter.stop().unwrap()
        };
        let usage = std::thread::Builder::new().name("busy-1".into()).spawn(work).unwrap().join().unwrap();
        assert!(usage.threads.iter().any(|t| t.kind() == "busy" && t.own_seconds > 0.0), "{usage:?}");
    }
}
