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
use weir_types::{Bucket, ObjectName, limits};

use super::Beyond;
use super::owner::Others;
use super::port::{Answer, Order};
use super::sync::{There, as_owner};
use crate::Rare;
use crate::committer::{CommitError, now_ns};
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::mirror::Named;
use crate::set::DiskSet;

/// The last changes that this owner has sent to other targets and then given up, each with the digest of its name.
/// A witness may still have such an object. If the owner took it, the retry of a conditional PUT would meet its own
/// first try. Clones share the list.
#[derive(Clone, Default)]
pub(super) struct Undone(Arc<Mutex<VecDeque<(u64, CommitId)>>>);

impl Undone {
    pub(super) fn note(&self, digest: u64, commit: CommitId) {
        let mut all = self.0.lock();
        all.truncate(limits::COMMIT_QUEUE_MAX - 1);
        all.push_front((digest, commit));
    }
}

/// Asks the witnesses for an object that a reader does not find at its owner, and takes it from there. Returns whether
/// the reader must look again. A witness that cannot be asked counts as one without the object.
#[inline(never)]
pub fn recover<'a>(
    volumes: &'a Volumes,
    moves: &'a NameLocks,
    (bucket, name): (&'a Bucket, &'a ObjectName),
) -> Rare<'a, Result<bool, CommitError>> {
    Box::pin(async move {
        // Most misses are of names that do not exist, so the first look takes no lock.
        let Ok(Some(others)) = Others::of(volumes, moves, Named::new(bucket, name)) else { return Ok(false) };
        let looks = join_all(others.witnesses()?.into_iter().map(|from| others.look(from))).await;
        if others.survivor(&looks.into_iter().flatten().collect())?.is_none() {
            return Ok(false);
        }
        let taken = as_owner(volumes, moves, (bucket, name), async |others, set, copies| {
            match others.is_missing(set, copies).await {
                true => others.bring_in_sync(set, copies).await,
                // A PUT was in progress, or another reader came first.
                false => Ok(()),
            }
        });
        taken.await.map(|()| true)
    })
}

impl Others<'_> {
    /// Like [`recover`], before a change that depends on the present object. It waits for every witness. Returns `false`
    /// if the replica plan has changed meanwhile.
    pub(crate) async fn recover(&self, set: &DiskSet, copies: usize) -> Result<bool, CommitError> {
        if !matches!(self.present(set, copies).await, Ok(None)) {
            return Ok(true);
        }
        let mut there = There::new();
        for from in self.witnesses()? {
            let Some(Answer::Record(found)) = self.insist(from, CommitId::default(), &Order::Look).await?
            else {
                return Ok(false);
            };
            there.push((from, found));
        }
        if self.survivor(&there)?.is_some() {
            self.bring_in_sync(set, copies).await?;
        }
        Ok(true)
    }

    /// Whether this target has no file of the object that it can open.
    pub(super) async fn is_missing(&self, set: &DiskSet, copies: usize) -> bool {
        lacks_object(&self.present(set, copies).await)
    }

    /// The record of the object here. If the object is missing, takes it from a witness in `there` first.
    pub(super) async fn present_or_taken(
        &self,
        set: &DiskSet,
        copies: usize,
        there: &There<'_>,
    ) -> Result<Option<Arc<Record>>, CommitError> {
        let here = self.present(set, copies).await;
        let survivor = if lacks_object(&here) { self.survivor(there)? } else { None };
        let Some((from, record)) = survivor else { return here };
        if here.is_err() {
            // A committer replaces only an older commit, and cannot read the commit ID of this file.
            let part = Beyond { targets: Some(self.part()), others: None };
            let removed = self.named.with(self.volumes, set, copies, part, async |all| {
                all.delete(Terms::default(), Durability::Durable, now_ns()).await
            });
            Box::pin(removed).await?;
        }
        let taken = Box::pin(self.take(set, copies, from, record)).await?;
        let Named { bucket, name, .. } = self.named;
        tracing::warn!(%bucket, %name, "the object was missing here, and was restored from t[{from}]");
        if taken.is_stub() {
            // Reads use the slices until a sync has joined them.
            self.moves.out_of_sync().mark();
        }
        Ok(Some(taken))
    }

    /// The newest object that a witness has, and that witness. A whole replica is better than a stub.
    fn survivor<'t>(&self, there: &'t There<'_>) -> Result<Option<(&'t NodeId, &'t Record)>, StoreError> {
        let (witnesses, undone) = (self.witnesses()?, &self.moves.replicas.undone.0);
        let objects = there.iter().filter_map(|(from, record)| Some((*from, record.as_deref()?)));
        let valid = objects.filter(|(from, record)| {
            witnesses.contains(from) && !undone.lock().contains(&(self.named.digest, record.commit))
        });
        Ok(valid.max_by_key(|(_, record)| (record.commit, !record.is_stub())))
    }

    /// The witnesses of the name besides this target.
    fn witnesses(&self) -> Result<Vec<&NodeId>, StoreError> {
        let mut witnesses = self.name()?.witnesses();
        witnesses.retain(|id| self.view.me.target.as_ref() != Some(*id));
        Ok(witnesses)
    }
}

fn lacks_object(present: &Result<Option<Arc<Record>>, CommitError>) -> bool {
    match present {
        Ok(record) => record.is_none(),
        Err(error) => matches!(error, CommitError::Store(error) if error.is_damage()),
    }
}
