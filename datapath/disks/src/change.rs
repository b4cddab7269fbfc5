//! Changes an object name on this node's disks. Requests of shards and of the control core both use this
//! code.
//!
//! A name changes only on the disk that placement gives for it. While the disks are being rearranged, the
//! object may still be on another disk, so it is moved to the right disk first.
//!
//! A committer returns a change that it must not carry out, for one of two reasons. Either the name now
//! belongs to another disk: then the change is retried. Or the object has copies that must change together:
//! then the change goes to all copies.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_replicas::{Arrival, Named};
use weir_store::{
    Change, CombinedChange, CommitId, Durability, Holder as _, Outcome, Put, StoreError, Terms, Volume,
    remove_object,
};

use crate::Rare;
use crate::committer::{CommitError, now_ns};
use crate::faults::Wait;
use crate::handles::Volumes;
use crate::relocate::{End, What, absent, end};
use crate::set::{Disk, DiskSet};
use crate::state::DiskState;
use crate::target::ThisTarget;
use crate::uring::{RingDisk, RingFile};
use crate::{faults, usage};

/// Pause before a retry of a change that a committer returned because the disk set is about to change.
const AGAIN: Duration = Duration::from_millis(5);

/// The disk that placement gives for a name, under one disk set.
#[derive(Clone)]
pub struct Home {
    set: Arc<DiskSet>,
    at: usize,
    volume: Volume<RingDisk>,
    /// Whether the object is on this disk, if it exists. `false` while it may still be on another disk.
    has_moved: bool,
}

impl Home {
    /// The home of a name under the current disk set. `None` if no disk is in service or the disk cannot be
    /// opened.
    pub fn now(volumes: &Volumes, digest: u64) -> Option<Self> {
        Self::under(volumes, volumes.disks().now(), digest)
    }

    /// Like [`Home::now`], for a caller that has the current set.
    pub fn under(volumes: &Volumes, set: Arc<DiskSet>, digest: u64) -> Option<Self> {
        let at = set.placed(digest)?;
        let volume = volumes.at(&set, at)?;
        Some(Self { has_moved: set.settled, set, at, volume })
    }

    /// Moves the object, and the upload if `what` names one, to the disk that the name belongs to. Returns that disk.
    pub async fn reached(
        volumes: &Volumes,
        state: &DiskState,
        named: Named<'_>,
        what: What<'_>,
    ) -> Result<Self, CommitError> {
        let (set, _) = state.settle(volumes, named.bucket, named.name, what).await?;
        let at = set.placed(named.digest).ok_or(StoreError::Unavailable("no disk is in service"))?;
        let volume = volumes.at(&set, at).ok_or(StoreError::Unavailable("a disk could not be opened"))?;
        Ok(Self { set, at, volume, has_moved: true })
    }

    /// The set of disks under which this home was chosen.
    pub fn set(&self) -> &Arc<DiskSet> {
        &self.set
    }

    /// The disk itself.
    pub fn disk(&self) -> &Disk {
        self.set.disks.get(self.at).expect("a home is made on a disk of its set")
    }

    /// The disk, as this thread has it open.
    pub fn volume(&self) -> &Volume<RingDisk> {
        &self.volume
    }
}

/// Carries out a change of a name. Its work file, if any, is on the disk of `home`. If the name has moved to another
/// disk meanwhile, the file is copied there. `arrival` is set if another target owns the name and has sent this change
/// for the replica on this target.
pub async fn change(
    volumes: &Volumes,
    state: &DiskState,
    named: Named<'_>,
    home: &Home,
    change: Change<RingFile>,
    arrival: Option<&Arrival>,
) -> Result<Outcome<RingFile>, CommitError> {
    let removes = is_removal(&change);
    // A cached copy needs no failover: the origin has its bytes.
    let is_copy = named.bucket.is_remote()
        && !matches!(
            change,
            Change::Delete { .. }
                | Change::CreateUpload { .. }
                | Change::AdoptUpload { .. }
                | Change::PutPart { .. }
        );
    // A stalled committer keeps the lead of a download, and so cannot end it.
    let flight = match &change {
        Change::Put(put) => put.flight.as_ref().map(|lead| lead.flight().clone()),
        _ => None,
    };
    let mut change = change;
    let mut moved = None;
    let mut has_copies = false;
    loop {
        let home = moved.as_ref().unwrap_or(home);
        let same = volumes.disks().load().version == home.set.version;
        if !(same && home.has_moved) {
            let now = Home::reached(volumes, state, named, needed_for(&change)).await?;
            if now.disk().id != home.disk().id {
                change = take_over(&now.volume, change).await?;
            }
            moved = Some(now);
            continue;
        }
        if arrival.is_none() {
            refuse_unknown(state, &home.set, named, &change)?;
        }
        let spread = state.views().spread(named.bucket);
        if matches!(change, Change::ColdBegin { .. })
            && spread == (1, false)
            && let Some(begun) = begin_download(state, named, home).await
        {
            return Ok(begun);
        }
        let done = match spread {
            (1, false) if !has_copies && arrival.is_none() => home.disk().commits.change(change).await,
            // An upload has no copies, and a target drops it when the name has another owner.
            _ if arrival.is_none() && matches!(change, Change::DropUpload { .. }) => {
                home.disk().commits.change(change).await
            }
            _ => ThisTarget { volumes, state }.change(named, &home.set, change, arrival).await,
        };
        match done {
            Ok(Outcome::HasCopies(back)) => {
                change = *back;
                has_copies = true;
            }
            Ok(Outcome::Misplaced(back)) => {
                change = *back;
                volumes.handle().sleep(AGAIN).await;
            }
            Err(CommitError::Store(error)) if error.is_not_found() => {
                let may_have_stayed = removes && !has_copies && !home.set.settled;
                if may_have_stayed && remove_stayed(volumes, state, named).await? {
                    return Ok(Outcome::Deleted(None));
                }
                return Err(absent(state, &home.set, named.bucket, named.name, named.digest).into());
            }
            Err(CommitError::Store(error @ (StoreError::Stalled(_) | StoreError::NoSpace(_)))) => {
                if let Some(flight) = &flight {
                    flight.outdated().store(true, Ordering::Release);
                    flight.break_off((&error).into());
                }
                return Err(
                    if is_copy { error } else { faults::after_error(home, named, error).await }.into()
                );
            }
            done => {
                // Only the owner counts an object towards the quota. The targets that hold its replicas do not.
                if let (Ok(outcome), None) = (&done, arrival) {
                    usage::note(state, named.bucket, outcome);
                }
                if let Ok(Outcome::Deleted(Some(record))) = &done
                    && let Some(id) = record.partial()
                {
                    // Boxed: this path is rare, and each connection would hold the state of its future.
                    Box::pin(state.blocks.remove(named.bucket, named.name, id)).await;
                }
                return done;
            }
        }
    }
}

/// Joins or leads a download without waiting for the committer, which may be writing. `None` in any unusual case.
async fn begin_download(state: &DiskState, named: Named<'_>, home: &Home) -> Option<Outcome<RingFile>> {
    let map_version = state.views().load().filter(|_| home.set.settled)?.smap.version;
    home.disk().watch.admit(Wait::Write).ok()?;
    // Boxed: each change would hold the state of this future.
    Box::pin(home.volume.begin_download(named.bucket, named.name, map_version)).await.ok()?
}

/// Like [`change()`], for a change that brings no work file.
pub async fn change_by_name(
    volumes: &Volumes,
    state: &DiskState,
    asked: Change<RingFile>,
) -> Result<Outcome<RingFile>, CommitError> {
    let (bucket, name) = match asked.key() {
        (bucket, Some(name)) => (bucket.clone(), name.clone()),
        (_, None) => return Err(StoreError::Bug("a change names no object").into()),
    };
    let named = Named::new(&bucket, &name);
    let home = Home::now(volumes, named.digest).ok_or(StoreError::Unavailable("no disk is in service"))?;
    change(volumes, state, named, &home, asked, None).await
}

/// Whether the change removes the object without a condition on its content.
fn is_removal(change: &Change<RingFile>) -> bool {
    match change {
        Change::Delete { terms, .. } => terms.is_empty(),
        Change::Evict { .. } => true,
        _ => false,
    }
}

/// The data that must be moved to the name's disk before this change is carried out.
fn needed_for(change: &Change<RingFile>) -> What<'_> {
    match change {
        Change::PutPart { upload, .. } | Change::AbortUpload { upload, .. } => What::Upload(upload),
        Change::Put(put) => match &put.upload {
            Some(upload) => What::Upload(upload),
            None if put.terms.is_empty() && put.attrs.moved.is_none() => What::Discarded,
            None => What::Object,
        },
        removal if is_removal(removal) => What::Discarded,
        _ => What::Object,
    }
}

/// Refuses a change that depends on the existing object, if a disk that is out of service may hold that
/// object.
fn refuse_unknown(
    state: &DiskState,
    set: &DiskSet,
    named: Named<'_>,
    change: &Change<RingFile>,
) -> Result<(), StoreError> {
    let depends = match change {
        Change::Delete { .. } => true,
        Change::Put(put) => !put.terms.is_empty(),
        _ => false,
    };
    match absent(state, set, named.bucket, named.name, named.digest) {
        away @ StoreError::Away { .. } if depends => Err(away),
        _ => Ok(()),
    }
}

/// Copies the bytes of a change to the disk that the name belongs to.
#[inline(never)]
fn take_over<'a>(
    volume: &'a Volume<RingDisk>,
    change: Change<RingFile>,
) -> Rare<'a, Result<Change<RingFile>, StoreError>> {
    Box::pin(async move {
        Ok(match change {
            Change::Put(put) => {
                let Put { bucket, name, prepared, terms, attrs, flight, upload } = *put;
                let prepared = volume.take_over(prepared).await?;
                Change::Put(Box::new(Put { bucket, name, prepared, terms, attrs, flight, upload }))
            }
            Change::PutPart { bucket, name, upload, number, prepared, etag, moved } => {
                let prepared = volume.take_over(prepared).await?;
                Change::PutPart { bucket, name, upload, number, prepared, etag, moved }
            }
            other => other,
        })
    })
}

/// Deletes damaged leftovers of an object from the other disks. They stayed there because a damaged object
/// cannot be moved. Call this after the disk of the name said `NotFound`. Returns whether there was a
/// leftover.
#[inline(never)]
fn remove_stayed<'a>(
    volumes: &'a Volumes,
    state: &'a DiskState,
    named: Named<'a>,
) -> Rare<'a, Result<bool, CommitError>> {
    Box::pin(async move {
        let _turn = state.replicas.locks.lock(named.digest).await;
        let set = volumes.disks().now();
        let Some(at) = set.placed(named.digest) else { return Ok(false) };
        let mut any = false;
        for other in set.others(at) {
            let from = end(volumes, &set, other).ok_or(CommitError::Stopped)?;
            any |= match from.volume().head(named.bucket, named.name).await {
                Ok(record) => remove_object(&from, named.bucket, named.name, record.commit).await?,
                Err(error) if error.is_not_found() => false,
                Err(error) if error.is_damage() => remove_unreadable(&from, &set, named).await?,
                Err(error) => return Err(error.into()),
            };
        }
        Ok(any)
    })
}

/// Deletes an object whose record or size is damaged. Its commit ID cannot be read, so the deletion is unconditional.
async fn remove_unreadable(from: &End, set: &DiskSet, named: Named<'_>) -> Result<bool, CommitError> {
    let removal = Change::Delete {
        bucket: named.bucket.clone(),
        name: named.name.clone(),
        terms: Terms::default(),
        durability: Durability::Durable,
    };
    // The name belongs to another disk, so this disk accepts an unconditional deletion only as a combined change.
    let (set, commit) = (set.version, CommitId::default());
    let combined = CombinedChange { set, commit, created_ns: 0, copies: 1, targets: None };
    match from.commits().change_together(removal, combined, now_ns()).await {
        Ok(Outcome::Deleted(_)) => Ok(true),
        // The disk set has changed: the caller retries.
        Ok(_) => Err(CommitError::Overloaded),
        Err(CommitError::Store(error)) if error.is_not_found() => Ok(false),
        Err(error) => Err(error),
    }
}
