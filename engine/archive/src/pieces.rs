//! Describes an object that a job creates as a sequence of pieces. The job lists the pieces; a shard thread reads them
//! and writes the object.

use std::sync::Arc;

use weir_types::{Bucket, ByteRange, ObjectName};

use crate::{Format, Records};

/// The custom metadata key under which an object stores the ID of the job that made it. An archive that has
/// grown has several IDs, separated by spaces, the latest first. Clients do not see this key.
pub const MADE_BY: &str = "weir.made-by";

/// The form of an object that a job makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// A shard, with a member for each piece.
    Archive(Format),
    /// The bytes of all pieces, one after the other.
    Plain,
}

/// One part of the object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// The name that the piece gets as a member of an archive, or as a field of a record. Empty for a plain object.
    pub name: String,
    /// Its content.
    pub content: Content,
}

/// The content of a piece.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// These bytes.
    Bytes(Vec<u8>),
    /// An object or a part of it.
    Of(PieceOf),
    /// Starts a sample in a record file; the piece has the sample's name and no bytes. The next pieces are the sample's
    /// fields, with these names and sizes.
    Sample(Vec<(String, u64)>),
    /// A whole record; the piece has the name of its sample. In an archive, each field of the record becomes a member.
    Record(Records, PieceOf),
}

impl Content {
    /// The object from which the content is read, if any.
    pub fn source(&self) -> Option<&PieceOf> {
        match self {
            Self::Of(piece) | Self::Record(_, piece) => Some(piece),
            Self::Bytes(_) | Self::Sample(_) => None,
        }
    }
}

/// An object, a member of it, or a range of either.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PieceOf {
    /// The object's bucket.
    pub bucket: Arc<Bucket>,
    /// The object's name.
    pub object: ObjectName,
    /// The member's name, if the object is an archive.
    pub member: Option<String>,
    /// The range of the object or the member; `None` for all of it.
    pub range: Option<ByteRange>,
    /// The version that the object must still have.
    pub version: Option<String>,
    /// The crc32c of the range, if it is known. The object's owner can then verify the range without reading whole
    /// checksum blocks.
    pub crc32c: Option<u32>,
}

impl PieceOf {
    /// A whole object.
    pub fn object(bucket: Arc<Bucket>, object: ObjectName) -> Self {
        Self { bucket, object, member: None, range: None, version: None, crc32c: None }
    }
}
