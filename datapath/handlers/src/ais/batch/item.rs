//! The data that a batch asks for about an item, and the outcome.

use std::rc::Rc;

use weir_ais::direct::{self, Status, Version};
use weir_store::Record;
use weir_types::{Absent, Class, Classified, Error, RangeError, Reason, limits};

use crate::archive::{Loaded, MemberError, Part, Segment, Source};

/// The data that a request asks for about each of its items.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// Their bytes.
    Content,
    /// Their sizes.
    Sizes,
    /// The names of their members, if they are archives. The range of an item counts members, not bytes.
    Members,
    /// Their members with their offsets, in the order of the archive. The range counts members, too.
    Entries,
    /// Their bytes when unpacked. They are compressed archives.
    Unpacked,
    /// The number of files in their indexes, as 8 bytes. Empty for an archive that lacks its index.
    Indexed,
    /// Their bytes, for a direct batch.
    Direct,
    /// A page of their members, for a direct batch.
    DirectMembers,
}

impl Mode {
    /// The name of the mode in requests between nodes. Empty if the path implies it.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Content | Self::Direct | Self::DirectMembers => "",
            Self::Sizes => "sizes",
            Self::Members => "members",
            Self::Entries => "entries",
            Self::Unpacked => "unpacked",
            Self::Indexed => "indexed",
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let all = [Self::Content, Self::Sizes, Self::Members, Self::Entries, Self::Unpacked, Self::Indexed];
        all.into_iter().find(|mode| mode.as_str() == text)
    }

    /// The path of a request in this mode.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Direct => direct::PATH,
            Self::DirectMembers => direct::MEMBERS_PATH,
            _ => "/v1/ml/moss",
        }
    }

    /// The mode of the direct batches at a path.
    pub(super) fn direct_at(path: &str) -> Option<Self> {
        [Self::Direct, Self::DirectMembers].into_iter().find(|mode| mode.path() == path)
    }

    /// Whether requests and responses have the format of direct batches, also between nodes.
    pub(super) fn is_direct(self) -> bool {
        matches!(self, Self::Direct | Self::DirectMembers)
    }

    /// Whether it asks about the bytes that an item names, and not about the item's whole archive.
    pub(super) fn reads_items(self) -> bool {
        matches!(self, Self::Content | Self::Sizes | Self::Direct)
    }

    /// The largest item that is complete in memory before its first byte is sent, so that it can still fail or fail over.
    pub(super) fn loaded_bytes_max(self) -> u64 {
        if self.is_direct() { direct::OBJECT_BYTES_MAX } else { limits::BATCH_SMALL_BYTES_MAX }
    }
}

/// The result of reading an item.
pub(super) struct Outcome {
    pub(super) found: Result<Found, Unread>,
    /// Its object. Only a direct batch learns this from other nodes.
    pub(super) object: Identity,
}

impl From<Unread> for Outcome {
    fn from(unread: Unread) -> Self {
        Self { found: Err(unread), object: Identity::default() }
    }
}

/// The version of an object, and its size in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Identity {
    pub(super) version: Version,
    pub(super) size: u64,
}

impl Identity {
    pub(super) fn of(record: &Record) -> Self {
        let size = record.size;
        // A client must be able to compute the version from a listing, which has no ETag of a local object.
        let etag = if record.remote.is_some() { record.etag_text() } else { String::new() };
        Self { version: Version::of(&etag, size, record.last_modified_ns()), size }
    }
}

/// An item that can be sent.
pub(crate) enum Found {
    /// The bytes of an item that was read ahead, or a list of members, in memory.
    Bytes(Loaded),
    /// A large item, which is read while it is sent.
    Part(Box<Part>, Rc<Source>),
    /// Only its size was asked for.
    Size(u64),
    /// A large item of another node. Its bytes come next in that node's stream.
    Arriving(u64),
}

impl Found {
    pub(crate) fn size(&self) -> u64 {
        match self {
            Self::Bytes(segments) => segments.iter().map(|segment| segment.len() as u64).sum(),
            Self::Part(part, _) => part.size(),
            Self::Size(size) | Self::Arriving(size) => *size,
        }
    }
}

impl From<Vec<u8>> for Found {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bytes(vec![Segment::Copied(bytes)])
    }
}

/// Why an item of a get-batch or a job cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u32)]
pub(crate) enum Why {
    /// It does not exist.
    Missing = 1,
    /// The wanted range is outside.
    Range = 2,
    /// Its archive or its stored bytes are damaged, or its origin refuses the request for good.
    Damaged = 3,
    /// It cannot be read at present.
    Failed = 4,
    /// Another node owns it, or it is on its way to its owner. The assembling target asks for it again.
    Elsewhere = 5,
    /// The caller, or this cluster at the origin, has no right to read it.
    Forbidden = 6,
}

/// An item that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Unread {
    pub(crate) why: Why,
    /// The reason as a direct batch reports it.
    pub(super) status: Status,
    pub(crate) text: String,
}

impl Unread {
    pub(super) fn new(why: Why, text: String) -> Self {
        let status = match why {
            Why::Missing => Status::Missing,
            Why::Range | Why::Damaged => Status::Damaged,
            Why::Failed => Status::Temporary,
            Why::Elsewhere => Status::Elsewhere,
            Why::Forbidden => Status::Denied,
        };
        Self { why, status, text }
    }

    /// An item of a direct batch.
    pub(super) fn direct(status: Status, text: String) -> Self {
        Self { why: if status == Status::Elsewhere { Why::Elsewhere } else { Why::Failed }, status, text }
    }

    /// As much of the text as a frame may have.
    pub(super) fn reason(&self) -> &[u8] {
        &self.text.as_bytes()[..self.text.floor_char_boundary(direct::TEXT_BYTES_MAX)]
    }
}

impl From<MemberError> for Unread {
    fn from(error: MemberError) -> Self {
        let (class, text) = (error.class(), error.to_string());
        let status = Status::of(&class);
        let why = match class {
            _ if error.is_elsewhere() => return Self::new(Why::Elsewhere, text),
            Class::Absent(Absent::Object(_)) => Why::Missing,
            Class::Refused(Reason::Range(_)) => Why::Range,
            _ if status == Status::Denied => Why::Forbidden,
            Class::Refused(Reason::Invalid | Reason::ByOrigin { .. }) | Class::Damaged => Why::Damaged,
            // A job may leave out an item for the reasons above. It must not for any other.
            _ => Why::Failed,
        };
        Self { why, status, text }
    }
}

impl From<Unread> for Error {
    fn from(unread: Unread) -> Self {
        let class = match unread.why {
            Why::Missing => Absent::Object(None).into(),
            Why::Range => Reason::Range(RangeError::Malformed).into(),
            Why::Damaged => Reason::Invalid.into(),
            Why::Forbidden => Reason::Forbidden.into(),
            Why::Failed | Why::Elsewhere => Class::Unavailable,
        };
        Self { class, message: unread.text }
    }
}
