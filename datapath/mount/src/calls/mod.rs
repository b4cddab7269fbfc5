//! Translates the kernel's requests into calls of a [`FileSystem`], and their results into replies.

mod access;
mod dispatch;
mod locks;
mod read;

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;

use parking_lot::Mutex;
use weir_files::{FileSystem, Modes, Named, Options, Stat};
use weir_fuse::Attributes;

use crate::ahead::{Ahead, PIECE_BYTES};
use crate::client::Client;
use crate::host::{Linux, since_1970};
use crate::staging::StagingDir;
use crate::state::State;
use crate::{MountError, Settings};
pub(crate) use read::{Bytes, Reading};

/// Programs such as `cp` and Python read in this size, in bytes. Each read without the page cache is a request.
const BLOCK_BYTES: u32 = 256 << 10;
/// The same for a large file, of which a program may want only a sample.
const SAMPLE_BLOCK_BYTES: u32 = 128 << 10;

fn block_bytes(size: u64) -> u32 {
    if size > PIECE_BYTES { SAMPLE_BLOCK_BYTES } else { BLOCK_BYTES }
}

/// A mounted bucket, as one worker serves it.
pub(crate) struct Mount {
    pub(crate) settings: Settings,
    pub(crate) files: FileSystem,
    pub(crate) host: Arc<Linux>,
    pub(crate) client: Arc<Client>,
    pub(crate) ahead: Arc<Ahead>,
    /// The handles that read by requests.
    pub(crate) readings: Mutex<HashMap<u64, Arc<Mutex<Reading>>>>,
    /// The inodes that have a backing file, in the order in which they got it.
    pub(crate) backed: Mutex<VecDeque<u64>>,
    /// The abilities that were agreed with the kernel.
    pub(crate) abilities: AtomicU64,
    /// Cleared when the kernel refuses passthrough to this process.
    may_pass: AtomicBool,
    waiters: locks::Waiters,
    /// Stands in for unknown times, in nanoseconds since 1970.
    started_ns: u64,
}

impl Mount {
    /// Goes on where the last worker has stopped.
    pub(crate) fn restore(settings: Settings, device: File, state: File) -> Result<Self, MountError> {
        let started_ns = since_1970(
            state.metadata().and_then(|stat| stat.created()).unwrap_or_else(|_| SystemTime::now()),
        );
        let (state, tree) = State::restore(state)?;
        let staging = StagingDir::new(settings.staging.clone());
        let client = Arc::new(Client::new(settings.clone(), staging.clone(), tree.notes())?);
        let host = Arc::new(Linux { device, state, staging: staging.clone(), client: client.clone() });
        let options = Options {
            id: settings.id(),
            is_writable: settings.staging.is_some(),
            ttl: settings.lifetime,
            prefix_bytes: settings.prefix.len(),
            listing_bytes_max: settings.listing_bytes_max(),
            inodes_max: settings.inodes_max(),
        };
        let backed =
            tree.from(0).filter(|(_, inode)| inode.backing.is_some()).map(|(node, _)| node).collect();
        Ok(Self {
            files: FileSystem::new(options, tree, client.clone(), staging, host.clone()),
            ahead: Ahead::new(client.clone(), settings.ahead_bytes_max(), settings.threads_max() / 2),
            backed: Mutex::new(backed),
            abilities: host.state.abilities().into(),
            may_pass: true.into(),
            readings: Mutex::default(),
            waiters: locks::Waiters::default(),
            started_ns,
            settings,
            host,
            client,
        })
    }

    fn can(&self, ability: u64) -> bool {
        self.abilities.load(Relaxed) & ability != 0
    }

    fn modes(&self) -> Modes {
        Modes { owner: self.settings.owner, file: self.settings.file_mode }
    }

    fn attributes(&self, stat: &Stat) -> Attributes {
        Attributes {
            number: stat.number,
            is_dir: stat.is_dir,
            size: stat.size,
            modified_ns: if stat.modified_ns == 0 { self.started_ns } else { stat.modified_ns },
            mode: self.modes().of(stat.is_dir),
            // For a directory, 1 tells `find` that the number says nothing about its children.
            links: u32::from(!stat.is_removed),
            owner: self.settings.owner,
            block_bytes: block_bytes(stat.size),
            lifetime: stat.ttl,
        }
    }

    fn entry(&self, named: &Named) -> weir_fuse::Entry {
        weir_fuse::Entry { node: named.node, lifetime: named.ttl, attributes: self.attributes(&named.stat) }
    }
}
