//! How fast this node sends requests to the buckets of one endpoint.
//!
//! A bucket has no rate limit until its origin asks for fewer requests (429, 503 `SlowDown`). Then the node sets the
//! limit a little below the rate that the origin accepted, and raises it until the next refusal. Each refusal slows
//! this growth, and time without a refusal speeds it up. So the rate changes in large steps at first, and then stays
//! close to the origin's limit. After a `Retry-After`, the node sends no request to the bucket for that time. Other
//! buckets and cached objects are not affected. A limit ends when no request has had to wait for it for some time.
//!
//! S3's rates hold for each prefix. So a limit covers only the directory that all lately refused names have in common.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_types::BucketName;
use weir_types::limits::BUCKETS_MAX;

/// Lowest rate in requests per second.
const RATE_MIN: f64 = 1.0;
/// Above this rate in requests per second, the bucket's limit is removed. A node cannot send that many requests.
const RATE_MAX: f64 = 100_000.0;
/// After a refusal, the new rate is this fraction of the rate that the origin refused.
const SAFE: f64 = 0.95;
/// Fastest growth of a rate per second, as a fraction of the rate.
const GROWTH_MAX: f64 = 0.5;
/// Slowest growth, if the origin asks for pauses of at most a second. At this growth, the next refusal comes after
/// about 20 seconds.
const GROWTH_MIN: f64 = 0.002;
/// Up to this rate in requests per second, a refusal does not slow the growth, and above it only in steps. Such a rate is
/// what an outage leaves behind, and requests time out until it has risen.
const RATE_LOW: f64 = 4.0;
/// A refusal divides the growth by this.
const BRAKE: f64 = 12.0;
/// A limit is tentative for this time. The burst that caused it is still being retried, also by other nodes, so a
/// refusal says little about the origin's rate.
const TENTATIVE: Duration = Duration::from_secs(10);
/// Replaces [`BRAKE`] while a limit is tentative.
const TENTATIVE_BRAKE: f64 = 4.0;
/// Reserved turns anticipate the growth of the rate for at most this time.
const FORECAST_MAX: Duration = Duration::from_secs(10);
/// Seconds without a refusal in which the growth doubles.
const DOUBLING_SECONDS: f64 = 6.0;
/// For this time after the rate was lowered, refusals do not lower it again: they answer requests sent at the old rate.
const ROUND: Duration = Duration::from_secs(1);
/// Length of the periods in which requests are counted.
const PERIOD: Duration = Duration::from_secs(1);

/// A limit ends after this time without a request that had to wait. The origin may have refused a short burst only.
const UNUSED_MAX: Duration = Duration::from_secs(10);
/// The rate delays a change by at most this time. Clients give up after as little as 3 s and then ask for another turn, so
/// behind a longer queue they would fail although the origin has recovered.
const CHANGE_DELAY_MAX: Duration = Duration::from_millis(500);

/// The paces of all buckets of an endpoint.
#[derive(Debug, Default)]
pub(super) struct Paces {
    buckets: Mutex<HashMap<BucketName, Pace>>,
    delay_max: Option<Duration>,
}

impl Paces {
    /// The paces of changes. The default is for reads.
    pub(super) fn of_changes() -> Self {
        Self { delay_max: Some(CHANGE_DELAY_MAX), ..Self::default() }
    }

    /// Waits until the bucket's rate allows one more request for this name, which may be empty. If the wait would exceed `wait_max`, fails at once and
    /// returns the length of the wait.
    pub(super) async fn turn(
        &self,
        (bucket, name): (&BucketName, &str),
        wait_max: Duration,
    ) -> Result<(), Duration> {
        if !self.with(bucket, |pace| pace.covers(Instant::now(), name)) {
            return Ok(());
        }
        let end = Instant::now() + wait_max;
        loop {
            let now = Instant::now();
            let wait = self.with(bucket, |pace| pace.reserve(now, end.saturating_duration_since(now)))?;
            if !wait.is_zero() {
                crate::watch::note_backoff();
                tokio::time::sleep(wait).await;
            }
            if self.with(bucket, |pace| pace.leave(now, Instant::now())) {
                return Ok(());
            }
        }
    }

    /// Records that the origin refused a request. `after` is the pause that the origin asks for. Returns the time until
    /// the request may be sent again.
    pub(super) fn refused(&self, (bucket, name): (&BucketName, &str), after: Option<Duration>) -> Duration {
        self.with(bucket, |pace| {
            pace.cover(Instant::now(), name);
            pace.refuse(Instant::now(), after.unwrap_or_default())
        })
    }

    /// The rest of the pause that the origin has asked for.
    pub(super) fn pause_left(&self, bucket: &BucketName) -> Duration {
        self.with(bucket, |pace| pace.closed_until.saturating_duration_since(Instant::now()))
    }

    /// Records that the origin refused a change of this name. Returns whether it has lately refused no other name: then
    /// the limit is probably that of the name, and not that of the bucket.
    pub(super) fn is_refused_alone(&self, bucket: &BucketName, name: &str) -> bool {
        self.with(bucket, |pace| pace.is_refused_alone(Instant::now(), name))
    }

    fn with<T>(&self, bucket: &BucketName, work: impl FnOnce(&mut Pace) -> T) -> T {
        let mut paces = self.buckets.lock();
        if paces.len() >= BUCKETS_MAX && !paces.contains_key(bucket) {
            paces.clear();
        }
        match paces.get_mut(bucket) {
            Some(pace) => work(pace),
            None => {
                let pace = Pace { delay_max: self.delay_max, ..Pace::new(Instant::now()) };
                work(paces.entry(bucket.clone()).or_insert(pace))
            }
        }
    }
}

/// The pace of one bucket. Its methods take the current time as an argument, so tests run without waiting.
#[derive(Debug)]
struct Pace {
    /// Requests per second. `None` without a limit.
    rate: Option<f64>,
    /// Growth of the rate per second, as a fraction of the rate.
    growth: f64,
    /// When the limit began.
    began: Instant,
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
    /// Start of the current period. `taken` counts the requests that the origin accepted in this period and in the
    /// previous one.
    period: Instant,
    taken: [u32; 2],
    /// The name whose change was last refused, and when.
    busy: Option<(String, Instant)>,
    /// When a request last had to wait for the rate.
    used: Instant,
    /// The directory of the refused names, with its slash, and the time of the last refusal.
    scope: Option<(String, Instant)>,
    /// The longest wait for the rate, after any pause that the origin has asked for.
    delay_max: Option<Duration>,
}

impl Pace {
    fn new(now: Instant) -> Self {
        Self {
            rate: None,
            growth: GROWTH_MAX,
            began: now,
            changed: now,
            next: now,
            closed_until: now,
            lowered: now,
            settled: now,
            period: now,
            taken: [0; 2],
            busy: None,
            used: now,
            scope: None,
            delay_max: None,
        }
    }

    /// The directory that the limit is for. `None` if there is no limit.
    fn scope(&self, now: Instant) -> Option<&str> {
        let lasts = |refused: Instant| now <= self.used.max(self.closed_until).max(refused) + UNUSED_MAX;
        self.scope.as_ref().filter(|(_, refused)| lasts(*refused)).map(|(scope, _)| scope.as_str())
    }

    /// Whether a request for this name keeps the pace.
    fn covers(&self, now: Instant, name: &str) -> bool {
        self.scope(now).is_none_or(|scope| name.starts_with(scope))
    }

    /// Widens the limit to a name that was refused.
    fn cover(&mut self, now: Instant, name: &str) {
        let before = self.scope(now).unwrap_or(name);
        let shared = before.bytes().zip(name.bytes()).take_while(|(one, other)| one == other).count();
        let end =
            name.as_bytes()[..shared].iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        self.scope = Some((name[..end].to_owned(), now));
    }

    /// Reserves the next turn, and returns the time until then. Returns that time as an error if it exceeds `wait_max`.
    fn reserve(&mut self, now: Instant, wait_max: Duration) -> Result<Duration, Duration> {
        self.rise(now);
        let open = now.max(self.closed_until);
        let next = self.delay_max.map_or(self.next, |delay| self.next.min(open + delay));
        let at = if self.rate.is_some() { open.max(next) } else { open };
        if at - now > wait_max {
            return Err(at - now);
        }
        if let Some(rate) = self.rate {
            // A batch reserves many turns at once. At the present rate, they would block its growth until the last one.
            let ahead = at.saturating_duration_since(self.changed).min(FORECAST_MAX).as_secs_f64();
            self.next = at + Duration::from_secs_f64(1.0 / (rate * (self.growth * ahead).exp()));
        }
        Ok(at - now)
    }

    /// Whether a request that reserved its turn at the time `reserved` may be sent. If so, counts the request. Returns
    /// false if the origin refused a request meanwhile: the caller must then reserve another turn.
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

    fn is_refused_alone(&mut self, now: Instant, name: &str) -> bool {
        let before = self.busy.replace((name.to_owned(), now));
        self.rate.is_none() && before.is_none_or(|(other, at)| other == name || now > at + UNUSED_MAX)
    }

    /// Lowers the rate, unless the refused request was sent before the rate was last lowered.
    fn slow_down(&mut self, now: Instant, pause: Duration) {
        let taken = f64::from(self.taken[0].max(self.taken[1]));
        // An origin that accepts no request at all is down. A low rate would only slow requests after it recovers.
        if now < self.settled || taken < 1.0 {
            return;
        }
        if self.rate.is_none() {
            self.began = now;
        }
        let (brake, floor) = match self.rate {
            Some(rate) if now < self.began + TENTATIVE => (TENTATIVE_BRAKE, RATE_MIN.max(rate / 2.0)),
            _ => (BRAKE, RATE_MIN),
        };
        let rate = match self.rate.filter(|rate| taken >= rate / 3.0) {
            Some(rate) => {
                // Estimate the origin's limit. The faster the rate grew, the further it overshot before the refusal.
                let refused = rate.min(taken * (1.0 + self.growth)) / (1.0 + self.growth / 2.0);
                // A longer pause makes each refusal more costly, so the rate must grow more slowly.
                self.growth = (self.growth / brake).max(GROWTH_MIN / pause.as_secs_f64().max(1.0).powi(2));
                refused * SAFE
            }
            // The origin's limit is unknown, or has dropped sharply. If requests were counted for less than a period,
            // the limit may be far above `taken`.
            None => {
                // The same holds just after a limit was set, because the refused requests are still backing off.
                let is_counted = self.taken[1] > 0 || now.saturating_duration_since(self.period) >= PERIOD;
                let is_known = is_counted && (self.rate.is_none() || now > self.settled + UNUSED_MAX);
                self.growth = if is_known { GROWTH_MAX / BRAKE } else { GROWTH_MAX };
                taken
            }
        };
        let rate = rate.max(floor);
        self.rate = Some(rate);
        if pause <= PERIOD {
            self.growth = self.growth.max(GROWTH_MAX * (RATE_LOW / rate).min(1.0).powi(2));
        }
        self.lowered = now;
        self.changed = self.closed_until.max(now);
        self.next = self.changed;
        self.used = self.changed;
        self.settled = self.changed + ROUND;
    }

    /// Raises the rate by its growth since the last request, but only while requests wait for their turn. A rate that
    /// the node does not reach says nothing about the origin's limit.
    fn rise(&mut self, now: Instant) {
        let Some(rate) = self.rate else { return };
        let seconds = now.saturating_duration_since(self.changed).min(PERIOD).as_secs_f64();
        self.changed = self.changed.max(now);
        if self.next >= now {
            self.used = self.used.max(now);
            self.growth = (self.growth * (seconds / DOUBLING_SECONDS).exp2()).min(GROWTH_MAX);
            self.rate = Some(rate * (1.0 + self.growth * seconds)).filter(|rate| *rate < RATE_MAX);
        } else if now > self.used + UNUSED_MAX {
            self.rate = None;
        }
    }
}

#[cfg(test)]
mod tests;
