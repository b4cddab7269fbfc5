//! Restores the bytes of an object at its owner, from another replica or from slices.

use std::sync::Arc;

use futures_util::future::join_all;
use weir_cluster::NodeId;
use weir_store::{
    Access, Attrs, CommitId, Object, Outcome, Prepared, Put, Record, SlicedRange, StoreError, Terms, Volume,
};
use weir_types::{Bucket, ObjectName};

use super::Beyond;
use super::owner::Others;
use super::slices::Slices;
use super::sync::{as_owner, changed};
use crate::Rare;
use crate::committer::{CommitError, now_ns};
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::set::DiskSet;
use crate::uring::{RingDisk, RingFile};

/// Restores the object if it is a stub, or if it still has the damaged commit `bad`. If several readers call
/// this, the first one does the work.
#[inline(never)]
pub fn restore<'a>(
    volumes: &'a Volumes,
    moves: &'a NameLocks,
    object: (&'a Bucket, &'a ObjectName),
    bad: CommitId,
) -> Rare<'a, Result<(), CommitError>> {
    Box::pin(async move {
        as_owner(volumes, moves, object, async |others, set, copies| {
            others.settle_doubt(set, copies).await?;
            let here = others.present(set, copies).await?;
            match here.filter(|here| here.commit == bad || here.is_stub()) {
                Some(here) => others.restore(set, copies, &here).await.map(drop),
                None => Ok(()),
            }
        })
        .await
    })
}

impl Others<'_> {
    /// Fetches the content of the record `here` from other targets, and stores it under a later commit ID.
    pub(super) async fn restore(
        &self,
        set: &DiskSet,
        copies: usize,
        here: &Record,
    ) -> Result<Arc<Record>, CommitError> {
        let content = Box::pin(self.content_of(set, here)).await?;
        self.store(set, copies, content, &Record { commit: self.next_turn(set)?, ..here.clone() }).await
    }

    async fn content_of(&self, set: &DiskSet, here: &Record) -> Result<Prepared<RingFile>, StoreError> {
        let is_same = |other: &Record| other.content_id() == here.content_id();
        let (mut slices, mut whole) = (here.slices(), Vec::new());
        for (from, there) in join_all(self.ids.iter().map(|to| self.look(to))).await.into_iter().flatten() {
            match there.filter(|there| is_same(there)).map(|there| there.slices()) {
                Some(Some(id)) => slices = slices.or(Some(id)),
                Some(None) => whole.push(from),
                None => {}
            }
        }
        let slices = slices.and_then(|id| self.slices(id));
        if !here.is_stub()
            && let Ok(patched) = Box::pin(self.patched(set, here, &whole, slices.as_ref())).await
        {
            return Ok(patched);
        }
        for from in whole {
            if let Ok((content, record)) = self.fetch(from).await
                && is_same(&record)
            {
                return Ok(content);
            }
        }
        let nowhere = || StoreError::Replicas(format!("no other target can supply {}", self.named.name));
        let slices = slices.ok_or_else(nowhere)?;
        let parts = self.open(set).await?.parts().await?;
        slices.join(&self.volume(set)?, here, parts).await
    }

    /// Rewrites a damaged object into a work file. Good blocks come from the local copy. Damaged blocks come from the
    /// targets in `whole`, which have full replicas, or from the data slices.
    async fn patched(
        &self,
        set: &DiskSet,
        here: &Record,
        whole: &[&NodeId],
        slices: Option<&Slices<'_>>,
    ) -> Result<Prepared<RingFile>, StoreError> {
        let elsewhere = async |range| {
            let range = SlicedRange { size: here.size, range };
            for from in whole {
                if let Ok((there, bytes)) = self.read(from, range).await
                    && there.content_id() == here.content_id()
                {
                    return Ok(bytes);
                }
            }
            slices.ok_or_else(|| StoreError::Replicas("no replica has the block".into()))?.read(range).await
        };
        let object = self.open(set).await?;
        if object.record().commit != here.commit {
            return Err(StoreError::Contended("another disk has the current copy"));
        }
        self.volume(set)?.patch(&object, elsewhere).await
    }

    /// Takes the object from another target, because it is missing here or all targets of the name were
    /// lost. A stub is stored without the sizes of its parts.
    pub(super) async fn take(
        &self,
        set: &DiskSet,
        copies: usize,
        from: &NodeId,
        there: &Record,
    ) -> Result<Arc<Record>, CommitError> {
        let (content, record) = match there.slices() {
            Some(_) => (self.volume(set)?.stub(there, Vec::new()).await?, there.clone()),
            None => self.fetch(from).await?,
        };
        self.store(set, copies, content, &record).await
    }

    /// Stores an object at this target alone.
    async fn store(
        &self,
        set: &DiskSet,
        copies: usize,
        prepared: Prepared<RingFile>,
        record: &Record,
    ) -> Result<Arc<Record>, CommitError> {
        let (bucket, name, attrs) =
            (self.named.bucket.clone(), self.named.name.clone(), Attrs::moved(record));
        let put = Put { bucket, name, prepared, terms: Terms::default(), attrs, flight: None, upload: None };
        let part = Beyond { targets: Some(self.part()), others: None };
        let stored =
            self.named.with(self.volumes, set, copies, part, async |all| all.put(put, now_ns()).await);
        match Box::pin(stored).await? {
            Outcome::Committed(committed) => Ok(committed.record),
            _ => Err(changed()),
        }
    }

    /// The disk of the name.
    pub(super) fn volume(&self, set: &DiskSet) -> Result<Volume<RingDisk>, StoreError> {
        let volume = set.placed(self.named.digest).and_then(|at| self.volumes.at(set, at));
        volume.ok_or(StoreError::Unavailable("no disk is in service"))
    }

    pub(super) async fn open(&self, set: &DiskSet) -> Result<Object<RingDisk>, StoreError> {
        self.volume(set)?.open_as(self.named.bucket, self.named.name, Access::Buffered).await
    }
}
