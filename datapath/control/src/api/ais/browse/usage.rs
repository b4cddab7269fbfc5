//! Tells how much of a prefix the cluster has, at a bounded cost.
//!
//! A count walks the indexes of all targets, so its time grows with the number of names. Callers share a slow count, and
//! get its result until a long pause has passed. The origin gets one request at most.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;
use tokio::sync::Semaphore;
use weir_agreement::{ControlError, runtime};
use weir_store::ListQuery;
use weir_types::limits::S3_PAGE_MAX;
use weir_types::{BlocksId, Bucket, Error};

use crate::api::ais::{self, Answer, error};
use crate::core::ControlCore;

/// A count that takes less than this is repeated for each request.
const QUICK: Duration = Duration::from_millis(100);
/// A slower count is repeated only after this many times its duration.
const PAUSE_FACTOR: u32 = 50;
/// Longest wait of a request for a count. After it, the earlier result must do.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Counts that this node runs at a time.
const RUNNING_MAX: usize = 2;
/// Prefixes whose counts this node keeps or awaits. Each takes about 1 KiB at most.
const PREFIXES_MAX: usize = 1024;

/// The last count of each prefix that callers have asked about.
pub(crate) struct PrefixCounts {
    slots: Mutex<HashMap<(Bucket, String), Arc<Slot>>>,
    turns: Semaphore,
}

#[derive(Default)]
struct Slot {
    last: Mutex<Option<Count>>,
    /// The task that counts holds this lock.
    running: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone)]
struct Count {
    sum: Result<Sum, ControlError>,
    begun: Instant,
    took: Duration,
}

#[derive(Clone, Copy, Serialize)]
struct Sum {
    objects: u64,
    bytes: u64,
}

/// The objects on the first page of an origin's listing.
#[derive(Serialize)]
struct AtOrigin {
    #[serde(flatten)]
    sum: Sum,
    /// Whether the page has all names with the prefix.
    complete: bool,
}

impl Default for PrefixCounts {
    fn default() -> Self {
        Self { slots: Mutex::default(), turns: Semaphore::new(RUNNING_MAX) }
    }
}

impl PrefixCounts {
    /// The slot of a prefix. A full table drops the oldest result, and refuses the prefix if every slot awaits a count.
    fn slot(&self, key: (Bucket, String)) -> Result<Arc<Slot>, ControlError> {
        let mut slots = self.slots.lock();
        if slots.len() >= PREFIXES_MAX && !slots.contains_key(&key) {
            let idle = slots.iter().filter(|(_, slot)| Arc::strong_count(slot) == 1);
            let oldest = idle.min_by_key(|(_, slot)| slot.last.lock().as_ref().map(|count| count.begun));
            let (oldest, _) =
                oldest.ok_or_else(|| Error::busy("too many prefixes await their count: try again"))?;
            let oldest = oldest.clone();
            slots.remove(&oldest);
        }
        Ok(slots.entry(key).or_default().clone())
    }
}

impl Count {
    fn is_due(&self) -> bool {
        self.sum.is_err() || self.took < QUICK || runtime::since(self.begun) >= self.took * PAUSE_FACTOR
    }
}

/// Answers a caller who may list the prefix.
pub(super) async fn of_prefix(
    core: &Arc<ControlCore>,
    bucket: Bucket,
    prefix: String,
    asks_origin: bool,
) -> Answer {
    let asked = runtime::now();
    let origin = async {
        match asks_origin && bucket.is_listed_by_origin(&prefix) {
            true => at_origin(core, &bucket, &prefix).await.map(Some),
            false => Ok(None),
        }
    };
    let (count, origin) = join(last_count(core, &bucket, &prefix), origin).await;
    let count = count.map_err(error::of)?;
    let age = count.as_ref().map(|count| asked.saturating_duration_since(count.begun));
    Ok(ais::json(&json!({
        "cluster": count.map(|count| count.sum).transpose().map_err(error::of)?,
        "age_seconds": age.map(|age| age.as_secs_f64()),
        "origin": origin.map_err(error::of)?,
    })))
}

/// The last count, after a short wait for a new one if that is due. `None` while the first one runs.
async fn last_count(
    core: &Arc<ControlCore>,
    bucket: &Bucket,
    prefix: &str,
) -> Result<Option<Count>, ControlError> {
    let slot = core.figures.prefixes.slot((bucket.clone(), prefix.to_owned()))?;
    let is_due = slot.last.lock().as_ref().is_none_or(Count::is_due);
    if is_due && let Ok(running) = slot.running.clone().try_lock_owned() {
        let (core, slot, bucket, prefix) = (core.clone(), slot.clone(), bucket.clone(), prefix.to_owned());
        runtime::spawn(async move {
            let _turn = core.figures.prefixes.turns.acquire().await;
            let begun = runtime::now();
            let sum = in_cluster(&core, &bucket, &prefix).await;
            *slot.last.lock() = Some(Count { sum, begun, took: runtime::since(begun) });
            drop(running);
        });
    }
    drop(runtime::timeout(WAIT_MAX, slot.running.lock()).await);
    Ok(slot.last.lock().clone())
}

/// The whole objects, and their bytes together with those of the blocks of partial objects.
async fn in_cluster(core: &ControlCore, bucket: &Bucket, prefix: &str) -> Result<Sum, ControlError> {
    let whole = core.count_with_pending(bucket, prefix).await?;
    let in_blocks = match bucket.is_remote() {
        true => core.count(&bucket.blocks(), BlocksId::stem(prefix)).await?.bytes,
        false => 0,
    };
    // `bytes` includes the complete objects in blocks, and `on_disk` does not.
    Ok(Sum { objects: whole.objects, bytes: whole.bytes.min(whole.on_disk).saturating_add(in_blocks) })
}

async fn at_origin(core: &Arc<ControlCore>, bucket: &Bucket, prefix: &str) -> Result<AtOrigin, ControlError> {
    let query = ListQuery { prefix: prefix.to_owned(), limit: S3_PAGE_MAX, ..ListQuery::default() };
    let (page, _) = core.jobs.client_page(bucket, &query, false).await?;
    let bytes = page.entries.iter().fold(0, |bytes: u64, entry| bytes.saturating_add(entry.size));
    Ok(AtOrigin { sum: Sum { objects: page.entries.len() as u64, bytes }, complete: !page.more })
}
