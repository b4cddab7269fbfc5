//! Lets a long read end with the version that it began with. An origin completes a response even if its object is overwritten, but
//! refuses further requests for that version. So all responses of the read begin before its first byte:
//!
//! | the read | if its gaps span at most [`BLOCKS_AHEAD_FIRST`] blocks | otherwise |
//! |---|---|---|
//! | of a client's range | has all of them downloaded, if the disks have room | opens an [`Anchor`] |
//! | that completes an object | opens a response for each gap | the same for a single gap, or else an [`Anchor`] |

use std::ops::Range;
use std::time::Instant;

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use weir_origin::{ANCHOR_PAUSE, ANCHOR_READ_BYTES, OriginError};
use weir_types::limits::{BLOCKS_AHEAD_FIRST, CACHE_BLOCK_BYTES, IO_BUFFER_BYTES};
use weir_types::{ByteRange, block_count, bytes_of_blocks};

use super::super::download::{self, Wanted};
use super::{Cursor, Source, Stretch};
use crate::fail::Failure;
use crate::object::feed::Feed;
use crate::object::flights::Joined;

/// A read looks for this many of its blocks before it begins. Later ones count as missing.
const SEARCHED_BLOCKS_MAX: u64 = 4096;

/// A response with the whole range. It is read only enough to stay open, unless the origin refuses a later request.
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
    /// Opens the sources of the bytes from `at` on. It fails only if the origin has another version: after any other error the
    /// read asks again when it needs the bytes.
    pub(crate) async fn secure_version(&mut self, at: u64) -> Result<(), Failure> {
        match self.open_rest(at).await {
            Err(changed @ Failure::Origin(OriginError::Changed { .. })) => Err(changed),
            _ => Ok(()),
        }
    }

    async fn open_rest(&mut self, at: u64) -> Result<(), Failure> {
        let (remote, end) = (self.remote.clone(), block_count(self.end()));
        let (shard, place) = (&remote.shard, &remote.place);
        // A named version stays, and a previous owner may have the bytes.
        let is_at_risk = remote.id().is_some()
            && place.version().is_none()
            && weir_cache::migrate::sources(place.cached_name(shard)).is_empty();
        if !is_at_risk || remote.current().await.is_some_and(|now| now.object.record().is_complete()) {
            return Ok(());
        }
        let searched = at / CACHE_BLOCK_BYTES..end.min(at / CACHE_BLOCK_BYTES + SEARCHED_BLOCKS_MAX);
        let gaps = self.gaps(searched.clone()).await;
        let first = gaps.first().map_or(searched.end, |gap| gap.start);
        let (is_short, knows_all) = (end - first <= BLOCKS_AHEAD_FIRST, searched.end == end);
        if first == end || self.is_clients && is_short && self.request_blocks(first..end).await {
            return remote.asking.wait().await;
        }
        if !self.is_clients && knows_all && (is_short || gaps.len() == 1) {
            let open = |gap| self.open_unread(bytes_of_blocks(gap, remote.record.size));
            *self.of_gaps.get_mut() = try_join_all(gaps.into_iter().map(open)).await?;
        } else {
            let feed = self.open_unread(self.range).await?;
            self.anchor = Some(Box::new(Anchor { feed, read: shard.handle.now() }));
        }
        Ok(())
    }

    /// The runs of missing blocks among these. A client's read needs only the first such block.
    async fn gaps(&self, blocks: Range<u64>) -> Vec<Range<u64>> {
        let mut gaps = Vec::<Range<u64>>::new();
        for number in blocks {
            match gaps.last_mut() {
                Some(_) if self.is_clients => break,
                _ if self.remote.has(number).await => {}
                Some(gap) if gap.end == number => gap.end += 1,
                _ => gaps.push(number..number + 1),
            }
        }
        gaps
    }

    /// Opens a response that may wait long for its reader, and so takes no place among the node's requests.
    async fn open_unread(&self, range: ByteRange) -> Result<Feed, Failure> {
        let mut feed = self.remote.ask(range).await?;
        feed.follow_client(IO_BUFFER_BYTES);
        Ok(feed)
    }

    /// Has these blocks downloaded. Returns whether the disks take them.
    async fn request_blocks(&self, blocks: Range<u64>) -> bool {
        let (remote, tiles) = (&self.remote, self.remote.tiles(blocks.start));
        let Some((needed, exact)) = tiles.split_first().filter(|_| remote.place.keeps_copies()) else {
            return false;
        };
        let more = Wanted { exact: exact.to_vec(), ahead: blocks.start + 1..blocks.end };
        match download::request(remote, None, Some(*needed), more).await {
            Some(Joined::Follows(flight)) => {
                !matches!(flight.head().now_or_never(), Some(Err(error)) if error.is_local())
            }
            joined => joined.is_some(),
        }
    }
}
