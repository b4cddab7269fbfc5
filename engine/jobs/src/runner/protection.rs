//! Watches the protected objects of this target. Asks for a sync if a change may have reached only some
//! replicas. Also counts the objects that have fewer replicas than their bucket promises.
//!
//! A target counts again whenever the set of targets that hold replicas changes. Its own listing has the names,
//! and the replicated state says which targets have each of them. So a count costs no request to other targets.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use weir_agreement::runtime;
use weir_cluster::{ClusterView, JobId, JobOrder, hrw};
use weir_store::ListQuery;
use weir_types::{Bucket, Error};

use super::parts::start;
use crate::core::Core;

/// Pause between two checks for a change.
const LOOK: Duration = Duration::from_millis(200);
/// Names per page of the listing.
const PAGE: usize = 1000;

/// Ensures that a sync of replicas begins whenever [`weir_work::Repairs::out_of_sync`] returns a new mark.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The last mark for which a sync has begun, or is left to the leader.
    done: Option<u64>,
    /// The newest mark, and the sync that was running when the mark appeared. That sync does not count,
    /// because it may have passed the affected object already.
    seen: Option<(u64, Option<JobId>)>,
}

impl Comparison {
    /// Starts a sync for `mark` if one is needed. If no sync can begin, the next call tries again. It does so also
    /// without a mark, because a pass over the copies on this target's disks clears the mark and compares no replicas.
    pub(crate) async fn tend(&mut self, core: &Core, view: &ClusterView, mark: Option<u64>) {
        let newest = mark.or(self.seen.as_ref().map(|(seen, _)| *seen));
        let Some(mark) = newest.filter(|mark| self.done != Some(*mark)) else { return };
        // A sync that was stopped still runs until its last part has ended, but it compares nothing any more.
        let running =
            view.jobs.iter().find(|job| job.runs() && job.stopped.is_none() && job.order.syncs().is_some());
        let running = running.map(|job| &job.id);
        self.seen.take_if(|(seen, _)| *seen != mark);
        let (_, too_early) = self.seen.get_or_insert_with(|| (mark, running.cloned()));
        let has_sync = match view.bmd.replicas() {
            Some(_) if running.is_some() => running != too_early.as_ref(),
            Some(replicas) if replicas.is_settled() => {
                start(core, JobOrder::SyncReplicas { plan: replicas.plan, map_version: 0 }).await.is_ok()
            }
            // The leader begins the sync that is due, once it has waited for absent targets.
            _ => true,
        };
        if has_sync {
            self.done = Some(mark);
        }
    }
}

/// The last count.
#[derive(Default)]
pub struct Underprotected(AtomicU64);

impl Underprotected {
    /// The number of objects.
    pub fn objects(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Core {
    /// Keeps the count up to date.
    pub(crate) async fn count_underprotected_forever(&self) {
        let mut counted = None;
        loop {
            runtime::sleep(LOOK).await;
            let Ok(view) = self.view() else { continue };
            let plan = view.bmd.replicas().filter(|replicas| !replicas.is_settled());
            let plan = plan.map(|replicas| replicas.plan);
            if plan == counted {
                continue;
            }
            let count = if plan.is_some() { self.count_underprotected(&view).await } else { Ok(0) };
            if let Ok(count) = count {
                self.parts.underprotected.0.store(count, Ordering::Relaxed);
                counted = plan;
            }
        }
    }

    async fn count_underprotected(&self, view: &ClusterView) -> Result<u64, Error> {
        let mut count = 0;
        for (bucket, _) in view.bmd.iter().filter(|(bucket, _)| view.bmd.is_protected(bucket)) {
            count += self.count_in(view, bucket).await?;
        }
        Ok(count)
    }

    async fn count_in(&self, view: &ClusterView, bucket: &Bucket) -> Result<u64, Error> {
        let mut query = ListQuery { limit: PAGE, ..ListQuery::default() };
        let mut count = 0;
        loop {
            let page = self.backend.list_page(bucket, &query).await?;
            let lacks = |name: &str| {
                let digest = hrw::object_digest(bucket, name);
                view.is_own_digest(bucket, name, digest)
                    && view.bmd.protected(bucket, digest).is_some_and(|name| name.lacks_replicas())
            };
            count += page.rows.iter().filter(|row| lacks(row.name)).count() as u64;
            match page.next {
                Some(next) => query.start_after = next,
                None => return Ok(count),
            }
        }
    }
}
