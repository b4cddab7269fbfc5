//! Tells the evictor ([`weir_disks::room`]) of reads, fills and writes, and waits for it where a disk is full.

use std::pin::pin;

use weir_cluster::Fill;
use weir_disks::room::{RangeRoom, Reserved};
use weir_replicas::Named;
use weir_store::{DiskError, DiskErrorKind, StoreError};
use weir_types::ByteRange;

use crate::fail::Failure;
use crate::object::place::Place;
use crate::shard::Shard;

/// Room for `bytes` more at this place. Without it, the reader gets them straight from the origin.
pub(crate) async fn for_copy(place: &Place, bytes: u64) -> Option<Reserved> {
    // New copies would keep a full target from returning.
    if !place.keeps_copies() || place.disk().watch.is_full() {
        return None;
    }
    place.disk().room.for_copy(place.volume(), &place.view, named(place), bytes).await
}

/// How much to cache of a missing range of this object.
pub(crate) async fn for_range(place: &Place, range: ByteRange) -> RangeRoom {
    place.disk().room.for_range(place.volume(), &place.view, named(place), range).await
}

/// Whether to keep a block of an extra copy.
pub(crate) async fn for_extra(place: &Place, bytes: u64) -> bool {
    !place.disk().watch.is_stalled()
        && place.disk().room.for_extra(place.volume(), &place.view, named(place), bytes).await
}

/// Notes a read of such a block, or of a page of members.
pub(crate) fn note_extra_read(place: &Place) {
    place.disk().room.note_read(named(place));
}

/// Has cached copies evicted until a user's write fits. Fails if it does not fit without them either.
pub(crate) async fn for_write(place: &Place, bytes: u64) -> Result<(), Failure> {
    let space = pin!(place.disk().room.for_write(place.volume(), &place.view, named(place), bytes));
    let space = place.disk().watch.unless_stalled(space).await?;
    // The error and the metrics show the committer's figure, which lags a little. So that figure must agree.
    if place.view.config.space.fill(space.used, space.total()) == Fill::Out && place.is_out_of_space() {
        return Err(Failure::Full(place.fill_in_words()));
    }
    if bytes > space.free {
        return Err(StoreError::NoSpace(DiskError::of_file("allocate", DiskErrorKind::NoSpace)).into());
    }
    Ok(())
}

/// Notes a read of an object, a cached copy or a block.
#[inline]
pub(crate) fn note_read(_shard: &Shard, place: &Place) {
    if place.object().0.is_remote() && !place.is_counted.get() {
        place.disk().room.note_read(named(place));
    }
}

/// Notes that a job wants a copy of the object. The evictor keeps it while the job runs.
pub(crate) fn note_prefetch(place: &Place) {
    place.disk().room.note_prefetch(place.digest());
}

/// Notes that a block is downloaded ahead of its reader.
pub(crate) fn note_ahead(block: &Place) {
    block.disk().room.note_ahead(block.digest());
}

/// Notes that a reader has reached a block that it did not find cached.
pub(crate) fn note_reached(block: &Place) {
    block.disk().room.note_reached(block.digest());
}

fn named(place: &Place) -> Named<'_> {
    Named { bucket: &place.bucket, name: &place.name, digest: place.digest() }
}
