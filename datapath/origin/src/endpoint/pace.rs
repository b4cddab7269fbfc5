//! How fast this node sends requests to the buckets of one endpoint.
//!
//! A bucket has no limit until its origin asks for fewer requests (429, 503 `SlowDown`). Then its rate falls a little
//! below the rate that the origin took, and grows again until the next refusal. Each refusal slows the growth, and time
//! without one speeds it up. So the search for the origin's limit is coarse at first, and then stays close to it.
//! `Retry-After` closes the bucket for that time. Other buckets, and objects that the node has, are not affected.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_types::BucketName;
use weir_types::limits::BUCKETS_MAX;

/// Lowest rate in requests per second.
const RATE_MIN: f64 = 1.0;
/// Above this rate in requests per second a bucket has no limit. A node cannot send as many.
const RATE_MAX: f64 = 100_000.0;
/// Share of the refused rate with which requests continue.
const SAFE: f64 = 0.95;
/// Fastest growth of a rate, as a share of it per second.
const GROWTH_MAX: f64 = 0.5;
/// Slowest growth after a pause of a second. The next refusal then comes after about 20 seconds.
const GROWTH_MIN: f64 = 0.002;
/// A refusal divides the growth by this.
const BRAKE: f64 = 12.0;
/// Seconds without a refusal in which the growth doubles.
const DOUBLING_SECONDS: f64 = 6.0;
/// Refusals within this time after a rate was lowered are answers to requests that left before.
const ROUND: Duration = Duration::from_secs(1);
/// Length of the periods in which requests are counted.
const PERIOD: Duration = Duration::from_secs(1);

/// The paces of all buckets of an endpoint.
#[derive(Debug, Default)]
pub(super) struct Paces(Mutex<HashMap<BucketName, Pace>>);

impl Paces {
    /// Waits for the turn of one request. If that takes longer than `wait_max`, it fails at once with the time until
    /// the turn.
    pub(super) async fn turn(&self, bucket: &BucketName, wait_max: Duration) -> Result<(), Duration> {
        let end = Instant::now() + wait_max;
        loop {
            let now = Instant::now();
            let wait = self.with(bucket, |pace| pace.reserve(now, end.saturating_duration_since(now)))?;
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            if self.with(bucket, |pace| pace.leave(now, Instant::now())) {
                return Ok(());
            }
        }
    }

    /// Notes that the origin refused a request, and for how long it wants none. Returns the time until the turn of the
    /// same request.
    pub(super) fn refused(&self, bucket: &BucketName, after: Option<Duration>) -> Duration {
        self.with(bucket, |pace| pace.refuse(Instant::now(), after.unwrap_or_default()))
    }

    fn with<T>(&self, bucket: &BucketName, work: impl FnOnce(&mut Pace) -> T) -> T {
        let mut paces = self.0.lock();
        if paces.len() >= BUCKETS_MAX && !paces.contains_key(bucket) {
            paces.clear();
        }
        match paces.get_mut(bucket) {
            Some(pace) => work(pace),
            None => work(paces.entry(bucket.clone()).or_insert_with(|| Pace::new(Instant::now()))),
        }
    }
}

/// The pace of one bucket. Its functions get the time, so tests run without waiting.
#[derive(Debug)]
struct Pace {
    /// Requests per second. `None` without a limit.
    rate: Option<f64>,
    /// Growth of the rate, as a share of it per second.
    growth: f64,
    /// When the rate was last changed.
    changed: Instant,
    /// Earliest time of the next request under the rate.
    next: Instant,
    /// No request is sent before this time.
    closed_until: Instant,
    /// When the rate was last lowered.
    lowered: Instant,
    /// Refusals before this time do not change the rate.
    settled: Instant,
    /// Start of the current period, and the requests that the origin took in it and in the one before.
    period: Instant,
    taken: [u32; 2],
}

impl Pace {
    fn new(now: Instant) -> Self {
        Self {
            rate: None,
            growth: GROWTH_MAX,
            changed: now,
            next: now,
            closed_until: now,
            lowered: now,
            settled: now,
            period: now,
            taken: [0; 2],
        }
    }

    /// Reserves the next turn, and returns the time until then. Returns that time as an error if it exceeds `wait_max`.
    fn reserve(&mut self, now: Instant, wait_max: Duration) -> Result<Duration, Duration> {
        self.rise(now);
        let open = now.max(self.closed_until);
        let at = if self.rate.is_some() { open.max(self.next) } else { open };
        if at - now > wait_max {
            return Err(at - now);
        }
        if let Some(rate) = self.rate {
            self.next = at + Duration::from_secs_f64(1.0 / rate);
        }
        Ok(at - now)
    }

    /// Lets a request leave with a turn that was reserved at `reserved`. Returns false if the origin refused a request
    /// meanwhile, so that this one needs another turn.
    fn leave(&mut self, reserved: Instant, now: Instant) -> bool {
        if now < self.closed_until || reserved < self.lowered {
            return false;
        }
        self.count(now);
        true
    }

    fn count(&mut self, now: Instant) {
        let age = now.saturating_duration_since(self.period);
        if age >= PERIOD {
            self.taken = [0, if age < PERIOD * 2 { self.taken[0] } else { 0 }];
            self.period = now;
        }
        self.taken[0] += 1;
    }

    /// Notes a refusal, and reserves the next turn for the same request.
    fn refuse(&mut self, now: Instant, after: Duration) -> Duration {
        self.taken[0] = self.taken[0].saturating_sub(1);
        self.closed_until = self.closed_until.max(now + after);
        self.slow_down(now, after);
        self.count(now);
        self.reserve(now, Duration::MAX).unwrap_or_default()
    }

    /// Lowers the rate, unless the refusal is an answer to a request that left before.
    fn slow_down(&mut self, now: Instant, pause: Duration) {
        let taken = f64::from(self.taken[0].max(self.taken[1]));
        // An origin that takes no request at all is down, and a low rate would hold it back when it returns.
        if now < self.settled || taken < 1.0 {
            return;
        }
        let rate = match self.rate.filter(|rate| taken >= rate / 3.0) {
            Some(rate) => {
                // The faster the rate grew, the further it has passed the limit before the origin refused.
                let refused = rate.min(taken * (1.0 + self.growth)) / (1.0 + self.growth / 2.0);
                // A longer pause makes each refusal dearer, so the next one must come later.
                self.growth = (self.growth / BRAKE).max(GROWTH_MIN / pause.as_secs_f64().max(1.0).powi(2));
                refused * SAFE
            }
            // The limit is unknown, or has fallen far. If less than a period was counted, it may be much above `taken`.
            None => {
                let is_known = self.taken[1] > 0 || now.saturating_duration_since(self.period) >= PERIOD;
                self.growth = if is_known { GROWTH_MAX / BRAKE } else { GROWTH_MAX };
                taken
            }
        };
        self.rate = Some(rate.max(RATE_MIN));
        self.lowered = now;
        self.changed = self.closed_until.max(now);
        self.next = self.changed;
        self.settled = self.changed + ROUND;
    }

    /// Raises the rate for the time since the last request, if requests wait for their turn: a rate that nobody uses
    /// proves nothing.
    fn rise(&mut self, now: Instant) {
        let Some(rate) = self.rate else { return };
        let seconds = now.saturating_duration_since(self.changed).min(PERIOD).as_secs_f64();
        self.changed = self.changed.max(now);
        if self.next >= now {
            self.growth = (self.growth * (seconds / DOUBLING_SECONDS).exp2()).min(GROWTH_MAX);
            self.rate = Some(rate * (1.0 + self.growth * seconds)).filter(|rate| *rate < RATE_MAX);
        }
    }
}

#[cfg(test)]
mod tests;
