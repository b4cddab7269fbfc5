//! Decides whether a failed request is retried, and when.

use std::time::{Duration, Instant};

use weir_types::Backoff;

use crate::wire::TICK;
use crate::{Client, Error, Result};

/// Attempts under [`Retry::WhenBusy`].
const BUSY_TRIES_MAX: u32 = 4;
/// The longest pause that a busy node may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);

/// Which failures are retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// None.
    Never,
    /// 429 and 503, a few times.
    WhenBusy,
    /// All temporary ones, as [`Backoff`] says. But an endpoint that has never responded is probably wrong, so
    /// its failure is final.
    UntilTimeout,
}

/// The failed attempts of one call.
#[derive(Default, Debug)]
pub struct Tries {
    /// Whether an attempt without a clear response may have taken effect.
    pub may_have_effect: bool,
    pub(crate) failures: u32,
    /// Overrides the client's rule.
    retry: Option<Retry>,
    first_failure: Option<Instant>,
    backoff: Backoff,
}

impl Tries {
    /// For a call that ends at its first failure.
    pub fn single() -> Self {
        Self { retry: Some(Retry::Never), ..Self::default() }
    }

    /// Restarts the time limit.
    pub fn note_progress(&mut self) {
        self.backoff.note_progress();
    }

    /// Counts a temporary failure, and returns the pause before the next attempt if there is one.
    fn next(&mut self, retry: Retry, error: &Error, now: Instant) -> Option<Duration> {
        self.failures += 1;
        match self.retry.unwrap_or(retry) {
            Retry::Never => None,
            Retry::WhenBusy => {
                let asked = error.header("Retry-After").and_then(|seconds| seconds.parse().ok());
                let pause = asked.map_or(Duration::from_millis(200) * self.failures, Duration::from_secs);
                let is_busy = matches!(error.status(), Some(429 | 503));
                (is_busy && self.failures < BUSY_TRIES_MAX).then_some(pause.min(RETRY_AFTER_MAX))
            }
            Retry::UntilTimeout => {
                self.backoff.next(error.status() == Some(423), now - *self.first_failure.get_or_insert(now))
            }
        }
    }
}

impl Client {
    /// Waits for the next attempt of an idempotent call. Returns the error if there is to be none.
    pub fn pause(&self, tries: &mut Tries, error: Error) -> Result<()> {
        if !error.is_temporary() || !self.shared.reach.has_response() {
            return Err(error);
        }
        let mut pause = tries.next(self.options.retry, &error, Instant::now());
        while !self.is_cancelled(true) {
            let Some(left) = pause else { return Err(error) };
            if left.is_zero() {
                tracing::debug!("retrying a request: {error}");
                return Ok(());
            }
            std::thread::sleep(left.min(TICK));
            pause = Some(left.saturating_sub(TICK));
        }
        Err(Error::Cancelled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_has_its_limit() {
        // One attempt fails each second.
        let retries = |retry, status| {
            let (mut tries, error, start) = (Tries::default(), Error::refused(status, ""), Instant::now());
            (0..).map_while(|second| tries.next(retry, &error, start + Duration::from_secs(second))).count()
        };
        let rules = [Retry::Never, Retry::WhenBusy, Retry::UntilTimeout];
        assert_eq!(rules.map(|rule| retries(rule, 503)), [0, 3, 61]);
        assert_eq!(rules.map(|rule| retries(rule, 502)), [0, 0, 61]);
        assert_eq!(rules.map(|rule| retries(rule, 423)), [0, 0, 3601]);
    }
}
