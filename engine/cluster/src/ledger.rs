//! The ledger of a process: it counts the usage of buckets and the requests of callers, and decides whether a
//! budget allows more.
//!
//! **Buckets.** Each target counts its own objects from time to time, and tracks every change in between. The processes
//! exchange their sums once a second. So a bucket exceeds its quota by at most one second of writes.
//!
//! **Callers.** Each process serves a share of a caller's rate. The shares follow the number of requests that
//! the caller sent to each process in the last second.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_types::{Bucket, CacheCounts, CacheTally, WriteLog};

use crate::{Budgets, Quota};

mod tally;

/// A number of objects and their size. The values of a change may be negative.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Usage {
    /// Number of objects.
    pub objects: i64,
    /// Their sizes together, in bytes.
    pub bytes: i64,
}

impl std::ops::Add for Usage {
    type Output = Self;
    fn add(self, other: Self) -> Self {
        Self {
            objects: self.objects.saturating_add(other.objects),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// Counts of one process.
#[derive(Default, Debug)]
pub struct Ledger {
    /// By bucket ID, so that a new bucket does not inherit the usage of an earlier one with its name.
    buckets: tally::Tallies,
    callers: Mutex<HashMap<String, Pace>>,
    /// Number of processes that share the rates. 0 stands for one.
    processes: AtomicUsize,
    /// The requests that clients see as jobs.
    pub on_demand: crate::OnDemand,
    /// The evictions from the cache.
    pub evictions: CacheTally,
    /// The recent writes to origins.
    pub writes: WriteLog,
}

/// The ledger belongs to the process, not to the state. So views with equal states are equal.
impl PartialEq for Ledger {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Ledger {}

#[derive(Debug)]
struct Pace {
    /// The part of the caller's rate that this process may serve.
    share: f64,
    /// Number of requests that may be served without waiting (a token bucket). It refills at this process's
    /// share of the rate, and holds at most one second's worth, or one request if that is more.
    credit: f64,
    at_ns: u64,
    /// Requests since the last report.
    asked: u32,
}

impl Ledger {
    /// Notes a change of a bucket's objects on this process's disks.
    pub fn note(&self, bid: u64, change: Usage) {
        self.buckets.change(bid, |tally| tally.note(change));
    }

    /// Notes that cached objects or blocks of a remote bucket were evicted to make room.
    pub fn evicted(&self, bucket: &Bucket, evicted_objects: u64, evicted_bytes: u64) {
        self.evictions.add(bucket, CacheCounts { evicted_objects, evicted_bytes, ..CacheCounts::default() });
    }

    /// Notes that a count of this process's objects begins.
    pub fn begin_count(&self, bid: u64) {
        self.buckets.change(bid, tally::Tally::begin_count);
    }

    /// Notes the result of a count of this process's objects. Objects that were added during the count may be
    /// included twice, until the next count.
    pub fn end_count(&self, bid: u64, counted: Usage) {
        self.buckets.change(bid, |tally| tally.end_count(counted));
    }

    /// Usage of a bucket at this process. `None` before the first count.
    pub fn own(&self, bid: u64) -> Option<Usage> {
        self.buckets.read(bid, tally::Tally::own)?
    }

    /// Notes the usage of a bucket at all other processes.
    pub fn set_elsewhere(&self, bid: u64, usage: Usage) {
        self.buckets.change(bid, |tally| tally.set_elsewhere(usage));
    }

    /// Usage of a bucket in the cluster, as far as this process knows.
    pub fn used(&self, bid: u64) -> Usage {
        self.buckets.read(bid, tally::Tally::used).unwrap_or_default()
    }

    /// Why a quota does not allow a further object of this size. `None` if it does.
    pub fn refusal(&self, bucket: &Bucket, bid: u64, quota: &Quota, bytes: u64) -> Option<String> {
        let used = self.used(bid);
        let (objects, had) = [used.objects, used.bytes].map(|n| u64::try_from(n).unwrap_or(0)).into();
        if quota.objects.is_some_and(|most| objects >= most) {
            let most = quota.objects.unwrap_or_default();
            return Some(format!(
                "{bucket} has {objects} objects, and its quota allows {most}: delete some first"
            ));
        }
        let most = quota.bytes.filter(|most| had.saturating_add(bytes) > *most)?;
        Some(format!(
            "{bucket} has {had} bytes, and its quota of {most} does not allow {bytes} more: delete objects first"
        ))
    }

    /// Sets the number of processes that share the rates.
    pub fn set_processes(&self, processes: usize) {
        self.processes.store(processes, Ordering::Relaxed);
    }

    fn processes(&self) -> f64 {
        self.processes.load(Ordering::Relaxed).max(1) as f64
    }

    /// Gives a shard a millisecond's worth of a caller's `rate` (requests per second), and at least one request. If it is
    /// too early for them, returns the seconds to wait. Also counts the requests that the shard has `refused` by itself.
    pub(crate) fn draw(&self, caller: &str, rate: u32, now_ns: u64, refused: u32) -> Result<u32, u32> {
        let mut callers = self.callers.lock();
        if !callers.contains_key(caller) {
            let share = 1.0 / self.processes();
            let credit = (f64::from(rate) * share).max(1.0);
            callers.insert(caller.to_owned(), Pace { share, credit, at_ns: now_ns, asked: 0 });
        }
        let Some(pace) = callers.get_mut(caller) else { return Ok(1) };
        let allowed = f64::from(rate) * pace.share;
        let passed = now_ns.saturating_sub(pace.at_ns) as f64 / 1e9;
        pace.credit = (pace.credit + passed * allowed).min(allowed.max(1.0));
        pace.at_ns = now_ns;
        // All or nothing: above the rate, shards would otherwise come back for each single request.
        let batch = (allowed / 1000.0).floor().max(1.0);
        let drawn = if pace.credit >= batch { batch as u32 } else { 0 };
        pace.asked = pace.asked.saturating_add(refused).saturating_add(drawn.max(1));
        if drawn > 0 {
            pace.credit -= f64::from(drawn);
            return Ok(drawn);
        }
        Err(((batch - pace.credit) / allowed).ceil().clamp(1.0, 60.0) as u32)
    }

    /// Gives a caller one request of its rate back.
    pub fn refund(&self, caller: &str) {
        if let Some(pace) = self.callers.lock().get_mut(caller) {
            pace.credit += 1.0;
        }
    }

    /// The number of requests of each caller since the last call of this function.
    pub fn take_asked(&self) -> BTreeMap<String, u32> {
        let mut callers = self.callers.lock();
        callers.iter_mut().map(|(caller, pace)| (caller.clone(), std::mem::take(&mut pace.asked))).collect()
    }

    /// Sets this process's share of a caller's rate. In the last second, `own` of the caller's `all` requests came
    /// here. A process that got no requests keeps a small share, so that the caller can start to use it.
    pub fn share(&self, caller: &str, rate: u32, own: u32, all: u64) {
        let least = (f64::from(rate) / 50.0).max(1.0);
        let share = (f64::from(own) + least) / (all.max(own.into()) as f64 + least * self.processes());
        if let Some(pace) = self.callers.lock().get_mut(caller) {
            pace.share = share;
        }
    }

    /// Forgets buckets and callers without a budget. `is_limited` says whether the bucket with an ID has a quota.
    pub fn follow(&self, budgets: &Budgets, is_limited: impl Fn(u64) -> bool) {
        self.buckets.retain(is_limited);
        self.callers.lock().retain(|caller, _| budgets.rate(caller).is_some());
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn usage(objects: i64, bytes: i64) -> Usage {
        Usage { objects, bytes }
    }

    #[test]
    fn a_count_misses_no_change_that_was_made_meanwhile() {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        let ledger = Ledger::default();
        ledger.note(7, usage(1, 10));
        assert_eq!(ledger.own(7), None);
        ledger.begin_count(7);
        ledger.note(7, usage(1, 5));
        ledger.note(7, usage(-1, -10));
        // The count may have seen the old object, and not the new one.
        ledger.end_count(7, usage(1, 10));
        assert_eq!(ledger.own(7), Some(usage(2, 15)));
        ledger.begin_count(7);
        ledger.end_count(7, usage(1, 5));
        ledger.note(7, usage(0, 20));
        ledger.set_elsewhere(7, usage(3, 100));
        assert_eq!(ledger.used(7), usage(4, 125));
        let refusal = |objects, bytes, size| ledger.refusal(&bucket, 7, &Quota { bytes, objects }, size);
        assert_eq!(refusal(Some(5), Some(130), 5), None);
        assert!(refusal(None, Some(130), 6).unwrap().contains("quota of 130"));
        assert!(refusal(Some(4), None, 0).unwrap().contains("4 objects"));
        assert_eq!(refusal(None, None, u64::MAX), None);
    }

    /// Requests that are served in 10 seconds, if the caller sends `asked[i]` each second to process `i`.
    fn served(asked: &[u32], rate: u32) -> u32 {
        let processes: Vec<Ledger> = asked.iter().map(|_| Ledger::default()).collect();
        processes.iter().for_each(|process| process.set_processes(asked.len()));
        let mut served = 0;
        for second in 0..10 {
            for (process, asked) in processes.iter().zip(asked) {
                let at = |i: u32| second * SECOND + u64::from(i) * SECOND / u64::from(*asked);
                let admitted = |i: &u32| process.draw("ann", rate, at(*i), 0).is_ok();
                served += (0..*asked).filter(admitted).count() as u32;
            }
            let own: Vec<u32> =
                processes.iter().map(|p| p.take_asked().get("ann").copied().unwrap_or(0)).collect();
            let all = own.iter().map(|n| u64::from(*n)).sum();
            for (process, own) in processes.iter().zip(own) {
                process.share("ann", rate, own, all);
            }
        }
        served
    }

    #[test]
    fn a_rate_holds_for_all_processes_together() {
        for asked in [&[2000][..], &[1000, 1000, 1000], &[3000, 1, 1], &[2000, 500, 1], &[900, 0, 0]] {
            let served = served(asked, 500);
            assert!((4500..=5500).contains(&served), "{asked:?}: {served}");
        }
        assert_eq!(served(&[100, 50, 20], 500), 1700, "below the rate nothing is refused");
    }

    #[test]
    fn a_refusal_says_how_long_to_wait() {
        let ledger = Ledger::default();
        assert_eq!(ledger.draw("ann", 2, SECOND, 0), Ok(1));
        assert_eq!(ledger.draw("ann", 2, SECOND, 0), Ok(1));
        assert_eq!(ledger.draw("ann", 2, SECOND, 0), Err(1));
        assert_eq!(ledger.draw("ann", 2, 0, 0), Err(1), "the clock was set back");
        assert_eq!(ledger.draw("ann", 2, 2 * SECOND, 0), Ok(1));
        ledger.set_processes(100);
        assert_eq!(ledger.draw("bob", 1, SECOND, 0), Ok(1));
        assert_eq!(ledger.draw("bob", 1, SECOND, 0), Err(60));
    }
}
