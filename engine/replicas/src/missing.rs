//! Brings back an object whose file is missing at its owner (docs/decisions/0065-missing-files.md). A file with a wrong
//! size or a damaged record counts as missing.
//!
//! The owner removes an object last. So if a witness has an object that the owner lacks, no removal of it was
//! acknowledged, and the owner takes the object. Other targets prove nothing, because they may have missed a removal.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::join_all;
use parking_lot::Mutex;
use weir_cluster::NodeId;
use weir_store::{CommitId, Durability, Record, StoreError, Terms};
use weir_types::limits;

use crate::owner::{Owner, locked_until_done};
use crate::peers::Peers;
use crate::sync::There;
use crate::target::is_damage;
use crate::{Answer, Named, Order, Target};

/// The last changes that this owner has sent to other targets and then given up, each with the digest of its name.
/// A witness may still have such an object. If the owner took it, the retry of a conditional PUT would meet its own
/// first try. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Undone(Arc<Mutex<VecDeque<(u64, CommitId)>>>);

impl Undone {
    pub(crate) fn note(&self, digest: u64, commit: CommitId) {
        let mut all = self.0.lock();
        all.truncate(limits::COMMIT_QUEUE_MAX - 1);
        all.push_front((digest, commit));
    }
}

/// Asks the witnesses for an object that a reader does not find at its owner, and takes it from there. Returns whether
/// the reader must look again. A witness that cannot be asked counts as one without the object.
pub(crate) async fn recover<T: Target>(target: &T, named: Named<'_>) -> Result<bool, T::Error> {
    // Most misses are of names that do not exist, so the first look takes no lock.
    let Some(view) = target.state().views.now() else { return Ok(false) };
    let Ok(Some(peers)) = Peers::of_owner(target, view, named) else { return Ok(false) };
    let looks = join_all(peers.witnesses()?.into_iter().map(|from| peers.look(from))).await;
    if peers.survivor(&looks.into_iter().flatten().collect())?.is_none() {
        return Ok(false);
    }
    let taken = locked_until_done(target, named, async |owner| match owner.is_missing().await {
        true => owner.insist_on_sync().await,
        // A PUT was in progress, or another reader came first.
        false => Ok(true),
    });
    taken.await.map(|()| true)
}

impl<T: Target> Owner<'_, T> {
    /// Like [`recover`], before a change that depends on the present object. It waits for every witness. Returns `false`
    /// if the replica plan has changed meanwhile.
    pub(crate) async fn recover(&self) -> Result<bool, T::Error> {
        if !matches!(self.present().await, Ok(None)) {
            return Ok(true);
        }
        let mut there = There::new();
        for from in self.peers.witnesses()? {
            let Some(Answer::Record(found)) =
                self.peers.insist(from, CommitId::default(), &Order::Look).await?
            else {
                return Ok(false);
            };
            there.push((from, found));
        }
        Ok(self.peers.survivor(&there)?.is_none() || self.insist_on_sync().await?)
    }

    /// Whether this target has no file of the object that it can open.
    pub(crate) async fn is_missing(&self) -> bool {
        lacks_object::<T>(&self.present().await)
    }

    /// The record of the object here. If the object is missing, takes it from a witness in `there` first.
    pub(crate) async fn present_or_taken(&self, there: &There<'_>) -> Result<Option<Arc<Record>>, T::Error> {
        let here = self.present().await;
        let survivor = if lacks_object::<T>(&here) { self.peers.survivor(there)? } else { None };
        let Some((from, record)) = survivor else { return here };
        if here.is_err() {
            // A committer replaces only an older commit, and cannot read the commit ID of this file.
            let now_ns = self.peers.target.now_ns();
            Box::pin(self.alone().delete(Terms::default(), Durability::Durable, now_ns)).await?;
        }
        let taken = Box::pin(self.take(from, record)).await?;
        let Named { bucket, name, .. } = self.peers.named;
        tracing::warn!(%bucket, %name, "the object was missing here, and was restored from t[{from}]");
        if taken.is_stub() {
            // Reads use the slices until a sync has joined them.
            self.peers.target.state().out_of_sync.mark();
        }
        Ok(Some(taken))
    }
}

impl<T: Target> Peers<'_, T> {
    /// The newest object that a witness has, and that witness. A whole replica is better than a stub.
    fn survivor<'t>(&self, there: &'t There<'_>) -> Result<Option<(&'t NodeId, &'t Record)>, StoreError> {
        let (witnesses, undone) = (self.witnesses()?, &self.target.state().undone.0);
        let objects = there.iter().filter_map(|(from, record)| Some((*from, record.as_deref()?)));
        let valid = objects.filter(|(from, record)| {
            witnesses.contains(from) && !undone.lock().contains(&(self.named.digest, record.commit))
        });
        Ok(valid.max_by_key(|(_, record)| (record.commit, !record.is_stub())))
    }

    /// The witnesses of the name besides this target.
    fn witnesses(&self) -> Result<Vec<&NodeId>, StoreError> {
        let mut witnesses = self.name()?.witnesses();
        witnesses.retain(|id| !self.is_me(id));
        Ok(witnesses)
    }
}

fn lacks_object<T: Target>(present: &Result<Option<Arc<Record>>, T::Error>) -> bool {
    match present {
        Ok(record) => record.is_none(),
        Err(error) => is_damage::<T>(error),
    }
}
