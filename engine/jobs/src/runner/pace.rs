//! Decides how many objects jobs may work on at a time: as many as the hardware takes, and fewer while clients wait
//! longer than usual (docs/decisions/0072-pace-of-jobs.md).
//!
//! The shards add up how long their clients wait. The [`Pacer`] reads those sums a few times a second, and writes the
//! [`Pace`] that all jobs read.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use weir_types::limits::{JOB_OBJECTS_OF_DISK, JOB_SLOT_BYTES, Sizes};
use weir_work::NodeLoad;

/// Time between two looks at the clients' latency.
pub(crate) const PERIOD: Duration = Duration::from_millis(300);
/// The share of their width that jobs have while no client suffers.
const FULL: usize = 256;
/// The share that jobs always keep. So a rebuild ends under any load.
const LEAST: usize = FULL / 16;
/// A rise of the latency that never counts, in nanoseconds. The scheduler alone causes as much.
const SLACK_NS: u64 = 100_000;
/// Periods with requests after which the usual latency is measured again, because the clients' work may have changed.
const TRUSTED_PERIODS: u32 = 100;
/// The same for a latency that was first measured beside jobs at full speed.
const DOUBTED_PERIODS: u32 = 3;

/// The widths of this node's jobs. Any thread may read them.
pub struct Pace {
    share: AtomicUsize,
    disks: AtomicUsize,
    shards: AtomicUsize,
    /// The slots for which one job has memory and descriptors.
    room: AtomicUsize,
}

impl Default for Pace {
    fn default() -> Self {
        Self { share: FULL.into(), disks: 1.into(), shards: 1.into(), room: JOB_OBJECTS_OF_DISK.into() }
    }
}

impl Pace {
    /// How much of the width `full` a job may use at the moment. At least 1.
    pub fn width(&self, full: usize) -> usize {
        (full.saturating_mul(self.share.load(Relaxed)) / FULL).max(1)
    }

    /// The width of a job that moves bytes and wants `of_disk` [slots](super::window::slots) for each disk.
    pub fn slots(&self, of_disk: usize) -> usize {
        self.width((of_disk * self.disks()).min(self.room.load(Relaxed)))
    }

    /// Disks in service; at least 1.
    pub(crate) fn disks(&self) -> usize {
        self.disks.load(Relaxed)
    }

    /// Shards of the node; at least 1.
    pub(crate) fn shards(&self) -> usize {
        self.shards.load(Relaxed)
    }
}

/// Sets the pace from the latency of clients.
#[derive(Default)]
pub(crate) struct Pacer {
    kinds: Vec<Kind>,
}

/// The latency of one kind of request.
#[derive(Default)]
struct Kind {
    /// The sums at the last look.
    before: (u64, u64),
    /// Nanoseconds for a unit of work while jobs hold back.
    usual_ns: Option<u64>,
    /// Periods with requests until `usual_ns` is measured again. `None` before the first request.
    trusted: Option<u32>,
}

/// How clients fared in one period, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Absent,
    Well,
    Slowed,
    /// The usual latency must be measured again.
    Unknown,
}

impl Pacer {
    /// Ends a period. `jobs` is the number of jobs that run in the cluster.
    pub(crate) fn look(&mut self, pace: &Pace, load: &NodeLoad, sizes: &Sizes, jobs: usize) {
        let share = pace.share.load(Relaxed);
        let holds_back = jobs == 0 || share == LEAST;
        self.kinds.resize_with(load.waits.len(), Kind::default);
        let verdicts =
            self.kinds.iter_mut().zip(&load.waits).map(|(kind, sums)| kind.judge(*sums, holds_back));
        let share = match verdicts.max().unwrap_or(Verdict::Absent) {
            _ if jobs == 0 => FULL,
            Verdict::Absent => share * 2,
            Verdict::Well => share + share / 4,
            Verdict::Slowed => share / 2,
            Verdict::Unknown => LEAST,
        };
        pace.share.store(share.clamp(LEAST, FULL), Relaxed);
        pace.disks.store(load.disks.max(1), Relaxed);
        pace.shards.store(load.shards.max(1), Relaxed);
        // An object in progress has two or three descriptors.
        let room = (sizes.job_bytes / JOB_SLOT_BYTES).min(sizes.open_objects / 2);
        pace.room.store(room / jobs.max(1), Relaxed);
    }
}

impl Kind {
    fn judge(&mut self, sums: (u64, u64), holds_back: bool) -> Verdict {
        let (units, nanos) = std::mem::replace(&mut self.before, sums);
        let Some(took_ns) = sums.1.wrapping_sub(nanos).checked_div(sums.0.wrapping_sub(units)) else {
            return Verdict::Absent;
        };
        let usual_ns = self.usual_ns.get_or_insert(took_ns);
        let is_slowed = took_ns > usual_ns.saturating_add(*usual_ns / 2 + SLACK_NS);
        // A latency that stays high while jobs hold back has another cause, so it becomes the usual one.
        if holds_back || took_ns < *usual_ns {
            *usual_ns = *usual_ns - *usual_ns / 4 + took_ns / 4;
        }
        let trusted = self.trusted.get_or_insert(DOUBTED_PERIODS);
        *trusted = if holds_back { TRUSTED_PERIODS } else { *trusted - 1 };
        if *trusted == 0 {
            (*trusted, self.usual_ns) = (TRUSTED_PERIODS, None);
            return Verdict::Unknown;
        }
        if is_slowed { Verdict::Slowed } else { Verdict::Well }
    }
}

#[cfg(test)]
mod tests {
    use weir_types::limits::Hardware;

    use super::*;

    const MILLISECOND: u64 = 1_000_000;

    /// A node with 12 disks, and one kind of request.
    struct Host {
        pacer: Pacer,
        pace: Pace,
        load: NodeLoad,
    }

    impl Host {
        fn new() -> Self {
            let load = NodeLoad { disks: 12, shards: 63, waits: vec![(0, 0)] };
            Self { pacer: Pacer::default(), pace: Pace::default(), load }
        }

        /// Runs periods in which a request takes `latency(width)`, or 0 without clients. Returns the width after each.
        fn run(&mut self, periods: usize, jobs: usize, latency: impl Fn(u64) -> u64) -> Vec<usize> {
            let sizes = Sizes::of(Hardware { cores: 64, memory: 512 << 30, open_files: 1 << 22 }, 63);
            let period = |_| {
                let took = latency(self.pace.slots(JOB_OBJECTS_OF_DISK) as u64);
                let (units, nanos) = self.load.waits[0];
                self.load.waits[0] = (units + took.min(1) * 100, nanos + took * 100);
                self.pacer.look(&self.pace, &self.load, &sizes, jobs);
                self.pace.slots(JOB_OBJECTS_OF_DISK)
            };
            (0..periods).map(period).collect()
        }
    }

    fn mean(widths: &[usize]) -> usize {
        widths.iter().sum::<usize>() / widths.len()
    }

    /// Clients suffer from more than 100 objects of jobs.
    fn crowded(width: u64) -> u64 {
        if width > 100 { 10 * MILLISECOND } else { MILLISECOND }
    }

    #[test]
    fn jobs_yield_to_clients_that_suffer_and_return_when_they_leave() {
        let mut host = Host::new();
        assert_eq!(host.run(3, 1, |_| 0), [384; 3]);
        host.run(3, 0, |_| MILLISECOND);
        assert_eq!(host.run(2, 1, crowded), [192, 96]);
        let widths = host.run(300, 1, crowded);
        assert!(widths.iter().all(|width| *width <= 125) && mean(&widths) > 60, "{widths:?}");
        assert_eq!(host.run(4, 1, |_| 0).last(), Some(&384));
    }

    #[test]
    fn clients_that_come_during_a_job_are_noticed() {
        let mut host = Host::new();
        host.run(3, 1, |_| 0);
        assert_eq!(host.run(3, 1, crowded), [384, 384, 24]);
        assert!(host.run(50, 1, crowded).iter().all(|width| *width <= 125));
    }

    #[test]
    fn jobs_do_not_yield_to_a_latency_that_they_do_not_cause() {
        let mut host = Host::new();
        host.run(3, 0, |_| MILLISECOND);
        let widths = host.run(500, 1, |_| 50 * MILLISECOND);
        assert!(widths.iter().all(|width| *width >= 24) && mean(&widths) > 320, "{widths:?}");
    }

    #[test]
    fn jobs_divide_the_memory() {
        let mut host = Host::new();
        let sizes = Sizes { job_bytes: 100 * JOB_SLOT_BYTES, open_objects: 1000, ..Sizes::default() };
        for (jobs, slots) in [(1, 100), (4, 25), (200, 1)] {
            host.pacer.look(&host.pace, &host.load, &sizes, jobs);
            assert_eq!(host.pace.slots(JOB_OBJECTS_OF_DISK), slots);
        }
    }
}
