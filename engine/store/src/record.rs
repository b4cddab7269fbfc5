//! The metadata record of one object: the value of the attribute `user.weir`.

use std::fmt;

use serde::{Deserialize, Serialize};
use weir_types::{Checksum, ChecksumKind, CustomMeta, ObjectName, Provider};

use crate::TagsFile;

mod decode;
mod encode;

/// The latest format version that this code reads. Only a record with a [`TagsFile`] is written in it, and all others in 1.
pub const FORMAT_VERSION: u16 = 2;
/// Name of the extended attribute that holds the record.
pub(crate) const RECORD_XATTR: &str = "user.weir";
/// Largest record in bytes: the most that ext4 with 4 KiB blocks stores in one attribute. Of the supported
/// file systems, it has the smallest limit.
pub const RECORD_BYTES_MAX: usize = 3900;
/// Bytes before the flatbuffer: `W` `R`, format version, crc32c of the rest.
const ENVELOPE_BYTES: usize = 8;
/// The most runs of equal part sizes in the record. If there are more, the part sizes go into the sidecar.
pub(crate) const PART_RUNS_INLINE_MAX: usize = 16;

/// The position of a change in the order of all changes. Of two copies of a name, the one with the greater ID
/// wins, on every node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct CommitId {
    /// Version of the cluster map under which the change was made.
    pub map_version: u64,
    /// The node's sequence number: the epoch in the high 24 bits, a counter in the low 40.
    pub sequence: u64,
}

/// Writes 32 hex digits, which are also the name of the object's sidecar.
impl fmt::Display for CommitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}", self.map_version, self.sequence)
    }
}

impl CommitId {
    /// Parses the 32 hex digits of a commit ID.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok().filter(|t| t.len() == 32 && t.is_ascii())?;
        let (map, sequence) = text.split_at(16);
        let number = |s| u64::from_str_radix(s, 16).ok();
        Some(Self { map_version: number(map)?, sequence: number(sequence)? })
    }
}

/// The kernel's boot ID. It tells during which boot of the host an unsynced object was written.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct BootId(pub [u8; 16]);

/// An S3 ETag, without quotes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Etag {
    /// MD5 of the content.
    Md5([u8; 16]),
    /// MD5 of the parts' MD5s, and the number of parts.
    Multipart([u8; 16], u32),
    /// The sequence number of the commit that stored the content. Objects get it with `etag = fast`, and from
    /// the AIS API.
    Commit(u64),
    /// The text that another system gave.
    Text(String),
}

impl fmt::Display for Etag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Md5(md5) => f.write_str(&hex::encode(md5)),
            Self::Multipart(md5, parts) => write!(f, "{}-{parts}", hex::encode(md5)),
            // With 16 digits and a dash, no client mistakes it for an MD5.
            Self::Commit(sequence) => write!(f, "{sequence:016x}-1"),
            Self::Text(text) => f.write_str(text),
        }
    }
}

/// Headers that a GET returns as the PUT sent them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ContentHeaders {
    /// `Content-Type`.
    pub content_type: Option<String>,
    /// `Content-Encoding`, without `aws-chunked`.
    pub encoding: Option<String>,
    /// `Content-Disposition`.
    pub disposition: Option<String>,
    /// `Content-Language`.
    pub language: Option<String>,
    /// `Cache-Control`.
    pub cache_control: Option<String>,
    /// `Expires`, verbatim.
    pub expires: Option<String>,
}

/// The object's identity at its origin.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RemoteIdentity {
    /// The provider of the origin.
    pub provider: Provider,
    /// ETag at the origin, without quotes.
    pub etag: Option<String>,
    /// Version at the origin.
    pub version: Option<String>,
    /// Last change at the origin, in nanoseconds since 1970.
    pub modified_ns: Option<u64>,
}

/// A contiguous range of the object's bytes in some file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    /// Another file, relative to the bucket's directory. Empty for the object's own file. In a stub: the ID of
    /// the slices.
    pub file: String,
    /// First byte in that file.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

/// The object's block checksums (crc32c), or the file that has them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Blocks {
    /// The checksums are in the record.
    Inline {
        /// Size of a block in bytes: a power of two, 4 KiB to 256 KiB.
        block_bytes: u32,
        /// One checksum per block.
        sums: Vec<u32>,
    },
    /// The checksums are in the sidecar, the file `%ck/<commit id>` of the bucket.
    Beside {
        /// Size of a block in bytes.
        block_bytes: u32,
        /// The sidecar's name: the ID of the commit that stored the content.
        file: CommitId,
    },
}

impl Blocks {
    /// Size of a block in bytes.
    pub fn block_bytes(&self) -> u32 {
        match self {
            Self::Inline { block_bytes, .. } | Self::Beside { block_bytes, .. } => *block_bytes,
        }
    }
}

/// Metadata of one object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The object's name, if the file's path does not show it (an escaped name).
    pub name: Option<ObjectName>,
    /// Size of the object in bytes.
    pub size: u64,
    /// Whole-object checksums, the bucket's kind first. Empty if the bucket keeps none.
    pub checksums: Vec<Checksum>,
    /// Version number of an object whose origin is this cluster: 1, 2, ...
    pub version: u64,
    /// Last change of the content, nanoseconds since 1970.
    pub modified_ns: u64,
    /// Time of the first version, in nanoseconds since 1970.
    pub created_ns: u64,
    /// Custom metadata.
    pub custom: CustomMeta,
    /// The file that holds the tags of `custom` on this mountpath, if the encoded record has no room for them.
    pub tags_file: Option<TagsFile>,
    /// Content headers.
    pub content: ContentHeaders,
    /// ETag. Every commit sets it.
    pub etag: Option<Etag>,
    /// Identity at the origin, for a copy of a remote object.
    pub remote: Option<RemoteIdentity>,
    /// Number of copies on this node, including this one.
    pub copies: u8,
    /// The ID of the change that made this state.
    pub commit: CommitId,
    /// The ranges that hold the object's bytes. Empty if all of them are in the object's own file.
    pub spans: Vec<Span>,
    /// Block checksums.
    pub blocks: Blocks,
    /// Sizes of multipart parts, run-length encoded as (count, bytes). Empty if the object has no parts, or if
    /// `parts_beside` is set.
    pub part_runs: Vec<(u32, u64)>,
    /// Whether the part sizes are in the sidecar.
    pub parts_beside: bool,
    /// ID of the multipart upload that made the object.
    pub upload: Option<String>,
    /// Set on a relaxed object, which was never synced: the boot during which it was written.
    pub boot: Option<BootId>,
}

/// Why bytes are not a valid record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The bytes do not begin like a record.
    #[error("not a metadata record")]
    NotARecord,
    /// The record has a later format than this program knows.
    #[error("record format {got}: expected at most {FORMAT_VERSION}")]
    Format {
        /// The format version of the record.
        got: u16,
    },
    /// The record is damaged.
    #[error("record damaged: expected crc32c {expected:08x}, got {got:08x}")]
    Checksum {
        /// The checksum in the record.
        expected: u32,
        /// The checksum of the bytes.
        got: u32,
    },
    /// A field is out of bounds or has an invalid value.
    #[error("record field {field} is malformed")]
    Malformed {
        /// The name of the field.
        field: &'static str,
    },
    /// The record is valid, but needs a feature that this version lacks.
    #[error("record needs {what}, which this version does not serve")]
    Unsupported {
        /// The missing feature.
        what: &'static str,
    },
}

impl Default for Record {
    fn default() -> Self {
        Self {
            name: None,
            size: 0,
            checksums: Vec::new(),
            version: 0,
            modified_ns: 0,
            created_ns: 0,
            custom: CustomMeta::default(),
            tags_file: None,
            content: ContentHeaders::default(),
            etag: None,
            remote: None,
            copies: 1,
            commit: CommitId::default(),
            spans: Vec::new(),
            blocks: Blocks::Inline { block_bytes: crate::blocks::BLOCK_BYTES_MIN, sums: Vec::new() },
            part_runs: Vec::new(),
            parts_beside: false,
            upload: None,
            boot: None,
        }
    }
}

impl Record {
    /// Encodes the record as the value of the attribute.
    pub fn encode(&self) -> Vec<u8> {
        encode::encode(self)
    }

    /// Decodes bytes that [`encode`](Self::encode) wrote. Any other bytes give an error, never a panic.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        decode::decode(bytes)
    }

    /// The bucket's checksum, or `none`.
    pub fn checksum(&self) -> Checksum {
        self.checksums.first().cloned().unwrap_or(Checksum::NONE)
    }

    /// The checksum of `kind`, if the record has it.
    pub fn checksum_of(&self, kind: ChecksumKind) -> Option<&Checksum> {
        self.checksums.iter().find(|c| c.kind == kind)
    }

    /// The ETag without quotes: the origin's for a copy of a remote object, else the object's own.
    pub fn etag_text(&self) -> String {
        let remote = self.remote.as_ref().and_then(|r| r.etag.clone());
        remote.or_else(|| self.etag.as_ref().map(ToString::to_string)).unwrap_or_default()
    }

    /// The version that clients see: the origin's for a copy of a remote object, else the number.
    pub fn version_text(&self) -> String {
        match &self.remote {
            Some(remote) => remote.version.clone().unwrap_or_default(),
            None => self.version.to_string(),
        }
    }

    /// The time of the last change that clients see: the origin's for a copy of a remote object.
    pub fn last_modified_ns(&self) -> u64 {
        self.remote.as_ref().and_then(|r| r.modified_ns).unwrap_or(self.modified_ns)
    }

    /// The names of the files beside the object: its sidecar, and the file with its tags.
    pub(crate) fn files_beside(&self) -> impl Iterator<Item = CommitId> {
        let sidecar = match self.blocks {
            Blocks::Beside { file, .. } => Some(file),
            Blocks::Inline { .. } => None,
        };
        sidecar.into_iter().chain(self.tags_file.map(|file| file.id))
    }

    /// Number of the parts whose sizes are in the record.
    pub fn part_count(&self) -> u32 {
        self.part_runs.iter().fold(0, |n, (count, _)| n.saturating_add(*count))
    }
}

/// Part sizes as runs of (count, bytes).
pub(crate) fn runs_of(parts: &[u64]) -> Vec<(u32, u64)> {
    let mut runs: Vec<(u32, u64)> = Vec::new();
    for size in parts {
        match runs.last_mut() {
            Some((count, bytes)) if bytes == size => *count += 1,
            _ => runs.push((1, *size)),
        }
    }
    runs
}
