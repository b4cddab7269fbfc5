//! The bytes of one object, as they arrive from the node.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::pipe::{SpliceFlags, splice};

use crate::frames::{Frame, HEAD_BYTES, Order, read_frame};

/// Size of the first read in bytes. One system call then receives both the `Order` frame and a small object.
const BEGUN_BYTES: usize = 36 << 10;

/// An object without its frames. Reading it waits for the node, and fails if the object is incomplete.
pub(super) struct Object {
    /// The node's connection, or the file that the object was saved in.
    from: File,
    /// Bytes that arrived together with the `Order` frame. They still include the heads of their frames.
    begun: VecDeque<u8>,
    /// Bytes that are left of the present frame, or of the file.
    left: u64,
    /// Whether nothing follows these bytes.
    is_last: bool,
}

impl Object {
    /// Reads the `Order` frame, which is always the first. Returns the order and a reader for the object's bytes.
    pub(super) fn ordered(node: &UnixStream) -> io::Result<(Order, Self)> {
        let (mut frames, mut content) = (BufReader::with_capacity(BEGUN_BYTES, node), Vec::new());
        let order = match read_frame(&mut frames, &mut content)? {
            Frame::Order => serde_json::from_slice(&content)?,
            other => return Err(io::Error::other(format!("expected an order, got {other:?}"))),
        };
        let (from, begun) = (OwnedFd::from(node.try_clone()?).into(), frames.buffer().to_vec().into());
        Ok((order, Self { from, begun, left: 0, is_last: false }))
    }

    /// Saves the object in a file, from which it is read afterwards. Returns its size in bytes.
    pub(super) fn save(&mut self, path: &Path) -> io::Result<u64> {
        let mut file = File::options().create_new(true).read(true).write(true).open(path)?;
        let size = io::copy(&mut BufReader::with_capacity(BEGUN_BYTES, &mut *self), &mut file)?;
        file.rewind()?;
        (self.from, self.left) = (file, size);
        Ok(size)
    }

    /// Whether all bytes were read.
    pub(super) fn is_over(&self) -> bool {
        self.is_last && self.left == 0
    }

    /// Whether the head of a frame comes next.
    pub(super) fn is_between_frames(&self) -> bool {
        !self.is_last && self.left == 0
    }

    /// Appends the bytes that came with the order.
    pub(super) fn take_begun(&mut self, to: &mut Vec<u8>) -> io::Result<()> {
        while !self.begun.is_empty() && !self.is_last {
            if self.left == 0 {
                self.next_frame()?;
            }
            self.left -= (&mut self.begun).take(self.left).read_to_end(to)? as u64;
        }
        Ok(())
    }

    /// Reads the head of the next frame.
    pub(super) fn next_frame(&mut self) -> io::Result<()> {
        let mut head = [0; HEAD_BYTES];
        (&mut self.begun).chain(&self.from).read_exact(&mut head)?;
        match Frame::read(&head) {
            Some((Frame::Data, len)) => self.left = len as u64,
            Some((Frame::End, _)) => self.is_last = true,
            other => return Err(io::Error::other(format!("expected bytes of the object, got {other:?}"))),
        }
        Ok(())
    }

    /// Moves bytes of the present frame into an empty pipe, without copying or waiting. Call
    /// [`Object::take_begun`] first.
    pub(super) fn move_to(&mut self, pipe: impl AsFd) -> io::Result<usize> {
        let moved = splice(&self.from, None, pipe, None, self.most(), SpliceFlags::NONBLOCK)?;
        self.took(moved)
    }

    fn most(&self) -> usize {
        usize::try_from(self.left).unwrap_or(usize::MAX)
    }

    fn took(&mut self, bytes: usize) -> io::Result<usize> {
        self.left -= bytes as u64;
        if bytes == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes) }
    }
}

impl Read for Object {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.is_between_frames() {
            self.next_frame()?;
        }
        let most = buffer.len().min(self.most());
        if most == 0 {
            return Ok(0);
        }
        let read = (&mut self.begun).chain(&self.from).read(&mut buffer[..most])?;
        self.took(read)
    }
}
