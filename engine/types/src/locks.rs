//! The locks of `flock` and `fcntl`, as a mount states them to a node.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A lock on a range of a file's bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ByteLock {
    /// The offset of its first byte.
    pub first: u64,
    /// The offset of its last byte.
    pub last: u64,
    /// Whether it excludes shared locks too.
    pub is_exclusive: bool,
}

impl ByteLock {
    /// A lock on all bytes that a file can have in Linux.
    pub const fn whole(is_exclusive: bool) -> Self {
        Self { first: 0, last: i64::MAX.cast_unsigned(), is_exclusive }
    }

    /// Whether both cover some byte.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Whether two owners cannot hold both.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.overlaps(other) && (self.is_exclusive || other.is_exclusive)
    }

    /// Reads the form that `Display` writes, such as `w0-99`.
    pub fn parse(text: &str) -> Option<Self> {
        let (is_exclusive, (first, last)) =
            (text.starts_with('w'), text.strip_prefix(['r', 'w'])?.split_once('-')?);
        Some(Self { first: first.parse().ok()?, last: last.parse().ok()?, is_exclusive })
            .filter(|lock| lock.first <= lock.last)
    }
}

impl fmt::Display for ByteLock {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}-{}", if self.is_exclusive { 'w' } else { 'r' }, self.first, self.last)
    }
}

/// The effect of a [`LockRequest`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockAction {
    /// None: it only asks for a conflict.
    Test,
    /// Its locks replace the mount's earlier ones, unless a new one has a conflict.
    Take,
    /// They do so in any case, because the mount's programs hold them already. So it also reclaims and releases locks.
    Renew,
}

impl LockAction {
    fn as_str(self) -> &'static str {
        match self {
            Self::Test => "test",
            Self::Take => "take",
            Self::Renew => "renew",
        }
    }
}

/// All locks of one mount on one key. A request can therefore be repeated, and repairs the loss of an earlier one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockRequest {
    /// Its effect.
    pub action: LockAction,
    /// The mount's ID.
    pub mount: u64,
    /// Grows with each request of the mount, so that a delayed one undoes nothing.
    pub sequence: u64,
    /// At most [`Self::LOCKS_MAX`].
    pub locks: Vec<ByteLock>,
}

impl LockRequest {
    /// The most different locks of one mount on one key. They must fit into a header field.
    pub const LOCKS_MAX: usize = 128;

    /// Reads the form that `Display` writes, such as `take 7 1 w0-99 r200-299`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let name = words.next()?;
        let action = [LockAction::Test, LockAction::Take, LockAction::Renew]
            .into_iter()
            .find(|it| it.as_str() == name)?;
        let (mount, sequence) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let locks: Vec<_> = words.take(Self::LOCKS_MAX + 1).map(ByteLock::parse).collect::<Option<_>>()?;
        (locks.len() <= Self::LOCKS_MAX).then_some(Self { action, mount, sequence, locks })
    }
}

impl fmt::Display for LockRequest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.action.as_str(), self.mount, self.sequence)?;
        self.locks.iter().try_for_each(|lock| write!(out, " {lock}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_reads_back_and_a_malformed_one_is_refused() {
        let most = format!("test 1 2{}", " r0-0".repeat(LockRequest::LOCKS_MAX));
        for text in ["renew 7 1", "take 7 1 w0-99 r200-9223372036854775807", &most] {
            assert_eq!(LockRequest::parse(text).unwrap().to_string(), text);
        }
        for text in
            ["", "take 7", "steal 7 1", "take 7 1 x0-1", "take 7 1 w2-1", "take 7 1 w0-", &(most + " r0-0")]
        {
            assert_eq!(LockRequest::parse(text), None, "{text}");
        }
    }
}
