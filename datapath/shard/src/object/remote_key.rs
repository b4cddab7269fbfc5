//! A request for a remote object as [`weir_cache`] uses it, and the changes of a copy's metadata. `storage.rs` has its disks and origin.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use weir_cache::Moment;
use weir_cache::back::Waiter;
use weir_cluster::ClusterView;
use weir_origin::OriginFields;
use weir_store::{Change, CustomChange, Durability, Record, Terms};
use weir_types::{CustomMeta, reserved};

use crate::fail::Failure;
use crate::object::cold;
use crate::object::place::Place;
use crate::shard::Shard;

pub(crate) struct RemoteKey<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) place: &'a Place,
    /// Set if the request wants the bytes. A check may then begin the download of a new version.
    pub(crate) downloads: Option<&'a Rc<Shard>>,
    /// Whether a lookup has found the cache without the bytes.
    pub(crate) has_missed: Cell<bool>,
}

impl<'a> RemoteKey<'a> {
    pub(crate) fn new(shard: &'a Shard, place: &'a Place) -> Self {
        Self { shard, place, downloads: None, has_missed: Cell::new(false) }
    }

    pub(crate) fn for_bytes(shard: &'a Rc<Shard>, place: &'a Place) -> Self {
        Self { downloads: Some(shard), ..Self::new(shard, place) }
    }
}

impl Waiter for RemoteKey<'_> {
    fn view(&self) -> Arc<ClusterView> {
        self.shard.view()
    }

    fn now(&self) -> Moment {
        self.shard.shared.cache.now()
    }

    async fn pause(&self, time: Duration) -> bool {
        self.shard.handle.sleep(time).await;
        !self.shard.is_draining()
    }
}

impl weir_cache::bypass::Proposer for RemoteKey<'_> {
    async fn propose(&self, change: weir_cluster::failover::BypassChange) -> Result<u64, weir_types::Error> {
        self.shard.shared.control.propose_bypass(change).await
    }
}

pub(super) fn modified_ns(record: &Record) -> Option<u64> {
    record.remote.as_ref()?.modified_ns
}

/// The custom metadata of a copy after its origin has described the same bytes anew. Pairs that do not fit are left out.
pub(crate) fn described(copy: &Record, there: &Record) -> CustomMeta {
    let mut custom = copy.custom.clone();
    if custom.get(reserved::PATCHED).is_none() || modified_ns(copy) != modified_ns(there) {
        reserved::visible(&copy.custom).iter().for_each(|(key, _)| custom.remove(key));
        custom.remove(reserved::PATCHED);
        reserved::visible(&there.custom).iter().for_each(|(key, value)| drop(custom.set(key, value)));
    }
    let second = |record| modified_ns(record).map(|ns| ns / 1_000_000_000);
    if let Some(time) = there.custom.get(reserved::WRITTEN) {
        drop(custom.set(reserved::WRITTEN, time));
    } else if second(there) > second(copy) {
        // Another writer has stored the same bytes again.
        custom.remove(reserved::WRITTEN);
    }
    OriginFields::stored(&there.custom).store_in(&mut custom);
    custom.remove(cold::STORAGE_CLASS);
    there
        .custom
        .get(cold::STORAGE_CLASS)
        .into_iter()
        .for_each(|class| drop(custom.set(cold::STORAGE_CLASS, class)));
    // A checksum of the same bytes stays true, even if the origin has none.
    if let Some(checksum) =
        there.custom.get(reserved::CHECKSUM).filter(|sum| Some(*sum) != custom.get(reserved::CHECKSUM))
    {
        custom.remove(reserved::PART_CHECKSUMS);
        drop(custom.set(reserved::CHECKSUM, checksum));
    }
    custom
}

/// Changes the metadata of the node's copy, if that is still `copy`.
pub(crate) async fn amend(
    shard: &Shard,
    place: &Place,
    copy: &Record,
    change: CustomChange,
) -> Result<(), Failure> {
    let change = Change::SetCustom {
        bucket: place.bucket.clone(),
        name: place.name.clone(),
        change,
        terms: Terms { if_unchanged: Some(copy.commit), ..Terms::default() },
        durability: Durability::Relaxed,
    };
    Ok(place.change(shard, change).await.map(drop)?)
}
