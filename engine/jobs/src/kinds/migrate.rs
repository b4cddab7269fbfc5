//! Offers this target's cached objects to their new owners, and evicts them here. [`weir_cache::migrate`] has the
//! owner's side.
//!
//! The origin has these objects too, so no job waits long for them. They are only evicted if their owner keeps failing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use weir_agreement::runtime;
use weir_cluster::{ClusterView, NodeId, hrw};
use weir_types::limits::{JOB_OBJECTS_OF_DISK, MIGRATION_RETRY_SECONDS};
use weir_types::{Bucket, Error, ObjectName};
use weir_work::peer::Errand;

use crate::core::Core;
use crate::runner::batch::{self, Due, Outcome};
use crate::runner::parts::Progress;
use crate::runner::walk::{Walked, pages_below};
use crate::runner::window;

/// Backoff between two walks, from the first value to the last.
const AGAIN: [Duration; 2] = [Duration::from_millis(300), Duration::from_secs(3)];

/// The migrations of one part of a job.
pub(crate) struct Migrations<'m> {
    core: &'m Core,
    progress: &'m Progress,
    /// The current view; `None` once the part must end.
    view: &'m (dyn Fn() -> Option<Arc<ClusterView>> + Sync),
    failures: Mutex<Failures>,
}

/// The first and the last failure of each owner since its last success.
#[derive(Default)]
struct Failures(BTreeMap<NodeId, (Instant, Instant)>);

impl Failures {
    fn note(&mut self, owner: &NodeId, now: Instant) {
        self.0.entry(owner.clone()).or_insert((now, now)).1 = now;
    }

    fn is_given_up(&self, owner: &NodeId) -> bool {
        self.0.get(owner).is_some_and(|(first, last)| (*last - *first).as_secs() >= MIGRATION_RETRY_SECONDS)
    }
}

/// One walk over a bucket.
struct Walk<'w> {
    of: &'w Migrations<'w>,
    bucket: &'w Bucket,
    /// The number of objects to offer again.
    left: AtomicU64,
    /// An error of this target's disks.
    error: Mutex<Option<Error>>,
}

impl<'m> Migrations<'m> {
    pub(crate) fn new(
        core: &'m Core,
        progress: &'m Progress,
        view: &'m (dyn Fn() -> Option<Arc<ClusterView>> + Sync),
    ) -> Self {
        Self { core, progress, view, failures: Mutex::default() }
    }

    /// Leaves this target without cached objects of other owners below a prefix. Fails only if its own disks do.
    pub(crate) async fn run(&self, bucket: &Bucket, prefix: &str) -> Result<(), Error> {
        let (core, [mut rest, longest]) = (self.core, AGAIN);
        let Some(view) = (self.view)() else { return Ok(()) };
        // The failures of an online owner may be those of another bucket's origin.
        let is_offline = |id: &NodeId| view.smap.targets.get(id).is_none_or(|owner| !owner.is_here());
        self.failures.lock().0.retain(|owner, _| is_offline(owner));
        // A download that began under an earlier view must end before the walk.
        core.backend.settle(bucket).await?;
        let (errand, goes_on) = (Errand::Migrate(core.identity().target.clone()), || (self.view)().is_some());
        loop {
            let walk = Walk { of: self, bucket, left: AtomicU64::new(0), error: Mutex::default() };
            let pages = pages_below(core, bucket, prefix).take_while(|_| std::future::ready(goes_on()));
            let pages = pages.then(|page| walk.offers(page));
            batch::run(core, (bucket, &errand), pages, goes_on, |due, outcome| walk.ended(due, outcome))
                .await;
            if walk.left.into_inner() == 0 {
                self.progress.leave(0, "");
                return walk.error.into_inner().map_or(Ok(()), Err);
            }
            runtime::sleep(rest).await;
            rest = (rest * 2).min(longest);
        }
    }
}

impl Walk<'_> {
    /// The objects of a page to offer to their owners. Evicts those that cannot be offered.
    async fn offers(&self, page: Result<Walked, Error>) -> Vec<Due> {
        let page = page.map_err(|error| *self.error.lock() = Some(error));
        let (Ok(page), Some(view)) = (page, (self.of.view)()) else { return Vec::new() };
        let (mut offers, mut evicted) = (Vec::new(), Vec::new());
        for (name, object) in page.objects {
            match view.owner(self.bucket, name.as_str()) {
                _ if stays(&view, self.bucket, &name) => {}
                Some(owner) if !self.of.failures.lock().is_given_up(&owner.id) => {
                    offers.push(Due { owner: owner.id.clone(), name, bytes: object.size });
                }
                _ => evicted.push(name),
            }
        }
        let pace = &self.of.core.parts.pace;
        let width = || pace.width(JOB_OBJECTS_OF_DISK * pace.disks());
        window::each(width, 0, stream::iter([evicted]), |_| 1, |name| self.evict(name, 0)).await;
        offers
    }

    async fn ended(&self, Due { owner, name, .. }: Due, outcome: Outcome) {
        match outcome {
            Ok(bytes) => {
                self.of.failures.lock().0.remove(&owner);
                self.evict(name, bytes).await;
            }
            Err(why) => {
                let mut failures = self.of.failures.lock();
                let was_given_up = failures.is_given_up(&owner);
                failures.note(&owner, runtime::now());
                if !was_given_up && failures.is_given_up(&owner) {
                    tracing::warn!(bucket = %self.bucket, "cached objects cannot migrate to t[{owner}], and are evicted: {why}");
                }
                self.of
                    .progress
                    .leave(self.left.fetch_add(1, Ordering::Relaxed) + 1, &format!("{name}: {why}"));
            }
        }
    }

    async fn evict(&self, name: ObjectName, migrated_bytes: u64) {
        if (self.of.view)().is_some() {
            match self.of.core.backend.evict_object(self.bucket, &name).await {
                Ok(_) => self.of.progress.count(migrated_bytes),
                Err(error) => *self.error.lock() = Some(error),
            }
        }
    }
}

/// Whether this target owns the key, or gets it back under write-back. So a restart costs a target none of its cache.
fn stays(view: &ClusterView, bucket: &Bucket, name: &ObjectName) -> bool {
    let digest = hrw::object_digest(bucket, name.as_str());
    match view.witnessed(bucket, name.as_str(), digest) {
        Some(placed) => [placed.owner(), placed.next_owner()].contains(&view.me.target.as_ref()),
        None => view.is_own_digest(bucket, name.as_str(), digest),
    }
}
