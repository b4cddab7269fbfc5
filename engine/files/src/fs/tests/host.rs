//! A host in memory: its clock, its staging disk, and the log that outlives a worker.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;

use crate::*;

#[derive(Default)]
pub(super) struct Machine {
    pub(super) id: u64,
    pub(super) is_read_only: bool,
    /// Whether the keys count as those below a prefix.
    pub(super) has_prefix: bool,
    /// The `st_ino` of the caller's working directory. With 0, the mount cannot inspect it.
    pub(super) working_dir: AtomicU64,
    /// Whether a node hands files over, so that later opens need no request.
    pub(super) has_node: bool,
    pub(super) clock: AtomicU64,
    pub(super) is_killing: AtomicBool,
    pub(super) log: Mutex<Vec<u8>>,
    pub(super) files: Mutex<BTreeMap<u64, Vec<u8>>>,
    pub(super) manifests: Mutex<BTreeMap<u64, Vec<u8>>>,
}

impl Staging for Machine {
    fn read(&self, file: u64, offset: u64, room: &mut [u8]) -> Result<()> {
        room.copy_from_slice(&self.files.lock().entry(file).or_default()[offset as usize..][..room.len()]);
        Ok(())
    }

    fn write(&self, file: u64, offset: u64, bytes: &[u8]) -> Result<()> {
        self.resize(file, self.size(file).max(offset + bytes.len() as u64))?;
        self.files.lock().get_mut(&file).unwrap()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn size(&self, file: u64) -> u64 {
        self.files.lock().get(&file).map_or(0, |bytes| bytes.len() as u64)
    }

    fn resize(&self, file: u64, size: u64) -> Result<()> {
        self.files.lock().entry(file).or_default().resize(size as usize, 0);
        Ok(())
    }

    fn reserve(&self, _: u64, _: std::ops::Range<u64>) -> Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    fn set_manifest(&self, file: u64, manifest: Option<&[u8]>) -> Result<()> {
        self.manifests.lock().remove(&file);
        self.manifests.lock().extend(manifest.map(|manifest| (file, manifest.to_vec())));
        Ok(())
    }
}

impl Host for Machine {
    fn now_ns(&self) -> u64 {
        self.clock.fetch_add(1, Relaxed) + 1
    }

    fn wall_ns(&self) -> u64 {
        self.now_ns()
    }

    fn random(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.now_ns().to_le_bytes())
    }

    fn sleep(&self, time: Duration) {
        self.clock.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    fn in_parallel(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        (0..count).for_each(work);
    }

    fn is_interrupted(&self, is_outage: bool) -> bool {
        assert!(is_outage, "the only thread waits for its own lock");
        false
    }

    fn warn(&self, _: &Failure) {}

    fn save(&self, tree: &mut Tree) {
        self.log.lock().extend(tree.take_batch().unwrap_or_default());
    }

    fn free(&self, freed: Freed) {
        if let Freed::Staging(file) = freed {
            self.files.lock().remove(&file);
            self.manifests.lock().remove(&file);
        }
    }

    fn invalidate(&self, _: u64) {}

    fn drop_pages(&self, _: u64) {}

    fn extend(&self, _: u64, _: u64) {}

    fn working_dir(&self) -> Option<u64> {
        Some(self.working_dir.load(Relaxed)).filter(|number| *number != 0)
    }

    fn process_of(&self, thread: u32) -> u32 {
        thread
    }

    fn is_killed(&self, _: u32) -> bool {
        self.is_killing.load(Relaxed)
    }

    fn can_write(&self, _: u32, _: u64) -> bool {
        false
    }
}
