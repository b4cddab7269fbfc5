//! Charges the space that a disk's files take and release to its [`Allowance`], if it has one.
//!
//! The file system reports the space of each file, so the sum follows du(1) whatever other programs write or delete.

use std::ffi::CStr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_ring::{Fd, sys};
use weir_store::Allowance;

use super::{RingDisk, RingFile};

impl RingDisk {
    /// Gives an allowance to a disk that was just opened.
    pub fn charge_to(&mut self, allowance: Option<Arc<Allowance>>) {
        Rc::get_mut(&mut self.0).expect("a new disk has no clones").allowance = allowance;
    }

    /// The space of an open file. It is 0 without an allowance, which saves the system call.
    pub(super) fn space_of(&self, fd: &Fd) -> u64 {
        self.0.allowance.as_ref().and_then(|_| sys::fstat(fd).ok()).map_or(0, |stat| stat.allocated)
    }

    /// The same for an entry of a directory. It is also 0 if the name is free.
    pub(super) fn space_at(&self, dir: &Fd, name: &CStr) -> u64 {
        self.0.allowance.as_ref().and_then(|_| sys::fstatat(dir, name).ok()).map_or(0, |stat| stat.allocated)
    }

    /// Notes that something took `before` bytes and now takes `after`.
    pub(super) fn charge(&self, before: u64, after: u64) {
        if let Some(allowance) = self.0.allowance.as_ref().filter(|_| before != after) {
            allowance.change(before, after);
        }
    }

    /// Charges the change of a file since its last charge. A call that has failed may have changed it too.
    pub(super) fn charge_file(&self, file: &RingFile) {
        if self.0.allowance.is_some() {
            let after = self.space_of(file.fd());
            self.charge(file.0.charged.swap(after, Ordering::Relaxed), after);
        }
    }

    /// Runs a call that removes or replaces an entry of a directory, and releases that entry's space.
    pub(super) fn releasing(
        &self,
        dir: &Fd,
        name: &CStr,
        remove: impl FnOnce() -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        let before = self.space_at(dir, name);
        remove().inspect(|()| self.charge(before, 0))
    }
}
