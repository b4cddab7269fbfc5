//! How long a call waits before the next try.

use std::time::{Duration, Instant, SystemTime};

use http::{HeaderMap, header};
use weir_types::limits::{ORIGIN_HEAD_SECONDS_MAX, ORIGIN_RETRIES_MAX};

use crate::verdict::{Retry, classify};

/// First pause after a failure that does not ask for fewer requests. It doubles with each retry. The actual
/// pause is a random time between half of it and all of it.
const PAUSE: Duration = Duration::from_millis(100);
/// First pause after an answer that asks for fewer requests, with the same rules. It is longer because S3
/// adapts to a higher rate within seconds, not milliseconds.
const THROTTLED_PAUSE: Duration = Duration::from_millis(500);
/// Longest pause that doubling can reach. A longer `Retry-After` is still obeyed.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A temporary failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Temporary {
    /// The origin asks for fewer requests.
    pub(crate) throttled: bool,
    /// `Retry-After`: how long the origin wants no request.
    pub(crate) after: Option<Duration>,
}

impl Temporary {
    /// Classifies an answer by its status and the origin's code. `None` if a retry would get the same answer.
    pub(crate) fn of(status: u16, code: &str, head: &HeaderMap, now: SystemTime) -> Option<Self> {
        let throttled = match classify(status, code).retry {
            Retry::Never | Retry::Renewed => return None,
            Retry::Briefly => false,
            Retry::Patiently | Retry::Throttled => true,
        };
        Some(Self { throttled, after: after(head, now) })
    }
}

/// The pause that an answer asks for. It comes from `Retry-After` (seconds or a date), or else from the `t` of
/// `RateLimit` (`"api";r=0;t=12`).
fn after(head: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| head.get(name).and_then(|value: &http::HeaderValue| value.to_str().ok()).map(str::trim);
    if let Some(value) = text(header::RETRY_AFTER.as_str()) {
        return weir_http::retry_after(value, now);
    }
    let window = text("ratelimit")?.split(';').find_map(|part| part.trim().strip_prefix("t="))?;
    window.parse().ok().map(Duration::from_secs)
}

/// The retries of one call.
#[derive(Debug)]
pub(crate) struct Retries {
    done: u32,
    waited: Duration,
    /// Limit for the time since the first failure while the origin asks for fewer requests.
    throttled_max: Duration,
    /// No failure is retried after this time. Each pause postpones it.
    until: Option<Instant>,
    /// The time of the first failure.
    failed: Option<Instant>,
}

impl Retries {
    pub(crate) fn new(throttled_max: Duration) -> Self {
        Self { done: 0, waited: Duration::ZERO, throttled_max, until: None, failed: None }
    }

    /// The retries of a read. All tries together share the time limit of one response head. Otherwise an origin that
    /// hangs would keep the read going after the node's client has given up.
    pub(crate) fn of_read(throttled_max: Duration) -> Self {
        let until = Instant::now() + Duration::from_secs(ORIGIN_HEAD_SECONDS_MAX);
        Self { until: Some(until), ..Self::new(throttled_max) }
    }

    /// How long the call may still wait while the origin asks for fewer requests.
    pub(crate) fn time_left(&self) -> Duration {
        self.throttled_max.saturating_sub(self.failed.map_or(Duration::ZERO, |at| at.elapsed()))
    }

    /// The pause before the next try, or `None` to give up. `chance` is a random number from 0 to 1. It
    /// spreads the retries of many callers.
    ///
    /// A failure is retried [`ORIGIN_RETRIES_MAX`] times. While the origin asks for fewer requests, the time since
    /// the first failure is limited instead. If the origin asks for a pause that would exceed this limit, the call fails at once
    /// instead of retrying too early.
    pub(crate) fn pause(&mut self, failure: Temporary, chance: f64) -> Option<Duration> {
        let first = if failure.throttled { THROTTLED_PAUSE } else { PAUSE };
        let half = first.saturating_mul(1 << self.done.min(16)).min(PAUSE_MAX) / 2;
        let pause = failure.after.unwrap_or_default().max(half) + half.mul_f64(chance);
        let is_late = self.until.is_some_and(|until| Instant::now() >= until + self.waited);
        // Tries count too: each may take long if the origin hangs.
        let spent = self.failed.get_or_insert_with(Instant::now).elapsed().max(self.waited);
        let goes_on = match failure {
            Temporary { throttled: false, after: None } => self.done < ORIGIN_RETRIES_MAX && !is_late,
            _ => spent + pause <= self.throttled_max,
        };
        self.done += 1;
        self.waited += pause;
        crate::watch::note_backoff();
        goes_on.then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn a_read_is_not_retried_after_the_time_of_one_answer() {
        let mut read = Retries::of_read(MS(60_000));
        let mut late = Retries { until: Some(Instant::now()), ..Retries::of_read(MS(60_000)) };
        assert_eq!(read.pause(Temporary::default(), 1.0), Some(PAUSE));
        assert_eq!(late.pause(Temporary::default(), 1.0), None);
    }

    #[test]
    fn slow_tries_use_up_the_time_for_retries() {
        let mut retries = Retries { failed: Some(Instant::now() - MS(3000)), ..Retries::new(MS(3000)) };
        assert_eq!(retries.pause(Temporary { throttled: true, after: None }, 0.0), None);
    }

    #[test]
    fn only_temporary_failures_are_retried() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_369_353_600);
        let check = |status: u16, code: &str, retry_after: &str, expected: Option<(bool, Option<u64>)>| {
            let mut head = HeaderMap::new();
            if !retry_after.is_empty() {
                head.insert(header::RETRY_AFTER, retry_after.parse().unwrap());
            }
            let got = Temporary::of(status, code, &head, now);
            let got = got.map(|p| (p.throttled, p.after.map(|a| a.as_secs())));
            assert_eq!(got, expected, "{status} {code} {retry_after}");
        };
        check(503, "SlowDown", "", Some((true, None)));
        check(503, "", "7", Some((true, Some(7))));
        check(429, "", "Fri, 24 May 2013 00:00:09 GMT", Some((true, Some(9))));
        check(429, "", "Fri, 24 May 2013 00:00:00 GMT", Some((true, Some(0))));
        check(429, "", "soon", Some((true, None)));
        check(500, "InternalError", "", Some((false, None)));
        check(400, "RequestTimeout", "", Some((false, None)));
        check(400, "SlowDown", "", Some((true, None)));
        check(403, "userRateLimitExceeded", "", Some((true, None)));
        for (status, code) in [(403, "AccessDenied"), (403, "InvalidObjectState"), (400, "InvalidRequest")] {
            check(status, code, "1", None);
        }
        check(404, "", "", None);
        check(501, "NotImplemented", "", None);
    }

    #[test]
    fn a_window_of_the_rate_limit_counts_like_retry_after() {
        let mut head = HeaderMap::new();
        head.insert("ratelimit", "\"api\";r=0;t=12".parse().unwrap());
        let seconds = |head: &HeaderMap| {
            Temporary::of(429, "", head, SystemTime::UNIX_EPOCH).and_then(|t| t.after).map(|t| t.as_secs())
        };
        assert_eq!(seconds(&head), Some(12));
        head.insert(header::RETRY_AFTER, "7".parse().unwrap());
        assert_eq!(seconds(&head), Some(7));
    }

    #[test]
    fn pauses_double_and_end() {
        let all = |failure: Temporary, chance: f64| {
            let mut retries = Retries::new(Duration::from_secs(10));
            std::iter::from_fn(|| retries.pause(failure, chance)).take(50).collect::<Vec<_>>()
        };
        let plain = Temporary::default();
        assert_eq!(all(plain, 0.0), [MS(50), MS(100), MS(200)]);
        assert_eq!(all(plain, 1.0), [MS(100), MS(200), MS(400)]);
        let throttled = Temporary { throttled: true, after: None };
        assert_eq!(all(throttled, 0.0), [MS(250), MS(500), MS(1000), MS(2000), MS(2500), MS(2500)]);
        assert_eq!(all(throttled, 1.0), [MS(500), MS(1000), MS(2000), MS(4000)]);
    }

    #[test]
    fn retry_after_is_obeyed() {
        let pause = |seconds: u64| {
            let after = Some(Duration::from_secs(seconds));
            Retries::new(Duration::from_secs(10)).pause(Temporary { throttled: true, after }, 0.0)
        };
        assert_eq!(pause(3), Some(Duration::from_secs(3)));
        assert_eq!(pause(0), Some(MS(250)));
        // The pause is longer than a call may take, so there is no retry.
        assert_eq!(pause(60), None);
    }
}
