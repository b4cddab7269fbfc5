//! The stream of items that an owner sends to the target that assembles a batch. Each item has a head of 16
//! bytes, then its content or the reason why there is none. A direct batch has its own heads, also between nodes.

use std::ops::Deref;

use weir_ais::direct::{self, Status};

use super::item::{Found, Identity, Mode, Outcome, Why};

/// Size of a head in bytes.
pub(super) const HEAD_BYTES: usize = 16;
/// Longest reason in bytes. A longer one is cut.
const REASON_BYTES_MAX: usize = direct::TEXT_BYTES_MAX;

/// An encoded head, in the format of its batch.
pub(super) enum Head {
    GetBatch([u8; HEAD_BYTES]),
    Direct([u8; direct::Frame::BYTES]),
}

impl Head {
    /// The head for item `number`.
    pub(super) fn of(mode: Mode, number: usize, Outcome { found, object }: &Outcome) -> Self {
        let frame = match (found, mode.is_direct()) {
            (Ok(found), true) => return Self::direct(number, Status::Ok, found.size(), *object),
            (Err(unread), true) => {
                return Self::direct(number, unread.status, unread.reason().len() as u64, *object);
            }
            (Ok(Found::Size(size)), false) => Frame::Size(*size),
            (Ok(found), false) => Frame::Content(found.size()),
            (Err(unread), false) => Frame::Unread(unread.why, unread.reason().len()),
        };
        Self::GetBatch(frame.head(number))
    }

    fn direct(number: usize, status: Status, len: u64, Identity { version, size }: Identity) -> Self {
        Self::Direct(direct::Frame { item: number as u32, status, len, version, size }.write())
    }
}

impl Deref for Head {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::GetBatch(bytes) => bytes,
            Self::Direct(bytes) => bytes,
        }
    }
}

/// The head which says that this node still works on item `number`.
pub(super) fn heartbeat(mode: Mode, number: usize) -> Head {
    match mode.is_direct() {
        true => Head::direct(number, Status::Wait, 0, Identity::default()),
        false => Head::GetBatch(Frame::Wait.head(0)),
    }
}

/// The data behind a head.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Frame {
    /// The content of an item: this many bytes.
    Content(u64),
    /// The size of an item; nothing follows.
    Size(u64),
    /// The item cannot be read. A text of this many bytes follows and says why.
    Unread(Why, usize),
    /// Nothing: the owner still works on the item.
    Wait,
}

const CONTENT: u32 = 0;
const SIZE: u32 = 16;
const WAIT: u32 = 17;

impl Frame {
    /// The head for item `number`.
    fn head(self, number: usize) -> [u8; HEAD_BYTES] {
        let (kind, size) = match self {
            Self::Content(size) => (CONTENT, size),
            Self::Size(size) => (SIZE, size),
            Self::Unread(why, len) => (why as u32, len as u64),
            Self::Wait => (WAIT, 0),
        };
        let mut head = [0; HEAD_BYTES];
        head[..4].copy_from_slice(&(number as u32).to_le_bytes());
        head[4..8].copy_from_slice(&kind.to_le_bytes());
        head[8..].copy_from_slice(&size.to_le_bytes());
        head
    }

    /// Reads a head. Returns the item's number, too; `None` if the head is malformed.
    pub(super) fn read(head: &[u8; HEAD_BYTES]) -> Option<(usize, Self)> {
        let number = u32::from_le_bytes(*head.first_chunk()?) as usize;
        let kind = u32::from_le_bytes(*head.get(4..)?.first_chunk()?);
        let size = u64::from_le_bytes(*head.last_chunk()?);
        let whys = [Why::Missing, Why::Range, Why::Damaged, Why::Failed, Why::Elsewhere, Why::Forbidden];
        let frame = match kind {
            CONTENT => Self::Content(size),
            SIZE => Self::Size(size),
            WAIT => Self::Wait,
            _ => {
                let why = whys.into_iter().find(|why| *why as u32 == kind)?;
                Self::Unread(why, usize::try_from(size).ok().filter(|len| *len <= REASON_BYTES_MAX)?)
            }
        };
        Some((number, frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_round_trip() {
        for frame in [
            Frame::Content(0),
            Frame::Content(u64::MAX),
            Frame::Size(7),
            Frame::Unread(Why::Missing, 0),
            Frame::Unread(Why::Elsewhere, REASON_BYTES_MAX),
            Frame::Unread(Why::Forbidden, 1),
            Frame::Wait,
        ] {
            assert_eq!(Frame::read(&frame.head(70_000)), Some((70_000, frame)));
        }
        assert_eq!(Frame::read(&Frame::Unread(Why::Range, REASON_BYTES_MAX + 1).head(0)), None);
        assert_eq!(Frame::read(&[9; HEAD_BYTES]), None);
    }
}
