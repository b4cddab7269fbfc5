//! Moves unprotected objects between targets after the owners of names have changed. The new owner asks the *holders*:
//! the targets that may still have its objects.
//!
//! | request to the owner | its first step |
//! |---|---|
//! | a read of an object that it does not have | passes the read on to the holders ([`ask_around`]) |
//! | any change | takes the object from every holder: stores it durably, then removes it there ([`own`]) |
//! | a request of a target that scans its disks for objects of other owners | takes the object ([`gather`]) |
//!
//! So **a name changes only while no other target holds its object**. All copies of a name in the cluster are
//! therefore the same version, and an older one can never come back. If a holder cannot be asked, the request gets
//! 503: never 404, and no change is made.

use weir_cluster::{ClusterView, NodeId, hrw};
use weir_store::{Attrs, Change, CommitId, Prepared, Put, Record, StoreError, Terms};

use crate::injected::{Bug, injected};
use crate::{Named, ReplicaState};

/// How many times the holders are asked for an object that is not here. An object that moves here during the first
/// round is found in the second.
const LOOKS: usize = 2;

/// A name at its owner, under the view with which a request came.
pub trait Mover {
    /// An open file of this target's disks.
    type File;
    /// The error of a call.
    type Error: From<StoreError>;

    /// The state of this target, the view of the request, and the name.
    fn place(&self) -> (&ReplicaState, &ClusterView, Named<'_>);

    /// The commit ID of the object on this target.
    async fn commit_here(&self) -> Result<Option<CommitId>, Self::Error>;

    /// Waits for all changes of the name that this target has begun.
    async fn wait_for_changes(&self) -> Result<(), Self::Error>;

    /// Changes the name on this target.
    async fn change(&self, change: Change<Self::File>) -> Result<(), Self::Error>;

    /// The store's error inside an error, if there is one.
    fn refusal(error: &Self::Error) -> Option<&StoreError>;

    /// The record of the object at a holder.
    async fn look(&self, holder: &NodeId) -> Result<Option<Record>, Self::Error>;

    /// Copies the object of a holder to a work file.
    async fn fetch(&self, holder: &NodeId) -> Result<Option<(Prepared<Self::File>, Record)>, Self::Error>;

    /// Has a holder remove its object, if it still has this commit ID.
    async fn release(&self, holder: &NodeId, commit: CommitId) -> Result<(), Self::Error>;
}

/// The other targets that may hold the object, or a cached copy if it is remote. Empty for a protected bucket, because
/// there the owner always knows the state of its names. Empty under write-back too: a new owner checks each copy.
#[inline]
pub fn former_owners<'v>(view: &'v ClusterView, named: Named<'_>) -> Vec<&'v NodeId> {
    if view.moving.is_none() || view.witnessed(named.bucket, named.name.as_str(), named.digest).is_some() {
        return Vec::new();
    }
    view.holders_of(named.digest)
}

/// The other targets that may hold the object. Empty for a remote object, because its origin has it.
#[inline]
pub fn holders<'v>(view: &'v ClusterView, named: Named<'_>) -> Vec<&'v NodeId> {
    if named.bucket.is_remote() { Vec::new() } else { former_owners(view, named) }
}

/// Refuses an owner's change if the owners have changed since the view `asked`, by which it took the object from its
/// holders. Other targets may hold the object by `now`.
#[inline]
pub fn refuse_outdated(asked: &ClusterView, now: &ClusterView, named: Named<'_>) -> Result<(), StoreError> {
    let Named { bucket, name, digest } = named;
    let is_outdated = now.has_moves_since(asked.smap.version)
        && asked.witnessed(bucket, name.as_str(), digest).is_none()
        && !bucket.holds_blocks()
        && asked.is_own_digest(bucket, name.as_str(), digest);
    if is_outdated { Err(StoreError::NotOwner) } else { Ok(()) }
}

/// Refuses data that was fetched from a holder under the view `asked`, if the cluster map has changed by `now`. In
/// between, another owner may have changed or removed the object, and this target may own it again.
pub fn refuse_new_map(asked: &ClusterView, now: &ClusterView) -> Result<(), StoreError> {
    if now.smap.version == asked.smap.version { Ok(()) } else { Err(StoreError::NotOwner) }
}

/// Whether an object that a request has missed here may have moved away since its view `asked`. The failure of another
/// target changes the map several times, but takes no protected object from its owner.
pub fn may_have_left(asked: &ClusterView, now: &ClusterView, named: Named<'_>) -> bool {
    let Named { bucket, name, digest } = named;
    let has_stayed = || {
        let both = now.bmd.protected(bucket, digest).zip(asked.bmd.protected(bucket, digest));
        both.is_some_and(|(now, asked)| now.has_kept_owner(&asked))
            && now.is_own_digest(bucket, name.as_str(), digest)
    };
    now.smap.version != asked.smap.version && !has_stayed()
}

/// Whether a holder may tell about its object, or give it up. A target that owns the name must not: the asker knows an
/// older map. Afterwards the holder waits for the changes that began while it owned the name.
pub fn may_hand_over(view: &ClusterView, named: Named<'_>) -> bool {
    !view.is_own_digest(named.bucket, named.name.as_str(), named.digest)
}

/// Whether a holder may say that it lacks an object. If the asker's map is older, the object may be at an owner that the
/// asker does not know yet.
pub fn may_deny(view: &ClusterView, askers_map: u64) -> bool {
    askers_map >= view.smap.version
}

/// Whether a holder answers for a file that it cannot read as if it had none. The owner replaces a missing replica or
/// slice, whereas an error would stop its sync for ever.
pub fn counts_as_missing(view: &ClusterView, named: Named<'_>, error: &StoreError) -> bool {
    error.is_damage()
        && (view.bmd.protected(named.bucket, named.digest).is_some() || named.bucket.slices_of().is_some())
}

/// Takes the object from all holders. Call this before every change.
pub async fn own<M: Mover>(mover: &M) -> Result<(), M::Error> {
    if injected(Bug::ChangeUnasked) || injected(Bug::MovesAnything) {
        return Ok(());
    }
    gather(mover).await.map(drop)
}

/// Leaves no other target with the object. Returns the object's size in bytes if it has moved.
pub async fn take_over<M: Mover>(mover: &M) -> Result<Option<u64>, M::Error> {
    match mover.place().2.bucket.is_remote() {
        true => drop_copies(mover).await.map(|_| None),
        false => gather(mover).await,
    }
}

/// Deletes the copies of a remote object on all targets that may hold one. They were made when those targets owned the name.
/// Returns whether there was one.
pub async fn drop_copies<M: Mover>(mover: &M) -> Result<bool, M::Error> {
    let mut had_one = false;
    let (_, view, named) = mover.place();
    for holder in former_owners(view, named) {
        if let Some(record) = mover.look(holder).await? {
            mover.release(holder, record.commit).await?;
            had_one = true;
        }
    }
    Ok(had_one)
}

/// Takes the object from all holders. Returns its size in bytes if a holder had it.
pub async fn gather<M: Mover>(mover: &M) -> Result<Option<u64>, M::Error> {
    let (state, view, named) = mover.place();
    if view.bmd.protected(named.bucket, named.digest).is_some_and(|name| name.may_differ(None)) {
        // A read brings the replicas in sync, if a former owner may have left them different.
        mover.commit_here().await?;
    }
    let holders = holders(view, named);
    if holders.is_empty() {
        return Ok(None);
    }
    // Only one task at a time. Otherwise a slow task could bring back an object that another task has already taken and
    // a client has then deleted. A task with this lock may wait for the name's own lock, but not the other way round.
    let _lock = state.locks.lock(hrw::mix(!named.digest)).await;
    let mut given = None;
    for holder in holders {
        if injected(Bug::AwayIsEmpty) && view.smap.targets.get(holder).is_none_or(|node| !node.is_here()) {
            continue;
        }
        // Boxed: this path is rare, and each connection would hold the state of its future.
        given = Box::pin(take(mover, holder)).await?.or(given);
    }
    Ok(given)
}

/// Takes the object from one holder. Returns its size in bytes if the holder had it.
async fn take<M: Mover>(mover: &M, holder: &NodeId) -> Result<Option<u64>, M::Error> {
    let release = async |record: Record| {
        if !injected(Bug::MovedIsKept) {
            mover.release(holder, record.commit).await?;
        }
        Ok(Some(record.size))
    };
    let mut here = mover.commit_here().await?;
    if here.is_some() {
        // A previous owner may have taken this copy and may still be removing it. Wait for that, then look again.
        mover.wait_for_changes().await?;
        here = mover.commit_here().await?;
    }
    if let Some(here) = here.filter(|_| !injected(Bug::MovesAnything)) {
        match mover.look(holder).await? {
            None => return Ok(None),
            Some(record) if record.commit <= here => return release(record).await,
            Some(_) => {}
        }
    }
    let Some((prepared, record)) = mover.fetch(holder).await? else { return Ok(None) };
    let (state, view, Named { bucket, name, .. }) = mover.place();
    refuse_new_map(view, &*state.views.load().ok_or(StoreError::NotOwner)?)?;
    let mut attrs = Attrs::moved(&record);
    attrs.moved = attrs.moved.filter(|_| !injected(Bug::MovesAnything));
    let (bucket, name, terms) = (bucket.clone(), name.clone(), Terms::default());
    let put = Put { bucket, name, prepared, terms, attrs, flight: None, upload: None };
    match mover.change(Change::Put(Box::new(put))).await {
        // Another request took it meanwhile.
        Err(error) if matches!(M::refusal(&error), Some(StoreError::Outdated { .. })) => {}
        stored => stored?,
    }
    release(record).await
}

/// The result of asking the holders for an object.
pub enum Around<A> {
    /// A holder has answered.
    Answered(A),
    /// This target had the object when it looked. But another target that owned the name for a time may be removing
    /// this copy. So if the copy vanishes, the object may still exist elsewhere.
    Here,
    /// No other target has the object.
    Nowhere,
}

/// The result of passing a read on to one holder.
pub enum Passed<A, E> {
    /// It has the object, and has answered.
    Answered(A),
    /// It lacks the object.
    NotHeld,
    /// It could not be asked.
    Unknown(E),
}

/// Passes a read on to the holders, unless the object is here. Fails if none answers and one could not be asked.
pub async fn ask_around<M: Mover, A>(
    mover: &M,
    mut pass: impl AsyncFnMut(&NodeId) -> Result<Passed<A, M::Error>, M::Error>,
) -> Result<Around<A>, M::Error> {
    let (_, view, named) = mover.place();
    let holders = holders(view, named);
    if holders.is_empty() || injected(Bug::MissKept) {
        return Ok(Around::Nowhere);
    }
    for _ in 0..LOOKS {
        if mover.commit_here().await?.is_some() {
            return Ok(Around::Here);
        }
        let mut unknown = None;
        for holder in &holders {
            match pass(holder).await? {
                Passed::Answered(answer) => return Ok(Around::Answered(answer)),
                Passed::NotHeld => {}
                Passed::Unknown(error) => unknown = Some(error),
            }
        }
        if let Some(error) = unknown.filter(|_| !injected(Bug::AwayIsEmpty)) {
            return Err(error);
        }
    }
    Ok(Around::Nowhere)
}
