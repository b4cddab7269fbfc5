//! Notices a stalled or full data disk, and releases the requests that wait for it. It stands for
//! `datapath/disks/src/faults`. The verdicts are those of [`StallDetector`].

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weir_agreement::runtime;
use weir_cluster::{ClusterView, Fault};
use weir_store::{
    DiskError, DiskErrorKind, DiskSample, Prepared, ProbeState, Stall, StallDetector, StoreError,
};
use weir_types::limits::{DISK_FAILOVER_SECONDS_MAX, DISK_MARK_TICKS, DISK_TICK_MILLIS};

use crate::drives::{Defect, Drive};
use crate::shard::{Place, Shard};
use crate::store::{File, digest};
use crate::world::World;
use crate::{content, trace};

const TICK: Duration = Duration::from_millis(DISK_TICK_MILLIS);
/// A full disk is reported after this many ticks.
const REPORT_TICKS: u32 = 3;
const PATH: &str = "disk";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Read,
    Write,
}

/// The state of a disk, as one run of a process sees it.
#[derive(Clone, Default)]
pub(super) struct DiskWatch(Arc<Mutex<Watched>>);

#[derive(Default)]
struct Watched {
    /// The waits of the current tick.
    sample: DiskSample,
    stall: Stall,
    stalled_ticks: u32,
    /// Ticks since the first refusal of a replica.
    full_ticks: Option<u32>,
    is_committing: bool,
}

impl DiskWatch {
    pub(super) fn admit(&self, wait: Wait) -> Result<(), StoreError> {
        match (self.0.lock().stall, wait) {
            (Stall::None, _) | (Stall::Writes, Wait::Read) => Ok(()),
            _ => Err(StoreError::Stalled(PATH.into())),
        }
    }

    /// Waits for an operation until the disk counts as stalled.
    pub(super) async fn wait<T>(&self, wait: Wait, work: impl Future<Output = T>) -> Result<T, StoreError> {
        let (mut work, mut ticks) = (pin!(work), 0);
        loop {
            self.admit(wait)?;
            if let Ok(done) = runtime::timeout(TICK, &mut work).await {
                return Ok(done);
            }
            ticks += 1;
            let sample = &mut self.0.lock().sample;
            sample.oldest_wait = sample.oldest_wait.max(ticks);
            sample.oldest_read = sample.oldest_read.max(if wait == Wait::Read { ticks } else { 0 });
        }
    }

    pub(super) fn set_committing(&self, is_committing: bool) {
        self.0.lock().is_committing = is_committing;
    }
}

impl Shard {
    /// Judges the disk, and reports its symptoms.
    pub(super) async fn monitor_disk(self: Arc<Self>) {
        let mut detector = StallDetector::default();
        loop {
            runtime::sleep(TICK).await;
            let watched = &mut *self.store.watch.0.lock();
            let (read_probe, write_probe) = match Drive::Data.defect().filter(|_| detector.wants_probes()) {
                Some(Defect::Hangs) => (ProbeState::Blocked, ProbeState::Blocked),
                Some(Defect::WritesHang) => (ProbeState::Idle, ProbeState::Blocked),
                Some(Defect::Slow(_)) => (ProbeState::Idle, ProbeState::Slow),
                Some(Defect::Full) | None => (ProbeState::Idle, ProbeState::Idle),
            };
            let (waits, was_stalled) = (std::mem::take(&mut watched.sample), watched.stall != Stall::None);
            let has_abandoned = was_stalled && watched.is_committing;
            watched.stall = detector.step(DiskSample { read_probe, write_probe, has_abandoned, ..waits });
            watched.stalled_ticks = if was_stalled { watched.stalled_ticks + 1 } else { 0 };
            watched.full_ticks = watched.full_ticks.filter(|_| Drive::Data.is_full()).map(|ticks| ticks + 1);
            let is_stalled = watched.stall != Stall::None;
            if was_stalled != is_stalled {
                trace(format_args!("its disk's stall: {:?}", watched.stall));
            }
            if was_stalled && !is_stalled {
                self.state.out_of_sync.mark();
            }
            let paths = |is_meant: bool| BTreeSet::from_iter(is_meant.then(|| PATH.to_owned()));
            self.current().health.update(|symptoms| {
                symptoms.stalled_disks = paths(is_stalled);
                symptoms.full_disks = paths(watched.full_ticks >= Some(REPORT_TICKS));
                symptoms.is_low_on_space = Drive::Data.is_full();
            });
        }
    }
}

impl Place<'_> {
    /// Takes the bytes of a client's write or of a replica, into memory or into a work file.
    pub(super) async fn prepare(&self, bytes: Vec<u8>) -> Result<Prepared<File>, StoreError> {
        let (store, in_memory) = (&self.shard.store, World::here().is_some_and(|world| world.chance(700)));
        let written = match Drive::Data.defect() {
            Some(Defect::Full) => Err(DiskError::of_file("write", DiskErrorKind::NoSpace).into()),
            _ if in_memory => Ok(()),
            _ => store.watch.wait(Wait::Write, Drive::Data.write(false)).await,
        };
        self.hold_error(written).await?;
        content::prepare(&store.volume, bytes, in_memory).await
    }

    /// Holds the error of a stalled or full disk until the key has failed over.
    pub(super) async fn hold_error<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        let fault = match &result {
            Err(StoreError::Stalled(_)) => Fault::DiskStalled,
            Err(StoreError::NoSpace(cause)) if cause.operation != weir_replicas::AT_REPLICA => {
                Fault::DiskFull
            }
            _ => return result,
        };
        let ((bucket, name), watch) = (self.key, &self.shard.store.watch.0);
        let has_replicas = bucket.slices_of().is_some()
            || self.view.witnessed(bucket, name.as_str(), digest(self.key)).is_some();
        let Some(me) = self.view.me.target.as_ref().filter(|_| has_replicas) else { return result };
        if fault == Fault::DiskFull {
            watch.lock().full_ticks.get_or_insert(0);
        }
        let is_due = |view: &ClusterView| {
            let Watched { stall, stalled_ticks, full_ticks, .. } = *watch.lock();
            let age = if fault == Fault::DiskFull {
                full_ticks
            } else {
                (stall != Stall::None).then_some(stalled_ticks)
            };
            let is_expected =
                age.is_some_and(|age| age < DISK_MARK_TICKS) && view.allows_disk_mark(me, fault);
            !view.has_failed_over(me) && (is_expected || !view.smap.targets[me].holds_replicas())
        };
        self.shard.wait_while(Duration::from_secs(DISK_FAILOVER_SECONDS_MAX), is_due).await;
        match fault {
            _ if self.shard.current().has_failed_over(me) => Err(StoreError::NotOwner),
            Fault::DiskFull if !Drive::Data.is_full() => {
                Err(StoreError::Unavailable("it was full a moment ago"))
            }
            _ => result,
        }
    }
}
