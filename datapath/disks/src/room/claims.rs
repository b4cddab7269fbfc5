//! Reserves space from the admission of a transfer until the file system counts its bytes.
//!
//! Without that, parallel transfers would all be admitted to the same free space.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The source of a claim's bytes.
#[derive(Clone, Copy)]
pub(super) enum Sender {
    /// An origin or another node. The bytes are on their way, so the evictor makes room for them at once.
    Server,
    /// A client, which may never send them. The evictor counts them only while another transfer waits for room.
    Client,
}

/// The claims on one disk.
#[derive(Default)]
pub(super) struct Claims(Arc<Mutex<Counts>>);

/// Sums of claims, in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    /// The bytes that are still to come, by [`Sender`].
    open: [u64; 2],
    /// All bytes that were written or given up. The number wraps around.
    pub(super) settled: u64,
}

impl Counts {
    pub(super) fn of(&self, sender: Sender) -> u64 {
        self.open[sender as usize]
    }

    pub(super) fn all(&self) -> u64 {
        self.open[0].saturating_add(self.open[1])
    }
}

impl Claims {
    pub(super) fn counts(&self) -> Counts {
        *self.0.lock()
    }

    /// Claims `bytes` if they fit into `room` beside the other claims. `before` are the counts from before the look at the file
    /// system that gave `room`, because that look may lack the bytes which were settled since.
    pub(super) fn take(&self, sender: Sender, bytes: u64, room: u64, before: Counts) -> Option<Claim> {
        let mut counts = self.0.lock();
        let unseen = counts.all().saturating_add(counts.settled.wrapping_sub(before.settled));
        if unseen.checked_add(bytes)? > room {
            return None;
        }
        counts.open[sender as usize] += bytes;
        Some(Claim { of: Some((self.0.clone(), sender)), left: AtomicU64::new(bytes) })
    }
}

/// Space for the bytes of a transfer that are not written yet. Dropping it frees the rest.
#[derive(Default)]
pub struct Claim {
    of: Option<(Arc<Mutex<Counts>>, Sender)>,
    left: AtomicU64,
}

impl Claim {
    /// Notes that the file system has got this many further bytes.
    pub fn settle(&self, bytes: u64) {
        let Some((counts, sender)) = self.of.as_ref().filter(|_| self.left.load(Ordering::Relaxed) > 0)
        else {
            return;
        };
        let mut counts = counts.lock();
        let bytes = bytes.min(self.left.load(Ordering::Relaxed));
        self.left.fetch_sub(bytes, Ordering::Relaxed);
        counts.open[*sender as usize] -= bytes;
        counts.settled = counts.settled.wrapping_add(bytes);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.settle(u64::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_transfers_never_get_the_same_space() {
        let claims = Claims::default();
        let fits = |bytes, room, before| claims.take(Sender::Server, bytes, room, before).is_some();
        let first = claims.take(Sender::Client, 60, 100, claims.counts()).unwrap();
        assert_eq!([40, 41, u64::MAX].map(|bytes| fits(bytes, 100, claims.counts())), [true, false, false]);
        let before = claims.counts();
        first.settle(25);
        assert_eq!([40, 41].map(|bytes| fits(bytes, 75, claims.counts())), [true, false]);
        assert!(!fits(41, 100, before), "that look at the file system lacks the 25 bytes");
        assert_eq!((claims.counts().of(Sender::Client), claims.counts().of(Sender::Server)), (35, 0));
        drop(first);
        assert!(fits(75, 75, claims.counts()));
    }
}
