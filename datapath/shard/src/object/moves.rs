//! Transport for objects that move to a new owner. [`weir_replicas::moves`] decides what to ask the former owners, and
//! when. `uploads/moved.rs` takes uploads in progress in the same way, and `migration.rs` the cached objects of remote buckets.

use weir_auth::Grant;
use weir_cluster::{ClusterView, NodeId};
use weir_disks::RingFile;
use weir_replicas::moves::{self, Mover};
use weir_replicas::{Named, ReplicaState};
use weir_store::{Change, CommitId, Prepared, Record, StoreError};
use weir_types::{Access, Bucket};

use crate::fail::Failure;
use crate::object::place::{Place, There};
use crate::object::work_file;
use crate::peers::Taking;
use crate::shard::Shard;

/// The rights of this node in requests that it makes for itself.
pub(crate) fn own_grant(bucket: &Bucket) -> Grant {
    Grant::of_job("rebalance", [(bucket.clone(), Access::ALL)])
}

/// Takes the object from all targets that may hold it. Call this before every change.
pub async fn own(shard: &Shard, place: &Place) -> Result<(), Failure> {
    moves::own(&Moving { shard, place }).await
}

/// Deletes the copies of a remote object on all other targets.
pub(crate) async fn drop_copies(shard: &Shard, place: &Place) -> Result<(), Failure> {
    moves::drop_copies(&Moving { shard, place }).await.map(drop)
}

/// Like [`drop_copies`], and also stops a migration of the object. Call this before an eviction. Returns
/// whether another target had a copy.
pub(crate) async fn invalidate(shard: &Shard, place: &Place) -> Result<bool, Failure> {
    weir_cache::migrate::invalidate(&shard.shared.cache, place.cached_name(shard));
    moves::drop_copies(&Moving { shard, place }).await
}

/// Has another target delete its copy of a remote object.
pub(crate) async fn forget_at(shard: &Shard, place: &Place, there: &There) -> Result<(), Failure> {
    Taking { shard, grant: &own_grant(&place.bucket), there, name: &place.name }.forget().await
}

/// The effect of a change on the existing object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The result depends on the object's content or metadata.
    Counts,
    /// The object is replaced unread.
    Replaced,
    /// The object is removed unread.
    Removed,
}

/// Like [`own`], for a change with a known [`Fate`]. A damaged object cannot be taken from its holder. A PUT goes ahead
/// anyway, because it makes a newer object. A DELETE removes the damaged object at the holder.
pub async fn own_for(shard: &Shard, place: &Place, fate: Fate) -> Result<(), Failure> {
    match own(shard, place).await {
        // Boxed: this path is rare, and each connection would hold the state of its future.
        Err(failure) if fate != Fate::Counts => Box::pin(without_damaged(shard, place, fate, failure)).await,
        owned => owned,
    }
}

async fn without_damaged(shard: &Shard, place: &Place, fate: Fate, failure: Failure) -> Result<(), Failure> {
    let grant = own_grant(&place.bucket);
    for there in &place.holders() {
        let from = Taking { shard, grant: &grant, there, name: &place.name };
        let record = from.look().await;
        if matches!(record, Ok(None)) {
            continue;
        }
        // Ask the holder even if its record could not be read: the record itself may be the damaged part.
        if !from.is_damaged().await? {
            return Err(failure);
        }
        tracing::warn!(bucket = %place.bucket, name = %place.name, "damaged at {}: {fate:?}", there.owner);
        if fate == Fate::Removed
            && let Some(record) = record?
        {
            from.release(record.commit).await?;
        }
    }
    Ok(())
}

/// A name at its owner, with the connections to its former owners.
pub(crate) struct Moving<'m> {
    pub(crate) shard: &'m Shard,
    pub(crate) place: &'m Place,
}

impl Moving<'_> {
    async fn at<T>(&self, holder: &NodeId, ask: impl AsyncFnOnce(Taking<'_>) -> T) -> T {
        let (grant, there) = (own_grant(&self.place.bucket), self.place.at(holder));
        ask(Taking { shard: self.shard, grant: &grant, there: &there, name: &self.place.name }).await
    }
}

impl Mover for Moving<'_> {
    type File = RingFile;
    type Error = Failure;

    fn place(&self) -> (&ReplicaState, &ClusterView, Named<'_>) {
        (&self.shard.shared.walker.state().replicas, &self.place.view, self.place.named())
    }

    async fn commit_here(&self) -> Result<Option<CommitId>, Failure> {
        match crate::object::opened::head(self.shard, self.place).await {
            Ok(record) => Ok(Some(record.commit)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn wait_for_changes(&self) -> Result<(), Failure> {
        Ok(self.place.wait_for_changes(self.shard).await?)
    }

    async fn change(&self, change: Change<RingFile>) -> Result<(), Failure> {
        Ok(self.place.change(self.shard, change).await.map(drop)?)
    }

    fn refusal(failure: &Failure) -> Option<&StoreError> {
        if let Failure::Store(error) = failure { Some(error) } else { None }
    }

    async fn look(&self, holder: &NodeId) -> Result<Option<Record>, Failure> {
        self.at(holder, async |from| from.look().await).await
    }

    async fn fetch(&self, holder: &NodeId) -> Result<Option<(Prepared<RingFile>, Record)>, Failure> {
        self.at(holder, async |from| copy_here(&from, self.place).await).await
    }

    async fn release(&self, holder: &NodeId, commit: CommitId) -> Result<(), Failure> {
        self.at(holder, async |from| from.release(commit).await).await
    }
}

/// Copies the object of another target to a work file on the disk of `place`.
pub(crate) async fn copy_here(
    from: &Taking<'_>,
    place: &Place,
) -> Result<Option<(Prepared<RingFile>, Record)>, Failure> {
    let Some((fetched, parts)) = from.take().await? else { return Ok(None) };
    let record = fetched.record().clone();
    Ok(Some((work_file::receive_moved(fetched, place, parts).await?, record)))
}
