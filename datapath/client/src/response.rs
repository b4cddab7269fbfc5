//! A response whose body is arriving. Proxies respond too, so this accepts every framing of HTTP/1.

use std::fmt;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use weir_ais::headers::names;
use weir_http::{BodyEnd, ChunkDecoder, ReceivedHead, parse_response};

use crate::exchange::Attempt;
use crate::pool::Pool;
use crate::wire::Wire;
use crate::{Client, Error, Headers, Method, Node, Result};

/// The largest body that is read into memory, in bytes.
const MESSAGE_BYTES_MAX: u64 = 64 << 20;
/// The most characters to quote from an error that is not one of the AIS API.
const QUOTED_CHARS_MAX: usize = 500;

/// The start of a path in the S3 API.
pub(crate) const S3_PATH: &str = "/s3/";

/// The code of an error document of the S3 API, and a message that includes the code.
pub(crate) fn s3_error(document: &str) -> Option<(String, String)> {
    let error = weir_xml::Element::parse(document.as_bytes()).ok().filter(|root| root.name == "Error")?;
    Some((error.text_of("Code").into(), format!("{}: {}", error.text_of("Code"), error.text_of("Message"))))
}

/// How the end of a body is known.
enum Framing {
    /// This many bytes are left.
    Length(u64),
    Chunks(Box<ChunkDecoder>),
    Close,
}

pub(crate) struct Head {
    pub(crate) status: u16,
    headers: Headers,
    framing: Framing,
    keeps_alive: bool,
}

impl Head {
    pub(crate) fn receive(wire: &mut Wire, method: Method) -> io::Result<Self> {
        loop {
            if let Some(parsed) =
                parse_response(wire.pending(), method == Method::Head).map_err(io::Error::other)?
            {
                let (len, head) = (parsed.bytes, Self::of(parsed));
                wire.consume(len);
                return Ok(head);
            }
            wire.more()?;
        }
    }

    /// Skips interim responses.
    pub(crate) fn receive_final(wire: &mut Wire, method: Method) -> io::Result<Self> {
        loop {
            let head = Self::receive(wire, method)?;
            if head.status >= 200 {
                return Ok(head);
            }
        }
    }

    /// For a response that came before the end of its request.
    pub(crate) fn closing(self) -> Self {
        Self { keeps_alive: false, ..self }
    }

    fn of(ReceivedHead { status, fields, body, keeps_alive, .. }: ReceivedHead<'_>) -> Self {
        let headers =
            fields.into_iter().map(|(name, value)| (name, String::from_utf8_lossy(value))).collect();
        let framing = match body {
            BodyEnd::Length(length) => Framing::Length(length),
            BodyEnd::Chunked => Framing::Chunks(Box::new(ChunkDecoder::of_response())),
            BodyEnd::Close => Framing::Close,
        };
        Self { status, headers, framing, keeps_alive }
    }
}

/// A response. Its connection is used again if all of the body was read.
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: Headers,
    /// The value of `Content-Length`.
    pub length: Option<u64>,
    /// The file that a node on this host has passed along.
    pub file: Option<OwnedFd>,
    framing: Framing,
    keeps_alive: bool,
    /// `None` after a failure.
    wire: Option<Box<Wire>>,
    pub(crate) pool: Arc<Pool>,
    client: Client,
    node: Node,
    method: Method,
    target: String,
}

impl Response {
    pub(crate) fn new(attempt: &Attempt<'_, '_>, head: Head, mut wire: Box<Wire>, pool: Arc<Pool>) -> Self {
        Self {
            status: head.status,
            length: head.headers.parsed("Content-Length"),
            headers: head.headers,
            file: wire.take_file(),
            framing: head.framing,
            keeps_alive: head.keeps_alive,
            wire: Some(wire),
            pool,
            client: attempt.client.clone(),
            node: attempt.node.clone(),
            method: attempt.request.method,
            target: attempt.request.target.clone(),
        }
    }

    /// Puts the next bytes of the body at the front of `room`, and returns their number, which is 0 at the end. It decrypts
    /// in place, and so may overwrite all of `room`.
    pub fn receive(&mut self, room: &mut [u8]) -> Result<usize> {
        self.decode(room).map_err(|error| {
            self.wire = None;
            match error.kind() {
                ErrorKind::Interrupted => return Error::Cancelled,
                ErrorKind::TimedOut => self.client.note_failure(&self.node),
                _ => {}
            }
            Error::Broken { node: self.node.url().into(), error: error.into() }
        })
    }

    /// Fills all of `room` with the next bytes.
    pub fn fill(&mut self, mut room: &mut [u8]) -> Result<()> {
        while !room.is_empty() {
            match self.receive(room)? {
                0 => return Err(self.cut_short()),
                len => room = &mut room[len..],
            }
        }
        Ok(())
    }

    /// The rest of the body, up to 64 MiB.
    pub fn bytes(&mut self) -> Result<Vec<u8>> {
        let (mut bytes, mut end) = (Vec::new(), 0);
        loop {
            let left = if let Framing::Length(left) = self.framing { left } else { 64 << 10 };
            if left.saturating_add(end as u64) > MESSAGE_BYTES_MAX {
                return Err(self.unexpected("at most 64 MiB", "more"));
            }
            bytes.resize(end + left as usize, 0);
            match self.receive(&mut bytes[end..])? {
                0 => break,
                len => end += len,
            }
        }
        bytes.truncate(end);
        Ok(bytes)
    }

    /// The same as text.
    pub fn text(&mut self) -> Result<String> {
        String::from_utf8(self.bytes()?).map_err(|error| self.unexpected("text", error))
    }

    /// The same as JSON.
    pub fn json<T: DeserializeOwned>(&mut self) -> Result<T> {
        serde_json::from_slice(&self.bytes()?).map_err(|error| self.unexpected("JSON", error))
    }

    /// The error for a response that does not follow the API.
    pub fn unexpected(&self, expected: &'static str, got: impl ToString) -> Error {
        Error::Protocol { what: format!("{} {}", self.method, self.target), expected, got: got.to_string() }
    }

    pub(crate) fn cut_short(&self) -> Error {
        Error::Broken { node: self.node.url().into(), error: Arc::new(ErrorKind::UnexpectedEof.into()) }
    }

    /// Reads a refusal. Its message is in a JSON body, or in a header if the request was HEAD.
    pub(crate) fn into_refusal(mut self) -> Error {
        #[derive(Deserialize)]
        struct Refusal {
            message: String,
        }
        let body = match self.bytes() {
            Err(Error::Cancelled) => return Error::Cancelled,
            body => body.unwrap_or_default(),
        };
        let text = String::from_utf8_lossy(self.headers.get(names::ERROR).map_or(&body, str::as_bytes));
        let status = http::StatusCode::from_u16(self.status).unwrap_or_default();
        let summary = || format!("{} {}{}: {status}", self.method, self.node.url(), self.target);
        let of_s3 = s3_error(&text).filter(|_| self.target.starts_with(S3_PATH));
        let message = match (serde_json::from_str(&text), text.trim()) {
            (Ok(Refusal { message }), _) => plain(message),
            _ if let Some((_, message)) = of_s3 => message,
            (_, "") => summary(),
            (_, page) if page.starts_with('<') => {
                summary() + ", and a page instead of a response of the AIS API: is this a Weir node?"
            }
            (_, text) => format!("{status}: {}", String::from_iter(text.chars().take(QUOTED_CHARS_MAX))),
        };
        Error::Refused { status: self.status, message, headers: std::mem::take(&mut self.headers) }
    }

    fn decode(&mut self, room: &mut [u8]) -> io::Result<usize> {
        let wire = self.wire.as_mut().ok_or(ErrorKind::NotConnected)?;
        match &mut self.framing {
            Framing::Length(left) => wire.receive(room, *left).inspect(|len| *left -= *len as u64),
            Framing::Chunks(chunks) => loop {
                wire.consume(chunks.decode(wire.pending()).map_err(io::Error::other)?.framing);
                if chunks.done() || chunks.data_left() > 0 {
                    return wire.receive(room, chunks.data_left()).inspect(|len| chunks.took(*len));
                }
                wire.more()?;
            },
            Framing::Close => match wire.receive(room, u64::MAX) {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof && wire.may_end() => Ok(0),
                received => received,
            },
        }
    }
}

impl io::Read for Response {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.receive(room).map_err(io::Error::other)
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Response({} from {})", self.status, self.node.url())
    }
}

impl Drop for Response {
    fn drop(&mut self) {
        let Some(mut wire) = self.wire.take().filter(|_| self.keeps_alive) else { return };
        // The length of the body's rest, if all of that has arrived.
        let rest = match &mut self.framing {
            Framing::Length(left) => usize::try_from(*left).ok().filter(|left| *left <= wire.pending().len()),
            Framing::Chunks(chunks) => {
                chunks.decode(wire.pending()).ok().filter(|step| step.end).map(|step| step.framing)
            }
            Framing::Close => None,
        };
        wire.consume(rest.unwrap_or(0));
        if rest.is_some() && wire.is_reusable() {
            self.pool.put(self.node.clone(), wire);
        }
    }
}

/// Gives all messages about missing things one form, without the ID of the node that looked for them. Other messages
/// keep the ID, because it says where the problem is.
fn plain(message: String) -> String {
    let Some(text) = message.strip_suffix(" doesn't exist").or(message.strip_suffix(" does not exist"))
    else {
        return message;
    };
    let of_node = text.strip_prefix("t[").and_then(|rest| rest.split_once("]: "));
    format!("{} does not exist", of_node.map_or(text, |(_, thing)| thing))
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_plain() {
        let check = |message: &str, expected: &str| assert_eq!(super::plain(message.into()), expected);
        check("t[ExAdda01]: ais://b/o does not exist", "ais://b/o does not exist");
        check("ais://b/o doesn't exist", "ais://b/o does not exist");
        check("t[ExAdda01]: the disk failed", "t[ExAdda01]: the disk failed");
        check("the disk is full", "the disk is full");
    }
}
