//! tar archives: ustar, PAX and GNU headers.
//!
//! An archive is a sequence of blocks of 512 bytes. Each member has a header, then its content, filled up with
//! zeros to whole blocks. Names and sizes that do not fit into the header stand in members of their own before
//! it. Blocks of zeros end the archive. Another archive may follow them, as after `cat a.tar b.tar`.

mod header;
mod scan;
mod write;

pub use scan::Scanner;
pub use write::{Dialect, END_BYTES, header, padding};

/// Size of a block in bytes.
pub const BLOCK_BYTES: u64 = 512;
