//! The pauses and timeouts of a process that asks for the cluster or for a lease.

use std::time::Duration;

use weir_types::limits::{KEEPALIVE_MILLIS, PEER_CALL_MILLIS_MAX};

use crate::runtime;

/// Interval between two keepalives.
pub(super) const KEEPALIVE: Duration = Duration::from_millis(KEEPALIVE_MILLIS);
/// The first pause.
pub(super) const EAGER: Duration = Duration::from_millis(20);
/// How long a process may take to answer a first attempt.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Exponential backoff with jitter. It ends at [`KEEPALIVE`], so an outage causes as many requests as a healthy cluster,
/// and the failure detector still hears every process.
#[derive(Default)]
pub(super) struct Backoff(Duration);

impl Backoff {
    pub(super) fn pause(&mut self) -> Duration {
        self.0 = (self.0 * 3 / 2).clamp(EAGER, KEEPALIVE);
        self.0 * 3 / 4 + jitter(self.0 / 2)
    }
}

/// A random time below `max`.
pub(super) fn jitter(max: Duration) -> Duration {
    max * u32::from(runtime::random::<1>()[0]) / 256
}

/// The timeout after this many failures. It grows, because the other process may only be slow.
pub(super) fn patience(failures: usize) -> Duration {
    let factor = u32::try_from(failures + 1).unwrap_or(u32::MAX);
    (ANSWER_MAX * factor).min(Duration::from_millis(PEER_CALL_MILLIS_MAX))
}
