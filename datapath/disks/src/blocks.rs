//! Finds the blocks of a partial object on all disks, to count or remove them. The walkers do that, because it
//! lists names.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use weir_store::{Change, CountQuery, ListQuery};
use weir_types::{BlocksId, Bucket, ObjectName, OriginKind};

use crate::background::{Crew, To, Walker};
use crate::change::change_by_name;
use crate::committer::CommitError;

/// Blocks that are listed at a time.
const PAGE_NAMES: usize = 1000;
/// Removals that one disk gets at a time. Its committer carries them out in one round.
const REMOVALS_AT_ONCE: usize = 64;

/// The work on the blocks with a prefix.
#[derive(Clone, Copy)]
enum Work {
    Count,
    /// Removes all, or only those whose object has a name of this many bytes.
    Remove(Option<usize>),
}

/// Sends the walkers their work on blocks.
#[derive(Clone)]
pub struct BlockOrders {
    crew: Crew,
    /// For the versions that long reads are in: their number, and whether the blocks are to be removed after them.
    readers: Arc<Mutex<HashMap<BlocksId, (usize, bool)>>>,
}

impl BlockOrders {
    pub(crate) fn new(crew: Crew) -> Self {
        Self { crew, readers: Arc::default() }
    }

    /// Keeps the blocks of a version until [`Self::end_read`], as an open file keeps its bytes. Only the evictor takes them.
    pub fn begin_read(&self, id: BlocksId) {
        self.readers.lock().entry(id).or_default().0 += 1;
    }

    /// Returns whether the caller must [remove](Self::remove) the blocks now.
    pub fn end_read(&self, id: BlocksId) -> bool {
        let mut readers = self.readers.lock();
        let is_last = readers.get_mut(&id).is_some_and(|(count, _)| {
            *count -= 1;
            *count == 0
        });
        is_last && readers.remove(&id).is_some_and(|(_, is_due)| is_due)
    }

    /// The bytes of a remote object that its blocks hold. `None` if a walker is too busy.
    pub async fn count(&self, bucket: &Bucket, name: &ObjectName, id: BlocksId) -> Option<u64> {
        self.order(bucket, id.prefix(name), Work::Count).await
    }

    /// Removes the blocks of a remote object. Blocks that stay after a failure do no harm: no header names them,
    /// so the eviction takes them first.
    pub async fn remove(&self, bucket: &Bucket, name: &ObjectName, id: BlocksId) {
        if let Some((_, is_due)) = self.readers.lock().get_mut(&id) {
            *is_due = true;
            return;
        }
        self.order(bucket, id.prefix(name), Work::Remove(None)).await;
    }

    /// Removes the blocks of all versions of the objects with a prefix, or of the one with exactly that name. Returns their
    /// bytes, or `None` if a walker is too busy.
    pub async fn remove_versions(&self, bucket: &Bucket, prefix: &str, is_name: bool) -> Option<u64> {
        if !bucket.origin_kind().is_some_and(OriginKind::speaks_s3) {
            return Some(0);
        }
        let stem = BlocksId::stem(prefix);
        match is_name {
            true => self.order(bucket, format!("{stem}."), Work::Remove(Some(stem.len()))).await,
            false => self.order(bucket, stem.to_owned(), Work::Remove(None)).await,
        }
    }

    async fn order(&self, remote: &Bucket, prefix: String, work: Work) -> Option<u64> {
        let mut asked = Vec::new();
        for disk in &self.crew.disks().now().disks {
            disk.commits.wait_for_early_answers(remote).await;
            let (bucket, prefix) = (remote.blocks(), prefix.clone());
            asked.push(
                self.crew.ask(To::Disk(disk.id), move |walker| carry_out(walker, bucket, prefix, work)),
            );
        }
        join_all(asked).await.into_iter().map(Result::ok).sum()
    }
}

async fn carry_out(walker: Rc<Walker>, bucket: Bucket, prefix: String, work: Work) -> u64 {
    let done = match work {
        Work::Remove(stem_bytes) => remove(&walker, &bucket, &prefix, stem_bytes).await,
        Work::Count => count(&walker, &bucket, &prefix).await,
    };
    done.inspect_err(|error| tracing::warn!("the blocks {prefix}* cannot be listed: {error}")).unwrap_or(0)
}

async fn count(walker: &Walker, bucket: &Bucket, prefix: &str) -> Result<u64, CommitError> {
    let query = CountQuery { prefix: prefix.to_owned(), names_max: u64::MAX, ..CountQuery::default() };
    Ok(walker.own()?.count(bucket, &query, |_, _| true).await?.0.bytes)
}

async fn remove(
    walker: &Walker,
    bucket: &Bucket,
    prefix: &str,
    stem_bytes: Option<usize>,
) -> Result<u64, CommitError> {
    let Walker { volumes, state, partials, .. } = walker;
    let _place = partials.take(1).await;
    let volume = walker.own()?;
    let evict = async |name: ObjectName| {
        if let Err(error) =
            change_by_name(volumes, state, Change::Evict { bucket: bucket.clone(), name }).await
        {
            tracing::debug!("a block of {prefix}* is not removed: {error}");
        }
    };
    let mut query = ListQuery { prefix: prefix.to_owned(), limit: PAGE_NAMES, ..ListQuery::default() };
    let is_meant = |block: &str| {
        stem_bytes.is_none_or(|bytes| BlocksId::of_name(block).is_some_and(|(stem, ..)| stem.len() == bytes))
    };
    let mut bytes = 0;
    loop {
        let page = volume.list(bucket, &query).await?;
        let meant = || page.rows.iter().filter(|row| is_meant(row.name));
        bytes += meant().filter_map(|row| row.object().ok()).map(|block| block.size).sum::<u64>();
        let names = meant().filter_map(|row| row.object_name().ok());
        stream::iter(names).for_each_concurrent(REMOVALS_AT_ONCE, &evict).await;
        match page.next {
            Some(next) => query.start_after = next,
            None => return Ok(bytes),
        }
    }
}
