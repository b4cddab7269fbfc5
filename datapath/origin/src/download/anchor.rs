//! Keeps the first response of a download open while further requests bring the bytes. An origin completes a response even if the
//! object is overwritten, but refuses the further requests. The download then ends on that first response.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_types::limits::ORIGIN_CHUNK_BYTES_MAX;

use super::version::{Reader, Version};
use crate::rest::Body;

/// Origins close a connection that is not read for about 20 s. So a response that is only kept open is read after each pause of this length.
pub const ANCHOR_PAUSE: Duration = Duration::from_secs(4);
/// Bytes that are read and dropped then. A server notices its reader only once a third of its send buffer is free.
pub const ANCHOR_READ_BYTES: u64 = 1 << 20;

pub(super) struct Anchor {
    body: Body,
    /// Position in the object of the body's next byte.
    at: u64,
    /// The position that it reads up to, and when that was set.
    goal: (u64, Instant),
}

impl Anchor {
    pub(super) fn new(body: Body, at: u64) -> Self {
        Self { body, at, goal: (at, Instant::now()) }
    }

    /// Reads a little if that is due, without a wait, and never past the download's position `reached`. Returns whether the
    /// connection is still open.
    pub(super) async fn keep_alive(&mut self, version: &Version, reached: u64) -> bool {
        let (shared, end) = (&*version.shared, version.range.start + version.range.len);
        if self.goal.1.elapsed() >= ANCHOR_PAUSE {
            self.goal = ((self.at + ANCHOR_READ_BYTES).min(reached), Instant::now());
        }
        while self.at < self.goal.0 {
            let most = ORIGIN_CHUNK_BYTES_MAX.min((self.goal.0 - self.at) as usize);
            if !self.body.arrives_within(shared, Duration::ZERO, most).await {
                break;
            }
            let Ok(bytes) = self.body.next(shared, end - self.at, most).await else { return false };
            self.at += bytes.len() as u64;
            shared.counters.arrived(&version.bucket.local(), self.body.take_arrived());
        }
        true
    }

    /// A reader of the bytes from `at` on. It first drops those that other requests have brought.
    pub(super) fn resume(mut self, version: Arc<Version>, at: u64) -> Reader {
        self.body.skip(at - self.at);
        let end = version.range.start + version.range.len;
        Reader::new(version, Some(self.body), at, end)
    }
}
