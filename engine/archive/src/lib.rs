//! Shards of samples: archives (tar, zip and their compressed forms) and record files (TFRecord, MessagePack). This
//! crate locates the members of shards, and writes new shards.
//!
//! It does no I/O: callers pass the bytes of an archive as they arrive, in pieces of any size. Archives come from
//! clients, so no allocation is sized by a number in the archive, and every parser has limits.

mod error;
mod format;
mod index;
mod kind;
mod listing;
mod name;
mod pack;
pub mod pages;
mod pattern;
mod pieces;
pub mod records;
mod scanner;
mod streams;
pub mod tar;
mod text;
pub mod zip;
mod zstd_frames;

pub use error::ArchiveError;
pub use format::Format;
pub use index::{Entry, Index};
pub use kind::{Kind, Unreadable};
pub use listing::{Listed, list, listed};
pub use name::contained;
pub use pack::{Codec, Packer, unpacker};
pub use pattern::Pattern;
pub use pieces::{Content, Form, MADE_BY, Piece, PieceOf};
pub use records::Records;
pub use scanner::Scanner;

/// crc32c of a member's bytes, as the index keeps it.
pub fn crc32c(bytes: &[u8]) -> u32 {
    // The algorithm is 32 bits wide; the crate returns u64 for all of them.
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}
