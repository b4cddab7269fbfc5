//! Replicates open multipart uploads (docs/decisions/0105-replicated-uploads.md). The owner changes its own copy first,
//! and calls [`replicate`] before it answers. So every target that can become the owner has each acknowledged part.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::Mutex;
use weir_cluster::{ClusterView, NodeId, hrw};
use weir_store::{StoreError, Volume, is_replicated_upload};
use weir_types::limits::UPLOADS_MAX;

use crate::peers::{Peers, all_told, mismatch};
use crate::state::plan_of;
use crate::{Answer, Named, Order, Target, Verdict};

/// Most uploads that an owner remembers as synced. A further one is synced once for each target that has it.
const SYNCED_MAX: usize = 10 * UPLOADS_MAX;

/// The piece of an upload that one message copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Piece {
    /// The upload's record. If the owner has no such upload, the receiver removes its own.
    Record,
    /// The part with this number.
    Part(u32),
    /// The same, unless the receiver has that version of the part.
    PartIfMissing(u32),
    /// Removes the upload from the targets that may have missed a change. A comparison would not find the outdated
    /// version of a part that the owner has lost.
    Reset,
}

impl Piece {
    /// The key by which messages are ordered. Each part has its own, so parts travel in parallel.
    pub fn digest(self, id: &str) -> u64 {
        let number = match self {
            Self::Record | Self::Reset => 0,
            Self::Part(number) | Self::PartIfMissing(number) => number,
        };
        hrw::mix(hrw::digest(id.as_bytes()) ^ u64::from(number))
    }
}

/// The IDs of the uploads that this owner has synced under one replica plan. Clones share them.
#[derive(Clone, Default)]
pub struct SyncedUploads(Arc<Mutex<(u64, BTreeSet<String>)>>);

impl SyncedUploads {
    /// Whether a sync of the upload that began under this plan has succeeded.
    pub fn contains(&self, plan: u64, id: &str) -> bool {
        let (newest, ids) = &*self.0.lock();
        *newest == plan && ids.contains(id)
    }

    /// Records such a sync, and forgets those of older plans.
    pub fn insert(&self, plan: u64, id: &str) {
        let (newest, ids) = &mut *self.0.lock();
        if plan > *newest {
            *newest = plan;
            ids.clear();
        }
        if plan == *newest && ids.len() < SYNCED_MAX {
            ids.insert(id.to_owned());
        }
    }
}

/// Whether a new upload of the name gets replicas.
pub fn wants_replicas(view: &ClusterView, Named { bucket, name, digest }: Named<'_>) -> bool {
    view.witnessed(bucket, name.as_str(), digest).is_some()
        && view.bmd.get(bucket).is_some_and(|info| info.props.replicas_after().is_none())
}

/// Whether this upload has replicas. Its owner then knows its state without asking other targets.
pub fn has_replicas(view: &ClusterView, Named { bucket, name, digest }: Named<'_>, id: &str) -> bool {
    is_replicated_upload(id) && view.witnessed(bucket, name.as_str(), digest).is_some()
}

/// Gives the other targets of the name this owner's state of a piece. Waits for the failover of a target that does not answer.
pub async fn replicate<T: Target>(
    target: &T,
    named: Named<'_>,
    volume: &Volume<T::Disk>,
    id: &str,
    piece: Piece,
) -> Result<(), StoreError> {
    let Named { bucket, name, digest } = named;
    // Each further round needs a newer replica plan.
    loop {
        let view = target.state().views.now().ok_or(StoreError::Unavailable("the node is starting"))?;
        let Some((targets, plan)) = view.witnessed(bucket, name.as_str(), digest).zip(plan_of(&view)) else {
            return Ok(());
        };
        if !view.is_own_digest(bucket, name.as_str(), digest) {
            return Err(StoreError::NotOwner);
        }
        volume.mountpath().set_map_version(view.smap.version);
        let upload = Upload { peers: Peers { target, named, view: view.clone(), plan }, volume, id };
        let mut others = targets.others();
        others.retain(|to| piece != Piece::Reset || !targets.witnesses().contains(to));
        if all_told(join_all(others.into_iter().map(|to| upload.give(to, piece))).await)? {
            return Ok(());
        }
    }
}

/// An upload at its owner, under one replica plan.
struct Upload<'u, T: Target> {
    peers: Peers<'u, T>,
    volume: &'u Volume<T::Disk>,
    id: &'u str,
}

impl<T: Target> Upload<'_, T> {
    /// Returns `false` if the replica plan has changed.
    async fn give(&self, to: &NodeId, piece: Piece) -> Result<bool, StoreError> {
        let mut verdict = self.tell(to, piece).await?;
        // A reset may remove the first record that this loop sends.
        for _ in 0..2 {
            if verdict != Some(Verdict::Differs) {
                break;
            }
            // The target is new to the name. A sync brings the earlier parts before the target can own it.
            if self.tell(to, Piece::Record).await?.is_none() {
                return Ok(false);
            }
            verdict = self.tell(to, piece).await?;
        }
        if verdict == Some(Verdict::Differs) { Err(mismatch(to)) } else { Ok(verdict.is_some()) }
    }

    async fn tell(&self, to: &NodeId, piece: Piece) -> Result<Option<Verdict>, StoreError> {
        // The receiver refuses a message that a later one has overtaken.
        let key = piece.digest(self.id) ^ hrw::digest(to.as_str().as_bytes());
        let _lock = self.peers.target.state().locks.lock(key).await;
        let turn = self.volume.mountpath().next_commit();
        match self.peers.insist(to, turn, &Order::Upload(self.id.to_owned(), piece)).await? {
            Some(Answer::Changed(verdict)) => Ok(Some(verdict)),
            Some(_) => Err(mismatch(to)),
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_counts_only_under_its_own_plan() {
        let synced = SyncedUploads::default();
        synced.insert(1, "old");
        assert!(synced.contains(1, "old") && !synced.contains(2, "old"));
        synced.insert(2, "new");
        synced.insert(1, "late");
        assert_eq!(["old", "new", "late"].map(|id| synced.contains(2, id)), [false, true, false]);
    }
}
