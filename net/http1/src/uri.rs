//! Percent-decoding and query strings. An invalid escape is always an error, never plain text.

use std::borrow::Cow;
use std::iter::FusedIterator;

use crate::HttpError;

/// The meaning of `+`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Plus {
    /// A plus sign, as in paths.
    Literal,
    /// A space, as in query strings.
    Space,
}

/// Iterator over the decoded bytes of a percent-encoded text. It does not allocate. An invalid escape gives
/// an error with its offset.
#[derive(Clone, Debug)]
pub struct Escapes<'t> {
    text: &'t [u8],
    at: usize,
    plus: Plus,
}

impl<'t> Escapes<'t> {
    /// Decodes `text`.
    pub fn new(text: &'t str, plus: Plus) -> Self {
        Self { text: text.as_bytes(), at: 0, plus }
    }
}

impl Iterator for Escapes<'_> {
    type Item = Result<u8, HttpError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let at = self.at;
        let byte = *self.text.get(at)?;
        self.at += 1;
        Some(match byte {
            b'%' => {
                let digit = |i: usize| self.text.get(i).and_then(|&b| (b as char).to_digit(16));
                match (digit(at + 1), digit(at + 2)) {
                    (Some(high), Some(low)) => {
                        self.at = at + 3;
                        Ok((high << 4 | low) as u8)
                    }
                    _ => {
                        self.at = self.text.len();
                        Err(HttpError::Escape { at })
                    }
                }
            }
            b'+' if self.plus == Plus::Space => Ok(b' '),
            _ => Ok(byte),
        })
    }
}

impl FusedIterator for Escapes<'_> {}

/// The decoded bytes of `text`; borrowed if nothing is encoded.
pub fn percent_decode_bytes(text: &str, plus: Plus) -> Result<Cow<'_, [u8]>, HttpError> {
    if !is_encoded(text, plus) {
        return Ok(Cow::Borrowed(text.as_bytes()));
    }
    let mut bytes = Vec::with_capacity(text.len());
    for byte in Escapes::new(text, plus) {
        bytes.push(byte?);
    }
    Ok(Cow::Owned(bytes))
}

fn is_encoded(text: &str, plus: Plus) -> bool {
    memchr::memchr2(b'%', if plus == Plus::Space { b'+' } else { b'%' }, text.as_bytes()).is_some()
}

/// The decoded text of a path or a part of it; `+` stays a plus sign. Bytes that are not UTF-8 are an error.
/// NUL, `..` and `//` are returned like any other text, and the caller must check them.
pub fn percent_decode(path: &str) -> Result<Cow<'_, str>, HttpError> {
    decode_text(path, Plus::Literal)
}

fn decode_text(text: &str, plus: Plus) -> Result<Cow<'_, str>, HttpError> {
    match percent_decode_bytes(text, plus)? {
        Cow::Borrowed(_) => Ok(Cow::Borrowed(text)),
        Cow::Owned(bytes) => String::from_utf8(bytes).map(Cow::Owned).map_err(|_| HttpError::NotUtf8),
    }
}

/// Iterator over the pairs of a query string.
#[derive(Clone, Debug)]
pub struct QueryPairs<'q> {
    rest: Option<&'q str>,
    plus: Plus,
}

/// The pairs of a query string, decoded, in the order sent. A `name` without `=` has an empty value, and
/// empty pairs are skipped. `+` is a space, as in both APIs; use [`QueryPairs::with_plus`] to change that.
pub fn query_pairs(query: &str) -> QueryPairs<'_> {
    QueryPairs::with_plus(query, Plus::Space)
}

impl<'q> QueryPairs<'q> {
    /// The pairs of `query`, with the given meaning of `+`.
    pub fn with_plus(query: &'q str, plus: Plus) -> Self {
        Self { rest: (!query.is_empty()).then_some(query), plus }
    }

    /// The next pair as sent, not decoded.
    pub fn next_raw(&mut self) -> Option<(&'q str, &'q str)> {
        while let Some(rest) = self.rest {
            let (pair, rest) = match split_at_byte(rest, b'&') {
                Some((pair, rest)) => (pair, Some(rest)),
                None => (rest, None),
            };
            self.rest = rest;
            if !pair.is_empty() {
                return Some(split_at_byte(pair, b'=').unwrap_or((pair, "")));
            }
        }
        None
    }
}

/// Like `split_once`, for an ASCII character. The queries of presigned URLs are long, and are split several times.
fn split_at_byte(text: &str, byte: u8) -> Option<(&str, &str)> {
    let at = memchr::memchr(byte, text.as_bytes())?;
    Some((text.get(..at)?, text.get(at + 1..)?))
}

impl<'q> Iterator for QueryPairs<'q> {
    type Item = Result<(Cow<'q, str>, Cow<'q, str>), HttpError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.next_raw()?;
        let plus = self.plus;
        Some(decode_text(name, plus).and_then(|name| Ok((name, decode_text(value, plus)?))))
    }
}
