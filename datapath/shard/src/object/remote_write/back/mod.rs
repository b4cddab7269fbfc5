//! Accepts a change of a remote object that its origin gets later. [`weir_cache::back`] has the table of its steps.

mod conditions;
mod conflicts;
mod expected;
mod mode;
mod request;
mod tasks;

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::back::{Label, New, Queue, Risk, lacks_second_target};
use weir_cluster::{ClusterView, Node};
use weir_conn::Conn;
use weir_disks::{RingDisk, RingFile};
use weir_origin::{ChangeConditions, ObjectHeaders};
use weir_store::{
    Attrs, Change, Durability, Etag, Expected, Prepared, Record, RemoteIdentity, StoreError, Terms, Writer,
};
use weir_types::{ChecksumKind, EntryId, reserved};

pub(super) use conditions::check_at_origin;
pub use conditions::check_latest;
pub(super) use mode::{choose_mode, risk};
pub(super) use request::{headers_of, keep_request};
pub use tasks::{abandon, delete_later, send, stage};

use super::send as sending;
use crate::fail::Failure;
use crate::http::body::Body;
use crate::object::place::Place;
use crate::object::put::{self, Transfers};
use crate::object::remote_key::RemoteKey;
use crate::object::{cold, opened, pending};
use crate::shard::Shard;

/// A change on its way to becoming an entry.
pub(super) struct Back<'s> {
    pub(super) shard: &'s Rc<Shard>,
    pub(super) place: Place,
    pub(super) queue: Arc<Queue>,
    id: EntryId,
    transfers: Option<Transfers<'s>>,
}

impl<'s> Back<'s> {
    /// Begins a change. `None` if the name has no write-back.
    pub(super) fn begin(shard: &'s Rc<Shard>, place: &Place) -> Result<Option<Self>, Failure> {
        let Some(queue) = pending::queue(shard, place) else { return Ok(None) };
        cold::origins(shard, place)?;
        let id = shard.shared.cache.pending().new_id(place.cached_name(shard));
        Ok(Some(Self { shard, place: place.clone(), queue, id, transfers: None }))
    }

    /// Whether a change with this risk writes back, as far as is known before its body.
    pub(super) fn may_defer(&self, risk: Risk) -> bool {
        self.place.write_back().is_some_and(|rule| self.queue.may_defer(rule, risk))
    }

    /// Refuses a body for which the rule or the disk has no room. Returns the place of the entry.
    pub(super) async fn admit(&self, bytes: Option<u64>) -> Result<Place, Failure> {
        self.wait_for_second_target().await;
        self.queue.admit(&|| self.shard.view(), &self.place.name, bytes.unwrap_or(1)).await?;
        let entry = pending::entry_place(self.shard, &self.queue.entries, self.id)?;
        entry.expects_body.set(self.place.expects_body.get());
        put::room_or_origin(&entry, bytes).await?;
        Ok(entry)
    }

    /// In a cluster of two targets, a change waits for the planned restart of the other one.
    async fn wait_for_second_target(&self) {
        let is_restarting = |view: &ClusterView| {
            lacks_second_target(view) && view.smap.targets.values().any(Node::is_restarting)
        };
        self.shard.wait_for_restart(is_restarting).await;
    }

    /// Step 1, as for a protected bucket.
    pub(super) async fn receive(
        &mut self,
        conn: &mut Conn,
        body: &mut Body,
        kinds: &[ChecksumKind],
    ) -> Result<Writer<RingDisk>, Failure> {
        // The bytes go to the entry's disk, and not to that of the key.
        crate::object::room::release(&self.place);
        let entry = self.admit(body.announced()).await?;
        let (writer, transfers) = put::receive_object(self.shard, conn, body, &entry, kinds).await?;
        self.transfers = Some(transfers);
        Ok(writer)
    }

    /// Steps 2 and 3 for a new object. One that was made of a client's parts must have its ETag in `attrs`.
    pub(super) async fn put(
        mut self,
        mut prepared: Prepared<RingFile>,
        mut attrs: Attrs,
        (headers, checksum): (&ObjectHeaders, Option<ChecksumKind>),
        conditions: &ChangeConditions,
    ) -> Result<Arc<Record>, Failure> {
        if let Some(transfers) = &mut self.transfers {
            transfers.note_in(&mut prepared).await;
        }
        let is_of_parts = !self.place.volume().part_sizes(&prepared).await?.is_empty();
        let etag = match attrs.etag.take().filter(|_| is_of_parts) {
            Some(etag) => etag,
            None => sending::etag_at_s3(self.shard, &self.place, &prepared).await?,
        };
        let (provider, text) = (self.place.bucket.provider, etag.to_string());
        attrs.remote =
            Some(RemoteIdentity { provider, etag: Some(text.clone()), ..RemoteIdentity::default() });
        (attrs.etag, attrs.modified_ns) = (Some(Etag::Text(text)), None);
        crate::object::write_time::mark(&self.place, &mut attrs.custom);
        keep_request(&mut attrs.custom, headers, checksum).map_err(StoreError::from)?;
        let has_parts = is_of_parts || sending::goes_in_parts(prepared.size);
        self.accept(prepared, attrs, Some(has_parts), conditions).await
    }

    /// Steps 2 and 3 for a deletion.
    pub(super) async fn delete(self, conditions: &ChangeConditions) -> Result<(), Failure> {
        let writer = self.place.volume().writer(&put::options(Some(0), Durability::Durable, &[])).await?;
        let prepared = writer.finish(&Expected::default()).await?;
        self.accept(prepared, Attrs::default(), None, conditions).await.map(drop)
    }

    async fn accept(
        self,
        mut prepared: Prepared<RingFile>,
        mut attrs: Attrs,
        has_parts: Option<bool>,
        conditions: &ChangeConditions,
    ) -> Result<Arc<Record>, Failure> {
        self.wait_for_second_target().await;
        let Self { shard, place, queue, id, transfers } = self;
        prepared.durability = Durability::Durable;
        let new = New { id, name: &place.name, bytes: prepared.size, has_parts, client: &place.client };
        let check = async || conditions::defer(shard, &place, conditions.clone()).await;
        let commit = async |label: Label, expected: Option<expected::Expected>| {
            attrs.custom.remove(reserved::EXPECTED);
            expected
                .map(|state| attrs.custom.set(reserved::EXPECTED, state.to_string()))
                .transpose()
                .map_err(StoreError::from)?;
            if label.write(&mut attrs.custom).is_err() {
                // The checksums of parts are optional, and a long name may need their room.
                attrs.custom.remove(reserved::PART_CHECKSUMS);
                label.write(&mut attrs.custom).map_err(StoreError::from)?;
            }
            let entry = pending::entry_place(shard, &queue.entries, id)?;
            Ok::<_, Failure>(
                put::commit(shard, &entry, prepared, attrs, Terms::default(), None).await?.record,
            )
        };
        let cached = async || opened::head(shard, &place).await.ok().map(|copy| copy.commit);
        let old = cached().await;
        let record = queue.accept(&RemoteKey::new(shard, &place), new, check, commit).await?;
        transfers.into_iter().for_each(Transfers::end);
        // No reader gets the old copy any more. It would only take room, and show in listings of the cached objects.
        // A fast upload may already have replaced it with the new object.
        if old.is_some() && cached().await == old {
            drop(
                place
                    .change(shard, Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() })
                    .await,
            );
        }
        Ok(record)
    }
}
