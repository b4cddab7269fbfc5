//! Write-back: a change of a remote object is answered when the cluster has it, and reaches the origin later, in order.
//!
//! Each change is an *entry*: an immutable object of a protected bucket, at the owner of the remote name.
//!
//! | step at the owner | durable afterwards | a new owner |
//! |---|---|---|
//! | 1. receive the body. A change that the origin may refuse writes through instead ([`Queue::choose_mode`]) | - | knows nothing; nobody was answered |
//! | 2. a *round* finds the greatest stamp of all owners; the entry gets a greater one | - | the same |
//! | 3. commit the entry: **visible**, and answered ([`Queue::accept`]) | the entry, on all its targets | goes on |
//! | 4. send the parts of a large object | the same | sends them again |
//! | 5. a later round shows that the changes of step 2 have arrived: the origin gets the last request, as for a write-through | the origin's object, or not yet | repeats it |
//! | 6. wait, if a request may still take effect late | the origin's object | repeats 5, and always waits |
//! | 7. remove the entry | | |
//!
//! If A was acknowledged before B began, the origin has A already, or A has the smaller stamp. A change is sent only
//! after all earlier entries of its name are removed. So a repeated or late request never replaces a later change.
//!
//! `engine/jobs/src/write_back` runs the rounds and the steps from 4 on. docs/decisions/0092-write-back.md has the reasons.
//!
//! | file | its part |
//! |---|---|
//! | `queue` | one rule at one target: the calls for requests, and for the tasks that serve them |
//! | `table` | the entries that the target owns, and the next step of each |
//! | `order` | which entries are due, also when the origin refuses one |
//! | `risk`, `turn` | which requests write through, and when |
//! | `outcome` | discarded and lost changes, and what a flush may report |
//! | `limits` | how much may be pending |
//! | `entry` | an entry, and its form in a record |
//! | `sums` | the answer to a round |
//! | `page` | lays pending changes over a page of the origin's listing |
//! | `bell` | wakes a task |

mod bell;
mod entry;
pub mod limits;
mod order;
mod outcome;
pub mod page;
mod queue;
mod risk;
mod sums;
mod table;
mod turn;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use weir_cluster::{ClusterView, WriteBack};
use weir_types::limits::ORIGIN_DOUBT_SECONDS;
use weir_types::{Bucket, EntryId, Error};

pub use bell::Bell;
pub use entry::{Entry, Label, Stored};
pub use order::RoundStart;
pub use outcome::{Change, Changes, Flush, describe_loss, expect_no_loss, expect_whole_loss, is_released};
pub use queue::{Asked, Changing, New, Queue, Views};
pub use risk::{Headers, Risk};
pub use sums::{Amount, Stuck, Sums};
pub use table::{Done, Epoch, Loading, Step};
pub use turn::{Waiter, WriteMode};

use crate::cache::{SECOND, nanos};
use crate::injected::{Bug, injected};
use crate::{Moment, Name};

/// The queues of one process.
pub struct Pending {
    /// By bucket, and by the rule's prefix.
    queues: RwLock<BTreeMap<Bucket, BTreeMap<String, Arc<Queue>>>>,
    last_nonce: AtomicU64,
    late: AtomicU64,
    /// The bytes of this target's disks.
    capacity: AtomicU64,
}

impl Pending {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            queues: RwLock::default(),
            capacity: 0.into(),
            last_nonce: now.into(),
            late: (ORIGIN_DOUBT_SECONDS * SECOND).into(),
        }
    }

    /// The queue of a rule.
    pub fn queue(&self, bucket: &Bucket, rule: &WriteBack) -> Arc<Queue> {
        if let Some(queue) = self.queues.read().get(bucket).and_then(|queues| queues.get(&rule.prefix)) {
            return queue.clone();
        }
        let mut all = self.queues.write();
        let of_rule = all.entry(bucket.clone()).or_default().entry(rule.prefix.clone());
        of_rule.or_insert_with(|| Arc::new(Queue::new(bucket.clone(), rule))).clone()
    }

    /// Closes the queues whose rules have ended. Returns those of the view's rules.
    pub fn follow(&self, view: &ClusterView) -> Vec<Arc<Queue>> {
        self.queues.write().retain(|bucket, queues| {
            let ended = queues.extract_if(.., |prefix, _| view.write_back.at(bucket, prefix).is_none());
            ended.for_each(|(_, queue)| queue.close());
            !queues.is_empty()
        });
        view.write_back.iter().map(|(bucket, rule)| self.queue(bucket, rule)).collect()
    }

    /// Notes the bytes of this target's disks.
    pub fn set_capacity(&self, bytes: u64) {
        self.capacity.store(bytes, Ordering::Relaxed);
    }

    /// This target's answer to a round: the sums of a queue, and its part of the cluster's limit.
    pub async fn sums(
        &self,
        queue: &Queue,
        view: &Arc<ClusterView>,
        until: Option<u64>,
    ) -> Result<Sums, Error> {
        let mut sums = queue.sums(view, until).await?;
        for (bucket, rule) in view
            .write_back
            .iter()
            .filter(|(bucket, rule)| (*bucket, &rule.prefix) != (&queue.bucket, &queue.prefix))
        {
            let other = self.queue(bucket, rule);
            // A target that is about to store an entry must not count as idle.
            let (accepting, stored) = (other.accepting(), other.stored());
            sums.other_rules += limits::with_replicas(
                view,
                rule,
                Amount { changes: stored.changes.max(accepting), ..stored },
            );
        }
        Ok(Sums { capacity: self.capacity.load(Ordering::Relaxed), ..sums })
    }

    /// The ID of a new change. Nonces begin at the time of the process's start, so a restart does not repeat them.
    pub fn new_id(&self, name: Name<'_>) -> EntryId {
        let nonce = self.last_nonce.fetch_add(1, Ordering::Relaxed);
        EntryId { digest: name.digest, map_version: name.view.smap.version, nonce }
    }

    /// For how many nanoseconds a request without an answer may still take effect at the origin.
    pub fn late(&self) -> u64 {
        self.late.load(Ordering::Relaxed)
    }

    /// Changes [`Self::late`], for a test whose origin is quicker.
    pub fn set_late(&self, time: Duration) {
        self.late.store(nanos(time), Ordering::Relaxed);
    }
}

/// Whether only one target would get a new entry, although the cluster has more.
pub fn lacks_second_target(view: &ClusterView) -> bool {
    let targets = || view.smap.active_targets();
    targets().nth(1).is_some() && targets().filter(|target| target.holds_replicas()).nth(1).is_none()
}

/// Whether another target may read a name at its origin while the owner is away. It would miss the pending changes.
pub fn may_stand_in(view: &ClusterView, bucket: &Bucket, name: &str) -> bool {
    view.write_back.of(bucket, name).is_none() || injected(Bug::StandInMissesPending)
}
