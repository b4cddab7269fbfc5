//! Parses a request head: first the line ends, then the request line, then the header lines.

use std::mem::MaybeUninit;

use crate::fields::{Fields, Meaning};
use crate::head::{HEADER_LINES_MAX, Head, HeaderSlots, Line, Part, Span, slice};
use crate::{HttpError, lines, target};

/// The result of parsing a head, without a borrow of the bytes and slots that it came from.
#[derive(Clone, Copy, Debug)]
pub struct Parsed {
    bytes: usize,
    headers: usize,
    line: Line,
    meaning: Meaning,
}

impl Parsed {
    /// Length of the head in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The head. Pass the bytes and slots that it was parsed from. With others, the result is `None` or a wrong head.
    pub fn head<'b>(&self, bytes: &'b [u8], slots: &'b HeaderSlots) -> Option<Head<'b>> {
        let text = std::str::from_utf8(bytes.get(..self.bytes)?).ok()?;
        Some(Head::new(text, slots.first(self.headers)?, self.line, self.meaning))
    }
}

/// Parses one request head from the front of `bytes`.
///
/// Returns the head and its length, or `None` if it is incomplete. Bytes after the head (its body, the next
/// request) are ignored. The result does not depend on how the bytes were split on arrival, with one
/// exception: a malformed head may be refused before it is complete.
pub fn parse_head<'b>(
    bytes: &'b [u8],
    slots: &'b mut HeaderSlots,
) -> Result<Option<(Head<'b>, usize)>, HttpError> {
    let Some(parsed) = parse(bytes, slots)? else { return Ok(None) };
    Ok(parsed.head(bytes, slots).map(|head| (head, parsed.bytes)))
}

/// Like [`parse_head`], but the result does not borrow `bytes`. Call [`Parsed::head`] later to get the head.
pub fn parse(bytes: &[u8], slots: &mut HeaderSlots) -> Result<Option<Parsed>, HttpError> {
    let found = lines::scan(bytes)?;
    let Some(first) = found.first else {
        return early(bytes);
    };
    let request = target::request_line(bytes.get(..first).unwrap_or_default())?;
    let Some(whole) = found.whole else {
        return Ok(None);
    };
    let head = bytes.get(..whole).unwrap_or_default();
    let text = std::str::from_utf8(head).map_err(|_| HttpError::Header("expected UTF-8"))?;
    let count = spans(head, slots)?;
    let spans = slots.first(count).unwrap_or_default();

    let mut fields = Fields::default();
    for span in spans {
        fields.take(slice(text, span.name), slice(text, span.value))?;
    }
    let meaning = fields.finish(request.line.minor, request.authority.map(|a| slice(text, a)))?;
    Ok(Some(Parsed { bytes: whole, headers: count, line: request.line, meaning }))
}

/// Checks an incomplete request line: it is refused if its beginning is already invalid.
fn early(bytes: &[u8]) -> Result<Option<Parsed>, HttpError> {
    match bytes.first() {
        Some(&b) if !target::is_token(b) => Err(HttpError::RequestLine("method is not a token")),
        _ => Ok(None),
    }
}

/// Splits a complete head into header lines and returns their number.
fn spans(head: &[u8], slots: &mut HeaderSlots) -> Result<usize, HttpError> {
    let mut table = [const { MaybeUninit::uninit() }; HEADER_LINES_MAX];
    let mut request = httparse::Request::new(&mut []);
    match request.parse_with_uninit_headers(head, &mut table) {
        // `httparse` and `lines::scan` must agree where the head ends. A difference would allow request smuggling.
        Ok(httparse::Status::Complete(end)) if end == head.len() => {}
        Ok(_) => return Err(HttpError::Header("expected lines of the form name: value")),
        Err(error) => return Err(refused(error)),
    }
    slots.clear();
    for header in request.headers.iter() {
        // Without an early exit, the compiler vectorizes this loop.
        if header.value.iter().fold(false, |found, &b| found | (b < b' ') & (b != b'\t') | (b == 0x7f)) {
            return Err(HttpError::Header("value holds a control byte"));
        }
        slots.push(Span { name: part(head, header.name.as_bytes())?, value: part(head, header.value)? });
    }
    Ok(request.headers.len())
}

fn refused(error: httparse::Error) -> HttpError {
    use httparse::Error;
    match error {
        Error::TooManyHeaders => HttpError::TooManyHeaders,
        Error::HeaderName => HttpError::Header("name is not a token directly followed by a colon"),
        Error::HeaderValue => HttpError::Header("value holds a control byte"),
        Error::NewLine => HttpError::Header("expected CR LF at the end"),
        Error::Version => HttpError::Version,
        Error::Token | Error::Status => HttpError::RequestLine("expected METHOD, target and version"),
    }
}

/// The position of `inner`, which is a part of `head`.
pub(crate) fn part(head: &[u8], inner: &[u8]) -> Result<Part, HttpError> {
    if inner.is_empty() {
        return Ok((0, 0));
    }
    let start = inner.as_ptr().addr().wrapping_sub(head.as_ptr().addr());
    match (u16::try_from(start), u16::try_from(inner.len())) {
        (Ok(start), Ok(len)) => Ok((start, len)),
        _ => Err(HttpError::HeadTooLarge),
    }
}
