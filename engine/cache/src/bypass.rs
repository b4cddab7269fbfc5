//! Write-through without the key's owner or its disk. docs/decisions/0115-order-and-failover-of-writes.md has the reasons.
//!
//! | step | the owner |
//! |---|---|
//! | 1. the writer opens a bypass for the key's directory, and waits until the cluster acknowledges that ([`open`]) | has applied it or has no lease. Either way it revalidates every read of the key |
//! | 2. the writer sends the change, and keeps no copy | the same |
//! | 3. the writer makes sure that the bypass is still open, and answers its client | the same |
//! | 4. the owner closes the bypass, once it is online ([`closing`]) | revalidates every read while a request without an answer may still arrive, and then each older copy once |

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use weir_cluster::failover::{self, Bypass, BypassChange};
use weir_cluster::{ClusterView, NodeId};
use weir_types::limits::ORIGIN_DOUBT_SECONDS;
use weir_types::{Bucket, Error};

use crate::back::Waiter;
use crate::cache::{Cache, Moment, Name, SECOND, nanos};
use crate::injected::{Bug, injected};

/// Pause between two polls of a write that waits for another one's proposal.
const POLL: Duration = Duration::from_millis(20);
/// Pause after a proposal has failed.
const BACKOFF: Duration = Duration::from_millis(250);

/// A request that can change the cluster state.
pub trait Proposer: Waiter {
    /// Commits the change. Returns its log index once every node with a lease has applied it.
    async fn propose(&self, change: BypassChange) -> Result<u64, Error>;
}

/// The proposals of one process. They take turns, because most writes need the bypass that the first one opens.
#[derive(Default)]
pub(crate) struct Proposals {
    is_busy: AtomicBool,
    /// The log index of the last one. A view may show a later bypass before the owner's lease has ended.
    acknowledged: AtomicU64,
}

struct Turn<'p>(&'p Proposals);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.is_busy.store(false, Ordering::Release);
    }
}

/// Whether writes of a key may bypass its owner. The owner of a write-back key has pending changes that must reach the origin first.
pub fn is_allowed(view: &ClusterView, bucket: &Bucket, key: &str) -> bool {
    bucket.is_remote() && view.write_back.of(bucket, key).is_none()
}

/// Whether the owner of a key is known to be down, and a stand-in may write in its place.
pub fn is_needed(view: &ClusterView, bucket: &Bucket, key: &str) -> bool {
    is_allowed(view, bucket, key)
        && view.owner(bucket, key).is_some_and(|owner| failover::is_down(view, owner))
}

/// Steps 1 and 3. Waits through an election.
pub async fn open(cache: &Cache, proposer: &impl Proposer, name: Name<'_>) -> Result<(), Error> {
    let (proposals, key) = (&cache.proposals, name.name.as_str());
    let give_up = proposer.now() + nanos(failover::WAIT_MAX);
    let mut failure = Error::unavailable("the cluster has not agreed on a failover of this key: try again");
    loop {
        let (view, acknowledged) = (proposer.view(), proposals.acknowledged.load(Ordering::Acquire));
        if !is_allowed(&view, name.bucket, key) {
            return Err(failure);
        }
        let targets = holders(&view, name);
        let is_open = |target| match view.bypasses.of(target, name.bucket, key) {
            Some(Bypass::Open { index }) => index <= acknowledged || injected(Bug::BypassUnacknowledged),
            _ => false,
        };
        let (has_lease, mut pause) = (name.lease.holds(cache.time.instant()), POLL);
        if has_lease && targets.iter().all(is_open) {
            return Ok(());
        }
        let is_hopeless = !has_lease && !failover::awaits_lease(name.lease, cache.time.instant());
        if is_hopeless || proposer.now() > give_up {
            return Err(failure);
        }
        if has_lease && !proposals.is_busy.swap(true, Ordering::Acquire) {
            let _turn = Turn(proposals);
            let prefix = key[..key.rfind('/').map_or(0, |slash| slash + 1)].to_owned();
            match proposer.propose(BypassChange::Open { targets, bucket: name.bucket.clone(), prefix }).await
            {
                Ok(index) => {
                    proposals.acknowledged.fetch_max(index, Ordering::AcqRel);
                    continue;
                }
                Err(error) => (failure, pause) = (Error::unavailable(error), BACKOFF),
            }
        }
        if !proposer.pause(pause).await {
            return Err(failure);
        }
    }
}

/// The key's owner, and during a rebalance its former owners.
fn holders(view: &ClusterView, Name { bucket, name, digest, .. }: Name<'_>) -> Vec<NodeId> {
    let owner = view.owner_of(bucket, name.as_str(), digest).map(|owner| &owner.id);
    owner.into_iter().chain(view.holders_of(digest)).cloned().collect()
}

/// Step 4: the change that closes this target's bypasses up to a log index, if it has any and is online.
pub fn closing(cache: &Cache, view: &ClusterView, index: u64) -> Option<BypassChange> {
    let own = view.smap.targets.get(view.me.target.as_ref()?).filter(|own| own.is_here())?;
    view.bypasses.last_opened(&own.id).filter(|opened| *opened <= index)?;
    let until_ns = cache.now() + ORIGIN_DOUBT_SECONDS * SECOND;
    Some(BypassChange::Close { target: own.id.clone(), index, map_version: view.smap.version, until_ns })
}

/// This target's bypass for a key.
#[inline]
pub fn of_own(view: &ClusterView, bucket: &Bucket, key: &str) -> Option<Bypass> {
    view.bypasses.of(view.me.target.as_ref()?, bucket, key)
}

/// The time before which this target's knowledge about a key is useless, whatever its TTL.
pub(crate) fn outdated_until(view: &ClusterView, bucket: &Bucket, key: &str) -> Moment {
    match of_own(view, bucket, key) {
        Some(Bypass::Open { .. }) => Moment::MAX,
        Some(Bypass::Closed { until_ns }) if !injected(Bug::ClosedBypassIgnored) => until_ns,
        _ => 0,
    }
}
