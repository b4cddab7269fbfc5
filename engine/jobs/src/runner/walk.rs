//! Shared code of the jobs that walk over the objects of a bucket.

use std::time::{Duration, Instant};

use futures_util::{Stream, stream};
use weir_agreement::runtime;
use weir_cluster::ClusterView;
use weir_store::{ListQuery, ListedObject};
use weir_types::limits::ORIGIN_PATIENCE_SECONDS_MAX;
use weir_types::{Bucket, Error, ObjectName};
use weir_work::LocalPage;

use super::parts::Progress;
use super::rebalances::begin_rebalance;
use crate::core::Core;

/// Number of objects on one page of a listing.
pub(crate) const PAGE: usize = 1000;
/// Pause before a retry, when the disk or the cluster was too busy for an object.
pub const AGAIN: Duration = Duration::from_millis(200);

/// The longest pause between two tries of a request to an origin.
const AGAIN_MAX: Duration = Duration::from_secs(5);
/// How long such a request is retried.
const PATIENCE: Duration = Duration::from_secs(ORIGIN_PATIENCE_SECONDS_MAX);

/// The bytes that a job counts for an object that it removes or moves. A listing does not say how many bytes of a
/// partial object are here.
pub(crate) fn bytes_here(object: &ListedObject) -> u64 {
    if object.is_complete() { object.size } else { 0 }
}

/// The objects on a page of this target's listing.
pub(crate) struct Walked {
    /// All names of the page come after this one.
    pub(crate) after: String,
    pub(crate) objects: Vec<(ObjectName, ListedObject)>,
}

/// The pages of this target's objects in a bucket. An error is the last item.
pub(crate) fn pages_here(core: &Core, bucket: &Bucket) -> impl Stream<Item = Result<Walked, Error>> {
    pages_below(core, bucket, "")
}

/// Like [`pages_here`], for the names with a prefix.
pub(crate) fn pages_below(
    core: &Core,
    bucket: &Bucket,
    prefix: &str,
) -> impl Stream<Item = Result<Walked, Error>> {
    stream::unfold(Some(String::new()), move |after: Option<String>| async move {
        let query =
            ListQuery { prefix: prefix.to_owned(), start_after: after?, limit: PAGE, ..ListQuery::default() };
        Some(match core.backend.list_page(bucket, &query).await.and_then(LocalPage::read) {
            Ok((objects, next)) => (Ok(Walked { after: query.start_after, objects }), next),
            Err(error) => (Err(error), None),
        })
    })
}

/// Whether the bucket exists and is still the one that the job was begun for. If not, the job's part fails.
pub fn is_there(view: &ClusterView, bucket: &Bucket, bid: u64, progress: &Progress) -> bool {
    let is_there = view.bmd.get(bucket).is_some_and(|info| info.bid == bid);
    if !is_there {
        progress.fail(format!("bucket \"{bucket}\" was removed meanwhile"));
    }
    is_there
}

/// Whether no object is moving to its owner. Either all objects are at their owners, or a rebalance has ended
/// that could not move the rest. In that case the owners read those objects from their holders.
pub(crate) fn is_at_rest(view: &ClusterView) -> bool {
    let Some(moving) = &view.moving else { return true };
    let mut jobs = view.jobs.rebalances_to(moving.version).peekable();
    jobs.peek().is_some() && jobs.all(|job| !job.runs() && job.stopped.is_none())
}

/// Whether objects remain away from their owners because a user stopped the rebalance.
fn is_left(view: &ClusterView) -> bool {
    let Some(moving) = &view.moving else { return false };
    let jobs = || view.jobs.rebalances_to(moving.version);
    jobs().all(|job| !job.runs()) && jobs().any(|job| job.stopped.is_some())
}

/// Waits until no object is moving to its owner, or the job is over. Returns the map version at that time. A job on a
/// bucket's objects asks only their owners. So if a user stopped the rebalance, this function begins a new one.
pub(crate) async fn at_rest(core: &Core, goes_on: impl Fn() -> bool) -> u64 {
    let mut has_asked = false;
    loop {
        let view = core.view();
        if !goes_on() || view.as_ref().is_ok_and(|view| is_at_rest(view)) {
            return view.map_or(0, |view| view.smap.version);
        }
        if !has_asked && view.is_ok_and(|view| is_left(&view)) {
            has_asked = true;
            if let Err(error) = begin_rebalance(core).await {
                tracing::debug!("objects are not moved to their owners yet: {error}");
                has_asked = false;
            }
        }
        runtime::sleep(AGAIN).await;
    }
}

/// Waits between the tries of a request to an origin, a little longer each time.
#[derive(Default)]
pub(crate) struct Patience {
    begun: Option<Instant>,
    rest: Duration,
}

impl Patience {
    /// Waits before the next try. Returns `false` if the time for retries is over. Time without a lease does
    /// not count, because this target could not store anything.
    pub(crate) async fn again(&mut self, core: &Core) -> bool {
        let now = runtime::now();
        if self.begun.is_none() || !core.raft.lease().holds(now) {
            self.begun = Some(now);
        }
        if self.begun.is_some_and(|begun| runtime::since(begun) > PATIENCE) {
            return false;
        }
        self.rest = (self.rest * 2).clamp(AGAIN, AGAIN_MAX);
        runtime::sleep(self.rest).await;
        true
    }
}
