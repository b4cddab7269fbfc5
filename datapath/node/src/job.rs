//! The ways in which the node of `weir run` differs from that of a cluster: it shares its host and its disk with others.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use weir_agreement::{Command, ControlError};
use weir_cache::Runs;
use weir_ring::sys;
use weir_store::Allowance;
use weir_threads::Place;
use weir_types::Bucket;
use weir_types::limits::Hardware;

use crate::{Node, NodeError};

/// The cluster that labels the disk, whichever job uses it.
pub(crate) const DISK_CLUSTER: &str = "weir-run";
/// The caches and windows are sized as for a host with at most this much.
const CORES_MAX: usize = 8;
const MEMORY_MAX: u64 = 4 << 30;
/// The least pause between two counts of the files, and the factor by which it is longer than a count.
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(1);
const COUNT_PAUSE_FACTOR: u32 = 50;

/// The size of each of the journal's two segments, in bytes. A cache journals only names, and an empty one must be small.
pub(crate) const JOURNAL_BYTES: u64 = 1 << 20;

/// Makes a node the cache of `weir run`. It takes a disk that an earlier node has used.
#[derive(Clone, Copy, Debug)]
pub struct JobCache {
    /// The most space that it takes on its disk, until [`Node::resize`].
    pub bytes: u64,
    /// The space that its files took at the last count. A new count may take minutes.
    pub used: u64,
}

impl JobCache {
    /// The space that the files on a disk take.
    pub fn count(disk: &Path) -> u64 {
        size_of_tree(disk)
    }

    /// The bytes that this user may still write in a directory, within the file system and the quotas.
    pub fn free_bytes(dir: &File) -> io::Result<u64> {
        let space = nix::sys::statvfs::fstatvfs(dir)?;
        Ok((space.blocks_available() * space.fragment_size()).min(sys::quota_left(dir).unwrap_or(u64::MAX)))
    }
}

/// The calls of `weir run`.
impl Node {
    /// The programs that use this node.
    pub fn runs(&self) -> &Runs {
        self.shared().cache.runs()
    }

    /// Serves a connection to the port of a run.
    pub fn serve_run(&self, stream: TcpStream, client: SocketAddr, run: u64) {
        if stream.set_nonblocking(true).is_ok() {
            self.shared().serve(OwnedFd::from(stream).into(), client, run);
        }
    }

    /// The time on the clock that [runs](Self::runs) use, in nanoseconds since 1970.
    pub fn now_ns(&self) -> u64 {
        self.shared().cache.now()
    }

    /// Makes a directory an origin, under its default name.
    pub fn add_directory(&self, path: &Path) -> Result<(), NodeError> {
        self.shared().origins.add_directory(path).map_err(|error| NodeError::Origin(error.to_string()))
    }

    /// Adds a remote bucket to the cluster, without a request to its origin.
    pub fn add_bucket(&self, bucket: Bucket) -> Result<(), ControlError> {
        self.propose(Command::AddRemoteBucket { bucket, now_ns: self.now_ns() })
    }

    /// The space that its files take.
    pub fn used_bytes(&self) -> u64 {
        self.allowance().map_or(0, Allowance::used)
    }

    /// The bytes that it has fetched from origins.
    pub fn fetched_bytes(&self) -> u64 {
        self.shared().origins.stats().bytes
    }

    /// Changes [`JobCache::bytes`].
    pub fn resize(&self, bytes: u64) {
        if self.allowance().is_some_and(|allowance| allowance.resize(bytes) != bytes) {
            self.shared().disks.now().disks.iter().for_each(|disk| disk.room.wake());
        }
    }
}

pub(crate) fn modest(hardware: Hardware) -> Hardware {
    Hardware { cores: hardware.cores.min(CORES_MAX), memory: hardware.memory.min(MEMORY_MAX), ..hardware }
}

/// Counts the node's files from time to time, until it is dropped.
///
/// The disk charges its own changes to the allowance. A count adds the others, such as those of a job that was killed.
pub(crate) struct Recount {
    pub(crate) allowance: Arc<Allowance>,
    _running: mpsc::Sender<()>,
}

impl Recount {
    pub(crate) fn start(allowance: Arc<Allowance>, disk: PathBuf) -> Result<Self, NodeError> {
        let (running, ended) = mpsc::channel();
        let recount = Self { allowance: allowance.clone(), _running: running };
        let count = move || {
            let began = Instant::now();
            allowance.recount(|| size_of_tree(&disk));
            COUNT_PAUSE_MIN.max(began.elapsed() * COUNT_PAUSE_FACTOR)
        };
        let work = move || while ended.recv_timeout(count()) == Err(RecvTimeoutError::Timeout) {};
        weir_threads::spawn("space-count", Place::Service, work)
            .map_err(|error| NodeError::Io { what: "space-count".into(), error })?;
        Ok(recount)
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
