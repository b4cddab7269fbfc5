//! The reads that wait for one origin's response. If that origin hangs, they must leave room for the reads of others.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use weir_types::limits::{ORIGIN_CALLS_WAITING_MAX, ORIGIN_SILENCE_SECONDS_MAX, SILENT_ORIGIN_READS_MAX};

use crate::OriginError;

pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(ORIGIN_SILENCE_SECONDS_MAX);
/// One read in this time may still ask a hanging origin, so that the node notices its recovery.
const TRIAL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Waiting {
    state: Mutex<State>,
    answers: AtomicU64,
    turns: OnceLock<Semaphore>,
}

#[derive(Debug, Default)]
struct State {
    reads: usize,
    /// The origin's responses at the last admission.
    answers: u64,
    /// From this time on, the origin counts as hanging.
    hangs_from: Option<Instant>,
}

/// A read that waits. Drop it when the head of the response has arrived.
pub(crate) struct Waiter<'w> {
    of: &'w Waiting,
    requests_max: usize,
}

impl Waiting {
    pub(crate) fn note_answer(&self) {
        self.answers.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of the origin's responses so far.
    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    /// Admits a read of the origin at `url`. The node has `requests_max` requests for all its origins.
    pub(crate) fn admit(
        &self,
        url: &str,
        requests_max: usize,
        now: Instant,
    ) -> Result<Waiter<'_>, OriginError> {
        let (mut state, answers) = (self.state.lock(), self.answers());
        if std::mem::replace(&mut state.answers, answers) != answers || state.reads == 0 {
            state.hangs_from = Some(now + SILENCE_MAX);
        }
        if let Some(from) =
            state.hangs_from.filter(|from| now >= *from && state.reads >= SILENT_ORIGIN_READS_MAX)
        {
            if now < from + TRIAL_INTERVAL {
                let got = format!("no response for {SILENCE_MAX:?}, and {} reads are waiting", state.reads);
                return Err(OriginError::Unreachable { endpoint: url.into(), got });
            }
            state.hangs_from = Some(now);
        }
        if state.reads >= requests_max + share(ORIGIN_CALLS_WAITING_MAX) {
            return Err(OriginError::Busy { waiting: state.reads });
        }
        state.reads += 1;
        Ok(Waiter { of: self, requests_max })
    }
}

/// The part of a resource that the waiting reads of one origin may hold.
fn share(all: usize) -> usize {
    (all - all / 8).max(1)
}

impl Waiter<'_> {
    /// Waits until the read may take one of the node's requests.
    pub(crate) async fn turn(&self) -> Result<SemaphorePermit<'_>, OriginError> {
        let turns = self.of.turns.get_or_init(|| Semaphore::new(share(self.requests_max)));
        turns.acquire().await.map_err(|_| OriginError::Stopped)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.of.state.lock().reads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn one_origin_leaves_calls_and_requests_to_others() {
        let (waiting, now) = (Waiting::default(), Instant::now());
        let reads: Vec<_> = std::iter::from_fn(|| waiting.admit("", 64, now).ok()).collect();
        let turns: Vec<_> = reads.iter().filter_map(|read| read.turn().now_or_never()).collect();
        assert_eq!((reads.len(), turns.len()), (64 + ORIGIN_CALLS_WAITING_MAX / 8 * 7, 56));
    }

    #[test]
    fn few_reads_wait_for_a_hanging_origin_until_it_answers() {
        let (waiting, start) = (Waiting::default(), Instant::now());
        let admit =
            |after| Vec::from_iter((0..300).filter_map(|_| waiting.admit("", 64, start + after).ok()));
        let _first = waiting.admit("", 64, start);
        let (hanging, trial) = (admit(SILENCE_MAX), admit(SILENCE_MAX + TRIAL_INTERVAL));
        assert_eq!((hanging.len(), trial.len()), (SILENT_ORIGIN_READS_MAX - 1, 1));
        waiting.note_answer();
        assert_eq!(admit(SILENCE_MAX + TRIAL_INTERVAL).len(), 300);
    }
}
