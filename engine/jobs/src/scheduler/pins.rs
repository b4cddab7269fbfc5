//! Prefetches the pinned prefixes after targets or disks have changed. A migration may fail, and nobody
//! knows which copies a lost disk had.
//!
//! Every target notes the same pins, and derives the same ID for each job. So a job begins once, whichever target fails.

use std::time::{Duration, Instant};

use weir_agreement::runtime;
use weir_cluster::{
    ClusterView, JobId, JobOrder, KnownOwners, PrefetchKind, PrefetchOrder, Replicas, Selection, hrw,
};
use weir_types::{Bucket, KEY_END};

use crate::core::Core;
use crate::runner::parts::start_as;

/// Pause after a job could not be begun.
const ASK_AGAIN: Duration = Duration::from_secs(5);
/// The pins wait while this many prefetches run.
const RUNNING_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Pins {
    /// The log index of the last view, its targets in service, and its last resilver.
    seen: Option<(u64, KnownOwners, Option<JobId>)>,
    /// The version of the owners under write-back when they were last at rest.
    witnesses: Option<u64>,
    due: Vec<(JobId, Bucket, String)>,
    not_before: Option<Instant>,
}

impl Pins {
    /// Notes a change of the targets or disks, and begins the next job that is due.
    pub(super) async fn tend(&mut self, core: &Core, view: &ClusterView) {
        self.follow(view);
        self.due.retain(|(id, ..)| view.jobs.get(id.as_str()).is_none());
        let running = || {
            view.jobs.iter().filter(|job| job.runs() && matches!(job.order, JobOrder::Prefetch(_))).count()
        };
        if self.due.is_empty()
            || running() >= RUNNING_MAX
            || self.not_before.is_some_and(|then| runtime::now() < then)
        {
            return;
        }
        let Some((id, bucket, prefix)) = self.due.pop() else { return };
        let Some(info) = view.bmd.get(&bucket).filter(|_| view.cache.of(&bucket, &prefix).pinned) else {
            return;
        };
        let order = PrefetchOrder {
            as_what: PrefetchKind::Objects,
            bucket: bucket.clone(),
            bid: info.bid,
            selection: match prefix.strip_suffix(KEY_END) {
                Some(key) => Selection::Names(vec![key.to_owned()]),
                None => Selection::Prefix(prefix.clone()),
            },
            flat: false,
            // Under write-back, others may have changed a name while its owner was away.
            latest: has_rule(view, &bucket, &prefix),
            workers: 0,
        };
        if let Err(error) = start_as(core, id.clone(), JobOrder::Prefetch(Box::new(order))).await {
            tracing::debug!(%bucket, "cannot prefetch the pinned objects yet: {error}");
            self.not_before = Some(runtime::now() + ASK_AGAIN);
            self.due.push((id, bucket, prefix));
        }
    }

    fn follow(&mut self, view: &ClusterView) {
        if self.seen.as_ref().is_some_and(|(index, ..)| *index == view.index) {
            return;
        }
        let owners = view.plain_owners();
        let resilvers = view.jobs.iter().filter(|job| matches!(job.order, JobOrder::Resilver { .. }));
        let resilver = resilvers.max_by_key(|job| job.started_ns).map(|job| job.id.clone());
        let is_new = |(_, before, last): &(u64, KnownOwners, Option<JobId>)| {
            before.are_outdated_by(owners) || resilver.is_some() && *last != resilver
        };
        if self.seen.as_ref().is_some_and(is_new) {
            let version = view.moving.as_ref().map_or(view.smap.version, |moving| moving.version);
            self.due = prefetches(view, &format!("{version} {resilver:?}")).collect();
        }
        // Under write-back the owners change later, with a sync of replicas, and also when a target was only away.
        if let Some(now) = view.bmd.replicas().filter(|replicas| replicas.is_settled()).map(Replicas::changed)
            && self.witnesses.replace(now).is_some_and(|before| before != now)
        {
            let is_meant = |(_, bucket, prefix): &(JobId, Bucket, String)| has_rule(view, bucket, prefix);
            self.due.retain(|due| !is_meant(due));
            self.due.extend(prefetches(view, &format!("witnesses {now}")).filter(is_meant));
        }
        self.seen = Some((view.index, owners, resilver));
    }
}

/// One job for each pinned key, and each pinned prefix that its origin can list. `change` names the reason, and decides the IDs.
fn prefetches(view: &ClusterView, change: &str) -> impl Iterator<Item = (JobId, Bucket, String)> {
    // The pin of a directory comes with one for the object of that name, which seldom exists.
    let has_objects = |(bucket, prefix): &(&Bucket, &str)| match prefix.ends_with(KEY_END) {
        true => view.cache.rules(bucket).iter().any(|rule| rule.prefix == *prefix && rule.pinned_bytes > 0),
        false => bucket.is_listed_by_origin(prefix),
    };
    let pins = view.cache.outer_pins().filter(has_objects);
    pins.map(move |(bucket, prefix)| {
        let digest = hrw::digest(format!("{change} {bucket}/{prefix}").as_bytes());
        let entropy = std::array::from_fn(|at| hrw::mix(digest.wrapping_add(at as u64)) as u8);
        (JobId::generate(entropy), bucket.clone(), prefix.to_owned())
    })
}

/// Whether some names with this prefix have write-back.
fn has_rule(view: &ClusterView, bucket: &Bucket, prefix: &str) -> bool {
    view.write_back.rules(bucket).iter().any(|rule| rule.overlaps(prefix))
}
