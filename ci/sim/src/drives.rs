//! Faults of the devices below a process's state file and its objects. They outlive the process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use weir_agreement::runtime;

use crate::world::{Place, World};

/// Pause between two checks whether a device still hangs.
const RECHECK: Duration = Duration::from_millis(200);

/// One of the two devices of a host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Drive {
    State,
    Data,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Defect {
    /// No write ends, as on a frozen file system.
    WritesHang,
    /// No read ends either.
    Hangs,
    /// Writes fail with ENOSPC.
    Full,
    /// Each sync takes this long.
    Slow(Duration),
}

/// The devices of all hosts.
#[derive(Default)]
pub(super) struct Drives {
    defects: RefCell<BTreeMap<(Place, Drive), Defect>>,
    /// redb runs one write transaction at a time, so the writers of a state file queue behind a slow one.
    writers: RefCell<BTreeMap<Place, Arc<tokio::sync::Mutex<()>>>>,
}

impl Drives {
    pub(super) fn impair(&self, place: Place, drive: Drive, defect: Defect) {
        self.defects.borrow_mut().insert((place, drive), defect);
    }

    pub(super) fn heal(&self) {
        self.defects.borrow_mut().clear();
    }

    /// The wait of a write to the state file. `None` if the write can run at once.
    pub(super) fn state_delay(&self, place: Place, is_durable: bool) -> Option<BoxFuture<'static, ()>> {
        let writers = self.writers.borrow_mut().entry(place).or_default().clone();
        if Drive::State.defect().is_none() && writers.try_lock().is_ok() {
            return None;
        }
        Some(Box::pin(async move {
            let _turn = writers.lock().await;
            Drive::State.write(is_durable).await;
        }))
    }
}

impl Drive {
    /// The defect of this device at the process that is running.
    pub(super) fn defect(self) -> Option<Defect> {
        let world = World::here()?;
        world.drives.defects.borrow().get(&(world.place(), self)).copied()
    }

    pub(super) fn is_full(self) -> bool {
        self.defect() == Some(Defect::Full)
    }

    /// Waits for as long as the defect delays a read.
    pub(super) async fn read(self) {
        while self.defect() == Some(Defect::Hangs) {
            runtime::sleep(RECHECK).await;
        }
    }

    /// Waits for as long as the defect delays a write.
    pub(super) async fn write(self, is_durable: bool) {
        while matches!(self.defect(), Some(Defect::WritesHang | Defect::Hangs)) {
            runtime::sleep(RECHECK).await;
        }
        if let Some(Defect::Slow(time)) = self.defect().filter(|_| is_durable) {
            runtime::sleep(time).await;
        }
    }
}
