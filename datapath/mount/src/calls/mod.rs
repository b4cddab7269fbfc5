//! Carries out the kernel's requests.
//!
//! Each may come a second time, after a worker has died in the middle of it. So a handle has the number of the request that
//! made it, and a repeated change succeeds if its result is there.
//!
//! A thread takes the lock of a draft before those of the tree and the listings. It holds neither of these during a request
//! to a node.

mod names;
mod open;
mod rename;
mod write;

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime};

use nix::errno::Errno;
use parking_lot::Mutex;
use weir_files::{Entry, Inode, Lifetimes, Listings, path};
use weir_fuse::Attributes;
use weir_types::limits::OBJECT_NAME_BYTES_MAX;

use crate::ahead::Ahead;
use crate::client::Client;
use crate::failure::Result;
use crate::state::State;
use crate::{MountError, Settings};
pub(crate) use open::{Bytes, Reading};

/// How long a new object of others may stay hidden, if the lifetime of names is not shorter.
const ABSENCE_MAX: Duration = Duration::from_secs(5);
/// The lifetime of facts that never change. The kernel takes no longer one.
const FOREVER: Duration = Duration::from_secs(365 * 86_400);
/// Programs such as `cp` and Python read in this size, in bytes. Each read without the page cache is a request.
const BLOCK_BYTES: u32 = 256 << 10;

/// A mounted bucket, as one worker serves it.
pub(crate) struct Mount {
    pub(crate) settings: Settings,
    pub(crate) device: Arc<File>,
    pub(crate) state: State,
    pub(crate) client: Arc<Client>,
    pub(crate) listings: Mutex<Listings>,
    pub(crate) ahead: Arc<Ahead>,
    /// The handles that read by requests.
    pub(crate) readings: Mutex<HashMap<u64, Arc<Mutex<Reading>>>>,
    /// The inodes that have a backing file, in the order in which they got it.
    pub(crate) backed: Mutex<VecDeque<u64>>,
    /// The abilities that were agreed with the kernel.
    pub(crate) abilities: AtomicU64,
    /// Cleared when the kernel refuses passthrough to this process.
    may_pass: AtomicBool,
    /// The lock of each file that is being changed, with its staging file once that is open.
    drafts: Mutex<HashMap<u64, Arc<Mutex<Option<File>>>>>,
    /// The threads that come again to write a path, and until when its readers wait for them.
    reserved: Mutex<HashMap<u32, (String, Instant)>>,
    /// Lookups that need the same page take turns.
    listing_turns: Box<[Mutex<()>]>,
    started: Instant,
    /// The time that directories show, in nanoseconds since 1970.
    started_ns: u64,
}

impl Mount {
    /// Goes on where the last worker has stopped.
    pub(crate) fn restore(
        settings: Settings,
        device: File,
        state: File,
    ) -> std::result::Result<Self, MountError> {
        let device = Arc::new(device);
        let started_ns = state.metadata().and_then(|stat| stat.created()).map_or(wall_ns(), since_1970);
        let state = State::restore(state, device.clone(), settings.staging.clone())?;
        let client = Arc::new(Client::new(settings.clone(), state.tree().notes())?);
        let nanos = |lifetime: Duration| lifetime.min(FOREVER).as_nanos() as u64;
        let lifetimes = Lifetimes {
            name_ns: nanos(settings.lifetime.unwrap_or(FOREVER)),
            absence_ns: nanos(settings.lifetime.map_or(FOREVER, |lifetime| lifetime.min(ABSENCE_MAX))),
        };
        let backed =
            state.tree().from(0).filter(|(_, inode)| inode.backing.is_some()).map(|(node, _)| node).collect();
        let (readings, drafts, reserved) = Default::default();
        let mount = Self {
            listings: Mutex::new(Listings::new(lifetimes, settings.listing_bytes_max())),
            ahead: Ahead::new(client.clone(), settings.ahead_bytes_max(), settings.threads_max() / 2),
            backed: Mutex::new(backed),
            abilities: state.abilities().into(),
            may_pass: true.into(),
            listing_turns: (0..256).map(|_| Mutex::default()).collect(),
            started: Instant::now(),
            started_ns,
            settings,
            device,
            state,
            client,
            readings,
            drafts,
            reserved,
        };
        mount.measure_drafts();
        Ok(mount)
    }

    /// The clock of lifetimes. It is never 0.
    pub(crate) fn now_ns(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64 + 1
    }

    fn can(&self, ability: u64) -> bool {
        self.abilities.load(Relaxed) & ability != 0
    }

    /// The path of a name in a directory.
    fn path_in(&self, dir: u64, name: &[u8]) -> Result<String> {
        let name = std::str::from_utf8(name).map_err(|_| Errno::EILSEQ)?;
        let path = path::join(self.state.tree().get(dir).ok_or(Errno::ESTALE)?.path(), name);
        let fits = path::is_name(name) && self.settings.prefix.len() + path.len() <= OBJECT_NAME_BYTES_MAX;
        if fits { Ok(path) } else { Err(Errno::ENAMETOOLONG.into()) }
    }

    /// Notes the present meaning of a path.
    fn note(&self, path: &str, entry: Option<Entry>) {
        self.listings.lock().note(path, entry, self.now_ns());
    }

    fn attributes(&self, inode: &Inode) -> Attributes {
        let stored = inode.stored.unwrap_or_default();
        let (size, modified_ns) = inode.staged().map_or((stored.size, stored.modified_ns), |draft| {
            (draft.size, if draft.is_changed { draft.modified_ns } else { stored.modified_ns })
        });
        let (mode, searchable) = (self.settings.file_mode, (self.settings.file_mode & 0o444) >> 2);
        Attributes {
            number: inode.number,
            is_dir: inode.is_dir,
            size,
            modified_ns: if modified_ns == 0 { self.started_ns } else { modified_ns },
            mode: if inode.is_dir { mode | searchable } else { mode },
            // For a directory, 1 tells `find` that the number says nothing about its children.
            links: u32::from(!inode.is_removed),
            owner: self.settings.owner,
            block_bytes: BLOCK_BYTES,
            // An inode keeps its version, and the kernel asks again for the name. Only a draft changes.
            lifetime: if inode.draft.is_some() { Duration::ZERO } else { FOREVER },
        }
    }

    /// Tells the kernel that the size or the time of an inode has changed.
    fn forget_attributes(&self, node: u64) {
        // It fails if the kernel has forgotten the whole inode.
        drop((&*self.device).write(&weir_fuse::Reply::forget_attributes(node)));
    }
}

fn since_1970(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}

fn wall_ns() -> u64 {
    since_1970(SystemTime::now())
}
