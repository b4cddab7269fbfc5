//! Sends objects to a server over a WebSocket (AIS: `ws`; RFC 6455).
//!
//! An object is two binary messages: one in JSON that names it, and one with its bytes. The server answers with the
//! result as a binary message, or with an error as text.
//!
//! Objects and results are streamed, so only the heads of frames go through `tungstenite`, which holds a message in memory.

use std::io::{self, Read as _, Write};
use std::net::TcpStream;

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};
use weir_types::limits::ETL_ERROR_BYTES_MAX;

use super::pump::Output;
use crate::frames::{Frame, Order, write_frame};

/// The request that opens a connection. A fixed `Sec-WebSocket-Key` is enough: the key only guards against caching
/// proxies, and the sandbox has none.
pub(super) const UPGRADE: &[u8] =
    b"GET /ws HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n";

const BINARY: OpCode = OpCode::Data(Data::Binary);

/// The head of a message in one frame. Its mask is zero, so the bytes stay as they are.
fn head(opcode: OpCode, len: u64) -> Vec<u8> {
    let mut head = Vec::new();
    let header = FrameHeader { opcode, mask: Some([0; 4]), ..FrameHeader::default() };
    header.format(len, &mut head).expect("writing to memory cannot fail");
    head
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
        let (FrameHeader { is_final, opcode: kind, .. }, len) = match next_frame(server) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return broken("the ETL program closed its WebSocket before the result was complete".into());
            }
            frame => frame?,
        };
        if matches!(kind, OpCode::Data(Data::Binary | Data::Continue)) {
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
            (OpCode::Control(Control::Ping), _) => server.send_after(
                &[head(OpCode::Control(Control::Pong), content.len() as u64), content].concat(),
            )?,
            (OpCode::Control(Control::Pong), _) => {}
            (OpCode::Data(Data::Text), _) => return broken(String::from_utf8_lossy(&content).into_owned()),
            (OpCode::Control(Control::Close), Some((code, why))) => {
                let (code, why) = (u16::from_be_bytes(*code), String::from_utf8_lossy(why));
                return broken(format!("the ETL program closed its WebSocket with code {code} {why}"));
            }
            _ => return broken(format!("the ETL program sent a frame of kind {kind}: expected the result")),
        }
    }
}

/// Reads the head of a frame and its length, and no byte beyond them.
fn next_frame(server: &mut Output<'_, TcpStream>) -> io::Result<(FrameHeader, u64)> {
    let (mut head, mut byte) = (Vec::new(), [0]);
    loop {
        server.read_exact(&mut byte)?;
        head.extend(byte);
        match FrameHeader::parse(&mut io::Cursor::new(&head)).map_err(io::Error::other)? {
            Some((FrameHeader { mask: Some(_), .. }, _)) => {
                return Err(io::Error::other("the ETL program masked its response"));
            }
            Some(frame) => return Ok(frame),
            None => {}
        }
    }
}
