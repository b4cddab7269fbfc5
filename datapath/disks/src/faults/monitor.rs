//! The thread that judges all disks of the node. It touches none of them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use weir_cluster::ClusterView;
use weir_store::{DiskSample, Stall, StallDetector};
use weir_threads::Place;
use weir_types::limits::DISK_TICK_MILLIS;

use super::probe::Probe;
use super::{DiskWatch, Wait, space};
use crate::{Disk, DiskSet, DiskState};

/// The running thread. Dropping this value ends it.
pub struct Monitor {
    _stop: SyncSender<()>,
}

impl Monitor {
    /// Starts the thread.
    pub fn start(state: DiskState) -> io::Result<Self> {
        let (stop, stopped) = sync_channel(0);
        let work = move || {
            let mut all = BTreeMap::new();
            while stopped.recv_timeout(Duration::from_millis(DISK_TICK_MILLIS))
                == Err(RecvTimeoutError::Timeout)
            {
                let set = state.crew.disks().now();
                for disk in &set.disks {
                    all.entry(disk.id).or_insert_with(|| Monitored::new(disk));
                }
                // Requests may still wait for a disk that has left the set.
                all.retain(|_, disk| Arc::strong_count(&disk.watch) > 1);
                all.values_mut().for_each(|disk| disk.step(&state));
                if let Some(view) = state.views().now() {
                    report(&view, &set);
                }
            }
        };
        weir_threads::spawn("disk-monitor", Place::Service, work).map(|_| Self { _stop: stop })
    }
}

struct Monitored {
    path: Arc<PathBuf>,
    watch: Arc<DiskWatch>,
    detector: StallDetector,
    probes: [Probe; 2],
    stall: Stall,
}

impl Monitored {
    fn new(disk: &Disk) -> Self {
        let probes = [Wait::Read, Wait::Write].map(|wait| Probe::new(wait, disk.root.device()));
        let (detector, stall) = Default::default();
        Self { path: disk.path.clone(), watch: disk.watch.clone(), detector, probes, stall }
    }

    fn step(&mut self, state: &DiskState) {
        let Self { path, watch, detector, probes, .. } = self;
        let [read_probe, write_probe] = probes.each_mut().map(|probe| probe.state(watch));
        let stall = watch.step(|sample| detector.step(DiskSample { read_probe, write_probe, ..sample }));
        if detector.wants_probes() {
            probes.iter_mut().for_each(|probe| probe.start(path, watch));
        }
        if stall == Stall::None && watch.take_interrupted() {
            // A repair during the stall could not see the changes that completed late.
            state.replicas.out_of_sync.mark();
        }
        match stall {
            _ if stall == self.stall => {}
            Stall::None => tracing::info!("{} responds again, and is back in service", watch.path),
            Stall::Writes => tracing::error!("{} is stalled: its writes hang. Check the disk", watch.path),
            Stall::All => tracing::error!("{} is stalled: its reads hang. Check the disk", watch.path),
        }
        self.stall = stall;
    }
}

/// Updates the symptoms that keepalives carry to the leader.
fn report(view: &ClusterView, set: &DiskSet) {
    let marks = &view.config.space;
    set.disks.iter().for_each(|disk| disk.watch.review_space(marks, disk.mountpath.space()));
    let paths = |is_meant: fn(&DiskWatch) -> bool| {
        BTreeSet::from_iter(
            set.disks.iter().filter(|disk| is_meant(&disk.watch)).map(|disk| disk.watch.path.clone()),
        )
    };
    let is_low = set.disks.iter().any(|disk| space::is_low(marks, disk.mountpath.space()));
    let (stalled, full, old) =
        (paths(DiskWatch::is_stalled), paths(DiskWatch::is_full), view.health.symptoms());
    for path in full.difference(&old.full_disks) {
        tracing::warn!("{path} has no space for replicas: delete objects, or add a disk");
    }
    if (&stalled, &full, is_low) != (&old.stalled_disks, &old.full_disks, old.is_low_on_space) {
        view.health.update(|now| {
            (now.stalled_disks, now.full_disks, now.is_low_on_space) =
                (stalled.clone(), full.clone(), is_low);
        });
    }
}
