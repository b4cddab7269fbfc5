//! The protocol between a node and a transformer. Each object has a connection of its own.
//!
//! | node | transformer |
//! |---|---|
//! | `Order`, `Data`..., `End` | perhaps `Worker` and `Size`, then `Data`..., and `End` or `Failed` |
//!
//! Both directions run at the same time, so neither side holds an object whole. A connection that closes
//! before `End` is a transformer that died: its answer is incomplete.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};
use weir_types::limits::{ETL_ERROR_BYTES_MAX, ETL_PIECE_BYTES_MAX};

/// Bytes of the head of each frame: its kind, then the length of its content.
pub const HEAD_BYTES: usize = 5;

/// The kind of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Frame {
    /// Which object to transform: an [`Order`] in JSON.
    Order = b'O' as isize,
    /// ID of the worker's process in its sandbox, as 4 bytes. Only the workers of classes send it.
    Worker = b'W' as isize,
    /// The length of the result as 8 bytes, if the transformer knows it.
    Size = b'S' as isize,
    /// Some bytes of an object.
    Data = b'D' as isize,
    /// The object or the result is complete.
    End = b'E' as isize,
    /// The object was not transformed: the reason as text.
    Failed = b'F' as isize,
}

impl Frame {
    /// The head of a frame with this many bytes of content.
    pub fn head(self, len: usize) -> [u8; HEAD_BYTES] {
        debug_assert!(len <= ETL_PIECE_BYTES_MAX, "a frame of {len} bytes");
        let mut head = [self as u8, 0, 0, 0, 0];
        // Every frame is shorter than 4 GiB.
        head[1..].copy_from_slice(&(len as u32).to_le_bytes());
        head
    }

    /// Reads a head: the kind and the length of the content. `None` if it is malformed.
    pub fn read(head: &[u8]) -> Option<(Self, usize)> {
        let len = u32::from_le_bytes(*head.get(1..)?.first_chunk()?) as usize;
        let (frame, most) = match head.first()? {
            b'O' => (Self::Order, ETL_PIECE_BYTES_MAX),
            b'W' => (Self::Worker, 4),
            b'S' => (Self::Size, 8),
            b'D' => (Self::Data, ETL_PIECE_BYTES_MAX),
            b'E' => (Self::End, 0),
            b'F' => (Self::Failed, ETL_ERROR_BYTES_MAX),
            _ => return None,
        };
        (len <= most).then_some((frame, len))
    }
}

/// An object that is to be transformed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Order {
    /// Bucket and name, as `bucket/name`.
    pub path: String,
    /// The client's arguments for this object.
    pub args: String,
    /// Size of the object in bytes, if it is known before all of it was sent.
    pub size: Option<u64>,
    /// Whether this is the first stage of a pipeline. Later stages get the result of the one before.
    pub first: bool,
}

impl Order {
    /// The frame, with its head.
    pub fn to_frame(&self) -> Vec<u8> {
        // A struct of strings and numbers always has a JSON form.
        let json = serde_json::to_vec(self).unwrap_or_default();
        [&Frame::Order.head(json.len())[..], &json].concat()
    }

    /// Bucket and name.
    pub(crate) fn names(&self) -> (&str, &str) {
        self.path.split_once('/').unwrap_or((&self.path, ""))
    }
}

/// Reads one frame. Its content replaces `content`. An `Err` of kind `UnexpectedEof` is a closed connection.
pub(crate) fn read_frame(from: &mut impl Read, content: &mut Vec<u8>) -> io::Result<Frame> {
    let mut head = [0; HEAD_BYTES];
    from.read_exact(&mut head)?;
    let Some((frame, len)) = Frame::read(&head) else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a malformed frame"));
    };
    content.resize(len, 0);
    from.read_exact(content)?;
    Ok(frame)
}

/// Writes one frame.
pub(crate) fn write_frame(to: &mut impl Write, frame: Frame, content: &[u8]) -> io::Result<()> {
    to.write_all(&frame.head(content.len()))?;
    to.write_all(content)
}

/// Writes `Failed`. A text that is too long loses its beginning, because tracebacks end with the error.
pub(crate) fn write_failure(to: &mut impl Write, text: &str) -> io::Result<()> {
    write_frame(to, Frame::Failed, tail(text.trim().as_bytes(), ETL_ERROR_BYTES_MAX))
}

/// The last `most` bytes.
fn tail(bytes: &[u8], most: usize) -> &[u8] {
    bytes.get(bytes.len().saturating_sub(most)..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_round_trip() {
        let mut out = Vec::new();
        let order = Order { path: "b/a/b".into(), args: "x".into(), size: Some(3), first: true };
        out.extend(order.to_frame());
        write_frame(&mut out, Frame::Data, b"abc").unwrap();
        write_failure(&mut out, &"x".repeat(ETL_ERROR_BYTES_MAX + 1)).unwrap();
        write_frame(&mut out, Frame::End, b"").unwrap();
        let (mut from, mut content) = (&out[..], Vec::new());
        assert_eq!(read_frame(&mut from, &mut content).unwrap(), Frame::Order);
        assert_eq!(serde_json::from_slice::<Order>(&content).unwrap(), order);
        assert_eq!(order.names(), ("b", "a/b"));
        assert_eq!(read_frame(&mut from, &mut content).unwrap(), Frame::Data);
        assert_eq!(content, b"abc");
        assert_eq!(read_frame(&mut from, &mut content).unwrap(), Frame::Failed);
        assert_eq!(content.len(), ETL_ERROR_BYTES_MAX);
        assert_eq!(read_frame(&mut from, &mut content).unwrap(), Frame::End);
        assert!(read_frame(&mut from, &mut content).is_err());
    }

    #[test]
    fn malformed_heads_are_refused() {
        for head in [&[b'X', 0, 0, 0, 0][..], &[b'D', 1, 0, 4, 0], &[b'E', 1, 0, 0, 0], &[b'D', 0]] {
            assert_eq!(Frame::read(head), None, "{head:?}");
        }
        assert_eq!(Frame::read(&[b'D', 0, 0, 4, 0]), Some((Frame::Data, ETL_PIECE_BYTES_MAX)));
    }
}
