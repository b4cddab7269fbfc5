//! Moves objects between targets after the owners of names have changed. The new owner asks the targets that
//! may still hold its objects.
//!
//! | request to the owner | what it does first |
//! |---|---|
//! | a read of an object that it does not have | passes the read on to the target that may hold the object |
//! | any change | takes the object from every possible holder: stores it durably, then removes it there |
//! | a request of a target that scans its disks for objects of other owners | takes the object, as for a change |
//! | any request about an upload in progress | takes the upload in the same way (`uploads.rs`) |
//!
//! So **a name changes only while no other target holds its object**. All copies of a name in the cluster are
//! therefore the same version, and an older one can never come back. If a target that may hold the object
//! cannot be asked, the request gets 503: never 404, and no change is made.

mod serve;
mod uploads;

use std::rc::Rc;

use futures_channel::oneshot;
use weir_auth::Grant;
use weir_disks::CommitError;
use weir_store::{Attrs, Change, CommitId, Put, StoreError, Terms};
use weir_types::{Access, Bucket, ObjectName};

use crate::fail::Failure;
use crate::object::place::{Place, There};
use crate::object::source;
use crate::peers::relay::Taking;
use crate::shard::Shard;

pub(crate) use serve::{send_head_of, serve};
pub(crate) use uploads::own as own_upload;

/// A request from another thread to a shard: take an object or upload from the targets that may still hold it. This
/// target must own the name.
pub struct ClaimTask {
    /// Its bucket.
    pub bucket: Bucket,
    /// Its name.
    pub name: ObjectName,
    /// ID of the upload. `None` if the object is meant.
    pub upload: Option<String>,
    /// Receives the result once no other target holds the object: its size in bytes, if this target took it.
    /// An error says why another target may still hold it.
    pub tell: oneshot::Sender<Result<Option<u64>, String>>,
}

/// Carries out a [`ClaimTask`].
pub(crate) async fn run(shard: &Rc<Shard>, claim_task: ClaimTask) {
    let ClaimTask { bucket, name, upload, tell } = claim_task;
    let done = async {
        let grant = own_grant(&bucket);
        let permit = grant.require(Access::GET, &bucket).map_err(|denied| denied.to_string())?;
        let place = shard.own_place(shard.view(), &bucket, &name, permit).map_err(|e| e.to_string())?;
        let owned = match &upload {
            None if bucket.is_remote() => drop_copies(shard, &place).await.map(|()| None),
            None => gather(shard, &place).await,
            Some(id) => own_upload(shard, &place, id).await.map(|()| None),
        };
        owned.map_err(|e| e.to_string())
    };
    // The thread that sent the task may no longer wait for the result.
    let _ = tell.send(done.await);
}

/// The rights of this node in requests that it makes for itself.
fn own_grant(bucket: &Bucket) -> Grant {
    Grant::of_job("rebalance", [(bucket.clone(), Access::ALL)])
}

/// Takes the object from all targets that may hold it. Call this before every change.
pub async fn own(shard: &Shard, place: &Place) -> Result<(), Failure> {
    #[cfg(debug_assertions)]
    if crate::injected::changes_unasked() {
        return Ok(());
    }
    gather(shard, place).await.map(drop)
}

/// Deletes the copies of a remote object on all targets that may hold one. They were made when those targets owned
/// the name.
pub(crate) async fn drop_copies(shard: &Shard, place: &Place) -> Result<(), Failure> {
    for there in &place.former_owners() {
        let from = Taking { shard, grant: &own_grant(&place.bucket), there, name: &place.name };
        if let Some(record) = from.look().await? {
            from.release(record.commit).await?;
        }
    }
    Ok(())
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

/// Takes the object from all holders. Returns its size in bytes if a holder had it.
async fn gather(shard: &Shard, place: &Place) -> Result<Option<u64>, Failure> {
    if place.protected().is_some_and(|name| name.may_differ(None)) {
        // This call also brings the replicas in sync, if a former owner may have left them different.
        commit_here(shard, place).await?;
    }
    let holders = place.holders();
    if holders.is_empty() {
        return Ok(None);
    }
    // Only one task at a time. Otherwise a slow task could bring back an object that another task has already taken and
    // a client has then deleted.
    let _turn = shard.shared.walker.moves().turn_to_take(place.digest()).await;
    let grant = own_grant(&place.bucket);
    let mut given = None;
    for there in &holders {
        #[cfg(debug_assertions)]
        if crate::injected::away_is_empty() && there.node().is_none_or(|node| !node.is_here()) {
            continue;
        }
        let from = Taking { shard, grant: &grant, there, name: &place.name };
        // Boxed: this path is rare, and each connection would hold the state of its future.
        given = Box::pin(take(shard, place, &from)).await?.or(given);
    }
    Ok(given)
}

/// Takes the object from one holder. Returns its size in bytes if the holder had it.
async fn take(shard: &Shard, place: &Place, from: &Taking<'_>) -> Result<Option<u64>, Failure> {
    let mut here = commit_here(shard, place).await?;
    if here.is_some() {
        // A previous owner may have taken this copy and may still be removing it. Wait for that, then look again.
        place.wait_for_changes(shard).await?;
        here = commit_here(shard, place).await?;
    }
    #[cfg(debug_assertions)]
    let here = here.filter(|_| !crate::injected::takes_anything());
    if let Some(here) = here {
        match from.look().await? {
            None => return Ok(None),
            Some(record) if record.commit <= here => {
                return from.release(record.commit).await.map(|()| Some(record.size));
            }
            Some(_) => {}
        }
    }
    let Some((fetched, parts)) = from.take().await? else { return Ok(None) };
    let record = fetched.record().clone();
    let prepared = source::receive_moved(fetched, place, parts).await?;
    let attrs = Attrs::moved(&record);
    #[cfg(debug_assertions)]
    let attrs = Attrs { moved: attrs.moved.filter(|_| !crate::injected::takes_anything()), ..attrs };
    let put = Put {
        bucket: place.bucket.clone(),
        name: place.name.clone(),
        prepared,
        terms: Terms::default(),
        attrs,
        flight: None,
        upload: None,
    };
    match place.take_in(shard, Change::Put(Box::new(put))).await {
        // Another request took it meanwhile.
        Ok(_) | Err(CommitError::Store(StoreError::Outdated { .. })) => {}
        Err(error) => return Err(error.into()),
    }
    from.release(record.commit).await.map(|()| Some(record.size))
}

pub(crate) async fn commit_here(shard: &Shard, place: &Place) -> Result<Option<CommitId>, Failure> {
    match crate::object::get::head(shard, place).await {
        Ok(record) => Ok(Some(record.commit)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// How many times the holders are asked for an object that is not here. An object that moves here during the
/// first round is found in the second.
pub(crate) const LOOKS: usize = 2;
