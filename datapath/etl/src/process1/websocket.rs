//! Sends objects to a server over a WebSocket (AIS: `ws`; RFC 6455).
//!
//! An object is two binary messages: one in JSON that names it, and one with its bytes. The server answers with the
//! result as a binary message, or with an error as text.
//!
//! The frames are written here, because a library would hold each message in memory. Objects and results are streamed.

use std::io::{self, Read as _, Write};
use std::net::TcpStream;

use weir_types::limits::ETL_ERROR_BYTES_MAX;

use super::pump::Output;
use crate::frames::{Frame, Order, write_frame};

/// The request that opens a connection. A fixed `Sec-WebSocket-Key` is enough: the key only guards against caching
/// proxies, and the sandbox has none.
pub(super) const UPGRADE: &[u8] =
    b"GET /ws HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n";

const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
const CONTINUED: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// The head of a message in one frame. Its mask is zero, so the bytes stay as they are.
fn head(kind: u8, len: u64) -> Vec<u8> {
    let len = match len {
        0..126 => vec![MASKED | len as u8],
        126..0x1_0000 => [&[MASKED | 126][..], &(len as u16).to_be_bytes()].concat(),
        _ => [&[MASKED | 127][..], &len.to_be_bytes()].concat(),
    };
    [&[FINAL | kind][..], &len, &[0; 4]].concat()
}

/// The bytes to send before an object of `size` bytes: the JSON message, and the head of the object's message. If the
/// server gets the path `file` instead of the object, there is only the JSON message.
pub(super) fn request(order: &Order, size: u64, file: Option<&str>) -> Vec<u8> {
    let mut names = serde_json::json!({ "path": order.names().1, "etl_args": order.args });
    if let Some(file) = file {
        names["fqn"] = file.into();
    }
    let names = names.to_string().into_bytes();
    let body = if file.is_some() { Vec::new() } else { head(BINARY, size) };
    [head(BINARY, names.len() as u64), names, body].concat()
}

/// Passes the server's answer to the node. The caller sends the `End` frame.
pub(super) fn pass(server: &mut Output<'_, TcpStream>, node: &mut impl Write) -> io::Result<()> {
    let broken = |why: String| Err(io::Error::new(io::ErrorKind::InvalidData, why));
    loop {
        let (is_final, kind, len) = match next_frame(server) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return broken("the ETL program closed its WebSocket before the result was complete".into());
            }
            frame => frame?,
        };
        if matches!(kind, BINARY | CONTINUED) {
            if is_final && kind == BINARY {
                write_frame(node, Frame::Size, &len.to_le_bytes())?;
            }
            server.pass(len, node)?;
            if is_final {
                return Ok(());
            }
            continue;
        }
        let mut content = vec![0; len.min(ETL_ERROR_BYTES_MAX as u64) as usize];
        server.read_exact(&mut content)?;
        match (kind, content.split_first_chunk()) {
            (PING, _) => server.send_after(&[head(PONG, content.len() as u64), content].concat())?,
            (PONG, _) => {}
            (TEXT, _) => return broken(String::from_utf8_lossy(&content).into_owned()),
            (CLOSE, Some((code, why))) => {
                let (code, why) = (u16::from_be_bytes(*code), String::from_utf8_lossy(why));
                return broken(format!("the ETL program closed its WebSocket with code {code} {why}"));
            }
            _ => return broken(format!("the ETL program sent a frame of kind {kind}: expected the result")),
        }
    }
}

/// Reads the head of a frame: whether it ends its message, its kind, and its length.
fn next_frame(server: &mut Output<'_, TcpStream>) -> io::Result<(bool, u8, u64)> {
    let (mut head, mut long) = ([0; 2], [0; 8]);
    server.read_exact(&mut head)?;
    match head[1] {
        126 => server.read_exact(&mut long[6..])?,
        127 => server.read_exact(&mut long)?,
        MASKED.. => return Err(io::Error::other("the ETL program masked its response")),
        short => long[7] = short,
    }
    Ok((head[0] & FINAL != 0, head[0] & !FINAL, u64::from_be_bytes(long)))
}
