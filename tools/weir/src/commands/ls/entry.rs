//! An entry as `weir ls` prints it.

use std::time::SystemTime;

use serde::Serialize;
use weir_ais::{EntryFlags, LsoEntry};

/// One line of a listing.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) size: u64,
    /// On the node's disks.
    pub(super) cached: bool,
    /// Some of its blocks are on the node's disks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) partial: bool,
    /// Its owner did not answer, so it may be cached or not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) unknown: bool,
    /// A directory of a listing without recursion.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) dir: bool,
    /// An archive that is followed by its members, or one of these members.
    #[serde(skip)]
    pub(super) opened: bool,
    /// The origin has another version of the cached object. Only listings with `--diff` set this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) changed: bool,
    /// The origin does not have the cached object. Only listings with `--diff` set this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) gone: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) checksum: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) atime: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) custom: String,
    /// Target and mountpath.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) location: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) copies: Option<u16>,
    #[serde(skip)]
    pub(super) modified: Option<SystemTime>,
}

impl From<LsoEntry> for Entry {
    fn from(entry: LsoEntry) -> Self {
        let modified = entry.modified();
        let LsoEntry { name, size, flags, version, checksum, atime, custom, location, copies } = entry;
        Self {
            name,
            size,
            cached: flags.has(EntryFlags::CACHED),
            partial: flags.has(EntryFlags::PARTIAL),
            unknown: flags.has(EntryFlags::UNKNOWN),
            dir: flags.has(EntryFlags::DIR),
            changed: flags.has(EntryFlags::CHANGED),
            gone: flags.has(EntryFlags::GONE),
            opened: flags.has(EntryFlags::ARCHIVE | EntryFlags::IN_ARCHIVE),
            version,
            checksum,
            atime,
            custom,
            location,
            copies: (copies > 0).then_some(copies),
            modified,
        }
    }
}
