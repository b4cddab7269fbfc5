//! The lease that allows a node to change objects.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The time until which this node may change objects. The leader grants a lease only after a majority has confirmed its
/// leadership. It gives none of this node's names to another node before the lease expires. Without a lease the node
/// refuses changes. It still serves reads, and marks them as possibly stale. Clones share the lease, and checking it
/// costs one atomic load.
#[derive(Clone, Debug)]
pub struct Lease(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    begin: Instant,
    /// End of the lease in nanoseconds after `begin`; 0 if it was never granted.
    until: AtomicU64,
    /// When the lease was last granted after a time without one, in nanoseconds after `begin`.
    resumed: AtomicU64,
}

/// A lease without an end, for a cluster of one process.
const FOREVER: u64 = u64::MAX;

impl Lease {
    /// A lease that was not granted yet. No later call may ask about a time before `begin`.
    pub fn none(begin: Instant) -> Self {
        Self(Arc::new(Shared { begin, until: AtomicU64::new(0), resumed: AtomicU64::new(0) }))
    }

    /// A lease that never expires.
    pub fn forever(begin: Instant) -> Self {
        let lease = Self::none(begin);
        lease.0.until.store(FOREVER, Ordering::Release);
        lease
    }

    /// Whether the lease is valid at `now`.
    pub fn holds(&self, now: Instant) -> bool {
        self.nanos(now) < self.0.until.load(Ordering::Acquire)
    }

    /// The first time at which the lease is not valid, unless it is extended.
    pub fn end(&self) -> Instant {
        self.0.begin + Duration::from_nanos(self.0.until.load(Ordering::Acquire))
    }

    /// How long ago the lease expired at `now`. Zero while it is valid; `None` if it was never granted.
    pub fn over_for(&self, now: Instant) -> Option<Duration> {
        match self.0.until.load(Ordering::Acquire) {
            0 => None,
            until => Some(Duration::from_nanos(self.nanos(now).saturating_sub(until))),
        }
    }

    /// How long this node has been without a lease at `now`: since the last one expired, or since `begin` if
    /// there was none. `None` while a lease is valid.
    pub fn stale_for(&self, now: Instant) -> Option<Duration> {
        let since_begin = || now.saturating_duration_since(self.0.begin);
        (!self.holds(now)).then(|| self.over_for(now).unwrap_or_else(since_begin))
    }

    /// Like [`Lease::stale_for`], for the answer to a request that came at `began`. That answer may also be stale if the
    /// lease has returned since: the request may have chosen this node by an outdated view.
    pub fn stale_since(&self, began: Instant, now: Instant) -> Option<Duration> {
        let has_returned = || self.nanos(began) < self.0.resumed.load(Ordering::Acquire);
        self.stale_for(now).or_else(|| has_returned().then_some(Duration::ZERO))
    }

    /// A number that grows whenever the lease is granted after a time without one.
    #[inline]
    pub fn resumed(&self) -> u64 {
        self.0.resumed.load(Ordering::Acquire)
    }

    /// When the lease was last granted after a time without one. `None` if it never ends, or was never granted.
    pub fn resumed_at(&self) -> Option<Instant> {
        Some(self.resumed())
            .filter(|nanos| *nanos > 0)
            .map(|nanos| self.0.begin + Duration::from_nanos(nanos))
    }

    /// Extends the lease to `until` at the time `now`, unless it lasts longer already.
    pub fn extend(&self, now: Instant, until: Instant) {
        if !self.holds(now) {
            self.0.resumed.store(self.nanos(now), Ordering::Release);
        }
        self.0.until.fetch_max(self.nanos(until), Ordering::AcqRel);
    }

    fn nanos(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.0.begin).as_nanos()).unwrap_or(FOREVER - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_stale_if_the_lease_returned_during_its_request() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let lease = Lease::none(begin);
        lease.extend(at(1), at(10));
        lease.extend(at(5), at(20));
        assert_eq!(lease.stale_since(at(2), at(15)), None, "it was renewed in time");
        assert_eq!(lease.stale_since(at(2), at(23)), Some(Duration::from_millis(3)));
        lease.extend(at(30), at(40));
        assert_eq!(lease.stale_since(at(25), at(31)), Some(Duration::ZERO));
        assert_eq!(lease.stale_since(at(30), at(31)), None);
    }

    #[test]
    fn it_holds_until_its_end_and_is_never_shortened() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let lease = Lease::none(begin);
        assert!(!lease.holds(begin) && lease.over_for(at(9)).is_none());
        assert_eq!(lease.stale_for(at(9)), Some(Duration::from_millis(9)));
        lease.extend(begin, at(10));
        let other = lease.clone();
        other.extend(begin, at(5));
        assert!(lease.holds(at(9)) && !lease.holds(at(10)));
        assert_eq!(lease.over_for(at(9)), Some(Duration::ZERO));
        assert_eq!(lease.over_for(at(13)), Some(Duration::from_millis(3)));
        assert_eq!((lease.stale_for(at(9)), lease.stale_for(at(13))), (None, lease.over_for(at(13))));
        let forever = Lease::forever(begin);
        forever.extend(begin, at(1));
        assert!(forever.holds(at(u64::from(u32::MAX))));
        assert_eq!(forever.over_for(at(5)), Some(Duration::ZERO));
    }
}
