//! The files of one cache process: `DISK/weir-UID/ORIGIN-N`. The process holds the lock of that directory.
//!
//! Only the cached objects, the node's ID and the [`Record`] outlast the process. Each one has a new cluster, so it does not matter
//! which hosts the last job had. The same IDs give each object the same owner again.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use weir_cluster::NodeId;

use super::disk::at;
use super::fingerprint::Identities;

/// The digits of an origin's hash in the name of a slot.
const ORIGIN_DIGITS: usize = 12;
/// A record is padded to a multiple of this many bytes, so that a full disk can still take its changes.
const RECORD_BYTES: usize = 4096;

pub(super) struct Slot {
    pub(super) dir: PathBuf,
    pub(super) lock: File,
}

/// What other processes must know about a slot.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The S3 endpoint. Empty in a slot of 0.6.0, which has no record.
    pub(super) origin: String,
    /// The directories of which it may have files.
    pub(super) directories: Vec<PathBuf>,
    /// The identities of its last process, and since when it has had each, in nanoseconds since 1970.
    pub(super) identities: Identities,
    pub(super) trusted_since: [u64; 3],
    pub(super) is_pooled: bool,
    /// When its last process started or ended, in nanoseconds since 1970.
    pub(super) last_use: u64,
    /// The space of its files, and the size of the whole cache, in bytes.
    pub(super) used: u64,
    pub(super) size: u64,
    /// The fields from here on count only while a process has the slot. This one is the [fingerprint](super::fingerprint::of_process) of
    /// the runs that may attach. It is empty if the slot is about to become free.
    pub(super) admits: String,
    pub(super) pid: u32,
    pub(super) port: u16,
    /// The smallest `--size` of its runs.
    pub(super) size_flag: Option<u64>,
    /// The space that no other process may count on, in bytes.
    pub(super) claim: u64,
}

impl Record {
    pub(super) fn read(slot: &Path) -> Self {
        let own = fs::read(slot.join("record")).ok().and_then(|text| serde_json::from_slice(&text).ok());
        own.unwrap_or_else(|| {
            let counted =
                fs::read_to_string(slot.join("cache/.weir/size")).ok().and_then(|text| text.parse().ok());
            Self { used: counted.unwrap_or(0), ..Self::default() }
        })
    }
}

pub(super) fn now_ns() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_nanos() as u64)
}

impl Slot {
    /// The beginning of the names of an origin's slots. The node serves immutable objects unchecked, so they must not be another origin's.
    pub(super) fn hash(origin: &str) -> String {
        hex::encode(&Sha256::digest(origin)[..ORIGIN_DIGITS / 2])
    }

    /// That hash in the path of a slot. `None` for any other path.
    pub(super) fn origin_of(dir: &Path) -> Option<&str> {
        let (hash, number) = dir.file_name()?.to_str()?.split_once('-')?;
        (hash.len() == ORIGIN_DIGITS && hex::decode(hash).is_ok() && number.parse::<u32>().is_ok())
            .then_some(hash)
    }

    /// `None` if another process has the slot.
    pub(super) fn take(dir: &Path) -> Option<Self> {
        let lock = File::open(dir).ok()?;
        lock.try_lock().is_ok().then(|| Self { dir: dir.to_owned(), lock })
    }

    /// The caller has the lock of the disk.
    pub(super) fn write(&self, record: &Record) -> Result<(), String> {
        let path = self.dir.join("record");
        let write = || {
            let (file, mut text) = (
                File::options().write(true).create(true).truncate(false).open(&path)?,
                serde_json::to_vec(record)?,
            );
            text.resize(text.len().next_multiple_of(RECORD_BYTES).max(file.metadata()?.len() as usize), b' ');
            file.write_all_at(&text, 0)
        };
        write().map_err(at(&path))
    }

    pub(super) fn listen(&self) -> Result<UnixListener, String> {
        drop(fs::remove_file(socket_in(&self.lock)));
        UnixListener::bind(socket_in(&self.lock)).map_err(at(&self.dir))
    }

    pub(super) fn connect(dir: &Path) -> io::Result<UnixStream> {
        let dir = File::open(dir)?;
        UnixStream::connect(socket_in(&dir))
    }

    /// The directory of the cached objects.
    pub(super) fn disk(&self) -> PathBuf {
        self.dir.join("cache")
    }

    /// A path for something that ends with the process.
    pub(super) fn state(&self, name: &str) -> PathBuf {
        self.dir.join("run").join(name)
    }

    pub(super) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// The ID of the target. The disk has a label with it, and one without the other is useless.
    pub(super) fn target_id(&self) -> Result<String, String> {
        let path = self.dir.join("id");
        let known = fs::read_to_string(&path).ok().filter(|id| NodeId::new(id).is_ok());
        if let Some(id) = known.filter(|_| Self::has_objects(&self.dir)) {
            return Ok(id);
        }
        remove(&self.disk())?;
        let id = format!("t{:015x}", rand::random::<u64>() >> 4);
        fs::write(&path, &id).map_err(at(&path))?;
        Ok(id)
    }

    /// Whether a node could start on the objects of a slot.
    pub(super) fn has_objects(dir: &Path) -> bool {
        ["id", "cache/.weir/identity"].iter().all(|name| dir.join(name).try_exists().unwrap_or(true))
    }

    pub(super) fn remove_state(&self) -> Result<(), String> {
        remove(&self.dir.join("run"))
    }

    /// The ID goes first, so that nobody uses the rest if this process is killed.
    pub(super) fn remove(self) -> Result<(), String> {
        drop(fs::remove_file(self.dir.join("id")));
        remove(&self.disk()).and_then(|()| remove(&self.dir))
    }
}

/// The path of the directory itself may be too long for the address of a socket.
fn socket_in(dir: &File) -> String {
    format!("/proc/self/fd/{}/socket", dir.as_raw_fd())
}

fn remove(dir: &Path) -> Result<(), String> {
    fs::remove_dir_all(dir).or_else(|error| if dir.exists() { Err(at(dir)(error)) } else { Ok(()) })
}
