//! Replicates open multipart uploads (docs/decisions/0105-replicated-uploads.md). The owner changes its own copy first,
//! and calls [`replicate`] before it answers. So every target that can become the owner has each acknowledged part.

use futures_util::future::join_all;
use weir_cluster::{ClusterView, NodeId, hrw};
use weir_store::{StoreError, Volume, is_replicated_upload};

use crate::peers::{Peers, all_told, mismatch};
use crate::state::plan_of;
use crate::{Answer, Named, Order, Target, Verdict};

/// The piece of an upload that one message copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Piece {
    /// The upload's record. If the owner has no such upload, the receiver removes its own.
    Record,
    /// The part with this number.
    Part(u32),
    /// The same, unless the receiver has that version of the part.
    PartIfMissing(u32),
}

impl Piece {
    /// The key by which messages are ordered. Each part has its own, so parts travel in parallel.
    pub fn digest(self, id: &str) -> u64 {
        let number = match self {
            Self::Record => 0,
            Self::Part(number) | Self::PartIfMissing(number) => number,
        };
        hrw::mix(hrw::digest(id.as_bytes()) ^ u64::from(number))
    }
}

/// Whether a new upload of the name gets replicas. Nodes of release 0.4.0 would store a part as the object itself.
pub fn wants_replicas(view: &ClusterView, Named { bucket, name, digest }: Named<'_>) -> bool {
    view.is_finalized()
        && view.witnessed(bucket, name.as_str(), digest).is_some()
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
        if all_told(join_all(targets.others().into_iter().map(|to| upload.give(to, piece))).await)? {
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
        if verdict == Some(Verdict::Differs) {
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
