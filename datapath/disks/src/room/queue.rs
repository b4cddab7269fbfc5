//! The fills and writes that wait for room on a disk or under a budget. The evictor reads here how much they need,
//! and says here when it cannot free more.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_ring::Handle;
use weir_types::limits;

/// Pause between two looks of a waiter.
pub(super) const LOOK: Duration = Duration::from_millis(4);

/// Why room is needed. A greater need may evict more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Need {
    /// A client's read makes a copy that is not [worth](super::admission) one in use. It evicts only idle copies.
    Spare,
    /// A client's read makes a copy.
    Fill,
    /// A prefetch makes a copy. It also evicts from buckets without `lru.enabled`.
    Job,
    /// A user writes a remote object whose bytes must pass the disk. It evicts every copy that is not pinned.
    Write,
    /// A user stores data that no origin has. Even pinned copies give way, after all others.
    Store,
}

/// A request for room.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Ask {
    pub(super) need: Need,
    pub(super) bytes: u64,
}

impl Ask {
    /// The evictor's own request, when nobody waits.
    pub(super) const AHEAD: Self = Self { need: Need::Fill, bytes: 0 };
}

/// Says that the evictor could not meet a request. Requests that need no less get no other answer for a while.
#[derive(Clone, Copy)]
pub(super) struct Refusal {
    pub(super) ask: Ask,
    pub(super) until: Instant,
    /// The log index of the view. A later view may have other rules.
    pub(super) index: u64,
    /// The value of [`Queue::fills`] before the evictor looked.
    pub(super) fills: u64,
}

#[derive(Default)]
pub(super) struct Queue(Mutex<State>);

#[derive(Default)]
struct State {
    /// The number of waiters with each request.
    waiting: BTreeMap<Ask, u64>,
    refusal: Option<Refusal>,
    fills: u64,
    /// The largest request with [`Need::Spare`] since the evictor has last looked for idle copies, in bytes.
    spare_bytes: Option<u64>,
    /// Set if it found too few. It looks again after this time, and until it has found enough, no such request waits.
    no_spare_until: Option<Instant>,
}

impl State {
    /// Jobs and writes fail without room, so each new copy is worth another try for them.
    fn refuses(&self, ask: Ask, index: u64) -> bool {
        self.refusal.is_some_and(|refusal| {
            let is_current = index <= refusal.index && Instant::now() < refusal.until;
            let is_same = ask.need <= Need::Fill || self.fills == refusal.fills;
            is_current && is_same && ask.need <= refusal.ask.need && ask.bytes >= refusal.ask.bytes
        })
    }
}

impl Queue {
    /// Adds a request. It stays in the queue until the waiter is dropped.
    pub(super) fn join(&self, ask: Ask) -> Waiter<'_> {
        *self.0.lock().waiting.entry(ask).or_default() += 1;
        let seconds = match ask.need {
            Need::Spare | Need::Fill => limits::FILL_WAIT_SECONDS_MAX,
            Need::Job | Need::Write | Need::Store => limits::WRITE_WAIT_SECONDS_MAX,
        };
        Waiter { queue: self, ask, until: Instant::now() + Duration::from_secs(seconds) }
    }

    /// The requests that the evictor has not refused, with the number of each. [`Ask::AHEAD`] is among them.
    pub(super) fn open(&self, index: u64) -> Vec<(Ask, u64)> {
        let state = self.0.lock();
        let all = state.waiting.iter().map(|(ask, count)| (*ask, *count)).chain([(Ask::AHEAD, 1)]);
        all.filter(|(ask, _)| ask.need > Need::Spare && !state.refuses(*ask, index)).collect()
    }

    /// The request for which the evictor should look for idle copies now.
    pub(super) fn spare(&self) -> Option<Ask> {
        let state = self.0.lock();
        let is_due = state.no_spare_until.is_none_or(|until| Instant::now() >= until);
        state.spare_bytes.filter(|_| is_due).map(|bytes| Ask { need: Need::Spare, bytes })
    }

    /// Notes that the evictor has looked for idle copies. `refused_until` is set if it found too few.
    pub(super) fn answer_spare(&self, refused_until: Option<Instant>) {
        let mut state = self.0.lock();
        (state.spare_bytes, state.no_spare_until) = (None, refused_until);
    }

    pub(super) fn refuse(&self, refusal: Refusal) {
        self.0.lock().refusal = Some(refusal);
    }

    pub(super) fn note_fill(&self) {
        self.0.lock().fills += 1;
    }

    /// The number of new copies so far.
    pub(super) fn fills(&self) -> u64 {
        self.0.lock().fills
    }
}

/// A request in the queue.
pub(super) struct Waiter<'q> {
    queue: &'q Queue,
    ask: Ask,
    until: Instant,
}

impl Waiter<'_> {
    /// Wakes the evictor and waits a moment. Returns `false` at once if the time is over, or if the evictor has
    /// refused under the view with this log index.
    pub(super) async fn pause(&self, index: u64, wake: impl Fn()) -> bool {
        let is_refused = {
            let mut state = self.queue.0.lock();
            if self.ask.need == Need::Spare {
                state.spare_bytes = state.spare_bytes.max(Some(self.ask.bytes));
            }
            self.ask.need == Need::Spare && state.no_spare_until.is_some() || state.refuses(self.ask, index)
        };
        if Instant::now() >= self.until || is_refused {
            return false;
        }
        wake();
        Handle::current().sleep(LOOK).await;
        true
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.0.lock();
        match state.waiting.get_mut(&self.ask) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(state.waiting.remove(&self.ask)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_covers_only_requests_that_could_get_no_more() {
        let queue = Queue::default();
        let ask = |need, bytes| Ask { need, bytes };
        let asks = [ask(Need::Fill, 5), ask(Need::Fill, 9), ask(Need::Job, 9), ask(Need::Write, 9)];
        let waiters = asks.map(|ask| queue.join(ask));
        let until = Instant::now() + Duration::from_secs(3600);
        queue.refuse(Refusal { ask: ask(Need::Job, 9), until, index: 4, fills: 0 });
        let open = |index| Vec::from_iter(queue.open(index).into_iter().map(|(ask, _)| ask));
        assert_eq!(open(4), [asks[0], asks[3], Ask::AHEAD]);
        assert_eq!(open(5).len(), 5, "the rules may have changed");
        queue.note_fill();
        assert_eq!(open(4), [asks[0], asks[2], asks[3], Ask::AHEAD]);
        drop(waiters);
        assert_eq!(open(4), [Ask::AHEAD]);
    }
}
