//! Limits how slowly a client may send a body.

use std::time::Duration;

use weir_types::limits;

/// The time that a client has left to send its next bytes.
///
/// It starts with a grace period. Waiting uses it up, and every received byte adds the time that it takes at
/// the minimum rate. The stall limit bounds the total, so a fast start does not allow a long silence later.
#[derive(Debug)]
pub struct Pace {
    left: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self { left: Duration::from_secs(limits::BODY_GRACE_SECONDS) }
    }
}

impl Pace {
    /// How long to wait for the next bytes.
    pub fn within(&self) -> Duration {
        self.left
    }

    /// Records that `bytes` arrived after the shard had waited for them for `waited`. Time in which the shard
    /// did not wait does not count against the client.
    pub fn received(&mut self, bytes: usize, waited: Duration) {
        let earned = Duration::from_nanos(bytes as u64 * 1_000_000_000 / limits::BODY_RATE_MIN);
        let most = Duration::from_secs(limits::STALL_SECONDS_MAX);
        self.left = (self.left.saturating_sub(waited) + earned).min(most);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies receipts of `(bytes, waited ms)`, and compares the remaining time in ms.
    fn check(receipts: &[(usize, u64)], left_ms: u64) {
        let mut pace = Pace::default();
        receipts.iter().for_each(|&(n, ms)| pace.received(n, Duration::from_millis(ms)));
        assert_eq!(pace.within(), Duration::from_millis(left_ms), "{receipts:?}");
    }

    #[test]
    fn slow_bodies_run_out_of_time() {
        check(&[], 10_000);
        check(&[(1024, 1000); 100], 10_000);
        check(&[(512, 1000); 19], 500);
        check(&[(0, 9_999)], 1);
        check(&[(256 << 10, 1)], 30_000);
        check(&[(256 << 10, 1), (0, 29_000), (1024, 500)], 1_500);
        check(&[(0, 20_000)], 0);
    }
}
