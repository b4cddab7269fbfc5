//! `tf.train.Example`, the usual record of a TFRecord file, as bytes of protocol buffers.
//!
//! ```text
//! Example  { 1: Features { 1: entry { 1: name, 2: Feature }, ... } }
//! Feature  { 1: list of bytes | 2: list of floats | 3: list of integers }
//! list     { 1: value, ... }      numbers may stand in one value, one after the other
//! ```

use super::Scalar;

/// The types of lists, by their numbers in `Feature`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(super) enum List {
    Bytes = 1,
    Floats = 2,
    Integers = 3,
}

/// One field of a message.
enum Wire<'b> {
    Varint(u64),
    Bytes(&'b [u8]),
    /// A number of 32 bits.
    Four([u8; 4]),
    Other,
}

/// Reads a varint: an integer with 7 bits in each byte.
fn varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0u64;
    for shift in (0..70).step_by(7) {
        let (byte, after) = rest.split_first()?;
        *rest = after;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn take<'b>(rest: &mut &'b [u8], len: u64) -> Option<&'b [u8]> {
    let (bytes, after) = rest.split_at_checked(usize::try_from(len).ok()?)?;
    *rest = after;
    Some(bytes)
}

/// Reads the next field and its number. `None` if it is malformed.
fn field<'b>(rest: &mut &'b [u8]) -> Option<(u64, Wire<'b>)> {
    let tag = varint(rest)?;
    let wire = match tag & 7 {
        0 => Wire::Varint(varint(rest)?),
        1 => take(rest, 8).map(|_| Wire::Other)?,
        2 => {
            let len = varint(rest)?;
            Wire::Bytes(take(rest, len)?)
        }
        5 => Wire::Four(*take(rest, 4)?.first_chunk()?),
        _ => return None,
    };
    Some((tag >> 3, wire))
}

/// Calls `each` with the name and the list of every feature, until it returns `false`. Returns `None` if the record is
/// no `tf.train.Example`.
pub(super) fn features<'b>(
    mut record: &'b [u8],
    mut each: impl FnMut(&'b str, List, &'b [u8]) -> bool,
) -> Option<()> {
    while !record.is_empty() {
        let (1, Wire::Bytes(mut entries)) = field(&mut record)? else { return None };
        while !entries.is_empty() {
            let (1, Wire::Bytes(mut entry)) = field(&mut entries)? else { return None };
            let (mut name, mut list) = ("", (List::Bytes, &[][..]));
            while !entry.is_empty() {
                match field(&mut entry)? {
                    (1, Wire::Bytes(text)) => name = std::str::from_utf8(text).ok()?,
                    (2, Wire::Bytes(feature)) => list = list_of(feature)?,
                    _ => return None,
                }
            }
            if !each(name, list.0, list.1) {
                return Some(());
            }
        }
    }
    Some(())
}

fn list_of(mut feature: &[u8]) -> Option<(List, &[u8])> {
    let mut list = (List::Bytes, &[][..]);
    while !feature.is_empty() {
        list = match field(&mut feature)? {
            (1, Wire::Bytes(values)) => (List::Bytes, values),
            (2, Wire::Bytes(values)) => (List::Floats, values),
            (3, Wire::Bytes(values)) => (List::Integers, values),
            _ => return None,
        };
    }
    Some(list)
}

/// Calls `each` with the values of a list. `None` if the list is malformed.
pub(super) fn values<'b>(of: List, mut list: &'b [u8], each: &mut dyn FnMut(Scalar<'b>)) -> Option<()> {
    while !list.is_empty() {
        match (field(&mut list)?, of) {
            ((1, Wire::Bytes(bytes)), List::Bytes) => each(Scalar::Bytes(bytes)),
            ((1, Wire::Bytes(mut packed)), List::Integers) => {
                while !packed.is_empty() {
                    each(Scalar::Integer(varint(&mut packed)? as i64));
                }
            }
            ((1, Wire::Varint(number)), List::Integers) => each(Scalar::Integer(number as i64)),
            ((1, Wire::Bytes(packed)), List::Floats) => {
                let (floats, []) = packed.as_chunks() else { return None };
                floats.iter().for_each(|bytes| each(Scalar::Single(f32::from_le_bytes(*bytes))));
            }
            ((1, Wire::Four(bytes)), List::Floats) => each(Scalar::Single(f32::from_le_bytes(bytes))),
            _ => return None,
        }
    }
    Some(())
}

/// Appends a varint: an integer with 7 bits in each byte.
pub(super) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// The tag of a length-delimited field.
fn tag(number: u8) -> u8 {
    number << 3 | 2
}

/// Size of a field with its tag and length, for a content of `len` bytes.
fn framed(len: u64) -> u64 {
    1 + u64::from(64 - (len | 1).leading_zeros()).div_ceil(7) + len
}

fn put_head(out: &mut Vec<u8>, number: u8, len: u64) {
    out.push(tag(number));
    put_varint(out, len);
}

/// Size of one entry of `Features`, including its tag and length. The entry holds `name` and a list of `len` bytes.
pub(super) fn entry_bytes(name: &str, len: u64) -> u64 {
    framed(framed(name.len() as u64) + framed(framed(len)))
}

/// Size of a list with one value of `len` bytes.
pub(super) fn list_bytes(len: u64) -> u64 {
    framed(len)
}

/// Size of a record whose entries take `entries` bytes in total.
pub(super) fn record_bytes(entries: u64) -> u64 {
    framed(entries)
}

/// Appends the beginning of a record whose entries take `entries` bytes in total.
pub(super) fn put_record_head(out: &mut Vec<u8>, entries: u64) {
    put_head(out, 1, entries);
}

/// Appends the beginning of an entry. The list follows: `len` bytes.
pub(super) fn put_entry_head(out: &mut Vec<u8>, name: &str, of: List, len: u64) {
    put_head(out, 1, framed(name.len() as u64) + framed(framed(len)));
    put_head(out, 1, name.len() as u64);
    out.extend_from_slice(name.as_bytes());
    put_head(out, 2, framed(len));
    put_head(out, of as u8, len);
}

/// Appends the beginning of a list's value, which has `len` bytes.
pub(super) fn put_value_head(out: &mut Vec<u8>, len: u64) {
    put_head(out, 1, len);
}
