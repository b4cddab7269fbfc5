//! Why an archive cannot be read. The texts about formats are AIS's, because its tools search for them.

use weir_types::limits::{MEMBER_NAME_BYTES_MAX, RECORD_BYTES_MAX};

use crate::Format;

/// An archive, or a request for its members, that cannot be served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// Neither the name nor the first bytes show a known format.
    #[error("unrecognized or unsupported file format: {name:?}")]
    Unrecognized {
        /// Name of the object.
        name: String,
    },
    /// The first bytes show a format that Weir cannot read.
    #[error(
        "unrecognized or unsupported file format: it is {0}: expected zip, or tar alone or in gzip, lz4 or zstd"
    )]
    Foreign(&'static str),
    /// The operation needs an archive whose name shows its format.
    #[error("the archive is {}, which its name does not show: rename it", .0.as_str())]
    Misnamed(Format),
    /// The stated MIME type names no known format.
    #[error("unknown mime type {0:?}")]
    Mime(String),
    /// The mode of a selection is unknown.
    #[error("invalid matching mode {0:?}, expecting one of: [regexp prefix suffix substr wdskey]")]
    Mode(String),
    /// The regular expression is invalid or too large.
    #[error("invalid regular expression: {0}")]
    Expression(String),
    /// The archive breaks its format.
    #[error("damaged archive: {what} at byte {at}")]
    Damaged {
        /// The fault.
        what: &'static str,
        /// Where, in bytes of the unpacked archive.
        at: u64,
    },
    /// A member has more bytes than the archive.
    #[error("damaged archive: it ends at byte {end}, within a member that ends at byte {expected}")]
    Truncated {
        /// Size of the unpacked archive in bytes.
        end: u64,
        /// Where the member ends.
        expected: u64,
    },
    /// A member's name is too long.
    #[error("a member's name has {got} bytes at byte {at}: expected at most {MEMBER_NAME_BYTES_MAX}")]
    LongName {
        /// Length of the name.
        got: usize,
        /// Where its header is.
        at: u64,
    },
    /// The index would need too much memory.
    #[error("the archive has more than {members} members: split it into smaller ones")]
    TooMany {
        /// Members that fit.
        members: usize,
    },
    /// The format does not support the operation that the client requested.
    #[error("{0}")]
    Unsupported(&'static str),
    /// A record is too long to be read as a whole.
    #[error("a record has {got} bytes at byte {at}: expected at most {RECORD_BYTES_MAX}")]
    LongRecord {
        /// Its length.
        got: u64,
        /// Where it begins.
        at: u64,
    },
    /// A field of a record has no counterpart in another format.
    #[error("the field {0:?} has neither bytes nor numbers: it can only be copied to the same format")]
    Field(String),
    /// Another format would lose a part of a field.
    #[error("the field {field:?} cannot be converted, because {why}: sort into the format of the input")]
    Lossy {
        /// Name of the field.
        field: String,
        /// The loss.
        why: &'static str,
    },
    /// A format cannot store a sample.
    #[error("a sample of {bytes} bytes does not fit into a record: {why}")]
    LargeSample {
        /// Its size.
        bytes: u64,
        /// The limit of the format.
        why: &'static str,
    },
}
