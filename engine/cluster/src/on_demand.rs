//! Requests that AIS's clients follow and stop like jobs: batches, and GETs that ask for a blob download.
//!
//! All such requests of one kind and bucket form one job of this process. A job of batches is idle between
//! requests, and ends after a minute without any. These jobs are not replicated.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use weir_types::Bucket;

use crate::JobId;

/// Time without a request after which a job ends, in nanoseconds.
const IDLE_NS_MAX: u64 = 60_000_000_000;
/// Jobs that are remembered. A new one replaces the oldest.
const KEPT_MAX: usize = 128;

/// The jobs of this process, and sums over all its batches and transformed objects.
#[derive(Default, Debug)]
pub struct OnDemand {
    jobs: Mutex<VecDeque<Arc<DemandedJob>>>,
    /// The sums over batches.
    pub batches: BatchCounts,
    /// Objects that were transformed for a reading client.
    pub etl_inline: Transformed,
    /// Objects that were transformed for a job.
    pub etl_offline: Transformed,
}

/// Sums over objects that have passed a pipeline of transformers.
#[derive(Default, Debug)]
pub struct Transformed {
    /// The results.
    pub results: Amount,
    /// Their time in nanoseconds.
    pub nanos: AtomicU64,
}

/// Sums over the batches that this process has assembled.
#[derive(Default, Debug)]
pub struct BatchCounts {
    /// Complete answers.
    pub sent: AtomicU64,
    /// Answers that were cut off.
    pub failed: AtomicU64,
    /// Items that were sent as missing.
    pub missing: AtomicU64,
    /// Whole objects and ranges.
    pub objects: Amount,
    /// Members of archives.
    pub members: Amount,
}

impl BatchCounts {
    /// Adds the sums of one batch. All shards share these counters, so they are not written for each item.
    pub fn add(&self, batch: &Self) {
        for (sum, more) in self.counters().into_iter().zip(batch.counters()) {
            sum.fetch_add(more.load(Relaxed), Relaxed);
        }
    }

    fn counters(&self) -> [&AtomicU64; 7] {
        let Self { sent, failed, missing, objects, members } = self;
        [sent, failed, missing, &objects.count, &objects.bytes, &members.count, &members.bytes]
    }
}

/// A number of things and their size.
#[derive(Default, Debug)]
pub struct Amount {
    /// Their number.
    pub count: AtomicU64,
    /// Their size in bytes.
    pub bytes: AtomicU64,
}

impl Amount {
    /// Counts one more.
    pub fn add(&self, bytes: u64) {
        self.count.fetch_add(1, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }
}

/// A job that consists of client requests of one kind on one bucket. Times are nanoseconds since 1970.
#[derive(Debug)]
pub struct DemandedJob {
    /// Its ID.
    pub id: JobId,
    /// AIS's name for its kind.
    pub kind: &'static str,
    /// Its bucket.
    pub bucket: Bucket,
    /// The time of its first request.
    pub started_ns: u64,
    /// The items that were sent.
    pub done: Amount,
    requests: AtomicU64,
    asked_ns: AtomicU64,
    /// Time at which a user stopped the job; 0 if none has.
    stopped_ns: AtomicU64,
}

/// A request in progress, with its job.
pub struct Demand(pub Arc<DemandedJob>);

impl Drop for Demand {
    fn drop(&mut self) {
        self.0.requests.fetch_sub(1, Relaxed);
    }
}

impl OnDemand {
    /// AIS's name for the kind of job that serves batches.
    pub const BATCH: &str = "get-batch";

    /// Notes a request, and begins its job if none runs.
    pub fn begin(&self, kind: &'static str, bucket: &Bucket, now_ns: u64) -> Demand {
        let mut jobs = self.jobs.lock();
        let running = jobs
            .iter()
            .find(|job| job.kind == kind && job.bucket == *bucket && job.ended_ns(now_ns).is_none());
        let job = running.cloned().unwrap_or_else(|| {
            let id = JobId::generate(std::array::from_fn(|at| RandomState::new().hash_one(at) as u8));
            let (done, requests, asked_ns, stopped_ns) = Default::default();
            let job = Arc::new(DemandedJob {
                id,
                kind,
                bucket: bucket.clone(),
                started_ns: now_ns,
                done,
                requests,
                asked_ns,
                stopped_ns,
            });
            jobs.push_front(job.clone());
            jobs.truncate(KEPT_MAX);
            job
        });
        job.requests.fetch_add(1, Relaxed);
        job.asked_ns.fetch_max(now_ns, Relaxed);
        Demand(job)
    }

    /// The jobs that are remembered.
    pub fn all(&self) -> Vec<Arc<DemandedJob>> {
        self.jobs.lock().iter().cloned().collect()
    }
}

impl DemandedJob {
    /// Whether no request is in progress.
    pub fn is_idle(&self) -> bool {
        self.requests.load(Relaxed) == 0
    }

    /// Whether a user has stopped it.
    pub fn is_stopped(&self) -> bool {
        self.stopped_ns.load(Relaxed) > 0
    }

    /// Stops the job. Its batches in progress break off before their next item.
    pub fn stop(&self, now_ns: u64) {
        self.stopped_ns.store(now_ns, Relaxed);
    }

    /// The time at which the job ended; `None` while it runs. A job of batches waits a minute for further
    /// requests before it ends. Other jobs end as soon as they are idle.
    pub fn ended_ns(&self, now_ns: u64) -> Option<u64> {
        let due = self.asked_ns.load(Relaxed) + if self.kind == OnDemand::BATCH { IDLE_NS_MAX } else { 0 };
        self.is_stopped()
            .then(|| self.stopped_ns.load(Relaxed))
            .or((self.is_idle() && due <= now_ns).then_some(due))
    }
}
