//! Keeps room on a target's disks while a job fills them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use weir_cluster::Fill;
use weir_types::limits::CAPACITY_LOOK_SECONDS_MIN;

use super::evict;
use crate::core::Core;
use crate::{BackendError, runtime};

/// Pause between two checks of the disks' space.
const LOOK: Duration = Duration::from_secs(CAPACITY_LOOK_SECONDS_MIN);
/// Pause before the next check after an eviction that freed nothing. It is longer, because each eviction
/// walks over the disks.
const LOOK_IN_VAIN: Duration = Duration::from_secs(10);
/// How many times to check again whether the space that an eviction freed has become available.
const FREED_LOOKS: usize = 25;
/// Pause between two checks for the freed space.
const FREED_LOOK: Duration = Duration::from_millis(200);

/// Watches and frees this target's disk space while one job fills the disks.
pub(super) struct Room {
    /// Objects that were read or written after this time stay.
    began_ns: u64,
    next_look: Mutex<Option<Instant>>,
    has_evicted: AtomicBool,
}

impl Room {
    /// Creates the state for a job that began at `began_ns`, in nanoseconds since 1970.
    pub(super) fn for_job(began_ns: u64) -> Self {
        Self { began_ns, next_look: Mutex::new(None), has_evicted: AtomicBool::new(false) }
    }

    /// Whether objects were evicted since the last call.
    pub(super) fn has_evicted(&self) -> bool {
        self.has_evicted.swap(false, Ordering::Relaxed)
    }

    /// Evicts the least recently read copies of remote objects if a disk is above the high watermark. Fails
    /// if a disk refuses objects after that. All callers wait for an eviction in progress.
    pub(super) async fn keep(&self, core: &Core) -> Result<(), BackendError> {
        let mut next_look = self.next_look.lock().await;
        if next_look.is_some_and(|at| runtime::now() < at) {
            return Ok(());
        }
        let mut rest = LOOK;
        if fullest(core).await?.0 > Fill::Room {
            match evict::for_job(core, self.began_ns).await {
                0 => rest = LOOK_IN_VAIN,
                _ => self.has_evicted.store(true, Ordering::Relaxed),
            }
            let mut looks = 0;
            loop {
                let (fill, path) = fullest(core).await?;
                if fill < Fill::Out {
                    break;
                }
                looks += 1;
                if looks > FREED_LOOKS || rest == LOOK_IN_VAIN {
                    let what =
                        "is above space.out_of_space, and no other copy of a remote object may be evicted";
                    return Err(BackendError::NoRoom(format!("{path} {what}")));
                }
                runtime::sleep(FREED_LOOK).await;
            }
        }
        *next_look = Some(runtime::now() + rest);
        Ok(())
    }
}

/// The fill state and the path of the fullest disk in service.
async fn fullest(core: &Core) -> Result<(Fill, String), BackendError> {
    let view = core.view().map_err(|error| BackendError::Busy(error.to_string()))?;
    let mountpaths = core.backend.mountpaths().await?;
    let in_service = mountpaths.into_iter().filter(|mountpath| mountpath.disabled.is_none());
    let fills = in_service.map(|m| (view.config.space.fill(m.used, m.total()), m.path));
    Ok(fills.max().unwrap_or_default())
}
