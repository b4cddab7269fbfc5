//! An object as a node shows it, and when one version continues another.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// One content of an object.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Version {
    /// Size in bytes.
    pub size: u64,
    /// The time of its last change, in nanoseconds since 1970. 0 if it is unknown.
    pub modified_ns: u64,
    /// Tells it from the other contents of its name.
    pub tag: u64,
}

impl Version {
    /// An object of the cluster. Its time of change is exact, and listings and reads both show it.
    pub fn of_cluster(size: u64, modified_ns: u64) -> Self {
        Self { size, modified_ns, tag: modified_ns }
    }

    /// An object of an origin.
    pub fn of_origin(size: u64, modified_ns: u64, etag: &str) -> Self {
        Self { size, modified_ns, tag: weir_types::checksum::etag_digest(etag) }
    }

    /// Whether both have the same bytes.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.size, self.tag) == (other.size, other.tag)
    }
}

/// The meaning of a name in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry {
    /// Objects exist below it. They hide an object of the same name.
    Dir,
    /// An object.
    File(Version),
}

/// A moment at which a directory had its path.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DirStamp {
    /// The log index of the bucket's last directory rename.
    pub index: u64,
    /// Nanoseconds since 1970, by a node's clock.
    pub time_ns: u64,
    /// The version of the cluster map.
    pub map_version: u64,
}

/// All versions of an object share this ID while mounts only append to it. So each is a prefix of the later ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogId {
    /// Random.
    pub id: u64,
    /// The [`Version::tag`] before the first append, or 0.
    pub base: u64,
}

impl LogId {
    /// Reads the form that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (id, base) = text.split_once('-')?;
        Some(Self { id: u64::from_str_radix(id, 16).ok()?, base: u64::from_str_radix(base, 16).ok()? })
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:x}-{:x}", self.id, self.base)
    }
}

/// An object.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Stored {
    /// Its content.
    pub version: Version,
    /// For a precondition. Empty if it is unknown.
    pub etag: String,
    /// Set for a log.
    pub log: Option<LogId>,
    /// When its name was created, if a mount has rewritten it since, in nanoseconds since 1970.
    #[serde(skip)]
    pub created_ns: Option<u64>,
    /// The ETags that these bytes had before a rename, a `touch` or a write-back upload.
    #[serde(skip)]
    pub former_etags: Vec<String>,
}

/// The object that a reader expects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    /// Its path.
    pub path: Arc<str>,
    /// Its content.
    pub version: Version,
    /// Set for a log.
    pub log: Option<LogId>,
    /// Whether the node on this host should send the bytes.
    pub is_here: bool,
}

impl Stored {
    /// The object for a reader.
    pub fn at(&self, path: &str) -> Source {
        Source { path: path.into(), version: self.version, log: self.log, is_here: false }
    }

    /// When its name was created, as far as that is known.
    pub(crate) fn name_ns(&self) -> Option<u64> {
        self.created_ns.or(Some(self.version.modified_ns)).filter(|time_ns| *time_ns != 0)
    }

    /// Whether a mount has made it by changing the file whose name was created at this time, and not by replacing that file.
    pub(crate) fn is_update_of(&self, created_ns: Option<u64>) -> bool {
        self.created_ns.is_some() && self.created_ns == created_ns
    }

    /// Whether it has the bytes of another object, perhaps under another key.
    pub(crate) fn is_copy_of(&self, old: &Self) -> bool {
        self.version.size == old.version.size
            && !old.etag.is_empty()
            && (self.etag == old.etag || self.former_etags.contains(&old.etag))
    }

    /// Whether it begins with all bytes of `source`.
    pub fn contains(&self, source: &Source) -> bool {
        let continues = |log: LogId| source.log == Some(log) || source.version.tag == log.base;
        self.version.is_same(&source.version)
            || self.version.size >= source.version.size && self.log.is_some_and(continues)
    }
}

/// The object that a change may replace.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub enum Expect {
    /// Any.
    #[default]
    Any,
    /// None.
    Absent,
    /// The one with this ETag.
    Etag(String),
}

impl Expect {
    /// The precondition that this state of a key meets.
    pub fn of(stored: Option<&Stored>) -> Self {
        match stored {
            None => Self::Absent,
            Some(stored) if stored.etag.is_empty() => Self::Any,
            Some(stored) => Self::Etag(stored.etag.clone()),
        }
    }
}
