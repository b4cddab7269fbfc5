//! Restores the bytes of an object at its owner, from another replica or from slices.

use std::sync::Arc;

use futures_util::future::join_all;
use weir_cluster::NodeId;
use weir_store::{
    Access, Attrs, CommitId, Object, Outcome, Prepared, Put, Record, SlicedRange, StoreError, Terms,
};

use crate::owner::{Owner, locked_until_done};
use crate::slices::Slices;
use crate::sync::changed;
use crate::target::File;
use crate::{Named, Target};

/// Restores the object if it is a stub, or if it still has the damaged commit `bad`. If several readers call
/// this, the first one does the work.
pub async fn restore<T: Target>(target: &T, named: Named<'_>, bad: CommitId) -> Result<(), T::Error> {
    locked_until_done(target, named, async |owner| {
        owner.settle_doubt().await?.then_some(()).ok_or_else(changed)?;
        match owner.present().await?.filter(|here| here.commit == bad || here.is_stub()) {
            Some(here) => owner.restore(&here).await.map(|_| true),
            None => Ok(true),
        }
    })
    .await
}

impl<T: Target> Owner<'_, T> {
    /// Fetches the content of the record `here` from other targets, and stores it under a later commit ID.
    pub(crate) async fn restore(&self, here: &Record) -> Result<Arc<Record>, T::Error> {
        let content = Box::pin(self.content_of(here)).await?;
        self.store(content, &Record { commit: self.next_turn(), ..here.clone() }).await
    }

    async fn content_of(&self, here: &Record) -> Result<Prepared<File<T>>, StoreError> {
        let is_same = |other: &Record| other.content_id() == here.content_id();
        let (mut slices, mut whole) = (here.slices(), Vec::new());
        for (from, there) in
            join_all(self.others.iter().map(|to| self.peers.look(to))).await.into_iter().flatten()
        {
            match there.filter(|there| is_same(there)).map(|there| there.slices()) {
                Some(Some(id)) => slices = slices.or(Some(id)),
                Some(None) => whole.push(from),
                None => {}
            }
        }
        let slices = slices.and_then(|id| self.slices(id));
        if !here.is_stub()
            && let Ok(patched) = Box::pin(self.patched(here, &whole, slices.as_ref())).await
        {
            return Ok(patched);
        }
        for from in whole {
            if let Ok((content, record)) = self.peers.fetch(from).await
                && is_same(&record)
            {
                return Ok(content);
            }
        }
        let nowhere =
            || StoreError::Replicas(format!("no other target can supply {}", self.peers.named.name));
        let slices = slices.ok_or_else(nowhere)?;
        let parts = self.open().await?.parts().await?;
        slices.join(here, parts).await
    }

    /// Rewrites a damaged object into a work file. Good blocks come from the local copy. Damaged blocks come from the
    /// targets in `whole`, which have full replicas, or from the data slices.
    async fn patched(
        &self,
        here: &Record,
        whole: &[&NodeId],
        slices: Option<&Slices<'_, T>>,
    ) -> Result<Prepared<File<T>>, StoreError> {
        let elsewhere = async |range| {
            let range = SlicedRange { size: here.size, range };
            for from in whole {
                if let Ok((there, bytes)) = self.peers.read(from, range).await
                    && there.content_id() == here.content_id()
                {
                    return Ok(bytes);
                }
            }
            slices.ok_or_else(|| StoreError::Replicas("no replica has the block".into()))?.read(range).await
        };
        let object = self.open().await?;
        if object.record().commit != here.commit {
            return Err(StoreError::Contended("another disk has the current copy"));
        }
        self.volume.patch(&object, elsewhere).await
    }

    /// Takes the object from another target, because it is missing here or all targets of the name were
    /// lost. A stub is stored without the sizes of its parts.
    pub(crate) async fn take(&self, from: &NodeId, there: &Record) -> Result<Arc<Record>, T::Error> {
        let (content, record) = match there.slices() {
            Some(_) => (self.volume.stub(there, Vec::new()).await?, there.clone()),
            None => self.peers.fetch(from).await?,
        };
        self.store(content, &record).await
    }

    /// Stores an object at this target alone.
    async fn store(&self, prepared: Prepared<File<T>>, record: &Record) -> Result<Arc<Record>, T::Error> {
        let (bucket, name, attrs) =
            (self.peers.named.bucket.clone(), self.peers.named.name.clone(), Attrs::moved(record));
        let put = Put { bucket, name, prepared, terms: Terms::default(), attrs, flight: None, upload: None };
        match Box::pin(self.alone().put(put, self.peers.target.now_ns())).await? {
            Outcome::Committed(committed) => Ok(committed.record),
            _ => Err(changed().into()),
        }
    }

    pub(crate) async fn open(&self) -> Result<Object<T::Disk>, StoreError> {
        self.volume.open_as(self.peers.named.bucket, self.peers.named.name, Access::Buffered).await
    }
}
