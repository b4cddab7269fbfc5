//! Decides when a request goes to its owner again.

use std::cell::Cell;
use std::time::{Duration, Instant};

use super::{WAIT_MAX, may_have_quorum};
use crate::{ClusterView, Lease, NodeId};

/// Within this time after a failed request, the probes or the cluster map show whether its owner is down.
pub const VERDICT_WITHIN: Duration = Duration::from_millis(2500);
/// Times that a request goes to an owner again. Their pauses together outlast [`VERDICT_WITHIN`].
const RETRIES_MAX: u32 = 12;

/// Watches a node during one attempt of a read. After an outage the read is resent, because TCP's backoff can delay the
/// first attempt for as long again as the outage took.
#[derive(Debug, Default)]
pub struct OutageWatch {
    was_unreachable: Cell<bool>,
}

impl OutageWatch {
    /// Whether the node has become reachable again since the last call.
    pub fn has_recovered(&self, view: &ClusterView, node: &NodeId) -> bool {
        let is_unreachable = view.health.is_unreachable(node);
        self.was_unreachable.replace(is_unreachable) && !is_unreachable
    }
}

/// The time and the retries that a request has left.
#[derive(Debug)]
pub struct RetryBudget {
    retries: u32,
    deadline: Instant,
}

impl RetryBudget {
    /// A full budget.
    #[inline]
    pub fn new(now: Instant) -> Self {
        Self { retries: 0, deadline: now + WAIT_MAX }
    }

    /// How long the request may still wait for a failover.
    pub fn time_left(&self, now: Instant) -> Duration {
        self.deadline.saturating_duration_since(now)
    }

    /// Counts a retry, and returns whether it is allowed.
    pub fn take_retry(&mut self) -> bool {
        self.retries += 1;
        self.retries <= RETRIES_MAX
    }

    /// Whether an unanswered attempt may be dropped, because a retry can follow it.
    pub fn allows_resend(&self, lease: &Lease, now: Instant) -> bool {
        self.retries < RETRIES_MAX
            && self.time_left(now) > VERDICT_WITHIN
            && may_have_quorum(lease, now + VERDICT_WITHIN)
    }
}
