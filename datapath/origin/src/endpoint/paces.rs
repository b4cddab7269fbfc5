//! The [paces](super::pace) of an endpoint's buckets, which all threads share.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_types::BucketName;
use weir_types::limits::BUCKETS_MAX;

use super::pace::Pace;
use crate::clock;

/// The rate delays a change by at most this time. Clients give up after as little as 3 s and then ask for another turn, so
/// behind a longer queue they would fail although the origin has recovered.
const CHANGE_DELAY_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Paces {
    buckets: Mutex<HashMap<BucketName, Pace>>,
    /// The longest wait for the rate, after any pause that the origin has asked for.
    delay_max: Option<Duration>,
}

impl Paces {
    /// The paces of changes. The default is for reads.
    pub(super) fn of_changes() -> Self {
        Self { delay_max: Some(CHANGE_DELAY_MAX), ..Self::default() }
    }

    /// Waits until the bucket's rate allows one more request for this name, which may be empty. Fails with the length of the
    /// wait as soon as that is sure to exceed `wait_max`.
    pub(super) async fn turn(
        &self,
        (bucket, name): (&BucketName, &str),
        wait_max: Duration,
    ) -> Result<(), Duration> {
        let Some(turn) = self.with(bucket, |pace, now| pace.queue(now, name)) else { return Ok(()) };
        let (begun, mut delay_left) = (Instant::now(), self.delay_max.unwrap_or(Duration::MAX));
        loop {
            let (wait, pause) = self.with(bucket, |pace, now| (pace.wait(now, turn), pace.pause_left(now)));
            let Some(mut wait) = wait.filter(|_| !pause.is_zero() || !delay_left.is_zero()) else {
                return Ok(());
            };
            if pause.is_zero() {
                wait = wait.min(delay_left);
                delay_left -= wait;
            }
            if begun.elapsed() + wait > wait_max {
                return Err(begun.elapsed() + wait);
            }
            crate::watch::note_backoff();
            clock::sleep(wait).await;
        }
    }

    /// Calls `work` with the pace of a bucket, and the time.
    pub(super) fn with<T>(&self, bucket: &BucketName, work: impl FnOnce(&mut Pace, Instant) -> T) -> T {
        let mut paces = self.buckets.lock();
        let now = Instant::now();
        if let Some(pace) = paces.get_mut(bucket) {
            return work(pace, now);
        }
        if paces.len() >= BUCKETS_MAX {
            paces.clear();
        }
        work(paces.entry(bucket.clone()).or_insert(Pace::new(now)), now)
    }
}
