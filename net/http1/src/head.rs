//! The parsed head of a request, and the table of its header lines.

use std::fmt;

use crate::HttpError;
use crate::fields::{Framing, Meaning};
use crate::method::Method;
use crate::response::field;

/// Maximum number of header lines in one head. S3 limits user metadata by its bytes (2 KiB), not by its
/// lines: keys and values of two characters each make 512 lines. Clients and peers add up to 100 lines of
/// their own.
pub const HEADER_LINES_MAX: usize = 640;
/// Capacity for header lines that a connection keeps between requests. Each line takes 8 bytes.
const LINES_KEPT: usize = 128;

/// Offset and length of a part of the head. A head is at most 32 KiB, so both fit in 16 bits.
pub(crate) type Part = (u16, u16);

/// The parts of the request line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Line {
    pub(crate) method: Method,
    pub(crate) minor: u8,
    pub(crate) target: Part,
    /// `None` if an absolute target has no path, which means `/`.
    pub(crate) path: Option<Part>,
    pub(crate) query: Part,
}

/// Positions of a header's name and value in the head.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Span {
    pub(crate) name: Part,
    pub(crate) value: Part,
}

/// The table of a head's header lines. A connection keeps it and reuses it for the next head.
#[derive(Default)]
pub struct HeaderSlots {
    spans: Vec<Span>,
}

impl HeaderSlots {
    /// Empties the table. If it is unusually large, its memory is freed.
    pub(crate) fn clear(&mut self) {
        self.spans.clear();
        self.spans.shrink_to(LINES_KEPT);
    }

    /// Adds a header line.
    pub(crate) fn push(&mut self, span: Span) {
        self.spans.push(span);
    }

    /// The first `count` lines; `None` if there are fewer.
    pub(crate) fn first(&self, count: usize) -> Option<&[Span]> {
        self.spans.get(..count)
    }
}

impl fmt::Debug for HeaderSlots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HeaderSlots")
    }
}

/// A valid request head, borrowed from the receive buffer. Copying it is cheap.
#[derive(Clone, Copy)]
pub struct Head<'b> {
    /// The request's method.
    pub method: Method,
    /// The request target as sent.
    pub target: &'b str,
    /// The path as sent, still percent-encoded. It starts with `/`, or is `*` (only for OPTIONS).
    pub path: &'b str,
    /// The text after the first `?`, still encoded; empty if there is none.
    pub query: &'b str,
    /// Minor version: 0 or 1.
    pub minor: u8,
    /// Whether the server handles this request as an HTTP proxy, so that `Host` names another server. Only the server
    /// sets this flag; no request can.
    pub is_proxied: bool,
    text: &'b str,
    spans: &'b [Span],
    line: Line,
    meaning: Meaning,
}

impl<'b> Head<'b> {
    /// The value of the first header with this name (in any case), without surrounding white space.
    pub fn header(&self, name: &str) -> Option<&'b str> {
        self.headers(name).next()
    }

    /// The values of all headers with this name, in the order sent.
    pub fn headers<'n>(&self, name: &'n str) -> impl Iterator<Item = &'b str> + use<'b, 'n> {
        let text = self.text;
        // Handlers ask for dozens of absent fields. The length rules out most lines.
        let is_named = move |span: &&Span| {
            usize::from(span.name.1) == name.len() && slice(text, span.name).eq_ignore_ascii_case(name)
        };
        self.spans.iter().filter(is_named).map(move |span| slice(text, span.value))
    }

    /// All headers as (name as sent, value), in the order sent.
    pub fn iter(&self) -> impl Iterator<Item = (&'b str, &'b str)> + use<'b> {
        let text = self.text;
        self.spans.iter().map(move |s| (slice(text, s.name), slice(text, s.value)))
    }

    /// How the body is framed. [`crate::parse_head`] has already refused invalid framing.
    pub fn framing(&self) -> Framing {
        self.meaning.framing
    }

    /// Whether the client allows another request on the connection after this one.
    pub fn keep_alive(&self) -> bool {
        self.meaning.keep_alive
    }

    /// Whether the client waits for `100 Continue` before it continues. This can be true even for an empty
    /// body.
    pub fn expects_continue(&self) -> bool {
        self.meaning.expects_continue
    }

    /// `Host` as sent: name and port. Only HTTP/1.0 requests may omit it.
    pub fn host(&self) -> Option<&'b str> {
        self.header("host")
    }

    /// A copy that outlives the receive buffer.
    pub fn to_owned(&self) -> OwnedHead {
        OwnedHead { text: self.text.into(), spans: self.spans.into(), line: self.line, meaning: self.meaning }
    }

    /// A copy without the header lines of this name.
    pub fn without_field(&self, name: &str) -> OwnedHead {
        let stays = |span: &&Span| !slice(self.text, span.name).eq_ignore_ascii_case(name);
        OwnedHead { spans: self.spans.iter().filter(stays).copied().collect(), ..self.to_owned() }
    }

    /// Whether this is a read that wants no stored answer without a check at the origin (RFC 9111, 5.2.1). In a write, the
    /// field is metadata of the object.
    pub fn refuses_caches(&self) -> bool {
        matches!(self.method, Method::Get | Method::Head) && self.has_no_cache()
    }

    /// Whether `Cache-Control` has `no-cache` or its equivalent, whatever the method.
    pub fn has_no_cache(&self) -> bool {
        let refuses =
            |rule: &str| ["no-cache", "max-age=0"].iter().any(|word| rule.trim().eq_ignore_ascii_case(word));
        self.header("cache-control").is_some_and(|rules| rules.split(',').any(refuses))
    }

    /// A copy with one more header line at its end. The line cannot change framing or connection, because
    /// both were decided when the head was parsed.
    pub fn with_field(&self, name: &str, value: &str) -> Result<OwnedHead, HttpError> {
        const END: &str = "\r\n";
        let mut text = self.text.strip_suffix(END).unwrap_or(self.text).as_bytes().to_vec();
        let start = text.len();
        field(&mut text, name, value)?;
        text.extend_from_slice(END.as_bytes());
        let part = |at: usize, len: usize| match (u16::try_from(at), u16::try_from(len)) {
            (Ok(at), Ok(len)) => Ok((at, len)),
            _ => Err(HttpError::HeadTooLarge),
        };
        let value_at = start + name.len() + ": ".len();
        let span = Span { name: part(start, name.len())?, value: part(value_at, value.len())? };
        let text = String::from_utf8(text).map_err(|_| HttpError::Header("expected UTF-8"))?;
        let spans = self.spans.iter().copied().chain([span]).collect();
        Ok(OwnedHead { text: text.into(), spans, line: self.line, meaning: self.meaning })
    }

    /// A head over `text`; `line` and `spans` are positions in it.
    pub(crate) fn new(text: &'b str, spans: &'b [Span], line: Line, meaning: Meaning) -> Self {
        Self {
            method: line.method,
            target: slice(text, line.target),
            path: line.path.map_or("/", |s| slice(text, s)),
            query: slice(text, line.query),
            minor: line.minor,
            is_proxied: false,
            text,
            spans,
            line,
            meaning,
        }
    }
}

/// Header values may be credentials, so only the request line is shown.
impl fmt::Debug for Head<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Head({} {} HTTP/1.{}, {} headers)", self.method, self.path, self.minor, self.spans.len())
    }
}

/// A head that owns its bytes, for a request that moves to another thread.
#[derive(Clone)]
pub struct OwnedHead {
    text: Box<str>,
    spans: Box<[Span]>,
    line: Line,
    meaning: Meaning,
}

impl OwnedHead {
    /// The head, borrowed from this copy.
    pub fn head(&self) -> Head<'_> {
        Head::new(&self.text, &self.spans, self.line, self.meaning)
    }
}

impl fmt::Debug for OwnedHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.head().fmt(f)
    }
}

/// The parser made these positions from this very text. If one were wrong, the result would be empty instead
/// of a panic.
pub(crate) fn slice(text: &str, (start, len): Part) -> &str {
    let start = usize::from(start);
    text.get(start..start + usize::from(len)).unwrap_or("")
}
