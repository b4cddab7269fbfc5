//! Limits how many objects a transformer works on at a time. Tasks of any thread wait for their turn.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_channel::oneshot;
use parking_lot::Mutex;
use weir_types::limits::ETL_WAITING_MAX;

/// Counts the free workers of one transformer, and queues the tasks that wait for them.
pub(crate) struct Turns {
    workers: usize,
    state: Mutex<State>,
}

struct State {
    free: usize,
    /// The waiting tasks in order, each with the number of workers that it needs at once.
    waiting: VecDeque<(usize, oneshot::Sender<Turn>)>,
}

/// Permission to use some workers. Dropping it passes them to the next waiting task.
pub(crate) struct Turn {
    /// `None` after the workers were given back.
    turns: Option<Arc<Turns>>,
    count: usize,
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(turns) = self.turns.take() {
            turns.give_back(self.count);
        }
    }
}

impl Turns {
    pub(crate) fn new(workers: usize) -> Arc<Self> {
        Arc::new(Self { workers, state: Mutex::new(State { free: workers, waiting: VecDeque::new() }) })
    }

    pub(crate) fn workers(&self) -> usize {
        self.workers
    }

    /// Waits for `count` workers; `count` must not exceed the number of workers. A pipeline that uses a transformer
    /// twice must take both workers at once, or two such pipelines could take one each and deadlock. Returns `None` if
    /// too many tasks are waiting.
    pub(crate) async fn take(self: &Arc<Self>, count: usize) -> Option<Turn> {
        debug_assert!(count <= self.workers, "more workers than there are");
        let turn = {
            let mut state = self.state.lock();
            if state.free >= count && state.waiting.is_empty() {
                state.free -= count;
                return Some(self.turn(count));
            }
            if state.waiting.len() >= ETL_WAITING_MAX {
                // Some tasks in the queue may have stopped waiting.
                state.waiting.retain(|(_, waiting)| !waiting.is_canceled());
            }
            if state.waiting.len() >= ETL_WAITING_MAX {
                return None;
            }
            let (give, turn) = oneshot::channel();
            state.waiting.push_back((count, give));
            turn
        };
        turn.await.ok()
    }

    fn turn(self: &Arc<Self>, count: usize) -> Turn {
        Turn { turns: Some(self.clone()), count }
    }

    fn give_back(self: Arc<Self>, count: usize) {
        self.state.lock().free += count;
        loop {
            let (count, next) = {
                let mut state = self.state.lock();
                let free = state.free;
                let Some(next) = state.waiting.pop_front_if(|(count, _)| *count <= free) else { return };
                state.free -= next.0;
                next
            };
            if let Err(mut unwanted) = next.send(self.turn(count)) {
                // The task has stopped waiting. Disarm its turn, whose `drop` would call this function recursively.
                unwanted.turns = None;
                self.state.lock().free += count;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll<F: Future>(future: Pin<&mut F>) -> Option<F::Output> {
        match future.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    #[test]
    fn turns_go_to_those_who_still_wait() {
        let turns = Turns::new(2);
        let first = poll(pin!(turns.take(1))).unwrap().unwrap();
        let mut both = pin!(turns.take(2));
        assert!(poll(both.as_mut()).is_none());
        {
            let mut gone = pin!(turns.take(1));
            assert!(poll(gone.as_mut()).is_none(), "nobody overtakes");
        }
        let mut last = pin!(turns.take(1));
        assert!(poll(last.as_mut()).is_none());
        drop(first);
        let both = poll(both.as_mut()).unwrap().unwrap();
        assert!(poll(last.as_mut()).is_none());
        drop(both);
        let last = poll(last.as_mut()).unwrap().unwrap();
        assert!(poll(pin!(turns.take(1))).unwrap().is_some(), "the one who gave up holds nothing");
        drop(last);
        assert_eq!(turns.state.lock().free, 2);
    }

    #[test]
    fn no_more_wait_than_may() {
        let turns = Turns::new(1);
        let _held = poll(pin!(turns.take(1)));
        let mut waiting: Vec<_> = (0..ETL_WAITING_MAX).map(|_| Box::pin(turns.take(1))).collect();
        waiting.iter_mut().for_each(|turn| assert!(poll(turn.as_mut()).is_none()));
        assert!(matches!(poll(pin!(turns.take(1))), Some(None)));
        waiting.pop();
        assert!(poll(pin!(turns.take(1))).is_none(), "one has given up, so there is room");
    }
}
