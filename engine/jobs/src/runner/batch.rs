//! Has the owners of many objects move them or bring them in sync, with one request for a batch of names.
//!
//! The owner answers for each name, after the work on that name is durable. It admits the batches of all targets
//! through one gate, so its own disks and clients decide how fast it works.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{Stream, StreamExt, stream};
use weir_agreement::{PeerAnswer, PeerCall};
use weir_cluster::NodeId;
use weir_types::limits::{JOB_OBJECTS_OF_DISK, MOVE_SECONDS_MAX};
use weir_types::{Bucket, Error, ObjectName};
use weir_work::peer::Errand;

use super::window::{self, Gate};
use crate::core::Core;

/// The result for one object: the bytes that its owner reports, or why it must be tried again.
pub(crate) type Outcome = Result<u64, String>;

/// The batches that this target receives.
#[derive(Default)]
pub struct Batches {
    gate: Gate,
    /// Their number so far.
    pub count: AtomicU64,
    /// The number of their objects.
    pub objects: AtomicU64,
}

/// An object for its owner to work on.
pub(crate) struct Due {
    pub(crate) owner: NodeId,
    pub(crate) name: ObjectName,
    pub(crate) bytes: u64,
}

/// Objects of one owner.
#[derive(Default)]
struct Batch {
    objects: Vec<Due>,
    slots: usize,
}

/// Collects the objects of each owner until they fill a batch.
#[derive(Default)]
struct Collector(BTreeMap<NodeId, Batch>);

impl Collector {
    /// Adds a page, and returns the batches that have reached `slots`. After the last page, returns all others.
    fn add(&mut self, page: Option<Vec<Due>>, slots: usize) -> Vec<Batch> {
        let Some(page) = page else { return std::mem::take(&mut self.0).into_values().collect() };
        let mut full = Vec::new();
        for due in page {
            let owner = due.owner.clone();
            let batch = self.0.entry(owner.clone()).or_default();
            batch.slots += window::slots(Some(due.bytes));
            batch.objects.push(due);
            if batch.slots >= slots {
                full.extend(self.0.remove(&owner));
            }
        }
        full
    }
}

/// Has the owners carry out an errand for all objects of the pages, while `goes_on`. Calls `ended` for each object that
/// was tried.
pub(crate) async fn run<F: Future<Output = ()> + Send>(
    core: &Core,
    (bucket, errand): (&Bucket, &Errand),
    pages: impl Stream<Item = Vec<Due>> + Send,
    goes_on: impl Fn() -> bool + Sync,
    ended: impl Fn(Due, Outcome) -> F + Sync,
) {
    let width = || core.parts.pace.slots(JOB_OBJECTS_OF_DISK);
    let mut collector = Collector::default();
    let batches = pages.map(Some).chain(stream::iter([None])).map(|page| collector.add(page, width() / 2));
    let (sender, ended) = (&Sender { core, bucket, errand, goes_on: &goes_on }, &ended);
    let send = |batch: Batch| async move {
        let outcomes = sender.send(&batch.objects).await;
        for (due, outcome) in batch.objects.into_iter().zip(outcomes) {
            if let Some(outcome) = outcome {
                ended(due, outcome).await;
            }
        }
    };
    // A batch ends with its slowest object. Twice the width keeps the owner busy meanwhile.
    window::each(|| 2 * width(), 0, batches, |batch| batch.slots, send).await;
}

struct Sender<'s> {
    core: &'s Core,
    bucket: &'s Bucket,
    errand: &'s Errand,
    goes_on: &'s (dyn Fn() -> bool + Sync),
}

impl Sender<'_> {
    /// Sends objects of one owner. An object has no outcome if the part must end.
    async fn send(&self, objects: &[Due]) -> Vec<Option<Outcome>> {
        let (Some(first), Ok(view), true) = (objects.first(), self.core.view(), (self.goes_on)()) else {
            return Vec::new();
        };
        let Some(owner) = view.smap.targets.get(&first.owner) else {
            return vec![Some(Err("its owner has left the cluster".into())); objects.len()];
        };
        let call = PeerCall::Batch {
            bucket: self.bucket.clone(),
            errand: self.errand.clone(),
            objects: objects.iter().map(|due| (due.name.clone(), due.bytes)).collect(),
            index: view.index,
        };
        let seconds = MOVE_SECONDS_MAX + objects.iter().map(|due| 1 + (due.bytes >> 20)).sum::<u64>();
        let asked = self.core.ask(owner, call, Duration::from_secs(seconds));
        let error = match self.core.unless_away(owner, asked).await {
            Ok(PeerAnswer::Batch(outcomes)) if outcomes.len() == objects.len() => {
                return outcomes.into_iter().map(Some).collect();
            }
            Ok(_) => crate::gather::unexpected(owner).to_string(),
            Err(error) => error.to_string(),
        };
        vec![Some(Err(error)); objects.len()]
    }
}

/// Carries out a batch of objects that this target owns, each with its size in bytes.
pub(crate) async fn answer(
    core: &Core,
    bucket: &Bucket,
    errand: &Errand,
    objects: &[(ObjectName, u64)],
) -> Vec<Outcome> {
    core.parts.batches.count.fetch_add(1, Ordering::Relaxed);
    core.parts.batches.objects.fetch_add(objects.len() as u64, Ordering::Relaxed);
    let all: Vec<_> =
        objects.iter().map(|(name, bytes)| carry_out(core, bucket, errand, name, *bytes)).collect();
    join_all(all).await
}

async fn carry_out(core: &Core, bucket: &Bucket, errand: &Errand, name: &ObjectName, bytes: u64) -> Outcome {
    let width = || core.parts.pace.slots(JOB_OBJECTS_OF_DISK);
    let _pass = core.parts.batches.gate.enter(window::slots(Some(bytes)), width).await;
    let done: Result<u64, Error> = match errand {
        Errand::Own => {
            let taken = core.backend.own_object(bucket, name).await;
            taken.map(|bytes| bytes.inspect(|bytes| core.count_received(*bytes)).unwrap_or(0))
        }
        Errand::Migrate(holder) => {
            let migrated = core.backend.migrate_object(bucket, name, Some(holder)).await;
            migrated.iter().filter(|bytes| **bytes > 0).for_each(|bytes| core.count_received(*bytes));
            migrated
        }
        Errand::Sync(at) => {
            // The owner's own object is no stray replica, but its own slice may be a stray one.
            let may_stray = bucket.slices_of().is_some() || !core.raft.published().me().has(at.as_str());
            core.backend.sync_replicas(bucket, name, may_stray.then_some(at)).await
        }
    };
    done.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drained_host_needs_one_request_for_hundreds_of_objects() {
        let due = |n: usize| Due {
            owner: NodeId::new(format!("target{:02}", n % 63)).unwrap(),
            name: ObjectName::new(format!("o{n}")).unwrap(),
            bytes: 4096,
        };
        let pages = (0..120).map(|page| Some((page * 1000..(page + 1) * 1000).map(due).collect()));
        let mut collector = Collector::default();
        let batches: Vec<Batch> = pages.chain([None]).flat_map(|page| collector.add(page, 192)).collect();
        assert_eq!(batches.len(), 630);
        assert_eq!(batches.iter().map(|batch| batch.objects.len()).sum::<usize>(), 120_000);
        for Batch { objects, slots } in &batches {
            assert!(*slots <= 192 && objects.iter().all(|due| due.owner == objects[0].owner));
        }
    }
}
