//! One thread's open disks. A disk is opened on first use, and closed after it has left the disk set.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use weir_ring::{DiskRing, Handle};
use weir_store::Volume;

use crate::StartError;
use crate::set::{Disk, DiskId, DiskSet, Disks};
use crate::uring::{RingDisk, Role};

/// Rings of disks that were closed. A reactor never frees its rings, so the next disk uses one of these.
#[derive(Default)]
pub struct SpareRings(RefCell<Vec<DiskRing>>);

impl SpareRings {
    fn take(&self, handle: &Handle) -> Result<DiskRing, StartError> {
        match self.0.borrow_mut().pop() {
            Some(ring) => Ok(ring),
            None => Ok(handle.disk_ring()?),
        }
    }

    /// Keeps a ring of a closed disk for the next one.
    pub fn give_back(&self, ring: DiskRing) {
        self.0.borrow_mut().push(ring);
    }
}

/// The open disks of one thread.
pub struct Volumes {
    handle: Handle,
    role: Role,
    /// The disk on which a walker may block.
    own: Option<DiskId>,
    disks: Disks,
    open: RefCell<Vec<(DiskId, Volume<RingDisk>)>>,
    /// Version of the disk set that `open` was last compared with.
    seen: Cell<u64>,
    spare: Rc<SpareRings>,
}

impl Volumes {
    /// Opens no disk yet: each one is opened when the thread first needs it.
    pub fn new(handle: Handle, role: Role, disks: Disks) -> Self {
        let (open, seen, spare) = Default::default();
        Self { handle, role, own: None, disks, open, seen, spare }
    }

    /// The disks of a walker. It blocks only on its own.
    pub(crate) fn of_walker(handle: Handle, own: DiskId, disks: Disks) -> Self {
        Self { own: Some(own), ..Self::new(handle, Role::Background, disks) }
    }

    /// The reactor of this thread.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The published set of disks.
    pub fn disks(&self) -> &Disks {
        &self.disks
    }

    /// Opens a disk, or returns the open one.
    pub fn of(&self, disk: &Disk) -> Result<Volume<RingDisk>, StartError> {
        if let Some((_, volume)) = self.open.borrow().iter().find(|(id, _)| *id == disk.id) {
            return Ok(volume.clone());
        }
        let io = |error| StartError::Io { what: format!("mountpath {}", disk.path.display()), error };
        let ring = self.spare.take(&self.handle)?;
        let own = RingDisk::open_on(
            self.handle.clone(),
            (ring, Some(self.spare.clone())),
            &disk.path,
            self.role,
            disk.buffered_only.clone(),
        );
        let mut own = own.map_err(io)?;
        disk.root.check(own.root_dir()).map_err(io)?;
        if self.own.is_some_and(|own| own != disk.id) {
            own.never_block();
        }
        own.watch_with(disk.watch.clone());
        own.charge_to(disk.mountpath.options().allowance.clone());
        let volume = Volume::new(own, disk.mountpath.clone());
        // Do not cache the volume of a disk that has left the set: only this caller uses it.
        if self.disks.load().has(disk.id) {
            self.open.borrow_mut().push((disk.id, volume.clone()));
        }
        Ok(volume)
    }

    /// Opens the disk with index `at` in a disk set.
    pub fn at(&self, set: &DiskSet, at: usize) -> Option<Volume<RingDisk>> {
        let disk = set.disks.get(at)?;
        let opened = self.of(disk);
        opened.inspect_err(|error| tracing::error!("{error}")).ok()
    }

    /// Closes the disks that are not in the current set. Returns that set if it has changed since the last
    /// call.
    pub fn follow(&self) -> Option<Arc<DiskSet>> {
        let set = self.disks.now();
        if self.seen.replace(set.version) == set.version {
            return None;
        }
        self.open.borrow_mut().retain(|(id, _)| set.has(*id));
        Some(set)
    }
}
