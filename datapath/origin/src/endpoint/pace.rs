//! How fast this node sends requests to the buckets of one endpoint.
//!
//! A bucket has no limit until its origin asks for fewer requests (429, 503 `SlowDown`). Then its rate is halved. It
//! soon comes back to almost the rate at which the origin refused, and rises slowly from there. `Retry-After` closes
//! the bucket for that time. Other buckets, and objects that the node has, are not affected.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_types::BucketName;
use weir_types::limits::BUCKETS_MAX;

/// Lowest rate in requests per second.
const RATE_MIN: f64 = 1.0;
/// Above this rate in requests per second a bucket has no limit. A node cannot send as many.
const RATE_MAX: f64 = 100_000.0;
/// Share of the refused rate up to which a halved rate rises quickly.
const SAFE: f64 = 0.95;
/// Share of the refused rate from which the refusal counts as outdated, so the rate rises faster again.
const OUTDATED: f64 = 1.05;
/// Quick increase per second, as a fraction of the refused rate. A halved rate recovers within a second.
const QUICK: f64 = 0.5;
/// Slow increase per second, as a fraction of the refused rate. With it, the origin refuses about one request in 20
/// seconds.
const SLOW: f64 = 0.0025;
/// Increase per second after a refusal has become outdated, as a fraction of the current rate.
const ONWARDS: f64 = 0.5;
/// Refusals within this time after the rate was halved are answers to requests that were sent before the change.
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
    /// The rate at which the origin refused last.
    refused_at: f64,
    /// When the rate was last changed.
    changed: Instant,
    /// Earliest time of the next request under the rate.
    next: Instant,
    /// No request is sent before this time.
    closed_until: Instant,
    /// When the rate was last halved.
    halved: Instant,
    /// Refusals before this time do not change the rate.
    settled: Instant,
    /// Start of the current period, and the requests that the origin took in it and in the one before.
    period: Instant,
    taken: [u32; 2],
}

impl Pace {
    fn new(now: Instant) -> Self {
        let (rate, refused_at, taken) = (None, 0.0, [0; 2]);
        Self {
            rate,
            refused_at,
            changed: now,
            next: now,
            closed_until: now,
            halved: now,
            settled: now,
            period: now,
            taken,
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
        if now < self.closed_until || reserved < self.halved {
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
        self.slow_down(now);
        self.count(now);
        self.reserve(now, Duration::MAX).unwrap_or_default()
    }

    /// Halves the rate, unless the refused request was sent before the rate was last halved.
    fn slow_down(&mut self, now: Instant) {
        let taken = f64::from(self.taken[0].max(self.taken[1]));
        // An origin that takes no request at all is down, and a low rate would hold it back when it returns.
        if now < self.settled || taken < 1.0 {
            return;
        }
        // If less than a period was counted, the origin may take many more in a second.
        let is_known = self.taken[1] > 0 || now.saturating_duration_since(self.period) >= PERIOD;
        let rate = if is_known { self.rate.map_or(taken, |rate| rate.min(taken)) / 2.0 } else { taken };
        let rate = rate.max(RATE_MIN);
        self.refused_at = if is_known { rate * 2.0 } else { rate / OUTDATED };
        self.rate = Some(rate);
        self.halved = now;
        self.changed = self.closed_until.max(now);
        self.next = self.changed;
        self.settled = self.changed + ROUND;
    }

    /// Raises the rate for the time since the last request. At most one second counts, because idle time does not show
    /// that the origin accepts more.
    fn rise(&mut self, now: Instant) {
        let Some(rate) = self.rate else { return };
        let seconds = now.saturating_duration_since(self.changed).min(PERIOD).as_secs_f64();
        self.changed = self.changed.max(now);
        let share = rate / self.refused_at;
        let rate = match share {
            _ if share < SAFE => (rate + self.refused_at * QUICK * seconds).min(self.refused_at * SAFE),
            _ if share < OUTDATED => rate + self.refused_at * SLOW * seconds,
            _ => rate * (1.0 + ONWARDS * seconds),
        };
        self.rate = Some(rate).filter(|rate| *rate < RATE_MAX);
    }
}

#[cfg(test)]
mod tests;
