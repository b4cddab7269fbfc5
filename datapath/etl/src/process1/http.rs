//! Reads the answer of an HTTP server in the sandbox. Servers of the SDK answer with HTTP/1.0 or 1.1.

use std::io::{self, Read};

use weir_http::{BodyEnd, ChunkDecoder, ReceivedHead, parse_response};

/// Longest head of an answer in bytes.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// Bytes to read at a time.
const PIECE_BYTES: usize = weir_types::limits::ETL_PIECE_BYTES_MAX;

/// An answer whose head was read.
pub(super) struct Answer<R> {
    pub(super) status: u16,
    pub(super) body: BodyEnd,
    /// Whether the connection can take another request. Only connections to uvicorn are reused: a simple server may
    /// leave a body unread, and would mistake that body for the next request.
    is_reusable: bool,
    pub(super) from: R,
    /// Bytes that came with the head.
    pub(super) begun: Vec<u8>,
}

fn broken(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// Reads the head of an answer.
pub(super) fn answer<R: Read>(mut from: R) -> io::Result<Answer<R>> {
    let mut begun = Vec::new();
    loop {
        let parsed = parse_response(&begun, false);
        if let Some(head) = parsed.map_err(|error| broken(format!("response of the ETL program: {error}")))? {
            let ReceivedHead { status, body, bytes: end, .. } = head;
            let is_reusable = head.fields.contains(&("server", b"uvicorn"))
                && head.keeps_alive
                && matches!(body, BodyEnd::Length(_));
            begun.drain(..end);
            if status == 100 {
                continue;
            }
            return Ok(Answer { status, body, is_reusable, from, begun });
        }
        if begun.len() >= HEAD_BYTES_MAX {
            return Err(broken("the head of the ETL program's response is too long"));
        }
        let mut piece = [0; 8192];
        match from.read(&mut piece)? {
            0 => return Err(broken("the ETL program closed the connection without a response")),
            n => begun.extend_from_slice(&piece[..n]),
        }
    }
}

impl<R: Read> Answer<R> {
    /// The connection, if it can take another request. Call this after the whole body was read.
    pub(super) fn reusable(self) -> Option<R> {
        self.is_reusable.then_some(self.from)
    }

    /// Calls `each` for every piece of the body. Fails if the body is incomplete.
    pub(super) fn read(&mut self, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let mut piece = std::mem::take(&mut self.begun);
        let mut chunks = ChunkDecoder::of_response();
        let mut left = match self.body {
            BodyEnd::Length(left) => left,
            _ => u64::MAX,
        };
        loop {
            if self.body == BodyEnd::Chunked {
                let mut rest = &piece[..];
                loop {
                    let step = chunks.decode(rest).map_err(|error| broken(error.to_string()))?;
                    rest = rest.get(step.framing..).unwrap_or_default();
                    if step.end {
                        return Ok(());
                    }
                    if step.data.is_empty() {
                        break;
                    }
                    each(step.data)?;
                    chunks.took(step.data.len());
                    rest = rest.get(step.data.len()..).unwrap_or_default();
                }
            } else {
                let n = piece.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                each(&piece[..n])?;
                left -= n as u64;
                if left == 0 {
                    return Ok(());
                }
            }
            piece.resize(left.min(PIECE_BYTES as u64) as usize, 0);
            match self.from.read(&mut piece)? {
                0 if self.body == BodyEnd::Close => return Ok(()),
                0 => return Err(broken("the ETL program's response ended early")),
                n => piece.truncate(n),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> io::Result<(u16, Vec<u8>)> {
        let (mut answer, mut body) = (answer(bytes)?, Vec::new());
        let status = answer.status;
        answer.read(|piece| {
            body.extend_from_slice(piece);
            Ok(())
        })?;
        Ok((status, body))
    }

    #[test]
    fn bodies_of_all_kinds() {
        let check = |text: &str, expected: &[u8]| {
            assert_eq!(read(text.as_bytes()).unwrap(), (200, expected.to_vec()), "{text}");
        };
        check("HTTP/1.0 200 OK\r\nContent-Length: 3\r\n\r\nabc", b"abc");
        check("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\n\r\n", b"abc");
        check("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", b"");
        check("HTTP/1.0 200 OK\r\n\r\nabc", b"abc");
        assert_eq!(answer(&b"HTTP/1.0 200 OK\r\n\r\n"[..]).unwrap().body, BodyEnd::Close);
    }

    #[test]
    fn incomplete_answers_are_errors() {
        for text in [
            "",
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nab",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n",
            "nonsense\r\n\r\n",
        ] {
            assert!(read(text.as_bytes()).is_err(), "{text:?}");
        }
    }
}
