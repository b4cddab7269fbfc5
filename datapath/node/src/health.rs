//! Health checks of disks, started on request. Each check runs on its own thread, and a disk has at most one
//! at a time. A disk that fails the check is taken out of service.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;
use weir_disks::{Disk, HealthBounds, check_disk};
use weir_threads::Place;
use weir_types::Error;
use weir_types::limits::HEALTH_SECONDS_MAX;

use crate::disk_thread::DiskManagerPort;

/// The disks that are being checked.
#[derive(Clone, Default)]
pub(crate) struct HealthChecks(Arc<Mutex<BTreeSet<PathBuf>>>);

impl HealthChecks {
    /// Starts a check of a disk, unless one is running. The check does not keep the disk open, except through
    /// the files that it uses.
    pub(crate) fn begin(
        &self,
        disk: &Disk,
        bounds: HealthBounds,
        disk_manager: DiskManagerPort,
    ) -> Result<(), Error> {
        let (root, uuid) = (disk.path.to_path_buf(), disk.mountpath.identity().mountpath.clone());
        if !self.0.lock().insert(root.clone()) {
            return Ok(());
        }
        let (of, path) = (self.clone(), root.clone());
        let work = move || {
            tracing::info!("checking the health of {}", path.display());
            match look(&path, uuid, bounds) {
                Ok(()) => tracing::info!("{} passed its health check", path.display()),
                Err(why) => disk_manager.failed(path.clone(), format!("health check: {why}")),
            }
            of.0.lock().remove(&path);
        };
        let begun = weir_threads::spawn("health", Place::Service, work);
        begun.map(drop).map_err(|error| {
            self.0.lock().remove(&root);
            Error::internal(format!("thread of a health check: {error}"))
        })
    }
}

/// Checks the disk on another thread, which may never end if the disk does not answer.
fn look(root: &Path, uuid: String, bounds: HealthBounds) -> Result<(), String> {
    let (tell, told) = sync_channel(1);
    let path = root.to_owned();
    let work = move || drop(tell.send(check_disk(&path, &uuid, bounds)));
    if let Err(error) = weir_threads::spawn("health-io", Place::Service, work) {
        tracing::warn!("the health check of {} did not start: {error}", root.display());
        return Ok(());
    }
    match told.recv_timeout(Duration::from_secs(HEALTH_SECONDS_MAX)) {
        Ok(found) => found,
        Err(RecvTimeoutError::Timeout) => {
            Err(format!("the health check did not end within {HEALTH_SECONDS_MAX} s"))
        }
        Err(RecvTimeoutError::Disconnected) => {
            tracing::error!("the health check of {} panicked", root.display());
            Ok(())
        }
    }
}
