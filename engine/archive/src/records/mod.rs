//! Files of records: TFRecord and MessagePack. A record is one sample. Its named fields correspond to the members of a
//! sample in an archive.
//!
//! | | frame of a record | the record |
//! |---|---|---|
//! | TFRecord | length, its checksum, the record, its checksum | `tf.train.Example`: named bytes, floats or integers |
//! | MessagePack | none | a map |
//!
//! The field `__key__` names the sample. A member `d/1.left.jpg` of an archive becomes the field `left.jpg` of the
//! sample `d/1`, and the reverse. A record that stays in its format is copied as it is.

mod example;
mod field;
mod msgpack;
mod scan;
mod write;

pub use field::{Field, Scalar, fields, files};
pub use scan::Scanner;
pub use write::{Writer, convert};

/// The field with the name of the sample.
pub const KEY: &str = "__key__";

/// A format of records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Records {
    /// TFRecord.
    TfRecord,
    /// MessagePack.
    MsgPack,
}

/// The masked crc32c of TFRecord. Masking keeps the checksum reliable for data that itself contains checksums.
fn masked(crc32c: u32) -> u32 {
    crc32c.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// The name of the file that holds one field of a sample. Readers treat everything after the first dot as the
/// extension. Dots in the sample's base name and slashes in the field's name are therefore replaced.
pub fn file_name(sample: &str, field: &str) -> String {
    let (directory, base) = sample.split_at(sample.rfind('/').map_or(0, |slash| slash + 1));
    let (base, field) = (base.replace('.', "_"), field.replace('/', "."));
    let dot = if field.is_empty() { "" } else { "." };
    format!("{directory}{base}{dot}{field}")
}
