//! The control group of a sandbox: a limit of memory that the kernel enforces.
//!
//! Process 1 measures the processes and stops the largest with a clear message. It cannot see memory that no process
//! has mapped, such as a `memfd` or the buffers of pipes. The control group counts that too.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use crate::launch::Launch;

/// Bytes added to the group's memory limit. They cover process 1, the kernel's tables, and the growth of the processes
/// between two measurements by process 1.
const SPARE_BYTES: u64 = 128 << 20;
/// The beginning of a group's name. The ID of the node's process and a number follow.
const PREFIX: &str = "weir-etl-";
/// Attempts to remove a group, and the pause between them. The kernel needs a moment to end the last processes.
const REMOVALS_MAX: u32 = 200;
const PAUSE: Duration = Duration::from_millis(10);

/// A control group of version 2, or of the memory controller of version 1. It is removed when dropped.
pub(crate) struct Group(PathBuf);

impl Group {
    /// Creates a group for a sandbox within the group `parent`.
    pub(crate) fn create(parent: &Path, launch: &Launch) -> io::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let is_unified = parent.join("cgroup.controllers").exists();
        if is_unified {
            fs::write(parent.join("cgroup.subtree_control"), "+memory")?;
        } else if !parent.join("memory.limit_in_bytes").exists() {
            return Err(io::Error::other("expected a control group with the memory controller"));
        }
        remove_orphans(parent);
        let dir =
            parent.join(format!("{PREFIX}{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir_all(&dir)?;
        let group = Self(dir);
        // `/tmp` and `/dev/shm` are in memory too.
        let bytes = (launch.memory_bytes + 2 * launch.tmp_bytes + SPARE_BYTES).to_string();
        let (limit, swap, swap_bytes) = match is_unified {
            true => ("memory.max", "memory.swap.max", "0"),
            false => ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", bytes.as_str()),
        };
        fs::write(group.0.join(limit), &bytes)?;
        // Ignore errors: a kernel without swap accounting does not have this file.
        let _ = fs::write(group.0.join(swap), swap_bytes);
        Ok(group)
    }

    /// Moves a process into the group. Children that the process starts afterwards belong to the group too.
    pub(crate) fn add(&self, process: u32) -> io::Result<()> {
        fs::write(self.0.join("cgroup.procs"), process.to_string())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for _ in 0..REMOVALS_MAX {
            match fs::remove_dir(&self.0) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => thread::sleep(PAUSE),
                _ => return,
            }
        }
    }
}

/// Removes the groups of nodes that were killed. The kernel refuses to remove a group with processes.
fn remove_orphans(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let node = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split_once('-'));
        if node.is_some_and(|(process, _)| !Path::new("/proc").join(process).exists()) {
            let _ = fs::remove_dir(entry.path());
        }
    }
}
