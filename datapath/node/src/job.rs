//! The ways in which the node of `weir run` differs from that of a cluster: it shares its host and its disk with others.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use nix::sys::statvfs::statvfs;
use weir_store::Allowance;
use weir_threads::Place;
use weir_types::limits::Hardware;

use crate::NodeError;

/// The cluster that labels the disk, whichever job uses it.
pub(crate) const DISK_CLUSTER: &str = "weir-run";
/// The caches and windows are sized as for a host with at most this much.
const CORES_MAX: usize = 8;
const MEMORY_MAX: u64 = 4 << 30;
/// How often the file system's growth is attributed.
const TICK: Duration = Duration::from_millis(100);
/// The least pause between two counts of the files, and the factor by which it is longer than a count.
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(1);
const COUNT_PAUSE_FACTOR: u32 = 50;
/// The space that a request may take beyond its bytes: a last block, a directory and a sidecar.
const REQUEST_BYTES: u64 = 16 << 10;

/// Makes a node the cache of one job. It admits only the user who runs it, and takes a disk that an earlier job has used.
#[derive(Clone, Copy, Debug)]
pub struct JobCache {
    /// The most space that it takes on its disk.
    pub bytes: u64,
}

impl JobCache {
    /// The space that the files on this disk took at their last count. Counting may take minutes.
    pub fn last_size(disk: &Path) -> u64 {
        fs::read_to_string(size_file(disk)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

fn size_file(disk: &Path) -> PathBuf {
    disk.join(".weir/size")
}

pub(crate) fn modest(hardware: Hardware) -> Hardware {
    Hardware { cores: hardware.cores.min(CORES_MAX), memory: hardware.memory.min(MEMORY_MAX), ..hardware }
}

pub(crate) fn allowance(job: JobCache, disk: &Path) -> Arc<Allowance> {
    let allowance = Allowance::new(job.bytes);
    allowance.set_foreign(used(disk).unwrap_or(0).saturating_sub(JobCache::last_size(disk)));
    Arc::new(allowance)
}

/// Tells the node's own space from that of other programs, until it is dropped.
///
/// The file system reports only their sum. A count of the node's files gives the difference. Between two counts, growth
/// belongs to others as far as the node's traffic cannot explain it, so a large checkpoint beside the cache evicts nothing.
pub(crate) struct Accountant {
    _running: [mpsc::Sender<()>; 2],
}

impl Accountant {
    /// `traffic` returns the node's requests and the bytes that it has received, both since its start.
    pub(crate) fn start(
        allowance: Arc<Allowance>,
        disk: PathBuf,
        traffic: impl Fn() -> (u64, u64) + Send + 'static,
    ) -> Result<Self, NodeError> {
        let (counted, counted_disk) = (allowance.clone(), disk.clone());
        let count = repeat("space-count", move || {
            let (began, before) = (Instant::now(), used(&counted_disk));
            let own = size_of_tree(&counted_disk);
            // Files that come or go during the count must not make the node's share look smaller than it is.
            if let Some((before, after)) = before.zip(used(&counted_disk)) {
                counted.set_foreign(before.min(after).saturating_sub(own));
                drop(fs::write(size_file(&counted_disk), own.to_string()));
            }
            COUNT_PAUSE_MIN.max(began.elapsed() * COUNT_PAUSE_FACTOR)
        })?;
        let written_max = move || {
            let (requests, bytes) = traffic();
            // An object that is assembled from blocks or parts is written twice.
            requests * REQUEST_BYTES + 2 * bytes
        };
        // Bytes reach the disk a moment after they are counted, so the traffic of a second explains the growth of a tick.
        let (mut last, mut written) = (used(&disk), [written_max(); 10]);
        let attribute = repeat("space-watch", move || {
            let now = used(&disk);
            let grown =
                now.zip(std::mem::replace(&mut last, now)).map_or(0, |(now, last)| now.saturating_sub(last));
            written.rotate_right(1);
            let before = std::mem::replace(&mut written[0], written_max());
            allowance.add_foreign(grown.saturating_sub(written[0].saturating_sub(before)));
            TICK
        })?;
        Ok(Self { _running: [count, attribute] })
    }
}

/// Runs `step`, which returns the pause after it, until the sender is dropped.
fn repeat(
    name: &'static str,
    mut step: impl FnMut() -> Duration + Send + 'static,
) -> Result<mpsc::Sender<()>, NodeError> {
    let (running, ended) = mpsc::channel();
    let work = move || while ended.recv_timeout(step()) == Err(RecvTimeoutError::Timeout) {};
    weir_threads::spawn(name, Place::Service, work)
        .map_err(|error| NodeError::Io { what: name.into(), error })?;
    Ok(running)
}

fn used(disk: &Path) -> Option<u64> {
    statvfs(disk).ok().map(|space| space.blocks().saturating_sub(space.blocks_free()) * space.fragment_size())
}

/// As du(1) counts it. A file that vanishes meanwhile counts as empty.
fn size_of_tree(root: &Path) -> u64 {
    let (mut bytes, mut dirs) = (0, vec![root.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let Ok(found) = entry.metadata() else { continue };
            bytes += found.blocks() * 512;
            dirs.extend(found.is_dir().then(|| entry.path()));
        }
    }
    bytes
}
