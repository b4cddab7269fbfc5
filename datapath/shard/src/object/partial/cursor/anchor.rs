//! Lets a long read end with the version that it began with. An origin completes a response even if its object is overwritten, but
//! refuses further requests for that version. So all requests of the read leave before its first byte:
//!
//! | from the first missing block to the end | the read opens |
//! |---|---|
//! | at most [`BLOCKS_AHEAD_FIRST`] blocks, with room on the disks | the downloads of all of them |
//! | more, or without room | an [`Anchor`] |

use std::time::Instant;

use futures_util::FutureExt as _;
use weir_origin::{ANCHOR_PAUSE, ANCHOR_READ_BYTES, OriginError};
use weir_types::block_count;
use weir_types::limits::{BLOCKS_AHEAD_FIRST, CACHE_BLOCK_BYTES, IO_BUFFER_BYTES};

use super::super::REQUEST_BYTES_MAX;
use super::super::download::{self, Wanted};
use super::{Cursor, Source, Stretch};
use crate::fail::Failure;
use crate::object::feed::Feed;
use crate::object::flight_file::is_of_this_node;
use crate::object::flights::Joined;

/// A read looks for this many of its blocks before it begins. Later ones count as missing.
const SEARCHED_BLOCKS_MAX: u64 = 4096;

/// A response with the rest of the range. It is read only enough to stay open, unless the origin refuses a later request.
pub(super) struct Anchor {
    feed: Feed,
    read: Instant,
}

impl Anchor {
    /// Drops some bytes if that is due, but none from `reached` on. Returns whether the response is still open.
    pub(super) async fn keep_alive(&mut self, reached: u64, now: Instant) -> bool {
        if now < self.read + ANCHOR_PAUSE {
            return true;
        }
        self.read = now;
        let until = reached.min(self.feed.at + ANCHOR_READ_BYTES);
        self.feed.next(until, until).await.is_ok()
    }

    pub(super) fn into_stretch(self) -> Stretch {
        Stretch { end: self.feed.end, source: Source::Origin(self.feed), base: 0, is_hit: false }
    }
}

impl Cursor {
    /// Opens the sources of the bytes from `at` on. If the read `has_asked` the origin already, it knows that its version is current.
    pub(crate) async fn secure_version(&mut self, at: u64, has_asked: bool) -> Result<(), Failure> {
        let (remote, end) = (self.remote.clone(), block_count(self.end()));
        let (shard, place) = (&remote.shard, &remote.place);
        // A named version stays, and a previous owner may have the bytes.
        let is_at_risk = self.range.len >= REQUEST_BYTES_MAX
            && at < self.end()
            && remote.id().is_some()
            && place.version().is_none()
            && weir_cache::migrate::sources(place.cached_name(shard)).is_empty();
        if !is_at_risk || remote.current().await.is_some_and(|now| now.object.record().is_complete()) {
            return Ok(());
        }
        let mut first = at / CACHE_BLOCK_BYTES;
        while first < end.min(at / CACHE_BLOCK_BYTES + SEARCHED_BLOCKS_MAX) && remote.has(first).await {
            first += 1;
        }
        let is_short = end - first <= BLOCKS_AHEAD_FIRST;
        // The node's own read keeps no blocks. It is not paced by a client, so a short one ends soon.
        if first == end || is_short && (!self.is_clients || self.request_rest(first..end, has_asked).await?) {
            return Ok(());
        }
        // It has the open bytes too, because their download may still fail.
        match remote.ask(self.range).await {
            Ok(mut feed) => {
                feed.follow_client(IO_BUFFER_BYTES);
                self.anchor = Some(Box::new(Anchor { feed, read: shard.handle.now() }));
                Ok(())
            }
            Err(changed @ Failure::Origin(OriginError::Changed { .. })) => Err(changed),
            // The blocks may still arrive.
            Err(_) => Ok(()),
        }
    }

    /// Has these blocks downloaded. Returns whether the disks take them.
    async fn request_rest(&self, blocks: std::ops::Range<u64>, has_asked: bool) -> Result<bool, Failure> {
        let remote = &self.remote;
        if !remote.place.keeps_copies() {
            return Ok(false);
        }
        let tiles = remote.tiles(blocks.start);
        let more = Wanted { exact: tiles[1..].to_vec(), ahead: blocks.start + 1..blocks.end };
        let flight = match download::request(remote, None, Some(tiles[0]), more).await {
            Some(Joined::Follows(flight)) => flight,
            joined => return Ok(joined.is_some()),
        };
        let head = if has_asked { flight.head().now_or_never() } else { Some(flight.head().await) };
        match head.transpose().map_err(Failure::from) {
            Err(changed @ Failure::Origin(OriginError::Changed { .. })) => Err(changed),
            Err(failure) => Ok(!is_of_this_node(&failure)),
            Ok(_) => Ok(true),
        }
    }
}
