//! Finds the blocks of a partial object on all disks, to count or remove them. The walkers do that, because it
//! lists names.

use std::rc::Rc;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use weir_store::{Change, CountQuery, ListQuery};
use weir_types::{BlocksId, Bucket, ObjectName};

use crate::background::{Crew, To, Walker};
use crate::change::change_by_name;
use crate::committer::CommitError;

/// Blocks that are listed at a time.
const PAGE_NAMES: usize = 1000;
/// Removals that one disk gets at a time. Its committer carries them out in one round.
const REMOVALS_AT_ONCE: usize = 64;

/// Sends the walkers their work on blocks.
#[derive(Clone)]
pub struct BlockOrders(Crew);

impl BlockOrders {
    pub(crate) fn new(crew: Crew) -> Self {
        Self(crew)
    }

    /// The bytes of a remote object that its blocks hold. `None` if a walker is too busy.
    pub async fn count(&self, bucket: &Bucket, name: &ObjectName, id: BlocksId) -> Option<u64> {
        self.order(bucket, id.prefix(name), false).await
    }

    /// Removes the blocks of a remote object. Blocks that stay after a failure do no harm: no header names them,
    /// so the eviction takes them first.
    pub async fn remove(&self, bucket: &Bucket, name: &ObjectName, id: BlocksId) {
        self.order(bucket, id.prefix(name), true).await;
    }

    async fn order(&self, remote: &Bucket, prefix: String, removes: bool) -> Option<u64> {
        let mut asked = Vec::new();
        for disk in &self.0.disks().now().disks {
            let (bucket, prefix) = (remote.blocks(), prefix.clone());
            asked.push(
                self.0.ask(To::Disk(disk.id), move |walker| carry_out(walker, bucket, prefix, removes)),
            );
        }
        join_all(asked).await.into_iter().map(Result::ok).sum()
    }
}

async fn carry_out(walker: Rc<Walker>, bucket: Bucket, prefix: String, removes: bool) -> u64 {
    let done = match removes {
        true => remove(&walker, &bucket, &prefix).await.map(|()| 0),
        false => count(&walker, &bucket, &prefix).await,
    };
    done.inspect_err(|error| tracing::warn!("the blocks {prefix}* cannot be listed: {error}")).unwrap_or(0)
}

async fn count(walker: &Walker, bucket: &Bucket, prefix: &str) -> Result<u64, CommitError> {
    let query = CountQuery { prefix: prefix.to_owned(), names_max: u64::MAX, ..CountQuery::default() };
    Ok(walker.own()?.count(bucket, &query, |_, _| true).await?.0.bytes)
}

async fn remove(walker: &Walker, bucket: &Bucket, prefix: &str) -> Result<(), CommitError> {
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
    loop {
        let page = volume.list(bucket, &query).await?;
        let names = page.rows.iter().filter_map(|row| row.object_name().ok());
        stream::iter(names).for_each_concurrent(REMOVALS_AT_ONCE, &evict).await;
        match page.next {
            Some(next) => query.start_after = next,
            None => return Ok(()),
        }
    }
}
