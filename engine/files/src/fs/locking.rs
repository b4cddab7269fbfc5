//! Makes `flock` and `fcntl` locks exclude other hosts, and lets the next holder see the last one's writes, as NFS does.
//!
//! The mount decides among its own programs. A node keeps the union of their locks on each path as a *lease*, which the mount renews.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::MutexGuard;
use weir_types::{ByteLock, LockAction, LockRequest};
use xxhash_rust::xxh3::xxh3_64;

use super::state::{FileSystem, Lease};
use super::upload::Occasion;
use crate::draft::Backlog;
use crate::locks::{self, FileLock, Held};
use crate::path_locks::Mode;
use crate::{Draft, Entry, Errno, Expect, Failure, Inode, Outage, Result, SECOND_NS};

/// The interval of renewals. A node's grace period depends on it.
const RENEW_NS: u64 = 5 * SECOND_NS;
/// Renewals that are sent in parallel.
const RENEWED_TOGETHER: usize = 16;

impl FileSystem {
    /// A lock that is in the way of this one. It waits through an outage.
    pub fn test_lock(&self, handle: u64, lock: FileLock) -> Result<Option<FileLock>> {
        let (path, deleted) = self.tree().locked_file(handle).ok_or(Errno::EBADF)?;
        let rival = rival_of(&self.tree().locks_on(&path, deleted), lock);
        if rival.is_some() || deleted.is_some() {
            return Ok(rival);
        }
        let bytes = self.with_waiting(|| self.send_locks(&path, LockAction::Test, vec![lock.bytes]))?;
        Ok(bytes.map(|bytes| FileLock { owner: 0, process: 0, bytes }))
    }

    /// Takes a lock, and waits through an outage. Returns `false` if another lock is in the way.
    pub fn take_lock(&self, handle: u64, lock: FileLock) -> Result<bool> {
        self.with_waiting(|| self.try_lock(handle, lock))
    }

    /// The same in one attempt.
    pub fn try_lock(&self, handle: u64, lock: FileLock) -> Result<bool> {
        let node = self.tree().handle(handle).ok_or(Errno::EBADF)?.node;
        let own = self.own_locks(handle, lock.owner);
        if !lock.bytes.is_exclusive {
            self.upload_locked(&own, lock.bytes)?;
        }
        if !self.change_locks(handle, lock, true)? {
            self.tree().edit(node, Inode::undo_empty_truncation);
            return Ok(false);
        }
        // Other hosts may have changed any bytes that the caller had not locked.
        if !own
            .iter()
            .any(|(_, old)| old.bytes.first <= lock.bytes.first && lock.bytes.last <= old.bytes.last)
        {
            self.refresh(node).inspect_err(|_| drop(self.change_locks(handle, lock, false)))?;
        }
        Ok(true)
    }

    /// Releases a range, even if the upload of its changes fails.
    pub fn unlock(&self, handle: u64, range: FileLock) -> Result<()> {
        let own = self.own_locks(handle, range.owner);
        if own.is_empty() {
            return Ok(());
        }
        let uploaded = self.upload_locked(&own, range.bytes);
        self.change_locks(handle, range, false).and(uploaded)
    }

    /// Closes a handle, which ends its locks.
    pub(super) fn close_handle(&self, handle: u64) {
        let mut tree = self.tree();
        let file = tree.locks.by_handle.contains_key(&handle).then(|| tree.locked_file(handle)).flatten();
        tree.close(handle);
        drop(tree);
        file.into_iter().for_each(|(path, _)| self.renew_lease(&path));
    }

    /// Renews the leases that are due, and corrects those of files that were renamed or deleted.
    pub fn renew_leases(&self) {
        let mut paths = BTreeSet::from_iter(self.leases.lock().keys().cloned());
        paths.extend(self.tree.lock().locks.by_path.keys().map(ToString::to_string));
        let due = Vec::from_iter(paths.into_iter().filter(|path| self.due_lease(path).is_some()));
        let renew_some =
            |first| due.iter().skip(first).step_by(RENEWED_TOGETHER).for_each(|path| self.renew_lease(path));
        self.host.in_parallel(due.len().min(RENEWED_TOGETHER), &renew_some);
    }

    fn own_locks(&self, handle: u64, owner: u64) -> Held {
        let tree = self.tree.lock();
        let file = (!tree.locks.by_handle.is_empty()).then(|| tree.locked_file(handle)).flatten();
        let mut held = file.map(|(path, deleted)| tree.locks_on(&path, deleted)).unwrap_or_default();
        held.retain(|(_, lock)| lock.owner == owner);
        held
    }

    /// Uploads the changes of a file before an exclusive lock on it ends, and those of the files that it may have guarded.
    fn upload_locked(&self, own: &Held, range: ByteLock) -> Result<()> {
        let ending = own.iter().filter(|(_, lock)| lock.bytes.is_exclusive && lock.bytes.overlaps(&range));
        let mut nodes =
            BTreeSet::from_iter(ending.filter_map(|(handle, _)| Some(self.tree().handle(*handle)?.node)));
        if nodes.is_empty() {
            return Ok(());
        }
        // The kernel first writes the dirty pages of maps.
        nodes.iter().for_each(|node| self.host.drop_pages(*node));
        nodes
            .extend(self.tree().drafts().filter(|(_, _, draft)| draft.is_half_closed).map(|(node, ..)| node));
        let is_due = |inode: &Inode| {
            inode.unsaved().is_some_and(|draft| !draft.is_torn() && draft.backlog != Some(Backlog::Failed))
        };
        let mut due = nodes.into_iter().filter(|node| self.with_inode(*node, is_due).unwrap_or(false));
        due.try_for_each(|node| self.store(node, Occasion::Sync))
    }

    /// Sets or clears a range. Returns `false` if another lock is in the way.
    fn change_locks(&self, handle: u64, lock: FileLock, is_set: bool) -> Result<bool> {
        let (path, deleted) = self.tree().locked_file(handle).ok_or(Errno::EBADF)?;
        let turn = self.lease_turn(&path);
        let before = self.tree().locks_on(&path, deleted);
        if is_set && rival_of(&before, lock).is_some() {
            return Ok(false);
        }
        let mut after = locks::without(&before, lock);
        after.extend(is_set.then_some((handle, lock)));
        let ranges = locks::merged(&after);
        if ranges.len() > LockRequest::LOCKS_MAX {
            let why = format!("{path} has {} locked ranges in this mount", LockRequest::LOCKS_MAX);
            return Err(Failure::new(Errno::ENOLCK, why));
        }
        let is_new = is_set && deleted.is_none() && ranges != locks::merged(&before);
        if is_new && self.send_locks(&path, LockAction::Take, ranges)?.is_some() {
            return Ok(false);
        }
        let mut tree = self.tree();
        let own = before.iter().filter(|(_, old)| old.owner == lock.owner).map(|(handle, _)| *handle);
        for handle in BTreeSet::from_iter(own.chain([handle])) {
            let locks = after.iter().filter(|(of, _)| *of == handle).map(|(_, lock)| *lock);
            tree.set_locks(handle, locks.collect());
        }
        drop((tree, turn));
        self.renew_lease(&path);
        Ok(true)
    }

    /// Gives an inode the present version of its file. A passed file cannot change, and a draft keeps its changes.
    fn refresh(&self, node: u64) -> Result<()> {
        self.catch_up(&self.path_of(node)?)?;
        let ([path], lock) = self.lock(Mode::Exclusive, || Ok([self.path_of(node)?]))?;
        let may_change = |inode: &Inode| {
            let may_merge =
                |draft: &Draft| draft.patches.is_some() && draft.in_doubt.is_none() && !draft.only_appends();
            !inode.is_removed && inode.changed().is_none_or(may_merge) && inode.using.passed == 0
        };
        if !self.with_inode(node, may_change)? {
            return Ok(());
        }
        let stored = match self.cluster.look_up(&path) {
            Ok(Some(stored)) => stored,
            // During such an outage the key has no change from another mount.
            Ok(None)
            | Err(Failure { errno: Errno::EACCES, .. } | Failure { outage: Some(Outage::Origin), .. }) => {
                return Ok(());
            }
            Err(failure) => return Err(failure),
        };
        if let Some(expect) =
            self.with_inode(node, |inode| inode.changed().map(|draft| draft.expect.clone()))?
        {
            if expect != Expect::of(Some(&stored)) && self.merge(node, &stored)? {
                drop(lock);
                self.show_merged(node);
            }
            return Ok(());
        }
        let mut tree = self.tree();
        if tree.get(node).is_some_and(may_change) && !self.adopt(&mut tree, node, &stored) {
            tree.edit(node, |inode| inode.rebase(Some(&stored)));
            self.note(&path, Some(Entry::File(stored.version)));
            // The kernel waits for the reads of these pages.
            drop((tree, lock));
            self.host.drop_pages(node);
        }
        Ok(())
    }

    /// Orders the requests about one path.
    fn lease_turn(&self, path: &str) -> MutexGuard<'_, ()> {
        self.lease_turns[xxh3_64(path.as_bytes()) as usize % self.lease_turns.len()].lock()
    }

    /// The locks on a path, if the node needs a request about them.
    fn due_lease(&self, path: &str) -> Option<Vec<ByteLock>> {
        let ranges = locks::merged(&self.tree.lock().locks_on(path, None));
        let is_due = match self.leases.lock().get(path) {
            Some(lease) => lease.ranges != ranges || lease.due_ns <= self.host.now_ns(),
            None => !ranges.is_empty(),
        };
        is_due.then_some(ranges)
    }

    fn renew_lease(&self, path: &str) {
        let _turn = self.lease_turn(path);
        match self.due_lease(path).map(|ranges| self.send_locks(path, LockAction::Renew, ranges)) {
            Some(Ok(Some(_))) => self.host.warn(&Failure::new(
                Errno::ENOLCK,
                format!("another host has locked {path} too: this mount was out of contact, or has renamed a locked file"),
            )),
            Some(Err(failure)) if failure.outage.is_none() => self.host.warn(&failure),
            _ => {}
        }
    }

    /// Returns another mount's lock that is in the way.
    fn send_locks(&self, path: &str, action: LockAction, ranges: Vec<ByteLock>) -> Result<Option<ByteLock>> {
        let (began_ns, mount) = (self.host.now_ns(), self.options.id);
        // The clock orders the requests of successive workers.
        self.soft.lock_sequence.fetch_max(self.host.wall_ns(), Relaxed);
        let sequence = self.soft.lock_sequence.fetch_add(1, Relaxed);
        let request = LockRequest { action, mount, sequence, locks: ranges };
        let answer = self.cluster.lock(path, &request);
        let is_in_doubt = answer.as_ref().is_err_and(|failure| failure.outage.is_some());
        let mut leases = self.leases.lock();
        match (action, &answer) {
            (LockAction::Test, _) | (LockAction::Take, Ok(Some(_))) => {}
            (LockAction::Take, Err(_)) if !is_in_doubt => {}
            _ if request.locks.is_empty() && !is_in_doubt => drop(leases.remove(path)),
            _ => {
                let due_ns = if is_in_doubt { 0 } else { began_ns + RENEW_NS };
                leases.insert(path.to_owned(), Lease { ranges: request.locks, due_ns });
            }
        }
        answer
    }
}

fn rival_of(held: &Held, lock: FileLock) -> Option<FileLock> {
    let mut locks = held.iter().map(|(_, other)| *other);
    locks.find(|other| other.owner != lock.owner && other.bytes.conflicts_with(&lock.bytes))
}
