//! The work of write-back between targets. [`weir_cache::back`] has the steps of a change, and the rules.
//!
//! | file | its part |
//! |---|---|
//! | `rounds` | asks all owners about a rule, and answers their questions |
//! | `coordinator` | runs the rounds of all writers, without the idle owners |
//! | `load` | reads a target's entries from its disks |
//! | `damage` | reports unreadable entries as a possible loss |
//! | `send` | takes the entries to the origin, and removes them |
//! | `listing` | listings with the pending changes |
//! | `cached` | listings and counts of the cached and the pending objects |
//! | `copies` | migrates the cached copies of former owners |
//! | `orders` | the operator's changes of a rule, and its end |
//! | `outcomes` | flushes, discards, and the acceptance of a loss |

mod cached;
mod coordinator;
mod copies;
mod damage;
mod listing;
mod load;
mod orders;
mod outcomes;
mod rounds;
mod send;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join5;
use weir_agreement::runtime;
use weir_cache::back::Queue;
use weir_cluster::ClusterView;
use weir_types::Error;
use weir_types::limits::PENDING_WAIT_SECONDS_MAX;

pub(crate) use coordinator::Coordinator;
pub(crate) use copies::migrate_foreign;
pub use orders::PendingLimits;
pub use outcomes::Discard;
pub(crate) use rounds::answer;

use crate::core::Core;

/// Pause between two looks at the view, for a task that nothing else wakes.
const LOOK: Duration = Duration::from_millis(100);
/// How long a request waits for all owners.
const PATIENCE: Duration = Duration::from_secs(PENDING_WAIT_SECONDS_MAX);

impl Core {
    /// Starts the tasks of new rules at this target, and ends those of former ones.
    pub(crate) fn follow_write_back(self: &Arc<Self>, view: &ClusterView) {
        for queue in self.cache.pending().follow(view).into_iter().filter(|queue| queue.claim()) {
            runtime::spawn(self.clone().serve(queue));
        }
    }

    async fn serve(self: Arc<Self>, queue: Arc<Queue>) {
        let queue = &*queue;
        join5(
            self.load_forever(queue),
            self.round_forever(queue),
            self.send_forever(queue),
            self.end_forever(queue),
            self.announce_forever(queue),
        )
        .await;
    }
}

/// Repeats an attempt until it succeeds, or [`PATIENCE`] is over. A silent target loses its names within that time.
async fn again<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> Result<T, Error> {
    let (began, mut pause) = (runtime::now(), LOOK / 20);
    loop {
        match attempt().await {
            Err(_) if runtime::since(began) + pause + LOOK < PATIENCE => runtime::sleep(pause).await,
            done => return done,
        }
        pause = (2 * pause).min(2 * LOOK);
    }
}

/// Like [`again`], and ends an attempt that takes longer.
async fn patiently<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> Result<T, Error> {
    let late = |_| Err(Error::unavailable("a target does not respond about its pending changes"));
    runtime::timeout(PATIENCE, again(attempt)).await.unwrap_or_else(late)
}
