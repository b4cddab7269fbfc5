//! MessagePack: where a value ends, and the fields of a map.

use rmp::Marker;

use super::Scalar;

/// Maximum nesting depth of maps and lists. Training data is flat.
const DEPTH_MAX: usize = 32;

/// The beginning of a value.
#[derive(Clone, Copy)]
struct Token {
    marker: Marker,
    /// Bytes before the content.
    head: u64,
    /// Bytes of the content.
    len: u64,
    /// Number of nested values that follow, if this value is a map or a list.
    inner: u64,
}

/// Reads the beginning of a value. `None` if more bytes are needed.
fn token(bytes: &[u8]) -> Option<Result<Token, &'static str>> {
    let marker = Marker::from_u8(*bytes.first()?);
    // Reads the length field of `size` bytes that follows the marker.
    let stated = |size: usize| {
        let digits = bytes.get(1..=size)?;
        Some((1 + size as u64, digits.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))))
    };
    let (head, len, inner) = match marker {
        Marker::FixPos(_) | Marker::FixNeg(_) | Marker::Null | Marker::True | Marker::False => (1, 0, 0),
        Marker::U8 | Marker::I8 => (1, 1, 0),
        Marker::U16 | Marker::I16 => (1, 2, 0),
        Marker::U32 | Marker::I32 | Marker::F32 => (1, 4, 0),
        Marker::U64 | Marker::I64 | Marker::F64 => (1, 8, 0),
        Marker::FixStr(len) => (1, len.into(), 0),
        Marker::Str8 | Marker::Bin8 => stated(1).map(|(head, len)| (head, len, 0))?,
        Marker::Str16 | Marker::Bin16 => stated(2).map(|(head, len)| (head, len, 0))?,
        Marker::Str32 | Marker::Bin32 => stated(4).map(|(head, len)| (head, len, 0))?,
        // The head of an extension value has one more byte, for the extension's type.
        Marker::FixExt1 => (2, 1, 0),
        Marker::FixExt2 => (2, 2, 0),
        Marker::FixExt4 => (2, 4, 0),
        Marker::FixExt8 => (2, 8, 0),
        Marker::FixExt16 => (2, 16, 0),
        Marker::Ext8 => stated(1).map(|(head, len)| (head + 1, len, 0))?,
        Marker::Ext16 => stated(2).map(|(head, len)| (head + 1, len, 0))?,
        Marker::Ext32 => stated(4).map(|(head, len)| (head + 1, len, 0))?,
        Marker::FixArray(inner) => (1, 0, inner.into()),
        Marker::Array16 => stated(2).map(|(head, inner)| (head, 0, inner))?,
        Marker::Array32 => stated(4).map(|(head, inner)| (head, 0, inner))?,
        Marker::FixMap(pairs) => (1, 0, 2 * u64::from(pairs)),
        Marker::Map16 => stated(2).map(|(head, pairs)| (head, 0, 2 * pairs))?,
        Marker::Map32 => stated(4).map(|(head, pairs)| (head, 0, 2 * pairs))?,
        Marker::Reserved => return Some(Err("a type byte of MessagePack is invalid")),
    };
    Some(Ok(Token { marker, head, len, inner }))
}

/// Finds the end of a value. When more bytes arrive, the search resumes where it stopped.
#[derive(Default)]
pub(super) struct Walk {
    /// Offset after the tokens read so far. It may lie beyond the bytes that have arrived.
    at: u64,
    /// For each open map or list, outermost first: the number of values still to be read.
    left: Vec<u64>,
}

impl Walk {
    /// Looks for the end of the value that starts `bytes`. The inner result is `Ok` with the value's length, or `Err`
    /// with its minimum length if more bytes are needed.
    pub(super) fn end(&mut self, bytes: &[u8]) -> Result<Result<u64, u64>, &'static str> {
        // The loop ends after the first token if no map or list is open. Only content bytes can be missing then.
        while self.at == 0 || !self.left.is_empty() {
            let rest = usize::try_from(self.at).ok().and_then(|at| bytes.get(at..));
            let Some(token) = rest.and_then(token) else { return Ok(Err(self.at)) };
            let Token { head, len, inner, .. } = token?;
            self.at += head + len;
            if inner > 0 {
                if self.left.len() == DEPTH_MAX {
                    return Err("maps or lists of MessagePack are nested too deeply");
                }
                self.left.push(inner);
                continue;
            }
            // This value may complete the maps and lists that enclose it.
            while let Some(left) = self.left.last_mut() {
                *left -= 1;
                if *left > 0 {
                    break;
                }
                self.left.pop();
            }
        }
        Ok(if self.at <= bytes.len() as u64 { Ok(self.at) } else { Err(self.at) })
    }
}

fn take<'b>(rest: &mut &'b [u8]) -> Option<&'b [u8]> {
    let len = Walk::default().end(rest).ok()?.ok()?;
    let (value, after) = rest.split_at_checked(usize::try_from(len).ok()?)?;
    *rest = after;
    Some(value)
}

/// Whether a value is a map.
pub(super) fn is_map(bytes: &[u8]) -> bool {
    let marker = bytes.first().map(|byte| Marker::from_u8(*byte));
    matches!(marker, Some(Marker::FixMap(_) | Marker::Map16 | Marker::Map32))
}

/// Calls `each` with the name and the value of every field, until it returns `false`. Returns `None` if the record is
/// not a map with text keys.
pub(super) fn fields<'b>(record: &'b [u8], mut each: impl FnMut(&'b str, &'b [u8]) -> bool) -> Option<()> {
    let map = token(record)?.ok().filter(|_| is_map(record))?;
    let mut rest = record.get(map.head as usize..)?;
    while !rest.is_empty() {
        let mut name = None;
        values(take(&mut rest)?, &mut |scalar| {
            name = match scalar {
                Scalar::Bytes(text) => std::str::from_utf8(text).ok(),
                _ => None,
            };
        })?;
        if !each(name?, take(&mut rest)?) {
            break;
        }
    }
    Some(())
}

/// Calls `each` with the value, or with all values of a list. Returns `None` for values other than bytes and numbers.
pub(super) fn values<'b>(mut value: &'b [u8], each: &mut dyn FnMut(Scalar<'b>)) -> Option<()> {
    let first = token(value)?.ok()?;
    let is_list = matches!(first.marker, Marker::FixArray(_) | Marker::Array16 | Marker::Array32);
    if is_list {
        value = value.get(first.head as usize..)?;
    }
    while !value.is_empty() {
        let Token { marker, head, len, .. } = token(value)?.ok()?;
        let (bytes, rest) = value.split_at_checked(usize::try_from(head + len).ok()?)?;
        value = rest;
        // A field whose value is nil counts as empty. In a list, skipping nil would move the later values.
        if marker != Marker::Null || is_list {
            each(scalar(marker, bytes.get(head as usize..)?)?);
        }
    }
    Some(())
}

fn scalar(marker: Marker, content: &[u8]) -> Option<Scalar<'_>> {
    let number = || content.iter().fold(0u64, |n, byte| n << 8 | u64::from(*byte));
    Some(match marker {
        Marker::FixPos(number) => Scalar::Integer(number.into()),
        Marker::FixNeg(number) => Scalar::Integer(number.into()),
        Marker::True => Scalar::Integer(1),
        Marker::False => Scalar::Integer(0),
        Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
            Scalar::Integer(i64::try_from(number()).ok()?)
        }
        Marker::I8 => Scalar::Integer((number() as i8).into()),
        Marker::I16 => Scalar::Integer((number() as i16).into()),
        Marker::I32 => Scalar::Integer((number() as i32).into()),
        Marker::I64 => Scalar::Integer(number() as i64),
        Marker::F32 => Scalar::Single(f32::from_bits(number() as u32)),
        Marker::F64 => Scalar::Double(f64::from_bits(number())),
        Marker::FixStr(_)
        | Marker::Str8
        | Marker::Str16
        | Marker::Str32
        | Marker::Bin8
        | Marker::Bin16
        | Marker::Bin32 => Scalar::Bytes(content),
        _ => return None,
    })
}
