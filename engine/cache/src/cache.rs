//! The knowledge of one process about origins. It is all in memory, and a restart loses it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_cluster::{ClusterView, Lease, failover};
use weir_types::{Bucket, CacheTally, ObjectName};

use crate::answers::Answers;
use crate::back::Pending;
use crate::bypass::Proposals;
use crate::checks::Checks;
use crate::guard::CacheGuard;
use crate::injected::{Bug, injected};
use crate::migrate::Migrations;
use crate::outages::Outages;
use crate::runs::{Run, Runs};
use crate::sizes::Sizes;
use crate::spans::Spans;
use crate::waits::WaitTally;

/// A time in nanoseconds since 1970, on a clock that never jumps while the process runs.
pub type Moment = u64;

pub(crate) const SECOND: u64 = 1_000_000_000;

/// A length of time in nanoseconds.
pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[derive(Clone, Copy)]
pub(crate) struct Time {
    now: fn() -> Instant,
    began: (Instant, Moment),
}

impl Time {
    pub(crate) fn new(now: fn() -> Instant, now_ns: u64) -> Self {
        Self { now, began: (now(), now_ns) }
    }

    pub(crate) fn now(&self) -> Moment {
        self.began.1 + nanos(self.instant().saturating_duration_since(self.began.0))
    }

    pub(crate) fn instant(&self) -> Instant {
        (self.now)()
    }
}

/// A remote object at its owner, under the view with which a request came.
#[derive(Clone, Copy)]
pub struct Name<'n> {
    /// That view.
    pub view: &'n ClusterView,
    /// The lease of this process.
    pub lease: &'n Lease,
    /// The object's bucket.
    pub bucket: &'n Bucket,
    /// The ID of the bucket.
    pub bid: u64,
    /// The object's name.
    pub name: &'n ObjectName,
    /// The digest of bucket and name.
    pub digest: u64,
    /// The version that the request names.
    pub version: Option<&'n str>,
    /// Whether this process acts for an owner that is away, or has no usable disk. It may remember nothing then.
    pub stands_in: bool,
    /// Under `weir run`, the program that reads.
    pub run: Option<&'n Run>,
}

/// The knowledge of one process about origins. All its threads share it.
pub struct Cache {
    pub(crate) time: Time,
    term: Term,
    pending: Pending,
    pub(crate) guard: CacheGuard,
    pub(crate) answers: Answers,
    pub(crate) checks: Checks,
    pub(crate) migrations: Migrations,
    pub(crate) outages: Outages,
    pub(crate) proposals: Proposals,
    pub(crate) sizes: Sizes,
    pub(crate) spans: Spans,
    revalidations: CacheTally,
    waits: WaitTally,
    runs: Runs,
}

/// A time in which this process has run with one cluster map, and without losing its lease. Outside of it, other
/// processes may have shown clients a newer version of its names.
#[derive(Default)]
struct Term {
    began: AtomicU64,
    map_version: AtomicU64,
    lease_resumed: AtomicU64,
    change: Mutex<()>,
}

impl Cache {
    /// An empty cache. `now` reads a steady clock, and `now_ns` is the time of day. The pages that confirm copies may take
    /// `spans_bytes` of memory.
    pub fn new(now: fn() -> Instant, now_ns: u64, spans_bytes: usize) -> Self {
        let time = Time::new(now, now_ns);
        let (answers, checks, outages, sizes, revalidations) = Default::default();
        let term = Term { began: now_ns.into(), ..Term::default() };
        let (guard, spans) = (CacheGuard::new(time), Spans::new(spans_bytes));
        Self {
            time,
            term,
            pending: Pending::new(now_ns),
            guard,
            answers,
            checks,
            migrations: Migrations::default(),
            outages,
            proposals: Proposals::default(),
            sizes,
            spans,
            revalidations,
            waits: WaitTally::default(),
            runs: Runs::default(),
        }
    }

    /// The time.
    pub fn now(&self) -> Moment {
        self.time.now()
    }

    /// Whether this process has lacked a lease at or after this time. It may then have been removed from the cluster, and
    /// another target may have written the key.
    #[inline]
    pub(crate) fn lacks_lease(&self, name: Name<'_>, since: Moment) -> bool {
        let since = self.time.began.0 + std::time::Duration::from_nanos(since.saturating_sub(self.started()));
        name.lease.stale_since(since, since).is_some()
    }

    /// Since when this process has held its lease. 0 if it needs none.
    pub(crate) fn lease_began(&self, name: Name<'_>) -> Moment {
        let since_start = |at: Instant| nanos(at.saturating_duration_since(self.time.began.0));
        name.lease.resumed_at().map_or(0, |at| self.started() + since_start(at))
    }

    /// When this process started.
    pub(crate) fn started(&self) -> Moment {
        self.time.began.1
    }

    /// The requests to origins that are in progress.
    pub fn guard(&self) -> &CacheGuard {
        &self.guard
    }

    /// The changes that wait at this target for their origins.
    pub fn pending(&self) -> &Pending {
        &self.pending
    }

    /// The requests with which this process has revalidated copies.
    pub fn revalidations(&self) -> &CacheTally {
        &self.revalidations
    }

    /// The time that hits have waited for those requests.
    pub fn waits(&self) -> &WaitTally {
        &self.waits
    }

    /// The programs of `weir run` that use this process.
    #[inline]
    pub fn runs(&self) -> &Runs {
        &self.runs
    }

    /// The beginning of the present term, or a later time.
    pub(crate) fn term_began(&self, name: Name<'_>) -> Moment {
        self.notice_term(name.view, name.lease)
    }

    /// Begins a new term if the cluster map or the lease is new. Returns the beginning of the present one.
    pub fn notice_term(&self, view: &ClusterView, lease: &Lease) -> Moment {
        let (term, order) = (&self.term, Ordering::SeqCst);
        let known = [(&term.map_version, view.smap.version), (&term.lease_resumed, lease.resumed())];
        let is_new = || known.iter().any(|(known, now)| known.load(order) < *now);
        if is_new() {
            let _alone = term.change.lock();
            if is_new() {
                term.began.store(self.now(), order);
                known.iter().for_each(|(known, now)| _ = known.fetch_max(*now, order));
            }
        }
        if injected(Bug::TermIgnored) { 0 } else { term.began.load(order) }
    }

    /// Has a key's copy revalidated before its next read, because a client may have seen a newer version: from a
    /// stand-in, or past a stalled disk.
    pub fn doubt_copy(&self, digest: u64) {
        self.guard.signs().note(digest, self.now());
    }

    /// Takes a stand-in's report of the keys that it has read.
    pub fn note_bypassed(&self, digests: &[u64]) {
        match digests.contains(&failover::ALL_KEYS) {
            true => self.doubt_all_copies(),
            false => digests.iter().for_each(|digest| self.doubt_copy(*digest)),
        }
    }

    /// Like [`Self::doubt_copy`], for all keys.
    pub fn doubt_all_copies(&self) {
        self.guard.signs().note_all(self.now());
    }

    /// Notes that a client is about to get a page of the origin's listing, which tells about the names from `first` on for
    /// which `is_within` holds. `sizes` are those of this owner's objects by digest, if the page is stored.
    ///
    /// The caller compares the page with the copies on the disks afterwards. This call covers all other knowledge.
    pub fn note_listing(
        &self,
        bucket: &Bucket,
        first: &str,
        is_within: impl Fn(&str) -> Option<bool>,
        sizes: Option<&[(u64, u64)]>,
    ) {
        if injected(Bug::ListingUnheard) {
            return;
        }
        self.guard.doubt_requests(bucket, first, &is_within);
        if let Some(sizes) = sizes {
            self.forget_answers(bucket, |name| name >= first && is_within(name) == Some(true));
            sizes.iter().for_each(|(digest, size)| self.sizes.note(*digest, *size));
        }
    }

    /// Notes the digests and [marks](crate::version::mark) on a client's page, whose request began at `asked` or later.
    pub fn note_listed(&self, marks: &[(u64, u64)], asked: Moment) {
        // A later time is one of an earlier process, whose clock was ahead.
        if asked <= self.now() {
            marks.iter().for_each(|(digest, mark)| self.answers.listed.confirm(*digest, *mark, asked));
        }
    }

    /// Notes that a listing has shown the copy of a name to be outdated. Call this before its removal: a write may have
    /// taken the copy just then, and stores it again if the origin refuses.
    pub fn note_outdated(&self, digest: u64) {
        if !injected(Bug::OutdatedRestored) {
            self.guard.signs().note(digest, self.now());
        }
    }

    /// Forgets what the origin said about some names of a bucket, and about their versions.
    pub fn forget_answers(&self, bucket: &Bucket, is_meant: impl Fn(&str) -> bool) {
        self.answers.forget_all(bucket, is_meant);
    }
}

impl std::fmt::Debug for Cache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}
