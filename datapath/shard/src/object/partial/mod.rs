//! Partial objects: a range of a remote object is cached in blocks, or in fragments of them.
//!
//! The name of a partial object has a header, which says which version the blocks are of. The header is a copy like
//! any other: writes and evictions remove it, and [`weir_cache::CacheGuard`] admits it. The blocks need no such care,
//! because their names contain the version.
//!
//! | file | job |
//! |---|---|
//! | `begin.rs` | the first range of an object: one request brings its metadata and its first blocks |
//! | `cursor.rs` | reads a range: from blocks on the disks, from blocks that are arriving, or from the origin |
//! | `download.rs` | claims missing blocks, and downloads neighbours with one request |
//! | `asking.rs` | lets a read wait for the responses of its downloads |
//! | `fragments.rs` | remembers the fragments of a block, and decides when to download all of it |
//! | `kept.rs` | keeps the blocks of a replaced version for its last readers |
//! | `stored.rs` | lists the blocks and fragments on the disks |
//! | `progress.rs` | decides how far to read ahead |
//! | `complete.rs` | records whether an object has all its blocks |
//!
//! [Decision 57](../../../../../docs/decisions/0057-blocks.md) has the reasons.

mod asking;
mod begin;
mod complete;
mod cursor;
mod download;
mod fragments;
mod kept;
mod pieces;
mod progress;
mod stored;

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::resolve::Resolved;
use weir_origin::{OriginError, OriginStream};
use weir_types::limits::{BLOCKS_OF_REQUEST_MAX, CACHE_BLOCK_BYTES};
use weir_types::{ByteRange, RangeSpec, bytes_of_number};

use crate::fail::Failure;
use crate::object::feed::Feed;
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::remote_object::Remote;
use crate::object::{cold, evict, lookup};
use crate::shard::Shard;
pub(crate) use asking::Asking;
pub(crate) use begin::{Began, begin};
pub(crate) use complete::hold_for_job;
pub(crate) use cursor::{Cursor, Step, changed, retried};
pub(crate) use download::turn_to_claim;
pub use pieces::Pieces;
pub use progress::Partials;
pub(crate) use stored::each_number;

/// The most bytes of one request. A range of this length or more is widened to whole blocks, and a shorter one is not.
const REQUEST_BYTES_MAX: u64 = BLOCKS_OF_REQUEST_MAX * CACHE_BLOCK_BYTES;

impl Remote {
    /// Reads a range for a client: missing blocks are kept, and the read is counted.
    pub(crate) fn cursor(self: &Rc<Self>, range: ByteRange) -> Cursor {
        Cursor::new(self.clone(), range, true)
    }

    /// Reads a range for the node itself: missing blocks are not kept a second time.
    pub(crate) fn pieces_for_copy(self: &Rc<Self>, range: ByteRange) -> Pieces {
        Pieces::remote(Cursor::new(self.clone(), range, false))
    }

    /// Like [`Self::pieces_for_copy`], for all `size` bytes of the object while clients follow.
    pub(crate) async fn pieces_of_all(self: &Rc<Self>, size: u64) -> Result<Pieces, Failure> {
        let mut cursor = Cursor::new(self.clone(), ByteRange { start: 0, len: size }, false);
        cursor.secure_version(0).await.map_err(retried)?;
        Ok(Pieces::remote(cursor))
    }

    /// The place of a block or fragment. `None` if the node keeps no blocks of the object, or has no disk.
    fn block(&self, number: u64) -> Option<Place> {
        let (id, bucket) = self.blocks.as_ref()?;
        self.place.block(&self.shard, bucket, id.name(&self.place.name, number)).ok()
    }

    /// The node's knowledge of its fragments. `None` if the node keeps no blocks of it.
    fn fragments(&self) -> Option<fragments::OfObject<'_>> {
        Some(self.shard.shared.partials.fragments.of(self.place.bid(), self.id()?))
    }

    /// The bytes of a block or fragment.
    fn bytes(&self, number: u64) -> ByteRange {
        bytes_of_number(number, self.record.size)
    }

    /// The known fragments that together have the bytes of a block or fragment. Empty if a byte is missing.
    fn cover(&self, number: u64) -> Vec<u64> {
        self.fragments().map_or_else(Vec::new, |known| known.cover(self.bytes(number)))
    }

    /// The numbers to download for a whole block: its own, or those of its fragments and of the gaps between them.
    fn tiles(&self, block: u64) -> Vec<u64> {
        let tiles = self.fragments().map(|known| known.tiles(self.bytes(block)));
        tiles.filter(|tiles| !tiles.is_empty()).unwrap_or_else(|| vec![block])
    }

    /// Whether the bytes of a block or fragment are on the disks. This does not count as a read of them.
    async fn has(&self, number: u64) -> bool {
        let (cover, block) = (self.cover(number), self.bytes(number).start / CACHE_BLOCK_BYTES);
        let mut is_covered = !cover.is_empty();
        for fragment in cover {
            is_covered = is_covered && self.has_file(fragment).await;
        }
        is_covered || self.has_file(block).await
    }

    /// Forgets the fragments that the evictor has taken from the block with the byte `at`.
    async fn forget_evicted(&self, at: u64) {
        let Some(known) = self.fragments() else { return };
        for fragment in known.stored(at) {
            if !self.has_file(fragment).await {
                known.remove(fragment);
            }
        }
    }

    async fn has_file(&self, number: u64) -> bool {
        let Some(block) = self.block(number) else { return false };
        block.volume().head(&block.bucket, &block.name).await.is_ok()
    }

    /// The header or the whole copy that the name has now, if it is of this version.
    async fn current(&self) -> Option<Rc<Opened>> {
        let (opened, _) = opened::open_record(&self.shard, &self.place).await.ok()?;
        cold::is_same(opened.object.record(), &self.record).then_some(opened)
    }

    /// Asks the origin for a range of this version. If the origin has another one, the node's copy is dropped, and the
    /// error is [`OriginError::Changed`].
    async fn ask(&self, range: ByteRange) -> Result<Feed, Failure> {
        let wanted = RangeSpec::From(range.start, Some(range.start + range.len - 1));
        self.ask_as(range, Some(wanted)).await.map(Feed::from)
    }

    /// Like [`Self::ask`], for the whole object with its checksum.
    async fn ask_whole(&self) -> Result<Feed, Failure> {
        let stream = self.ask_as(ByteRange { start: 0, len: self.record.size }, None).await?;
        Ok(Feed::verified(&self.place, stream))
    }

    async fn ask_as(&self, range: ByteRange, wanted: Option<RangeSpec>) -> Result<OriginStream, Failure> {
        let (shard, place) = (&self.shard, &self.place);
        let etag = self.record.remote.as_ref().and_then(|remote| remote.etag.as_deref());
        let is_same = |stream: &OriginStream| {
            let now = cold::record_of(place, &cold::head_of(place, &stream.facts));
            stream.range == range && cold::is_same(&self.record, &now)
        };
        let question = cold::question(shard, place, Arc::default());
        match cold::read_origin(shard, place, &question, wanted, Some((&self.record, cold::strong(etag))))
            .await
        {
            Ok(stream) if is_same(&stream) => {
                // This response revalidates the header, and the same bytes may have new metadata.
                let said = cold::said(place, Ok(&stream.facts));
                Box::pin(question.settle(&RemoteKey::new(shard, place), &said)).await;
                return Ok(stream);
            }
            Ok(_) | Err(Failure::Origin(OriginError::Changed { .. } | OriginError::Range { .. })) => {}
            Err(failure) if failure.is_not_found() => {}
            Err(failure) => return Err(failure),
        }
        // The blocks of a named version say nothing about the name's copy.
        if place.version().is_none() {
            evict::version(shard, place, &self.record).await?;
        }
        let (place, expected) =
            (format!("{}/{}", place.bucket, place.name), etag.unwrap_or_default().to_owned());
        Err(OriginError::Changed { place, expected }.into())
    }
}

/// Opens a block. A damaged one is removed, so that it can be downloaded again.
pub(crate) async fn open_block(shard: &Shard, block: &Place) -> Option<Rc<Opened>> {
    match opened::open(shard, block).await {
        Ok((opened, _)) => return Some(opened),
        Err(error) if error.is_damage() => Box::pin(evict::damaged(shard, block, &error)).await,
        Err(_) => {}
    }
    None
}

/// The bytes that the node has of a partial object. `None` for any other object, or if the node is too busy to count.
pub async fn cached_bytes(shard: &Shard, place: &Place) -> Option<u64> {
    let Ok(Resolved::Partial((header, _))) = lookup::state(shard, place).await else { return None };
    let id = header.object.record().partial()?;
    shard.shared.walker.state().blocks.count(&place.bucket, &place.name, id).await
}
