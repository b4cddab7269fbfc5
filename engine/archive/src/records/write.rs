//! Writes records: out of the files of a sample, or out of records of another format.

use crc_fast::{CrcAlgorithm::Crc32Iscsi, Digest};
use rmp::encode;

use super::example::{self, List};
use super::{Field, KEY, Records, Scalar, fields, masked};
use crate::{ArchiveError, crc32c};

/// Protocol buffers count the bytes of a message in 31 bits.
const EXAMPLE_BYTES_MAX: u64 = i32::MAX as u64;

/// A file of records that is being written.
pub struct Writer {
    form: Records,
    /// Checksum of the record so far.
    sum: Digest,
    /// Number of fields that the current record still needs. A copied record counts as one field.
    left: usize,
}

impl Writer {
    /// A writer for an empty file.
    pub fn new(form: Records) -> Self {
        Self { form, sum: Digest::new(Crc32Iscsi), left: 0 }
    }

    /// The format.
    pub fn form(&self) -> Records {
        self.form
    }

    /// Appends the beginning of a record that is copied unchanged. The caller then passes its `size` bytes to
    /// [`Writer::content`].
    pub fn record(&mut self, out: &mut Vec<u8>, size: u64) {
        self.left = 1;
        if self.form == Records::TfRecord {
            let length = size.to_le_bytes();
            out.extend_from_slice(&length);
            out.extend_from_slice(&masked(crc32c(&length)).to_le_bytes());
            self.sum = Digest::new(Crc32Iscsi);
        }
    }

    /// Appends the beginning of the record of a sample. Its fields must follow in this order, each through
    /// [`Writer::field`], [`Writer::content`] and [`Writer::end`].
    pub fn sample(
        &mut self,
        out: &mut Vec<u8>,
        key: &str,
        fields: &[(String, u64)],
    ) -> Result<(), ArchiveError> {
        let bytes = fields.iter().map(|(_, size)| size).sum();
        let too_large = |why| ArchiveError::LargeSample { bytes, why };
        match self.form {
            Records::TfRecord => {
                let named = fields.iter().map(|(name, size)| (name.as_str(), *size));
                let all = named.chain([(KEY, key.len() as u64)]);
                let entries = all.map(|(name, size)| example::entry_bytes(name, example::list_bytes(size)));
                let entries = entries.sum();
                if example::record_bytes(entries) > EXAMPLE_BYTES_MAX {
                    return Err(too_large("TensorFlow reads at most 2 GiB"));
                }
                self.record(out, example::record_bytes(entries));
                let head = out.len();
                example::put_record_head(out, entries);
                self.sum.update(out.get(head..).unwrap_or_default());
            }
            Records::MsgPack => {
                if fields.iter().any(|(_, size)| *size > u32::MAX.into()) {
                    return Err(too_large("a value of MessagePack has at most 4 GiB"));
                }
                // Writing to memory cannot fail.
                let _ = encode::write_map_len(out, fields.len() as u32 + 1);
            }
        }
        self.left = fields.len();
        let from = out.len();
        match self.form {
            Records::TfRecord => put_bytes(out, KEY, key.as_bytes()),
            Records::MsgPack => {
                let _ = encode::write_str(out, KEY).and_then(|()| encode::write_str(out, key));
            }
        }
        self.content(out.get(from..).unwrap_or_default());
        if fields.is_empty() {
            self.end(out);
        }
        Ok(())
    }

    /// Appends the beginning of the next field: `size` bytes follow.
    pub fn field(&mut self, out: &mut Vec<u8>, name: &str, size: u64) {
        let from = out.len();
        match self.form {
            Records::TfRecord => {
                example::put_entry_head(out, name, List::Bytes, example::list_bytes(size));
                example::put_value_head(out, size);
            }
            Records::MsgPack => {
                // The size was checked, and writing to memory cannot fail.
                let _ = encode::write_str(out, name);
                let _ = encode::write_bin_len(out, size as u32);
            }
        }
        self.content(out.get(from..).unwrap_or_default());
    }

    /// Adds bytes of the current record to its checksum. The caller writes the bytes themselves.
    pub fn content(&mut self, bytes: &[u8]) {
        if self.form == Records::TfRecord {
            self.sum.update(bytes);
        }
    }

    /// Ends a field or a copied record. Appends the end of the record behind the last field.
    pub fn end(&mut self, out: &mut Vec<u8>) {
        self.left = self.left.saturating_sub(1);
        if self.left == 0 && self.form == Records::TfRecord {
            // The algorithm is 32 bits wide; the crate returns u64 for all of them.
            out.extend_from_slice(&masked(self.sum.finalize() as u32).to_le_bytes());
        }
    }
}

fn put_bytes(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    let size = bytes.len() as u64;
    example::put_entry_head(out, name, List::Bytes, example::list_bytes(size));
    example::put_value_head(out, size);
    out.extend_from_slice(bytes);
}

/// Converts a record to another format. `name` is the name of its sample, which the record itself may lack.
pub fn convert(from: Records, record: &[u8], name: &str, to: Records) -> Result<Vec<u8>, ArchiveError> {
    let fields = fields(from, record)?;
    let has_key = fields.iter().any(|field| field.name == KEY);
    let (mut out, mut entries) = (Vec::new(), Vec::new());
    match to {
        Records::TfRecord => {
            if !has_key {
                put_bytes(&mut entries, KEY, name.as_bytes());
            }
            fields.iter().try_for_each(|field| put_feature(&mut entries, field))?;
            example::put_record_head(&mut out, entries.len() as u64);
            out.append(&mut entries);
        }
        Records::MsgPack => {
            // Writing to memory cannot fail.
            let _ = encode::write_map_len(&mut out, (fields.len() + usize::from(!has_key)) as u32);
            if !has_key {
                let _ = encode::write_str(&mut out, KEY).and_then(|()| encode::write_str(&mut out, name));
            }
            fields.iter().try_for_each(|field| put_value(&mut out, field))?;
        }
    }
    Ok(out)
}

/// Appends a field as a feature. If the field has both integers and floats, the integers become floats.
/// TensorFlow's floats have 32 bits, so floats of 64 bits are rounded. A time or an ID that would change by 1 or
/// more is refused.
fn put_feature(out: &mut Vec<u8>, field: &Field<'_>) -> Result<(), ArchiveError> {
    let (mut bytes, mut integers, mut floats, mut fit_floats) = (0, 0, 0, true);
    field.values(|value| match value {
        Scalar::Bytes(_) => bytes += 1,
        Scalar::Integer(number) => {
            integers += 1;
            fit_floats &= number as f32 as i128 == i128::from(number);
        }
        Scalar::Single(_) => floats += 1,
        Scalar::Double(number) => {
            floats += 1;
            let single = number as f32;
            let has_same_digits = || single.to_string().parse() == Ok(number);
            fit_floats &=
                !number.is_finite() || (f64::from(single) - number).abs() < 1.0 || has_same_digits();
        }
    })?;
    let of = match (bytes, integers, floats) {
        (_, 0, 0) => List::Bytes,
        (0, _, 0) => List::Integers,
        (0, _, _) if fit_floats => List::Floats,
        (0, _, _) => return Err(field.lossy("a number is too large for a float of 32 bits")),
        _ => return Err(ArchiveError::Field(field.name.into())),
    };
    let (mut values, mut numbers) = (Vec::new(), Vec::new());
    field.values(|value| match (value, of) {
        (Scalar::Bytes(bytes), _) => {
            example::put_value_head(&mut values, bytes.len() as u64);
            values.extend_from_slice(bytes);
        }
        (Scalar::Integer(number), List::Integers) => example::put_varint(&mut numbers, number as u64),
        (Scalar::Integer(number), _) => numbers.extend_from_slice(&(number as f32).to_le_bytes()),
        (Scalar::Single(number), _) => numbers.extend_from_slice(&number.to_le_bytes()),
        (Scalar::Double(number), _) => numbers.extend_from_slice(&(number as f32).to_le_bytes()),
    })?;
    if of != List::Bytes {
        example::put_value_head(&mut values, numbers.len() as u64);
        values.append(&mut numbers);
    }
    example::put_entry_head(out, field.name, of, values.len() as u64);
    out.append(&mut values);
    Ok(())
}

/// Appends a field's name and value. Several values become a list.
fn put_value(out: &mut Vec<u8>, field: &Field<'_>) -> Result<(), ArchiveError> {
    let mut count = 0u32;
    field.values(|_| count += 1)?;
    // Writing to memory cannot fail.
    let _ = encode::write_str(out, field.name);
    if count != 1 {
        let _ = encode::write_array_len(out, count);
    }
    field.values(|value| {
        let _ = match value {
            // Encode the sample's name as a string, so that all readers see text.
            Scalar::Bytes(bytes) => match (field.name == KEY).then(|| std::str::from_utf8(bytes)) {
                Some(Ok(name)) => encode::write_str(out, name),
                _ => encode::write_bin(out, bytes),
            },
            Scalar::Integer(number) => encode::write_sint(out, number).map(drop),
            Scalar::Single(number) => encode::write_f32(out, number),
            Scalar::Double(number) => encode::write_f64(out, number),
        };
    })
}
