//! zip archives. A directory at the end of the archive lists the members, so readers begin there.

mod check;
mod read;
mod write;

pub use check::Check;
pub use read::{Directory, DirectoryReader, LOCAL_HEADER_BYTES, TAIL_BYTES_MAX, data_offset};
pub use write::Writer;

const LOCAL: u32 = 0x0403_4b50;
const CENTRAL: u32 = 0x0201_4b50;
const END: u32 = 0x0605_4b50;
const END_64: u32 = 0x0606_4b50;
const END_64_LOCATOR: u32 = 0x0706_4b50;
const DESCRIPTOR: u32 = 0x0807_4b50;
/// ID of the extra field with sizes and positions of 64 bits.
const EXTRA_64: u16 = 1;
/// The value of a 32-bit field whose real value is in the extra field.
const IN_EXTRA: u32 = u32::MAX;
/// The value of a 16-bit field whose real value is in a 64-bit (zip64) record.
const IN_EXTRA_16: u16 = u16::MAX;

const STORED: u16 = 0;
const DEFLATED: u16 = 8;
