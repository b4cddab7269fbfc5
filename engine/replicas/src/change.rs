//! A change of a name whose object has several copies or replicas. When [`change`] succeeds in a protected bucket, the
//! change is durable at every target of the name, unless the bucket asks for delayed replicas.
//!
//! | step at the owner | durable afterwards | a loss of the owner leaves |
//! |---|---|---|
//! | 1. lock the name; check the lease and the ownership; wait for a hand-over | - | the old state |
//! | 2. complete a former owner's last change; take back an object whose file is lost | the old state everywhere | the old state |
//! | 3. check the conditions, choose the commit ID, write the other disks | - | the old state |
//! | 4. store the slices of a large object | all slices | the old state, and slices that a sync removes |
//! | 5. the other targets store the object or its stub, or delete it | the change at the others | the old or the new state; nobody was answered |
//! | 6. the committer checks lease, ownership and replica plan again, and commits: **visible** | the change everywhere | the new state |
//! | 7. remove the slices of the old object | | the new state, and slices that a sync removes |
//!
//! If the replica plan changes before step 6, the change is undone at the other targets and handed back as
//! [`Outcome::Misplaced`]. The caller then begins again. Any other failure undoes it too, or asks for a sync.

use weir_cluster::ClusterView;
use weir_store::{Change, Copies, CopyHolder, Holder as _, Outcome, StoreError};

use crate::owner::{Owner, replicas_after};
use crate::peers::Peers;
use crate::target::File;
use crate::{Arrival, Named, Site, Target};

type Done<T> = Result<Outcome<File<T>>, <T as Target>::Error>;

/// Carries out a change on all copies and replicas of an object. `arrival` is set if another target owns the name and
/// has sent this change. Returns `Misplaced` if the disk set or the replica plan has changed.
pub async fn change<T: Target>(
    target: &T,
    named: Named<'_>,
    site: &Site<T::Holder>,
    change: Change<File<T>>,
    arrival: Option<&Arrival>,
) -> Done<T> {
    let state = target.state();
    let _lock = target.lock(named).await?;
    if target.disk_set() != site.set {
        return Ok(Outcome::Misplaced(Box::new(change)));
    }
    let view = state.views.now();
    if let Some(view) = &view {
        // The commit ID is made here, not by a committer. It needs the current map version, which the committers may
        // not have yet.
        site.volume()?.mountpath().set_map_version(view.smap.version);
    }
    if let Some(arrival) = arrival {
        let targets = arrival.begin(&state.views)?;
        return commit(target, named, site.copies(named, Some(targets)), change, None).await;
    }
    if let Some(view) = &view
        && let Some(peers) = Peers::of_owner(target, view.clone(), named)?
    {
        return as_owner(&Owner::new(peers, site)?, change).await;
    }
    let slot =
        view.and_then(|view| copies_after(&view, &change, site.wanted)).and_then(|most| target.reserve(most));
    commit(target, named, site.copies(named, None), change, slot).await
}

/// The steps of the table. The caller has the name's lock.
async fn as_owner<T: Target>(owner: &Owner<'_, T>, change: Change<File<T>>) -> Done<T> {
    let Peers { target, named, .. } = owner.peers;
    // The committer checks the lease too, but only after the other targets have the change.
    if !target.state().views.has_lease(target.now()) {
        return Err(StoreError::NoLease.into());
    }
    if owner.peers.wait_for_hand_over().await? {
        return Ok(Outcome::Misplaced(Box::new(change)));
    }
    if !owner.settle_doubt().await? || needs_object(&change) && !Box::pin(owner.recover()).await? {
        return Ok(Outcome::Misplaced(Box::new(change)));
    }
    let old_slices = owner.present_slices().await;
    // The old slices may be removed only after the other targets have the change, so a PUT that replaces slices is
    // never delayed.
    let may_wait = matches!(change, Change::Put(_)) && old_slices.is_none();
    let slot = replicas_after(&owner.peers.view, named.bucket)
        .filter(|_| may_wait)
        .and_then(|most| target.reserve(most));
    let is_replicated =
        slot.is_none() && matches!(change, Change::Put(_) | Change::Delete { .. } | Change::SetCustom { .. });
    let untidy = target.state().out_of_sync.change();
    let site = owner.replicating();
    let done = commit(target, named, site.copies(named, Some(owner.part())), change, slot).await;
    let is_tidy = match &done {
        Ok(Outcome::Committed(new)) => {
            assert!(
                !is_replicated || owner.confirmed() == Some(new.record.commit),
                "committed before the others"
            );
            match old_slices.filter(|old| !old.are_of(&new.record)) {
                Some(old) => old.discard().await,
                None => true,
            }
        }
        Ok(Outcome::Deleted(old)) => {
            assert!(!is_replicated || owner.confirmed().is_some(), "deleted before the others");
            if owner.full_targets().next().is_some() {
                Box::pin(owner.free_full_targets(old.as_deref())).await;
            }
            match old_slices {
                Some(old) => old.discard().await,
                None => true,
            }
        }
        // The disk may still commit the change, so the other targets keep it too. A sync follows.
        Err(error) if T::Holder::refusal(error).is_some_and(StoreError::is_stall) => false,
        _ => Box::pin(owner.take_back()).await,
    };
    if is_tidy {
        untidy.whole();
    }
    done
}

/// Changes the copies on this target's disks. With a `slot`, a PUT makes only the first copy and queues the rest.
async fn commit<T: Target, H: CopyHolder<T::Disk, Error = T::Error>>(
    target: &T,
    named: Named<'_>,
    all: Copies<'_, H>,
    change: Change<File<T>>,
    slot: Option<T::Slot>,
) -> Done<T> {
    let (changing, now_ns) = (target.state().out_of_sync.change(), target.now_ns());
    let done = match change {
        Change::Put(put) if slot.is_some() => all.put_first(*put, now_ns).await,
        Change::Put(put) => all.put(*put, now_ns).await,
        Change::Delete { terms, durability, .. } => all.delete(terms, durability, now_ns).await,
        Change::Release { commit, map_version, .. } => all.release(commit, map_version, now_ns).await,
        Change::SetCustom { change, terms, durability, .. } => {
            all.set_custom(change, terms, durability, now_ns).await
        }
        other => match all.holders.first() {
            Some(first) => first.change(other).await,
            None => Err(StoreError::Unavailable("no disk is in service").into()),
        },
    };
    match (&done, slot) {
        (Ok(Outcome::Committed(_)), Some(slot)) => target.copy_later(named, slot, changing),
        // The change may have reached only some disks. Dropping `changing` records the copies as out of sync.
        (Err(error), _) if !H::is_refusal(error) => drop(changing),
        _ => changing.whole(),
    }
    done
}

/// Whether the result of a change depends on the present object.
fn needs_object<F>(change: &Change<F>) -> bool {
    match change {
        Change::Put(put) => !put.terms.is_empty(),
        other => matches!(other, Change::Delete { .. } | Change::SetCustom { .. }),
    }
}

/// The length of the queue, if this change may be answered before its other copies exist. An object that moves here
/// from another target gets its copies at once, because it already had copies there.
fn copies_after<F>(view: &ClusterView, change: &Change<F>, copies: usize) -> Option<usize> {
    match change {
        Change::Put(put) if copies > 1 && put.attrs.moved.is_none() => {
            view.bmd.get(&put.bucket)?.props.copies_after()
        }
        _ => None,
    }
}
