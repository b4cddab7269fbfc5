//! The fields of one record.

use std::collections::HashSet;
use std::io::Write as _;

use super::example::{self, List};
use super::{KEY, Records, file_name, msgpack};
use crate::ArchiveError;

/// Fields of a record that is taken apart. Each takes more memory than its three bytes in a record.
const FIELDS_MAX: usize = 1 << 16;

/// A field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Field<'b> {
    /// Its name.
    pub name: &'b str,
    values: Values<'b>,
}

/// The values of a field, still encoded in the record's format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Values<'b> {
    Example(List, &'b [u8]),
    MsgPack(&'b [u8]),
}

/// One value.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Scalar<'b> {
    /// Bytes or text.
    Bytes(&'b [u8]),
    /// An integer.
    Integer(i64),
    /// A floating-point number of 32 bits.
    Single(f32),
    /// A floating-point number of 64 bits.
    Double(f64),
}

/// The fields of a record, in its order.
pub fn fields(form: Records, record: &[u8]) -> Result<Vec<Field<'_>>, ArchiveError> {
    let mut fields = Vec::new();
    each(form, record, |field| {
        fields.push(field);
        fields.len() <= FIELDS_MAX
    })
    .ok_or(ArchiveError::Damaged {
        what: match form {
            Records::TfRecord => "a record is no tf.train.Example",
            Records::MsgPack => "a record is no map with names",
        },
        at: 0,
    })?;
    match fields.len() <= FIELDS_MAX {
        true => Ok(fields),
        false => Err(ArchiveError::Unsupported(
            "a record has more than 65536 fields: it can only be copied to the same format",
        )),
    }
}

/// The names and contents of the files that the record of a sample becomes in an archive. A record without fields
/// becomes an empty file. Fails if the files would lose a part of the record.
pub fn files(form: Records, record: &[u8], sample: &str) -> Result<Vec<(String, Vec<u8>)>, ArchiveError> {
    let (mut files, mut names) = (Vec::new(), HashSet::new());
    for field in fields(form, record)? {
        let (mut count, mut has_line_end) = (0u64, false);
        field.values(|value| {
            count += 1;
            has_line_end |= matches!(value, Scalar::Bytes(bytes) if bytes.contains(&b'\n'));
        })?;
        if count > 1 && has_line_end {
            return Err(field.lossy("its values have line ends, and a file has one value in each line"));
        }
        let (name, content) = (file_name(sample, field.name), field.text()?);
        // The names of the files have the key, unless it is no text.
        if field.name == KEY && (content == sample.as_bytes() || content.is_empty()) {
            continue;
        }
        if !names.insert(name.clone()) {
            return Err(field.lossy("the file of another field has the same name"));
        }
        files.push((name, content));
    }
    if files.is_empty() {
        files.push((file_name(sample, ""), Vec::new()));
    }
    Ok(files)
}

fn each<'b>(form: Records, record: &'b [u8], mut each: impl FnMut(Field<'b>) -> bool) -> Option<()> {
    match form {
        Records::TfRecord => example::features(record, |name, of, list| {
            each(Field { name, values: Values::Example(of, list) })
        }),
        Records::MsgPack => {
            msgpack::fields(record, |name, value| each(Field { name, values: Values::MsgPack(value) }))
        }
    }
}

/// The name of a record's sample, if it has one. A record in an unknown form has none.
pub(super) fn key_of(form: Records, record: &[u8]) -> Option<Vec<u8>> {
    let mut key = None;
    each(form, record, |field| {
        if field.name == KEY {
            key = field.text().ok();
        }
        field.name != KEY
    });
    key.filter(|key| std::str::from_utf8(key).is_ok_and(|key| !key.is_empty()))
}

impl<'b> Field<'b> {
    /// Calls `each` with all values.
    pub fn values(&self, mut each: impl FnMut(Scalar<'b>)) -> Result<(), ArchiveError> {
        let read = match self.values {
            Values::Example(of, list) => example::values(of, list, &mut each),
            Values::MsgPack(value) => msgpack::values(value, &mut each),
        };
        read.ok_or_else(|| ArchiveError::Field(self.name.into()))
    }

    pub(super) fn lossy(&self, why: &'static str) -> ArchiveError {
        ArchiveError::Lossy { field: self.name.into(), why }
    }

    /// The field as the content of a file. Multiple values are separated by newlines.
    pub fn text(&self) -> Result<Vec<u8>, ArchiveError> {
        let (mut text, mut first) = (Vec::new(), true);
        self.values(|value| {
            if !std::mem::take(&mut first) {
                text.push(b'\n');
            }
            // Writing to memory cannot fail.
            let _ = match value {
                Scalar::Bytes(bytes) => text.write_all(bytes),
                Scalar::Integer(number) => write!(text, "{number}"),
                Scalar::Single(number) => write!(text, "{number}"),
                Scalar::Double(number) => write!(text, "{number}"),
            };
        })?;
        Ok(text)
    }
}
