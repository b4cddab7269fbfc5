//! Splits `multipart/form-data` (RFC 7578) as it arrives: first the fields, then the bytes of the file.

use std::ops::RangeInclusive;

use memchr::memmem;
use percent_encoding::percent_decode_str;
use weir_types::limits::FORM_FIELDS_BYTES_MAX;

use crate::error::{Result, S3Code, S3Error};

/// Longest boundary in bytes (RFC 2046).
const BOUNDARY_BYTES_MAX: usize = 70;

fn malformed(what: &str) -> S3Error {
    S3Error::new(S3Code::MalformedPOSTRequest, format!("the form is not well-formed: {what}"))
}

/// The value of a parameter in a field such as `form-data; name="key"`.
fn parameter<'t>(value: &'t str, wanted: &str) -> Option<&'t str> {
    let mut rest = value.split_once(';')?.1;
    loop {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => split_quoted(quoted)?,
            None => after.split_once(';').unwrap_or((after, "")),
        };
        if name.trim_matches([';', ' ', '\t']).eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        rest = after;
    }
}

/// Splits a text at the quotation mark that ends a value. Go and curl write one within the value as `\"`. Browsers
/// write `%22`, and leave a backslash as it is, also at the end.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let mut parts = text.match_indices('"').map(|(at, _)| (&text[..at], &text[at + 1..]));
    let mut ends =
        parts.clone().filter(|(value, _)| (value.len() - value.trim_end_matches('\\').len()) % 2 == 0);
    ends.next().or(parts.next_back())
}

/// The name of a form's file, without its directories. `filename*` is that of RFC 8187, which .NET sends.
fn file_name(disposition: &str) -> String {
    let encoded = parameter(disposition, "filename*").and_then(|value| value.splitn(3, '\'').nth(2));
    let path = match encoded.and_then(|text| percent_decode_str(text).decode_utf8().ok()) {
        Some(path) => path.into_owned(),
        None => parameter(disposition, "filename").unwrap_or_default().replace("\\\"", "\""),
    };
    path.rsplit(['/', '\\']).next().unwrap_or_default().to_owned()
}

/// A form's body while it arrives.
#[derive(Debug)]
pub struct Parts {
    /// A line end, two dashes and the boundary.
    delimiter: memmem::Finder<'static>,
    arrived: Vec<u8>,
    /// The bytes of `arrived` that are used up.
    used: usize,
    sizes: RangeInclusive<u64>,
    /// Bytes of the file so far.
    size: u64,
    has_ended: bool,
}

/// The fields before the file, with names in lower case, and the file's name.
pub(super) type Fields = (Vec<(String, String)>, String);

impl Parts {
    /// Begins a body with this `Content-Type`.
    pub fn new(content_type: &str) -> Result<Self> {
        let boundary =
            parameter(content_type, "boundary").filter(|text| (1..=BOUNDARY_BYTES_MAX).contains(&text.len()));
        let delimiter =
            format!("\r\n--{}", boundary.ok_or_else(|| malformed("Content-Type has no boundary"))?);
        let delimiter = memmem::Finder::new(&delimiter).into_owned();
        // The first boundary has no line end before it.
        Ok(Self {
            delimiter,
            arrived: b"\r\n".to_vec(),
            used: 0,
            sizes: 0..=u64::MAX,
            size: 0,
            has_ended: false,
        })
    }

    /// Adds the next bytes of the body.
    pub fn push(&mut self, bytes: &[u8]) {
        self.arrived.drain(..std::mem::take(&mut self.used));
        self.arrived.extend_from_slice(bytes);
    }

    /// Takes the fields. `is_whole` says that no more bytes follow. `None` if the file has not begun yet.
    pub(super) fn fields(&mut self, is_whole: bool) -> Result<Option<Fields>> {
        let within = &self.arrived[..self.arrived.len().min(FORM_FIELDS_BYTES_MAX)];
        match self.split(within)? {
            Some((fields, rest)) => {
                self.used = within.len() - rest;
                Ok(Some(fields))
            }
            None if within.len() == FORM_FIELDS_BYTES_MAX => {
                let text = format!("the fields before the file may have {FORM_FIELDS_BYTES_MAX} bytes");
                Err(S3Error::new(S3Code::MaxPostPreDataLengthExceededError, text))
            }
            None if is_whole => Err(malformed("it ends before its file")),
            None => Ok(None),
        }
    }

    /// The fields, and the number of bytes from the start of the file on.
    fn split(&self, bytes: &[u8]) -> Result<Option<(Fields, usize)>> {
        let text = |bytes| std::str::from_utf8(bytes).map_err(|_| malformed("a field is not UTF-8"));
        let (mut fields, mut rest, mut open): (Vec<(String, String)>, _, Option<String>) =
            (Vec::new(), bytes, None);
        while let Some(at) = self.delimiter.find(rest) {
            if let Some(name) = open.take() {
                fields.push((name, text(&rest[..at])?.to_owned()));
            }
            rest = &rest[at + self.delimiter.needle().len()..];
            if rest.starts_with(b"--") {
                return Err(S3Error::argument(
                    "file",
                    "",
                    "the form needs a field named file, after all others",
                ));
            }
            let Some(end) = memmem::find(rest, b"\r\n\r\n") else { break };
            let mut lines = text(&rest[..end])?.split("\r\n").filter_map(|line| line.split_once(':'));
            let disposition = lines.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
            let disposition = disposition.map_or("", |(_, value)| value);
            let name = parameter(disposition, "name").ok_or_else(|| malformed("a field has no name"))?;
            rest = &rest[end + 4..];
            if name.eq_ignore_ascii_case("file") {
                return Ok(Some(((fields, file_name(disposition)), rest.len())));
            }
            open = Some(name.to_ascii_lowercase());
        }
        Ok(None)
    }

    /// Sets the sizes that the file may have, in bytes.
    pub fn limit(&mut self, sizes: RangeInclusive<u64>) {
        self.sizes = sizes;
    }

    /// Moves the next bytes of the file into `out`, and returns their number. Fails as soon as the file is known to be
    /// too large, too small or cut off. `is_whole` says that no more bytes follow.
    pub fn file(&mut self, out: &mut [u8], is_whole: bool) -> Result<usize> {
        let (rest, mark) = (&self.arrived[self.used..], self.delimiter.needle().len());
        if self.has_ended {
            return self.expect_little_more().map(|()| 0);
        }
        let end = self.delimiter.find(&rest[..rest.len().min(out.len() + mark)]);
        if end.is_none() && is_whole && rest.len() < mark {
            return Err(malformed("it ends within its file"));
        }
        // The last bytes may be the start of the delimiter.
        let bytes = end.unwrap_or(rest.len().saturating_sub(mark - 1)).min(out.len());
        out[..bytes].copy_from_slice(&rest[..bytes]);
        (self.used, self.size, self.has_ended) = (self.used + bytes, self.size + bytes as u64, end.is_some());
        let refused = |code, what, limit: u64| {
            Err(S3Error::new(code, format!("the form allows a file of at {what} {limit} bytes")))
        };
        match self.size {
            size if size > *self.sizes.end() => refused(S3Code::EntityTooLarge, "most", *self.sizes.end()),
            size if size < *self.sizes.start() && self.has_ended => {
                refused(S3Code::EntityTooSmall, "least", *self.sizes.start())
            }
            _ if self.has_ended => self.expect_little_more().map(|()| bytes),
            _ => Ok(bytes),
        }
    }

    fn expect_little_more(&self) -> Result<()> {
        match self.arrived.len() - self.used > FORM_FIELDS_BYTES_MAX {
            true => Err(malformed("much follows its file: send one file")),
            false => Ok(()),
        }
    }

    /// Whether [`Parts::file`] has given the whole file.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_are_read_as_each_client_writes_them() {
        for (parameters, name) in [
            (r#"filename="a;b.jpg""#, "a;b.jpg"),
            (r#"filename="5\" wide\"; x.jpg"; other="y""#, r#"5" wide"; x.jpg"#),
            (r#"filename="C:\dir\a.jpg""#, "a.jpg"),
            (r#"filename="dir\""#, ""),
            ("filename*=UTF-8''gr%C3%B6%C3%9Fe.txt", "größe.txt"),
            (r#"filename="=?utf-8?B?w7Y=?="; filename*=utf-8''%C3%B6"#, "ö"),
        ] {
            assert_eq!(file_name(&format!(r#"form-data; name="file"; {parameters}"#)), name, "{parameters}");
        }
    }
}
