//! Write-through on this node's disks. [`weir_cache::WriteThrough`] has the table of its steps.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use weir_cache::{Answer, Attempt, Next, SendPermit, WriteThrough, bypass};
use weir_disks::{RingDisk, RingFile, relocate};
use weir_origin::{OriginError, OriginsHandle, Watch, Written};
use weir_store::{
    Access, Attrs, Buffer as _, Change, Durability, Expected, Object, Prepared, Record, StoreError, Terms,
};
use weir_types::{Bucket, ChecksumKind, ObjectName, limits};

use super::{as_remote, options};
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::{cold, moves, pending, put};
use crate::peers::stand_in;
use crate::shard::Shard;

/// A change of a remote object, from its registration to the client's answer.
pub(super) struct Through {
    pub(super) shard: Rc<Shard>,
    /// Use this place for the change's requests, so that they are sent [in order](weir_cache::SendPermit).
    pub(super) place: Place,
    pub(super) write: WriteThrough,
    /// The deleted copy. It is stored again if the origin refuses the change.
    old: Option<Object<RingDisk>>,
    /// Whether a bypass has taken the place of step 4.
    has_bypass: bool,
}

impl Through {
    pub(super) fn begin(shard: &Rc<Shard>, place: &Place) -> Result<Self, Failure> {
        Self::reporting(shard, place, Arc::default())
    }

    /// Like [`Self::begin`]. See [`Watch::is_unanswered`].
    pub(super) fn reporting(
        shard: &Rc<Shard>,
        place: &Place,
        is_unanswered: Arc<AtomicBool>,
    ) -> Result<Self, Failure> {
        cold::origins(shard, place)?;
        let write = WriteThrough::begin(&shard.shared.cache, place.cached_name(shard), place.client.clone());
        let watch = Watch { is_unanswered, ..watch(shard, vec![write.permit().clone()]) };
        let mut place = place.clone();
        place.watched = Some(shard.shared.origins.watched(watch));
        Ok(Self { shard: shard.clone(), place, write, old: None, has_bypass: false })
    }

    /// Step 4. Afterwards the origin may carry out the change.
    pub(super) async fn prepare_to_send(&mut self) -> Result<(), Failure> {
        let Self { shard, place, write, old, has_bypass } = self;
        let invalidate = async {
            let may_bypass = stand_in::may_write(&place.view, &place.bucket, &place.name);
            if !place.stands_in() {
                match delete_copies(shard, place).await {
                    Ok(_) if may_bypass && place.may_be_on_disabled_disk() => {}
                    Err(failure) if may_bypass && is_fault(&failure) => {}
                    deleted => return deleted,
                }
            }
            *has_bypass = true;
            Box::pin(open_bypass(shard, place)).await.map(|()| None)
        };
        *old = write.prepare(&shard.shared.cache, place.cached_name(shard), invalidate).await?;
        if old.is_some() {
            shard.shared.cache.waits().note_change(place.cached_name(shard));
        }
        Ok(())
    }

    /// Like [`Self::prepare_to_send`], for a change that leaves the object's bytes, and so its copy.
    pub(super) async fn prepare_to_amend(&mut self) -> Result<(), Failure> {
        let Self { shard, place, write, .. } = self;
        let invalidate =
            async { if place.stands_in() { Box::pin(open_bypass(shard, place)).await } else { Ok(()) } };
        write.prepare_to_amend(invalidate).await
    }

    /// Gives up the deleted copy, so that it holds no descriptor.
    pub(super) fn close_old_copy(&mut self) {
        self.old = None;
    }

    /// Notes the origin's answer.
    pub(super) async fn answered<T>(&mut self, answer: Result<T, Failure>) -> Result<T, Failure> {
        let next = self.write.answered(match &answer {
            Ok(_) => Answer::Done,
            Err(Failure::Origin(OriginError::Unsure(_))) => Answer::Lost,
            Err(Failure::Origin(OriginError::Changed { .. } | OriginError::BucketNotFound { .. })) => {
                Answer::Differs
            }
            Err(_) => Answer::Refused,
        });
        match (next, self.old.take()) {
            (Next::TellNewOwner, _) if self.has_bypass => {
                if let Err(failure) = Box::pin(open_bypass(&self.shard, &self.place)).await {
                    tracing::warn!(bucket = %self.place.bucket, name = %self.place.name,
                        "the owner may cache the overwritten object: {failure}");
                }
            }
            (Next::TellNewOwner, _) => self.tell_new_owner().await,
            (Next::Restore, Some(old)) => {
                if let Err(failure) = self.restore(&old).await {
                    tracing::debug!(name = %self.place.name, "the object is not cached: {failure}");
                }
            }
            (Next::Restore, None) | (Next::Fail, _) => {}
        }
        answer
    }

    /// Step 6. The object's metadata is returned even if the node cannot keep a copy.
    pub(super) async fn keep(
        &mut self,
        prepared: Prepared<RingFile>,
        attrs: Attrs,
        written: Written,
        upload: Option<String>,
    ) -> Arc<Record> {
        let mut attrs = as_remote(&self.place, attrs, written);
        let head = weir_store::FlightHead { size: Some(prepared.size), attrs: attrs.clone() };
        let record = Record { checksums: prepared.checksums.clone(), ..cold::record_of(&self.place, &head) };
        self.write.stored(&record);
        let Some(_permit) = self.write.keep(&mut attrs).filter(|_| !self.has_bypass) else {
            return Arc::new(record);
        };
        match put::commit(&self.shard, &self.place, prepared, attrs, Terms::default(), upload).await {
            Ok(committed) => committed.record,
            Err(failure) => {
                tracing::warn!(name = %self.place.name, "the written object is not cached: {failure}");
                Arc::new(record)
            }
        }
    }

    /// Stores the deleted copy again, because the origin has not changed.
    async fn restore(&self, old: &Object<RingDisk>) -> Result<(), Failure> {
        let Some(_permit) = self.write.restore(old.record()) else { return Ok(()) };
        let record = old.record();
        let kinds: Vec<ChecksumKind> = record.checksums.iter().map(|sum| sum.kind).collect();
        let volume = self.place.volume();
        let mut writer = volume.writer(&options(Some(record.size), &kinds)).await?;
        let mut buf = volume.disk().heap(limits::IO_BUFFER_BYTES);
        for chunk in old.chunks(old.all()) {
            let piece = old.read(chunk).await?;
            for bytes in piece.bytes().chunks(limits::IO_BUFFER_BYTES) {
                buf.set_len(bytes.len());
                buf.copy_from_slice(bytes);
                let (back, written) = writer.write(buf).await;
                written?;
                buf = back;
            }
        }
        let expected = Expected { size: Some(record.size), checksums: record.checksums.clone() };
        let prepared = writer.finish(&expected).await?;
        let attrs = Attrs { moved: None, ..Attrs::moved(record) };
        put::commit(&self.shard, &self.place, prepared, attrs, Terms::default(), None).await.map(drop)
    }

    /// Tells a target that has become the owner meanwhile to delete its copy: it may have cached the old object.
    async fn tell_new_owner(&self) {
        if self.place.is_outdated(&self.shard)
            && let Some(there) = self.place.new_owner(&self.shard)
            && let Err(failure) = moves::forget_at(&self.shard, &self.place, &there).await
        {
            tracing::warn!(bucket = %self.place.bucket, name = %self.place.name,
                "{} may have a stale cached object, which cannot be invalidated: {failure}", there.owner);
        }
    }
}

/// The handle for requests that change all these keys at once.
pub(super) fn watched(shard: &Shard, permits: Vec<SendPermit>) -> OriginsHandle {
    shard.shared.origins.watched(watch(shard, permits))
}

fn watch(shard: &Shard, permits: Vec<SendPermit>) -> Watch {
    let views = shard.shared.view.clone();
    let may_send = move |is_retry| {
        let (view, attempt) = (views.load(), if is_retry { Attempt::Retry } else { Attempt::First });
        permits.iter().try_for_each(|permit| permit.check(&view, attempt)).map_err(|why| why.to_string())
    };
    Watch { is_unanswered: Arc::default(), may_send: Arc::new(may_send) }
}

/// Has every target that may have a copy of the object revalidate it.
async fn open_bypass(shard: &Shard, place: &Place) -> Result<(), Failure> {
    Ok(bypass::open(&shard.shared.cache, &RemoteKey::new(shard, place), place.cached_name(shard)).await?)
}

/// Opens a key's bypass ahead of a write that the control core will send to a stand-in.
pub async fn open_bypass_ahead(shard: &Shard, bucket: &Bucket, name: &ObjectName) -> Result<(), Failure> {
    open_bypass(shard, &shard.place_as_stand_in(shard.view(), bucket, name, pending::permit(bucket)?)?).await
}

/// Whether a copy could not be deleted because of its disk or its host.
fn is_fault(failure: &Failure) -> bool {
    use StoreError::{Away, Disk, NoSpace, Poisoned, Stalled, Unavailable};
    stand_in::is_unanswered(failure)
        || matches!(
            failure,
            Failure::Store(Away { .. } | Disk(_) | NoSpace(_) | Poisoned(_) | Stalled(_) | Unavailable(_))
        )
}

/// Deletes this node's copy, because another target has changed the object at its origin.
pub(crate) async fn forget(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    Through::begin(shard, place)?.write.delete_copies(delete_copies(shard, place)).await.map(drop)
}

/// Deletes all copies in the cluster. Returns this node's, if it is worth storing again after a refusal.
async fn delete_copies(shard: &Shard, place: &Place) -> Result<Option<Object<RingDisk>>, Failure> {
    moves::drop_copies(shard, place).await?;
    let state = shard.shared.walker.state();
    let old = relocate::find(&shard.volumes, state, &place.bucket, &place.name, Access::Buffered).await.ok();
    // Without a copy, this only checks that the node still owns the name and has a lease.
    match place.change(shard, removal(place)).await.map_err(Failure::from) {
        Ok(_) => Ok(old.filter(|object| is_worth_restoring(object.record()))),
        Err(failure) if failure.is_not_found() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Whether to store a deleted copy again after a refusal. The blocks of a partial object are gone by then.
fn is_worth_restoring(record: &Record) -> bool {
    record.size <= limits::ORIGIN_PUT_BYTES_MAX && record.partial().is_none()
}

fn removal(place: &Place) -> Change<RingFile> {
    let (bucket, name) = (place.bucket.clone(), place.name.clone());
    Change::Delete { bucket, name, terms: Terms::default(), durability: Durability::Durable }
}
