//! The ways in which the node of `weir run` differs from that of a cluster: it shares its host and its disk with others.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use weir_store::Allowance;
use weir_threads::Place;
use weir_types::limits::Hardware;

use crate::NodeError;

/// The cluster that labels the disk, whichever job uses it.
pub(crate) const DISK_CLUSTER: &str = "weir-run";
/// The caches and windows are sized as for a host with at most this much.
const CORES_MAX: usize = 8;
const MEMORY_MAX: u64 = 4 << 30;
/// The least pause between two counts of the files, and the factor by which it is longer than a count.
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(1);
const COUNT_PAUSE_FACTOR: u32 = 50;

/// Makes a node the cache of one job. It takes a disk that an earlier job has used.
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
    Arc::new(Allowance::new(job.bytes, JobCache::last_size(disk)))
}

/// Counts the node's files from time to time, until it is dropped.
///
/// The disk charges its own changes to the allowance. A count adds the others, such as those of a job that was killed.
pub(crate) struct Recount {
    _running: mpsc::Sender<()>,
}

impl Recount {
    pub(crate) fn start(allowance: Arc<Allowance>, disk: PathBuf) -> Result<Self, NodeError> {
        let (running, ended) = mpsc::channel();
        let count = move || {
            let began = Instant::now();
            drop(fs::write(size_file(&disk), allowance.recount(|| size_of_tree(&disk)).to_string()));
            COUNT_PAUSE_MIN.max(began.elapsed() * COUNT_PAUSE_FACTOR)
        };
        let work = move || while ended.recv_timeout(count()) == Err(RecvTimeoutError::Timeout) {};
        weir_threads::spawn("space-count", Place::Service, work)
            .map_err(|error| NodeError::Io { what: "space-count".into(), error })?;
        Ok(Self { _running: running })
    }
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
