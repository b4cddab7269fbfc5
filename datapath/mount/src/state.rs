//! Keeps the tree in a memory file, so that the next worker can go on where this one has died.
//!
//! The file begins with three numbers of eight bytes: [`MAGIC`], the offset of the log, and the abilities that were agreed
//! with the kernel. A log that has grown long is replaced by a snapshot behind it, and its pages are freed.

use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::memfd::{MFdFlags, memfd_create};
use parking_lot::{Mutex, MutexGuard};
use weir_files::{Freed, Tree};

use crate::MountError;

const MAGIC: u64 = u64::from_le_bytes(*b"weirmnt1");
const START_AT: u64 = 8;
const ABILITIES_AT: u64 = 16;
const FIRST_LOG_AT: u64 = 4096;
/// A log may grow to twice the size of its snapshot, and by this many bytes more.
const SLACK_BYTES: u64 = 1 << 20;

/// The memory file of a new mount.
pub fn new_state() -> Result<File, MountError> {
    let file = File::from(
        memfd_create(c"weir-mount", MFdFlags::MFD_CLOEXEC).map_err(MountError::at("memfd_create"))?,
    );
    let head = [MAGIC, FIRST_LOG_AT, 0].map(u64::to_le_bytes);
    file.write_all_at(head.as_flattened(), 0).map_err(MountError::at("the state of the mount"))?;
    Ok(file)
}

fn number_at(file: &File, offset: u64) -> io::Result<u64> {
    let mut bytes = [0; 8];
    file.read_exact_at(&mut bytes, offset).map(|()| u64::from_le_bytes(bytes))
}

/// The abilities that were agreed with the kernel. 0 before its first request.
pub(crate) fn abilities(file: &File) -> u64 {
    number_at(file, ABILITIES_AT).unwrap_or(0)
}

struct Logged {
    tree: Tree,
    end: u64,
    /// A log that reaches this offset is replaced.
    limit: u64,
}

/// The tree, with its log.
pub(crate) struct State {
    logged: Mutex<Logged>,
    file: File,
    device: Arc<File>,
    staging: Option<PathBuf>,
}

impl State {
    /// Reads the state that the last worker has left.
    pub(crate) fn restore(
        file: File,
        device: Arc<File>,
        staging: Option<PathBuf>,
    ) -> Result<Self, MountError> {
        let read = || -> io::Result<(Tree, u64)> {
            if number_at(&file, 0)? != MAGIC {
                return Err(io::Error::other("it is of another version"));
            }
            let start = number_at(&file, START_AT)?;
            let end = file.metadata()?.len().max(start);
            let mut log = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
            file.read_exact_at(&mut log, start)?;
            Ok((Tree::restore(&log).map_err(io::Error::other)?, end))
        };
        let (tree, end) = read().map_err(MountError::at("the state of the mount"))?;
        let state = Self { logged: Mutex::new(Logged { tree, end, limit: 0 }), file, device, staging };
        // The last batch may be cut off, and would hide all that follow.
        state.compact(&mut state.logged.lock()).map_err(MountError::at("the state of the mount"))?;
        Ok(state)
    }

    pub(crate) fn abilities(&self) -> u64 {
        abilities(&self.file)
    }

    pub(crate) fn set_abilities(&self, abilities: u64) -> io::Result<()> {
        self.file.write_all_at(&abilities.to_le_bytes(), ABILITIES_AT)
    }

    /// The path of an inode's staging file.
    pub(crate) fn staging_of(&self, node: u64) -> Option<PathBuf> {
        Some(self.staging.as_ref()?.join(node.to_string()))
    }

    /// The tree. Its changes are in the log once the result is dropped.
    pub(crate) fn tree(&self) -> TreeGuard<'_> {
        TreeGuard { state: self, logged: Some(self.logged.lock()) }
    }

    fn compact(&self, logged: &mut Logged) -> io::Result<()> {
        // The gap keeps an unfinished snapshot from being read as a part of the old log.
        let start = logged.end.next_multiple_of(FIRST_LOG_AT) + FIRST_LOG_AT;
        let mut end = start;
        for batch in logged.tree.snapshot() {
            self.file.write_all_at(&batch, end)?;
            end += batch.len() as u64;
        }
        self.file.write_all_at(&start.to_le_bytes(), START_AT)?;
        (logged.end, logged.limit) = (end, end + (end - start) + SLACK_BYTES);
        let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        Ok(fallocate(&self.file, hole, FIRST_LOG_AT.cast_signed(), (start - FIRST_LOG_AT).cast_signed())?)
    }

    fn write(&self, logged: &mut Logged) -> io::Result<()> {
        let Some(batch) = logged.tree.take_batch() else { return Ok(()) };
        self.file.write_all_at(&batch, logged.end)?;
        logged.end += batch.len() as u64;
        if logged.end > logged.limit { self.compact(logged) } else { Ok(()) }
    }
}

/// The locked tree.
pub(crate) struct TreeGuard<'s> {
    state: &'s State,
    /// `None` only while the guard is dropped.
    logged: Option<MutexGuard<'s, Logged>>,
}

impl Deref for TreeGuard<'_> {
    type Target = Tree;

    fn deref(&self) -> &Tree {
        &self.logged.as_ref().expect("only the drop takes it").tree
    }
}

impl DerefMut for TreeGuard<'_> {
    fn deref_mut(&mut self) -> &mut Tree {
        &mut self.logged.as_mut().expect("only the drop takes it").tree
    }
}

impl Drop for TreeGuard<'_> {
    fn drop(&mut self) {
        let Some(mut logged) = self.logged.take() else { return };
        if let Err(error) = self.state.write(&mut logged) {
            // The kernel must not learn anything that the log lacks. The next worker gets the request again.
            tracing::error!("the state of the mount cannot be written: {error}");
            std::process::exit(1);
        }
        let freed = logged.tree.take_freed();
        drop(logged);
        for freed in freed {
            // It may be gone already: the mount may have ended, and a draft may have had no content.
            match freed {
                Freed::Backing(id) => drop(weir_ring::sys::close_backing(&self.state.device, id)),
                Freed::Staging(node) => drop(self.state.staging_of(node).map(std::fs::remove_file)),
            }
        }
    }
}
