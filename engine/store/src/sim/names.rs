//! The names of the simulated file system, as its cache shows them.

use std::collections::BTreeMap;

use super::state::{Inode, ROOT, State};
use crate::{DiskError, DiskErrorKind, DiskPath, EntryKind};

type Done<T> = Result<T, DiskError>;

/// The error of every change after the file system has given up.
pub(super) fn read_only(operation: &'static str) -> DiskError {
    const EROFS: i32 = 30;
    DiskError::from_errno(operation, "(simulated)", EROFS)
}

impl State {
    pub(super) fn check_room(&self, operation: &'static str, file: u64, end: u64) -> Done<()> {
        if self.capacity == u64::MAX {
            return Ok(());
        }
        let used: u64 = self.inodes.iter().map(|(n, i)| if *n == file { 0 } else { bytes_of(i) }).sum();
        let own = self.inodes.get(&file).map_or(0, bytes_of).max(end);
        if used + own > self.capacity {
            return Err(DiskError::of_file(operation, DiskErrorKind::NoSpace));
        }
        Ok(())
    }

    pub(super) fn find(&self, operation: &'static str, path: &DiskPath) -> Done<u64> {
        let mut at = ROOT;
        for component in path.components() {
            let entries = self.entries(operation, path, at)?;
            at = *entries
                .get(component)
                .ok_or_else(|| DiskError::at(operation, path, DiskErrorKind::NotFound))?;
        }
        Ok(at)
    }

    pub(super) fn entries(
        &self,
        operation: &'static str,
        path: &DiskPath,
        dir: u64,
    ) -> Done<&BTreeMap<Vec<u8>, u64>> {
        match self.inodes.get(&dir) {
            Some(Inode::Dir { cached, .. }) => Ok(cached),
            _ => Err(DiskError::at(operation, path, DiskErrorKind::NotDirectory)),
        }
    }

    /// The directory that contains a path, the last component, and the inode that has this name. The
    /// directory must exist.
    pub(super) fn place(
        &self,
        operation: &'static str,
        path: &DiskPath,
    ) -> Done<(u64, Vec<u8>, Option<u64>)> {
        let refused = || DiskError::at(operation, path, DiskErrorKind::Refused);
        let dir = self.find(operation, &path.parent().ok_or_else(refused)?)?;
        let name = path.file_name().to_vec();
        let child = self.entries(operation, path, dir)?.get(&name).copied();
        Ok((dir, name, child))
    }

    pub(super) fn set_entry(&mut self, dir: u64, name: Vec<u8>, child: Option<u64>) {
        if let Some(Inode::Dir { cached, pending, .. }) = self.inodes.get_mut(&dir) {
            match child {
                Some(child) => cached.insert(name.clone(), child),
                None => cached.remove(&name),
            };
            pending.push((name, child));
        }
    }

    pub(super) fn is_dir(&self, number: u64) -> bool {
        matches!(self.inodes.get(&number), Some(Inode::Dir { .. }))
    }

    pub(super) fn kind(&self, number: u64) -> EntryKind {
        if self.is_dir(number) { EntryKind::Dir } else { EntryKind::File }
    }

    pub(super) fn refuse_given_up(&self, operation: &'static str) -> Done<()> {
        if self.gave_up { Err(read_only(operation)) } else { Ok(()) }
    }

    pub(super) fn make(&mut self, operation: &'static str, path: &DiskPath, inode: Inode) -> Done<u64> {
        self.refuse_given_up(operation)?;
        let (dir, name, child) = self.place(operation, path)?;
        if child.is_some() {
            return Err(DiskError::at(operation, path, DiskErrorKind::AlreadyExists));
        }
        let entries = |inode: &Inode| if let Inode::Dir { cached, .. } = inode { cached.len() } else { 0 };
        if self.inodes_max.is_some_and(|max| self.inodes.values().map(entries).sum::<usize>() >= max) {
            return Err(DiskError::at(operation, path, DiskErrorKind::NoSpace));
        }
        let number = self.next;
        self.next += 1;
        self.inodes.insert(number, inode);
        self.set_entry(dir, name, Some(number));
        Ok(number)
    }
}

pub(super) fn bytes_of(inode: &Inode) -> u64 {
    match inode {
        Inode::File { cached, .. } => cached.data.len() as u64,
        Inode::Dir { .. } => 0,
    }
}
