//! Lets requests wait for the thread that fetches an issuer's keys. All waiting requests share one fetch.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The fetches of one issuer's keys. They run one at a time, and are numbered from 1.
#[derive(Default)]
pub struct Fetches {
    state: Mutex<State>,
    requested: Condvar,
}

#[derive(Default)]
struct State {
    requested: u64,
    started: u64,
    finished: u64,
    /// Why the last fetch failed.
    error: Option<String>,
}

/// A fetch that a request waits for.
pub struct PendingFetch<'f>(&'f Fetches, u64);

impl Fetches {
    /// Asks for the next fetch. A running one may have missed the newest key.
    pub(super) fn request(&self) -> PendingFetch<'_> {
        let mut state = self.state.lock();
        state.requested = state.started + 1;
        self.requested.notify_one();
        PendingFetch(self, state.requested)
    }

    /// Blocks until a request needs a fetch, or until the timeout. Returns whether one does.
    pub fn wait_for_request(&self, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        self.requested.wait_while_for(&mut state, |state| state.requested <= state.started, timeout);
        state.requested > state.started
    }

    /// Runs a fetch, and then releases the requests that asked for it.
    pub fn run(&self, fetch: impl FnOnce() -> Result<(), String>) {
        self.state.lock().started += 1;
        let error = fetch().err();
        let mut state = self.state.lock();
        (state.finished, state.error) = (state.started, error);
    }

    /// Why the last fetch failed, if it did.
    pub fn error(&self) -> Option<String> {
        self.state.lock().error.clone()
    }
}

impl PendingFetch<'_> {
    /// Whether the fetch has succeeded or failed.
    pub fn is_finished(&self) -> bool {
        self.0.state.lock().finished >= self.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_waits_for_a_fetch_that_starts_after_it() {
        let fetches = Fetches::default();
        let (early, mut late) = (fetches.request(), None);
        fetches.run(|| {
            late = Some(fetches.request());
            Err("away".into())
        });
        let late = late.unwrap();
        assert!(early.is_finished() && !late.is_finished() && fetches.wait_for_request(Duration::ZERO));
        fetches.run(|| Ok(()));
        assert!(late.is_finished() && fetches.error().is_none() && !fetches.wait_for_request(Duration::ZERO));
    }
}
