//! Tells the evictor ([`weir_disks::room`]) of reads, fills and writes, and waits for it where a disk is full.

use std::pin::pin;
use std::rc::Rc;

use weir_cluster::Fill;
use weir_disks::room::{Claim, RangeRoom, Reserved};
use weir_replicas::Named;
use weir_store::{DiskError, DiskErrorKind, StoreError};
use weir_types::ByteRange;

use crate::fail::Failure;
use crate::object::place::Place;
use crate::shard::Shard;

/// A body without a reservation gets its room in steps of this many bytes.
pub(crate) const STEP_BYTES: u64 = 1 << 20;

/// Room for `bytes` more at this place. Without it, the reader gets them straight from the origin.
pub(crate) async fn for_copy(place: &Place, bytes: u64) -> Option<Reserved> {
    for_download(place, bytes, true).await
}

/// Like [`for_copy`], but a full cache refuses a copy that would not stay, unless it `is_needed` by more than one reader or as a file.
pub(crate) async fn for_download(place: &Place, bytes: u64, is_needed: bool) -> Option<Reserved> {
    // New copies would keep a full target from returning.
    if !place.keeps_copies() || place.disk().watch.is_full() {
        return None;
    }
    place.disk().room.for_copy(place.volume(), &place.view, named(place), (bytes, is_needed)).await
}

/// How much to cache of a missing range of this object.
pub(crate) async fn for_range(place: &Place, range: ByteRange) -> RangeRoom {
    place.disk().room.for_range(place.volume(), &place.view, named(place), range).await
}

/// Room for a block of an extra copy.
pub(crate) async fn for_extra(place: &Place, bytes: u64) -> Option<Reserved> {
    if place.disk().watch.is_stalled() {
        return None;
    }
    place.disk().room.for_extra(place.volume(), &place.view, named(place), bytes).await
}

/// Notes a read of such a block, or of a page of members.
pub(crate) fn note_extra_read(place: &Place) {
    place.disk().room.note_read(named(place));
}

/// Has cached copies evicted until a user's write fits, and reserves its room. Fails if it does not fit without them either.
pub(crate) async fn for_write(place: &Place, bytes: u64) -> Result<(), Failure> {
    release(place);
    if bytes > STEP_BYTES && place.expects_body.get() && Box::pin(for_body(place, bytes)).await? {
        return Ok(());
    }
    let space = pin!(place.disk().room.for_write(place.volume(), &place.view, named(place), bytes));
    let (space, claim) = place.disk().watch.unless_stalled(space).await?;
    // The error and the metrics show the committer's figure, which lags a little. So that figure must agree.
    if place.view.config.space.fill(space.used, space.total()) == Fill::Out && place.is_out_of_space() {
        return Err(Failure::Full(place.fill_in_words()));
    }
    if bytes > space.free {
        return Err(no_space());
    }
    place.claim.replace(claim.map(Rc::new));
    Ok(())
}

/// Admits a client's body without an eviction, if it fits now or is sure to fit later.
async fn for_body(place: &Place, bytes: u64) -> Result<bool, Failure> {
    if for_optional_write(place, bytes).await.is_ok() {
        return Ok(true);
    }
    let promise = pin!(place.disk().room.promise(place.volume(), &place.view, named(place), bytes));
    let Some(promise) = place.disk().watch.unless_stalled(promise).await? else { return Ok(false) };
    place.claim.replace(Some(Rc::new(promise)));
    place.is_promised.set(true);
    Ok(true)
}

/// Has cached copies evicted for the next step of a body that has no reservation. The body may end within the step, so only
/// the write itself can tell that it does not fit.
pub(crate) async fn for_step(place: &Place) -> Option<Claim> {
    if !place.is_promised.get() {
        drop(for_write(place, STEP_BYTES).await);
        return None;
    }
    let step = pin!(place.disk().room.for_step(place.volume(), &place.view, named(place), STEP_BYTES));
    place.disk().watch.unless_stalled(step).await.ok()?.1
}

/// Reserves room for the copy of a write-through. Fails if the disk has none at present.
pub(crate) async fn for_optional_write(place: &Place, bytes: u64) -> Result<(), Failure> {
    let claim = pin!(place.disk().room.for_optional_write(place.volume(), &place.view, named(place), bytes));
    let claim = place.disk().watch.unless_stalled(claim).await?.ok_or_else(no_space)?;
    place.claim.replace(Some(Rc::new(claim)));
    Ok(())
}

fn no_space() -> Failure {
    StoreError::NoSpace(DiskError::of_file("allocate", DiskErrorKind::NoSpace)).into()
}

/// Gives up the room that was reserved for a write at this place.
pub(crate) fn release(place: &Place) {
    note_written(place, usize::MAX);
    place.is_promised.set(false);
}

/// Notes that the disk has got more bytes of the write at this place.
pub(crate) fn note_written(place: &Place, bytes: usize) {
    place.claim.borrow().iter().for_each(|claim| claim.settle(bytes as u64));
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
