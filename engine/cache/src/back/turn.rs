//! Requests that go to the origin themselves wait here for the pending changes before them.

use std::sync::Arc;
use std::time::Duration;

use weir_cluster::ClusterView;
use weir_types::limits::PENDING_WAIT_SECONDS_MAX;
use weir_types::{Class, Error, ObjectName};

use super::Queue;
use crate::cache::{Moment, SECOND};

/// Pause between two polls of a request that waits.
const POLL: Duration = Duration::from_millis(50);

/// The thread of a request.
pub trait Waiter {
    /// The current view of the cluster.
    fn view(&self) -> Arc<ClusterView>;

    /// See [`Cache::now`](crate::Cache::now).
    fn now(&self) -> Moment;

    /// Sleeps. Returns `false` if the node is stopping, so that the request must not wait any longer.
    async fn pause(&self, time: Duration) -> bool;
}

impl Queue {
    /// Waits until the origin has all changes of a key, for a request that only the origin can answer.
    pub async fn wait_for_key(&self, waiter: &impl Waiter, name: &ObjectName) -> Result<(), Error> {
        self.wait(waiter, name, async || Ok(!self.is_waiting(&|| waiter.view(), name).await?)).await
    }

    /// Waits until the origin has all changes that were acknowledged so far, for a change that writes through.
    pub async fn wait_for_turn(&self, waiter: &impl Waiter, name: &ObjectName) -> Result<(), Error> {
        let last = self.round().await?.greatest;
        // A repeated or late request of one of the key's entries would undo the change.
        let is_turn = async || {
            let is_next = self.round().await?.least.is_none_or(|least| least > last);
            Ok(is_next && !self.has_entries(&|| waiter.view(), name).await?)
        };
        self.wait(waiter, name, is_turn).await
    }

    async fn wait(
        &self,
        waiter: &impl Waiter,
        name: &ObjectName,
        is_over: impl AsyncFn() -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let deadline = waiter.now() + PENDING_WAIT_SECONDS_MAX * SECOND;
        while !is_over().await? {
            if waiter.now() >= deadline || !waiter.pause(POLL).await {
                let bucket = &self.bucket;
                let why = format_args!(
                    "the origin must answer this, and lacks earlier changes: see `weir flush {bucket}/{name}`"
                );
                return Err(Error::new(Class::Limited { retry_s: 1 }, why));
            }
        }
        Ok(())
    }
}
