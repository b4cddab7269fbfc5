//! Copies of objects on several disks of the node ([`weir_store::Copies`]): finds, changes and repairs them.
//! A task must hold the name's lock ([`NameLocks::turn`]) while it changes a name with copies or repairs them.

pub mod delayed;
#[path = "../../../../engine/replicas/src/dirty.rs"]
pub mod dirty;
pub mod repair;

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_cluster::hrw;
use weir_store::{
    Change, CombinedChange, Copies, CopyHolder, Holder, Outcome, Record, Repaired, Replicate, StoreError,
};
use weir_types::{Bucket, ObjectName, limits};

use crate::Rare;
use crate::committer::{CommitError, now_ns};
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::mirror::dirty::{Changing, OutOfSync};
use crate::relocate::{End, absent, end};
use crate::replicas::{Arrival, Beyond, Others};
use crate::set::DiskSet;
use crate::uring::{RingDisk, RingFile};

impl CopyHolder<RingDisk> for End<'_> {
    async fn change_together(
        &self,
        change: Change<RingFile>,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Result<Outcome<RingFile>, CommitError> {
        #[cfg(debug_assertions)]
        if matches!(change, Change::Delete { .. }) && crate::injected::keeps_copies() && !self.is_first() {
            return Ok(Outcome::Deleted(None));
        }
        self.commits().change_together(change, combined, now_ns).await
    }

    async fn replicate(&self, change: Replicate<'_, RingFile>, record: Record) -> Result<bool, CommitError> {
        match self.others() {
            None => Ok(true),
            Some(others) => others.replicate(self.volume(), change, record).await,
        }
    }

    fn is_refusal(error: &CommitError) -> bool {
        match error {
            CommitError::Overloaded => true,
            CommitError::Stopped => false,
            CommitError::Store(error) => !error.is_io(),
        }
    }
}

/// A name with its digest.
#[derive(Clone, Copy)]
pub struct Named<'n> {
    /// Its bucket.
    pub bucket: &'n Bucket,
    /// Its name there.
    pub name: &'n ObjectName,
    /// The hash of bucket and name, by which placement ranks the disks.
    pub digest: u64,
}

impl<'n> Named<'n> {
    /// Computes the digest.
    pub fn new(bucket: &'n Bucket, name: &'n ObjectName) -> Self {
        Self { bucket, name, digest: hrw::object_digest(bucket, name.as_str()) }
    }

    /// Runs `work` on the copies of the name under a disk set. `beyond` describes the replicas on other
    /// targets, if any.
    pub(crate) async fn with<T>(
        self,
        volumes: &Volumes,
        set: &DiskSet,
        copies: usize,
        beyond: Beyond<'_>,
        work: impl AsyncFnOnce(Copies<'_, End<'_>>) -> Result<T, CommitError>,
    ) -> Result<T, CommitError> {
        let ranked = set.ranked(self.digest).into_iter().enumerate();
        let ends = ranked.map(|(nth, at)| Some(end(volumes, set, at)?.of_rank(nth, beyond.others)));
        let holders: Option<Vec<End<'_>>> = ends.collect();
        let holders = holders.ok_or(StoreError::Unavailable("a disk could not be opened"))?;
        work(Copies {
            bucket: self.bucket,
            name: self.name,
            holders: &holders,
            wanted: wanted(set, copies),
            anywhere: !set.settled,
            set: set.version,
            targets: beyond.targets,
        })
        .await
    }
}

/// The number of copies that are possible under a disk set.
fn wanted(set: &DiskSet, copies: usize) -> usize {
    copies.min(set.serving()).max(1)
}

/// Carries out a change on all copies of an object; `copies` is how many there must be. Returns `Misplaced`
/// if the disk set or the targets of replicas have changed, or if the disk set is about to change.
///
/// In a protected bucket, the other targets make the change first. `arrival` is set at these targets.
#[inline(never)]
pub fn change<'a>(
    volumes: &'a Volumes,
    moves: &'a NameLocks,
    set: &'a Arc<DiskSet>,
    copies: usize,
    change: Change<RingFile>,
    arrival: Option<&'a Arrival>,
) -> Rare<'a, Result<Outcome<RingFile>, CommitError>> {
    Box::pin(async move {
        let (bucket, name) = match change.key() {
            (bucket, Some(name)) => (bucket.clone(), name.clone()),
            (_, None) => return Err(StoreError::Bug("a change names no object").into()),
        };
        let named = Named::new(&bucket, &name);
        let removes = matches!(change, Change::Delete { .. } | Change::Release { .. });
        let heeds_away =
            arrival.is_none() && !set.away.is_empty() && !moves.ignores_away(&bucket, named.digest);
        if removes
            && heeds_away
            && let Some(away) = set.away_of_copies(named.digest, copies)
        {
            // Refuse the removal: a disk that is out of service may have a copy, and bring the object back when it
            // returns.
            return Err(StoreError::Away { name, disk: away.path.display().to_string() }.into());
        }
        let turn = moves.turn(named.digest).await;
        if volumes.disks().load().version != set.version || set.are_about_to_move(named.digest, copies) {
            return Ok(Outcome::Misplaced(Box::new(change)));
        }
        // The commit ID is made here, not by a committer. It needs the current map version, which the committers
        // may not have yet.
        if let (Some(version), Some(disk)) = (moves.map_version(), set.disks.first()) {
            disk.mountpath.set_map_version(version);
        }
        let others = match arrival {
            None => Others::of(volumes, moves, named)?,
            Some(arrival) => arrival.begin(moves).map(|()| None)?,
        };
        let mut old_slices = None;
        if let Some(others) = &others {
            // The committer checks the lease too, but only after the other targets have the change.
            moves.replicas.require_lease(volumes.handle().now())?;
            if others.wait_for_hand_over().await? {
                return Ok(Outcome::Misplaced(Box::new(change)));
            }
            others.settle_doubt(set, copies).await?;
            let needs_object = match &change {
                Change::Put(put) => !put.terms.is_empty(),
                other => matches!(other, Change::Delete { .. } | Change::SetCustom { .. }),
            };
            if needs_object && !Box::pin(others.recover(set, copies)).await? {
                return Ok(Outcome::Misplaced(Box::new(change)));
            }
            old_slices = others.present_slices(set, copies).await;
        }
        let targets = others.as_ref().map(Others::part).or(arrival.map(Arrival::part));
        let beyond = Beyond { targets, others: others.as_ref() };
        let changing = moves.out_of_sync().change();
        let room = match &change {
            Change::Put(put) if targets.is_none() => moves.room_after(put, wanted(set, copies)),
            // The old slices may be removed only after the other targets have the change, so a PUT that
            // replaces slices is never delayed.
            Change::Put(_) if old_slices.is_none() => others.as_ref().and_then(Others::room_after),
            _ => None,
        };
        let first_alone = room.is_some();
        let done = named.with(volumes, set, copies, beyond, async |all| match change {
            Change::Put(put) if first_alone => all.put_first(*put, now_ns()).await,
            Change::Put(put) => all.put(*put, now_ns()).await,
            Change::Delete { terms, durability, .. } => all.delete(terms, durability, now_ns()).await,
            Change::Release { commit, map_version, .. } => all.release(commit, map_version, now_ns()).await,
            Change::SetCustom { change, terms, durability, .. } => {
                all.set_custom(change, terms, durability, now_ns()).await
            }
            other => match all.holders.first() {
                Some(first) => first.change(other).await,
                None => Err(StoreError::Unavailable("no disk is in service").into()),
            },
        });
        let done = done.await;
        let is_tidy = match (&others, &done, old_slices) {
            (_, Ok(Outcome::Committed(new)), Some(old)) => old.are_of(&new.record) || old.discard(set).await,
            (_, Ok(Outcome::Deleted(_)), Some(old)) => old.discard(set).await,
            (None, ..) | (_, Ok(Outcome::Committed(_) | Outcome::Deleted(_)), None) => true,
            (Some(others), ..) => Box::pin(others.take_back(set, copies)).await,
        };
        if !is_tidy {
            moves.out_of_sync().mark();
        }
        drop(turn);
        match (&done, room) {
            (Ok(Outcome::Committed(_)), Some(room)) => moves.later.follow((bucket, name), room, changing),
            // The change may have reached only some disks. Dropping `changing` records the copies as out of sync.
            (Err(error), _) if !<End<'_> as CopyHolder<RingDisk>>::is_refusal(error) => drop(changing),
            _ => changing.whole(),
        }
        done
    })
}

/// Brings the copies of a name in sync. The caller holds the name's lock.
pub async fn even(
    volumes: &Volumes,
    set: &DiskSet,
    named: Named<'_>,
    copies: usize,
) -> Result<Repaired, CommitError> {
    named.with(volumes, set, copies, Beyond::default(), async |all| all.even().await).await
}

/// Locks the name and brings its copies in sync under the current disk set. If `thorough`, it reads and
/// checks all bytes. The bytes are copied before the lock is taken, so readers and writers wait only for the
/// renames.
#[inline(never)]
pub fn mend<'a>(
    volumes: &'a Volumes,
    moves: &'a NameLocks,
    (bucket, name): (&'a Bucket, &'a ObjectName),
    thorough: bool,
) -> Rare<'a, Result<Repaired, CommitError>> {
    Box::pin(async move {
        let named = Named::new(bucket, name);
        loop {
            let (set, copies) = (volumes.disks().now(), moves.copies(bucket));
            let alone = Beyond::default();
            let ahead = named.with(volumes, &set, copies, alone, async |all| all.carry_ahead(thorough).await);
            let ahead = ahead.await?;
            let _turn = moves.turn(named.digest).await;
            // The disk set or the number of copies changed, so the bytes may be on the wrong disks. That is rare:
            // start again.
            if volumes.disks().load().version == set.version && moves.copies(bucket) == copies {
                return named
                    .with(volumes, &set, copies, alone, async |all| all.even_with(ahead).await)
                    .await;
            }
        }
    })
}

/// Finds the disk with the current version, for a reader that cannot rely on the first disk. The caller holds the
/// name's lock.
#[inline(never)]
pub fn find<'a>(
    volumes: &'a Volumes,
    moves: &'a NameLocks,
    set: &'a Arc<DiskSet>,
    named: Named<'a>,
    copies: usize,
) -> Rare<'a, Result<Option<usize>, StoreError>> {
    Box::pin(async move {
        let found = named.with(volumes, set, copies, Beyond::default(), async |all| all.holder().await).await;
        match found {
            Ok(found) => Ok(found.and_then(|nth| set.ranked(named.digest).get(nth).copied())),
            Err(CommitError::Store(error)) => Err(error),
            Err(CommitError::Overloaded | CommitError::Stopped) => {
                Err(absent(moves, set, named.bucket, named.name, named.digest))
            }
        }
    })
}

/// Names whose copies are being repaired. Each name is in the set once. Clones share it.
#[derive(Clone, Default)]
pub struct Repairs(Arc<Mutex<HashSet<u64>>>);

impl Repairs {
    /// Reserves a repair of a name. `None` if one is in progress or too many names are being repaired.
    pub fn begin(&self, digest: u64, out_of_sync: &OutOfSync) -> Option<Mended> {
        let mut names = self.0.lock();
        let begins = names.len() < limits::MENDED_AT_ONCE_MAX && names.insert(digest);
        begins.then(|| Mended {
            place: MendedPlace { names: self.clone(), digest },
            changing: out_of_sync.change(),
        })
    }
}

/// An entry in [`Repairs`]. Dropping it removes the entry.
struct MendedPlace {
    names: Repairs,
    digest: u64,
}

impl Drop for MendedPlace {
    fn drop(&mut self) {
        self.names.0.lock().remove(&self.digest);
    }
}

/// A reserved repair. If it does not finish, the name's copies are recorded as out of sync.
pub struct Mended {
    place: MendedPlace,
    changing: Changing,
}

impl Mended {
    /// Repairs the copies.
    pub async fn run(self, volumes: &Volumes, moves: &NameLocks, bucket: Bucket, name: ObjectName) {
        let Self { place, changing } = self;
        let done = mend(volumes, moves, (&bucket, &name), true).await;
        // Do not record damage as out of sync: if every copy is damaged, a full pass cannot repair them either.
        let is_damage = |error: &CommitError| matches!(error, CommitError::Store(error) if error.is_damage());
        if done.as_ref().err().is_none_or(is_damage) {
            changing.whole();
        }
        match done {
            Ok(Repaired { copied: 0, .. }) => {}
            Ok(done) => tracing::warn!(
                %bucket, %name, damaged = done.damaged,
                "{} of its copies were restored from a good one", done.copied
            ),
            Err(error) => tracing::error!(%bucket, %name, "its copies could not be restored: {error}"),
        }
        drop(place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_looked_after_once_at_a_time_and_its_place_comes_back() {
        let (repairs, out_of_sync) = (Repairs::default(), OutOfSync::default());
        for _ in 0..=limits::MENDED_AT_ONCE_MAX {
            let mended = repairs.begin(7, &out_of_sync).unwrap();
            assert!(repairs.begin(7, &out_of_sync).is_none());
            drop(mended);
            assert!(out_of_sync.due().is_some(), "it did not come to its end");
        }
        let begin = |digest| repairs.begin(digest as u64, &out_of_sync);
        let all: Vec<Mended> = (0..limits::MENDED_AT_ONCE_MAX).filter_map(begin).collect();
        assert_eq!(all.len(), limits::MENDED_AT_ONCE_MAX);
        assert!(begin(limits::MENDED_AT_ONCE_MAX).is_none());
    }
}
