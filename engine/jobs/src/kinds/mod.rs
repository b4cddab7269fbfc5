//! The kinds of jobs. Each carries out one target's part.
//!
//! | file | its part |
//! |---|---|
//! | `archive` | puts objects into one archive |
//! | `archive_names` | the names that a selection stands for |
//! | `cleanup` | removes leftovers of failed work |
//! | `copy` | copies objects, and renames buckets |
//! | `evict` | frees disk space |
//! | `expire` | carries out lifecycle rules |
//! | `index_shards` | builds the indexes that shards lack |
//! | `inventory` | saves the listing of a remote bucket |
//! | `mirror` | creates, removes and verifies copies |
//! | `prefetch` | downloads remote objects |
//! | `promote` | turns files into objects |
//! | `rebalance` | moves objects to their owners |
//! | `received` | counts the objects that rebalances bring to this target |
//! | `remove` | removes objects, also at their origins |
//! | `rename_prefix` | renames a directory |
//! | `resilver` | moves objects between mountpaths |
//! | `sync_replicas` | brings the replicas of protected buckets where they belong |

mod archive;
pub(crate) mod archive_names;
mod cleanup;
mod copy;
pub(crate) mod evict;
mod expire;
mod index_shards;
mod inventory;
pub(crate) mod migrate;
mod mirror;
mod prefetch;
pub(crate) mod promote;
mod rebalance;
pub(crate) mod received;
mod remove;
pub(crate) mod rename_prefix;
pub mod resilver;
pub(crate) mod sync_replicas;

use std::sync::Arc;

use weir_cluster::{Job, JobOrder, NodeId};

use crate::core::Core;
use crate::dsort;
use crate::runner::parts::Progress;
use crate::runner::share::Share;

/// Carries out the part of `target`. That is another target if this process stands in for it.
pub(crate) async fn run(core: &Core, job: &Job, target: &NodeId, progress: &Arc<Progress>) {
    let share = |bucket, bid| Share::new(core, job, target, progress, (bucket, bid));
    match &job.order {
        JobOrder::RemoveObjects { bucket, bid, selection } => {
            remove::objects(&share(bucket, *bid), selection).await;
        }
        JobOrder::DeleteAtOrigin { bucket, bid, selection } => {
            remove::delete(&share(bucket, *bid), selection).await;
        }
        JobOrder::CopyObjects(order) => copy::objects(&share(&order.from, order.from_bid), order).await,
        JobOrder::Download(order) => core.web.download(core, job, order, progress).await,
        JobOrder::Transform(etl) => {
            copy::objects(&share(&etl.copy.from, etl.copy.from_bid), &etl.copy).await;
        }
        JobOrder::Archive(order) => archive::objects(core, job, order, target, progress).await,
        JobOrder::Sort(order) => dsort::run(core, job, order, target, progress).await,
        JobOrder::Prefetch(order) => prefetch::objects(&share(&order.bucket, order.bid), order).await,
        JobOrder::Rebalance { version } => rebalance::run(core, job, *version, progress).await,
        JobOrder::EvictCold { buckets } => evict::copies(core, buckets, progress).await,
        JobOrder::MakeRoom { .. } => evict::make_room(core, progress).await,
        JobOrder::IndexShards { bucket, bid, prefix } => {
            index_shards::run(&share(bucket, *bid), prefix).await
        }
        JobOrder::Expire { bucket, bid } => expire::run(&share(bucket, *bid)).await,
        JobOrder::CreateInventory { .. } => inventory::create(core, job, progress).await,
        JobOrder::RenamePrefix(order) => rename_prefix::run(core, &job.id, order, progress).await,
        JobOrder::CleanUp => cleanup::clean(core, progress).await,
        JobOrder::Resilver { .. } => resilver::run(core, progress).await,
        JobOrder::Promote(order) => promote::files(&share(&order.bucket, order.bid), order).await,
        JobOrder::MakeCopies { bucket, bid, thorough } => {
            mirror::copies(core, bucket, *bid, *thorough, progress).await;
        }
        JobOrder::EvenCopies { .. } => mirror::even(core, progress).await,
        JobOrder::SyncReplicas { plan, .. } => sync_replicas::run(core, *plan, progress).await,
    }
}
