//! Counts the cached objects and blocks of this target, from the indexes of its disks.
//!
//! A count runs in the background, and only when somebody looks at the figures. They get the result of the last count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_agreement::{ControlError, runtime};
use weir_ais::Cached;
use weir_cluster::ClusterView;
use weir_store::{CountQuery, ListQuery, Sizes};
use weir_types::limits::{LIST_PAGE_MAX, PEER_COUNT_MAX};
use weir_types::{BlocksId, Bucket, KEY_END};
use weir_work::{Backend, CountCall};

use crate::core::ControlCore;

/// The pause after a count is this many times as long as the count took, to limit the load on a target.
const PAUSE_FACTOR: u32 = 50;
/// Longest wait for a count. A count that takes less is repeated for each caller who waits.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The result of a count.
pub(super) struct Count {
    pub(super) buckets: BTreeMap<Bucket, Cached>,
    /// The cached bytes with the prefix of each pin.
    pub(super) pins: Vec<(Bucket, String, u64)>,
    /// The bytes that eviction could free, mirrored copies included.
    pub(super) on_disk: u64,
    pub(super) ended: Instant,
    took: Duration,
}

/// The last count of this target.
#[derive(Default)]
pub(crate) struct LastCount {
    count: Arc<Mutex<Option<Arc<Count>>>>,
    /// The task that counts holds this lock.
    running: Arc<tokio::sync::Mutex<()>>,
}

/// The last count, after a short wait for a new one if the caller `waits`. `None` before the first has ended.
pub(super) async fn look(core: &ControlCore, waits: bool) -> Option<Arc<Count>> {
    let last = &core.figures.cached;
    let is_due = last.count.lock().as_ref().is_none_or(|count| {
        (waits && count.took < WAIT_MAX) || runtime::since(count.ended) >= count.took * PAUSE_FACTOR
    });
    if is_due && let (Ok(running), Ok(view)) = (last.running.clone().try_lock_owned(), core.view()) {
        let (backend, result) = (core.backend.clone(), last.count.clone());
        runtime::spawn(async move {
            match count_all(backend.as_ref(), &view).await {
                Ok(count) => *result.lock() = Some(Arc::new(count)),
                Err(error) => tracing::debug!("the cached objects are not counted: {error}"),
            }
            drop(running);
        });
    }
    if waits {
        // After the time limit the earlier count must do.
        drop(runtime::timeout(WAIT_MAX, last.running.lock()).await);
    }
    last.count.lock().clone()
}

async fn count_all(backend: &dyn Backend, view: &ClusterView) -> Result<Count, ControlError> {
    let begun = runtime::now();
    let (mut buckets, mut pins, mut on_disk) = (BTreeMap::new(), Vec::new(), 0);
    for (bucket, _) in view.bmd.iter().filter(|(bucket, _)| bucket.is_remote()) {
        let (whole, blocks) = (
            whole_objects(backend, bucket, "").await?,
            partial_objects(backend, &bucket.blocks(), "").await?,
        );
        let cached = together(&whole, blocks);
        on_disk += whole.on_disk + blocks.cached_bytes;
        buckets.insert(bucket.clone(), cached);
        for prefix in
            view.cache.rules(bucket).iter().filter(|rule| rule.pin == Some(true)).map(|rule| &rule.prefix)
        {
            let bytes = if prefix.is_empty() {
                cached.cached_bytes
            } else if prefix.ends_with(KEY_END) {
                // A listing cannot tell the blocks of one key from those of longer keys.
                whole_objects(backend, bucket, prefix).await?.bytes
            } else {
                let blocks = partial_objects(backend, &bucket.blocks(), BlocksId::stem(prefix)).await?;
                together(&whole_objects(backend, bucket, prefix).await?, blocks).cached_bytes
            };
            pins.push((bucket.clone(), prefix.clone(), bytes));
        }
    }
    Ok(Count { buckets, pins, on_disk, ended: runtime::now(), took: runtime::since(begun) })
}

/// Adds up whole objects and objects with blocks. One that has all its blocks is among both.
fn together(whole: &Sizes, blocks: Cached) -> Cached {
    let (objects, bytes) = whole.in_blocks;
    Cached {
        cached_objects: whole.objects,
        partial_objects: blocks.partial_objects.saturating_sub(objects),
        cached_bytes: whole.bytes - bytes + blocks.cached_bytes,
    }
}

/// Counts the whole objects under a rule's prefix.
async fn whole_objects(backend: &dyn Backend, bucket: &Bucket, prefix: &str) -> Result<Sizes, ControlError> {
    let (mut all, mut next) = (Sizes::default(), Some(String::new()));
    let key = prefix.strip_suffix(KEY_END);
    while let Some(start_after) = next {
        let (prefix, last) = (key.unwrap_or(prefix).to_owned(), key.map(str::to_owned));
        let query = CountQuery { prefix, start_after, last, names_max: PEER_COUNT_MAX };
        let sizes;
        (sizes, next) = backend.count(CountCall { bucket: bucket.clone(), query, counts: None }).await?;
        all.add(&sizes);
    }
    Ok(all)
}

/// Counts the objects that have blocks in a bucket of blocks. A listing has the blocks of one object side by side.
async fn partial_objects(
    backend: &dyn Backend,
    blocks: &Bucket,
    prefix: &str,
) -> Result<Cached, ControlError> {
    let (mut cached, mut last, mut next) = (Cached::default(), None, Some(String::new()));
    while let Some(start_after) = next {
        let query = ListQuery {
            prefix: prefix.to_owned(),
            start_after,
            limit: LIST_PAGE_MAX,
            ..ListQuery::default()
        };
        let page = backend.list_page(blocks, &query).await?;
        let count = move || {
            let (blocks, next) = page.read()?;
            for (name, block) in blocks {
                let id = BlocksId::of_name(name.as_str()).map(|(_, id, _)| id);
                cached.partial_objects += u64::from(std::mem::replace(&mut last, id) != id);
                cached.cached_bytes += block.size;
            }
            Ok::<_, ControlError>((cached, last, next))
        };
        (cached, last, next) = runtime::on_worker(count).await??;
    }
    Ok(cached)
}
