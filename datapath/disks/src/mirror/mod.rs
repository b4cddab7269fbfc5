//! Copies of objects on several disks of the node ([`weir_store::Copies`]): finds, changes and repairs them.
//! A task must hold the name's lock ([`weir_replicas::NameLocks`]) while it changes a name with copies or repairs them.

pub(crate) mod delayed;
pub(crate) mod repair;

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_replicas::{Changing, Named, OutOfSync, Site};
use weir_store::{Change, CombinedChange, CopyHolder, Outcome, Repaired, StoreError};
use weir_types::{Bucket, ObjectName, limits};

use crate::Rare;
use crate::committer::CommitError;
use crate::faults::Wait;
use crate::handles::Volumes;
use crate::relocate::{End, absent, end};
use crate::set::DiskSet;
use crate::state::DiskState;
use crate::uring::{RingDisk, RingFile};

impl CopyHolder<RingDisk> for End {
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
        let done = self.commits().change_together(change, combined, now_ns).await;
        if matches!(done, Err(CommitError::Store(StoreError::Stalled(_)))) {
            self.commits().watch().note_interrupted(self.digest);
        }
        done
    }

    fn is_refusal(error: &CommitError) -> bool {
        match error {
            CommitError::Overloaded => true,
            CommitError::Stopped => false,
            CommitError::Store(error) => !error.is_io() && !error.is_stall(),
        }
    }
}

/// The disks of a name under a disk set. `copies` is how many copies there must be.
pub(crate) fn site(
    volumes: &Volumes,
    set: &DiskSet,
    digest: u64,
    copies: usize,
) -> Result<Site<End>, StoreError> {
    let ranked = set.ranked(digest).into_iter().enumerate();
    let holders: Option<_> =
        ranked.map(|(nth, at)| Some(end(volumes, set, at)?.of_rank(nth, digest))).collect();
    Ok(Site {
        holders: holders.ok_or(StoreError::Unavailable("a disk could not be opened"))?,
        wanted: copies.min(set.serving()).max(1),
        anywhere: !set.settled,
        set: set.version,
    })
}

/// Brings the copies of a name in sync. The caller holds the name's lock.
pub(crate) async fn even(
    volumes: &Volumes,
    set: &DiskSet,
    named: Named<'_>,
    copies: usize,
) -> Result<Repaired, CommitError> {
    site(volumes, set, named.digest, copies)?.copies(named, None).even().await
}

/// Locks the name and brings its copies in sync under the current disk set. If `thorough`, it reads and
/// checks all bytes. The bytes are copied before the lock is taken, so readers and writers wait only for the
/// renames.
#[inline(never)]
pub(crate) fn mend<'a>(
    volumes: &'a Volumes,
    state: &'a DiskState,
    (bucket, name): (&'a Bucket, &'a ObjectName),
    thorough: bool,
) -> Rare<'a, Result<Repaired, CommitError>> {
    Box::pin(async move {
        let named = Named::new(bucket, name);
        loop {
            let (set, copies) = (volumes.disks().now(), state.views().copies(bucket));
            let site = site(volumes, &set, named.digest, copies)?;
            let ahead = site.copies(named, None).carry_ahead(thorough).await?;
            let _turn = state.replicas.locks.lock(named.digest).await;
            // The disk set or the number of copies changed, so the bytes may be on the wrong disks. That is rare:
            // start again.
            if volumes.disks().load().version == set.version && state.views().copies(bucket) == copies {
                return site.copies(named, None).even_with(ahead).await;
            }
        }
    })
}

/// Finds the disk with the current version, for a reader that cannot rely on the first disk. The caller holds the
/// name's lock.
#[inline(never)]
pub(crate) fn find<'a>(
    volumes: &'a Volumes,
    state: &'a DiskState,
    set: &'a Arc<DiskSet>,
    named: Named<'a>,
    copies: usize,
) -> Rare<'a, Result<Option<usize>, StoreError>> {
    Box::pin(async move {
        let (mut site, mut ranked) = (site(volumes, set, named.digest, copies)?, set.ranked(named.digest));
        let skipped = may_skip_first(state, &site, named).then(|| {
            site.wanted -= 1;
            ranked.remove(0);
            site.holders.remove(0)
        });
        match site.copies(named, None).holder().await {
            Ok(Some(nth)) => Ok(ranked.get(nth).copied()),
            Ok(None) => skipped.map_or(Ok(None), |first| Err(first.commits().watch().error())),
            Err(CommitError::Store(error)) => Err(error),
            Err(CommitError::Overloaded | CommitError::Stopped) => {
                Err(absent(state, set, named.bucket, named.name, named.digest))
            }
        }
    })
}

/// Whether reads of the first disk hang, and the other copies have every acknowledged change and no interrupted one.
fn may_skip_first(state: &DiskState, site: &Site<End>, named: Named<'_>) -> bool {
    let Some(first) = site.holders.first().map(|first| first.commits().watch()) else { return false };
    let delay = || state.views().load()?.bmd.get(named.bucket)?.props.copies_after();
    first.refuses(Wait::Read)
        && site.wanted > 1
        && !site.anywhere
        && delay().is_none()
        && state.are_even()
        && !first.was_interrupted(named.digest)
}

/// Names whose copies are being repaired. Each name is in the set once. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Repairs(Arc<Mutex<HashSet<u64>>>);

impl Repairs {
    /// Reserves a repair of a name. `None` if one is in progress or too many names are being repaired.
    pub(crate) fn begin(&self, digest: u64, out_of_sync: &OutOfSync) -> Option<Mended> {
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
pub(crate) struct Mended {
    place: MendedPlace,
    changing: Changing,
}

impl Mended {
    /// Repairs the copies.
    pub(crate) async fn run(self, volumes: &Volumes, state: &DiskState, bucket: Bucket, name: ObjectName) {
        let Self { place, changing } = self;
        let done = mend(volumes, state, (&bucket, &name), true).await;
        // Do not record damage as out of sync: if every copy is damaged, a full pass cannot repair them either.
        let is_damage = |error: &CommitError| matches!(error, CommitError::Store(error) if error.is_damage());
        if done.as_ref().err().is_none_or(is_damage) {
            changing.whole();
        }
        match done {
            Ok(Repaired { copied: 0, .. }) => {}
            Ok(done) => tracing::warn!(
                %bucket, %name, damaged = done.damaged,
                "{} of its mirror copies were restored from a good one", done.copied
            ),
            Err(error) => tracing::error!(%bucket, %name, "its mirror copies could not be restored: {error}"),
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
