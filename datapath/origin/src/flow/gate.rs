//! A window for one kind of traffic with one bucket, which the tasks of all shards share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_types::Bucket;
use weir_types::limits::{ORIGIN_CHUNK_BYTES_MAX, ORIGIN_WINDOW_FIRST};

use super::window::WIDTH_MIN;
use super::{Budget, Rank, Round, Window};
use crate::OriginError;

/// Memory of a part that is being sent, in bytes: its chunks at the shard, in the channel and at the connection.
const PART_MEMORY_BYTES: usize = 5 * ORIGIN_CHUNK_BYTES_MAX;

/// Requests whose number the node chooses.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Traffic {
    /// The objects that jobs download.
    Prefetch,
    /// The parts of large objects that clients write.
    Parts,
}

/// The gates that are in use. A gate ends with its last user, so later work does not begin with an outdated width.
#[derive(Debug, Default)]
pub(crate) struct Gates(Mutex<HashMap<(Bucket, Traffic), Weak<Shared>>>);

/// Lets as many requests begin as the origin serves without a long queue. Tasks pass in the order of their arrival.
#[derive(Clone, Debug)]
pub struct Gate(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    traffic: Traffic,
    budget: Arc<Budget>,
    free: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    window: Window,
    /// The turns that are running or free.
    turns: usize,
}

/// The right to move one object or part. Dropping it lets the next one begin.
#[derive(Debug)]
pub struct Turn {
    gate: Gate,
    round: Round,
    begun: Instant,
    /// The request and the memory of a part. A download takes its own.
    held: Vec<OwnedSemaphorePermit>,
}

impl Gates {
    pub(crate) fn of(&self, bucket: &Bucket, traffic: Traffic, budget: &Arc<Budget>) -> Gate {
        let (key, mut gates) = ((bucket.clone(), traffic), self.0.lock());
        if let Some(shared) = gates.get(&key).and_then(Weak::upgrade) {
            return Gate(shared);
        }
        let turns = ORIGIN_WINDOW_FIRST.min(budget.spare_requests_max()).max(WIDTH_MIN);
        let state = Mutex::new(State { window: Window::new(turns), turns });
        let shared = Arc::new(Shared { traffic, budget: budget.clone(), free: Semaphore::new(turns), state });
        gates.retain(|_, gate| gate.strong_count() > 0);
        gates.insert(key, Arc::downgrade(&shared));
        Gate(shared)
    }
}

impl Gate {
    /// Waits for a turn. Take it before anything that a client may wait for.
    pub async fn turn(&self) -> Result<Turn, OriginError> {
        let Shared { traffic, budget, free, state } = &*self.0;
        free.acquire().await.map_err(|_| OriginError::Stopped)?.forget();
        let round = {
            let window = &mut state.lock().window;
            if free.available_permits() == 0 {
                window.note_need();
            }
            window.round()
        };
        let mut turn = Turn { gate: self.clone(), round, begun: Instant::now(), held: Vec::new() };
        if *traffic == Traffic::Parts {
            turn.held.push(budget.request().await?);
            turn.held.push(budget.memory(PART_MEMORY_BYTES).await?);
        }
        Ok(turn)
    }

    /// The number of turns that may run at a time.
    pub fn width(&self) -> usize {
        self.0.state.lock().window.width()
    }
}

impl Turn {
    /// Ends the turn after this many bytes were moved. Its time tells the gate whether the origin has room for more.
    pub fn succeeded(self, bytes: u64) {
        let Shared { budget, state, .. } = &*self.gate.0;
        state.lock().window.note(self.round, bytes, self.begun.elapsed(), budget.spare_requests_max());
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.held.clear();
        let Shared { traffic, budget, free, state } = &*self.gate.0;
        let rank = if *traffic == Traffic::Prefetch { Rank::Job } else { Rank::Client };
        let mut state = state.lock();
        let wanted = if budget.has_spare(rank) { state.window.width() } else { WIDTH_MIN };
        state.turns -= 1;
        state.turns -= free.forget_permits(state.turns.saturating_sub(wanted));
        let more = wanted.saturating_sub(state.turns);
        state.turns += more;
        drop(state);
        free.add_permits(more);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use weir_types::limits::Sizes;
    use weir_types::{BucketName, Provider};

    use super::*;

    fn all_turns(gate: &Gate) -> Vec<Turn> {
        std::iter::from_fn(|| gate.turn().now_or_never()?.ok()).collect()
    }

    #[test]
    fn a_job_gets_more_turns_until_clients_need_the_requests() {
        let budget = Arc::new(Budget::new(Sizes { origin_requests: 100, ..Sizes::default() }));
        let (gates, bucket) =
            (Gates::default(), Bucket::global(Provider::Aws, BucketName::new("b").unwrap()));
        let gate = gates.of(&bucket, Traffic::Prefetch, &budget);
        let first = all_turns(&gate);
        assert_eq!(first.len(), ORIGIN_WINDOW_FIRST);
        assert!(all_turns(&gates.of(&bucket, Traffic::Prefetch, &budget)).is_empty(), "it is the same gate");
        first.into_iter().for_each(|turn| turn.succeeded(1));
        let second = all_turns(&gate);
        assert_eq!(second.len(), 75);
        let of_clients: Vec<_> = (0..75).map(|_| budget.request().now_or_never().unwrap()).collect();
        drop(second);
        let beside_clients = all_turns(&gate);
        assert_eq!(beside_clients.len(), WIDTH_MIN);
        drop(of_clients);
        drop(beside_clients);
        assert_eq!(all_turns(&gate).len(), 75);
    }
}
