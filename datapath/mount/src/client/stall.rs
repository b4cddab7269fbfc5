//! Shortens the single attempts that need the origin while it hangs.
//!
//! A call can do without such a listing or HEAD, but would wait for several of them. Short attempts still notice a recovery
//! at once, and a probe with the full timeout tells a slow origin from a hung one.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use weir_files::{Failure, Outage, PageQuery, Result, Retry};

use super::Client;

/// An attempt that fails after this long has stalled.
const STALL_MIN: Duration = Duration::from_secs(5);
/// The timeout of further ones.
const STALLED_TIMEOUT: Duration = Duration::from_secs(1);

/// Also returns whether the request has stalled.
fn timed<T>(request: impl FnOnce() -> Result<T>) -> (Result<T>, bool) {
    let (began, result) = (Instant::now(), request());
    let is_outage = matches!(result, Err(Failure { outage: Some(Outage::Cluster | Outage::Origin), .. }));
    (result, is_outage && began.elapsed() >= STALL_MIN)
}

impl Client {
    /// Sends a request for which a node may wait on the origin.
    pub(super) fn ask_origin<T>(
        &self,
        retry: Retry,
        request: impl FnOnce(&weir_client::Client) -> Result<T>,
    ) -> Result<T> {
        if retry == Retry::UntilTimeout {
            return request(&self.cluster);
        }
        let once = self.cluster.retrying(weir_client::Retry::Never);
        if self.is_stalled.load(Relaxed) {
            return request(&once.waiting(STALLED_TIMEOUT));
        }
        let (result, has_stalled) = timed(|| request(&once));
        self.is_stalled.fetch_or(has_stalled, Relaxed);
        result
    }

    /// Ends the short timeouts once a listing no longer stalls.
    pub(crate) fn probe_origin(&self) {
        if self.is_stalled.load(Relaxed) {
            let once = self.cluster.retrying(weir_client::Retry::Never);
            let query = PageQuery { after: String::new(), names: 1 };
            self.is_stalled.store(timed(|| self.list_with(&once, "", &query, 0, true)).1, Relaxed);
        }
    }
}
