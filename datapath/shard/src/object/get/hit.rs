//! The short path of a cache hit: all wanted bytes are in an open file or in at most two extents, and the origin need not be asked.
//!
//! It costs at most one read for a record, and none for the cursor of a partial object. Any other read takes [`super::open`].

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::resolve::expect_fresh;
use weir_conn::Conn;
use weir_store::Record;
use weir_types::limits::CACHE_BLOCK_BYTES;
use weir_types::{BlocksId, ByteRange, RangeSpec, bytes_of_number, is_fragment, number_within};

use super::{Outgoing, SendFailure, local, of_file, remote};
use crate::fail::Failure;
use crate::object::lookup::Found;
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::{cold, counts, evict, latest, lookup, room};
use crate::records::note;
use crate::shard::Shard;

/// Cached bytes that may be sent.
pub struct Hit {
    /// The object, or the header of its blocks.
    pub object: Rc<Opened>,
    /// The bytes of the object that the request gets.
    pub range: ByteRange,
    pub(crate) first: Part,
    /// The rest of a range that ends in the next block.
    pub(crate) second: Option<Box<Part>>,
}

/// Bytes of one stored object.
pub(crate) struct Part {
    /// The object or the block, and whether this shard caches it.
    pub(crate) stored: Found,
    /// The position of the bytes in it.
    pub(crate) bytes: ByteRange,
    /// The place of the block.
    pub(crate) block: Option<Place>,
}

/// A read that is no [`Hit`]. While this value lives, [`super::open`] does not read the record again.
#[derive(Default)]
pub struct NoHit(#[allow(dead_code, reason = "it only keeps the object open")] Option<Rc<Opened>>);

impl Hit {
    /// Opens a remote object, or a range of it.
    pub async fn open(shard: &Rc<Shard>, place: &Rc<Place>, asked: Option<RangeSpec>) -> Result<Self, NoHit> {
        // A read at the edge of an object may have to ask its origin.
        let is_usual = matches!(asked, None | Some(RangeSpec::From(1.., _)));
        if !is_usual || place.writes_back() || lookup::is_always_revalidated(shard, place) {
            return Err(NoHit(None));
        }
        // The objects of an epoch expire together. Bytes that wait for a revalidation without a permit would be read twice.
        place.sends_at_once.set(shard.was_fresh.get());
        let found = open_at_hand(shard, place, asked.is_none()).await.ok_or(NoHit(None))?;
        let (object, record) = (&found.0, found.0.object.record());
        let no_hit = || NoHit(Some(object.clone()));
        shard.was_fresh.set(expect_fresh(&RemoteKey::new(shard, place), &found).is_ok());
        if !shard.was_fresh.get() {
            return Err(no_hit());
        }
        let range = asked
            .map_or(Ok(object.object.all()), |asked| asked.resolve(record.size))
            .map_err(|_| no_hit())?;
        if let Some(RangeSpec::From(_, Some(last))) = asked
            && latest::is_misled(shard, place, last.saturating_add(1), record)
        {
            return Err(no_hit());
        }
        let Some(id) = record.partial() else {
            let found = match found {
                (opened, true) => {
                    let readable = Box::pin(local(shard, place, (opened, true))).await;
                    (readable.ok().and_then(|readable| readable.opened().cloned()).ok_or(NoHit(None))?, true)
                }
                first => first,
            };
            let (object, first) = (found.0.clone(), Part { stored: found, bytes: range, block: None });
            return Ok(Self { object, range, first, second: None });
        };
        if asked.is_none() || !cold::may_fetch(place) {
            return Err(no_hit());
        }
        let len = range.len.min(CACHE_BLOCK_BYTES - range.start % CACHE_BLOCK_BYTES);
        let rest = ByteRange { start: range.start + len, len: range.len - len };
        if rest.len >= CACHE_BLOCK_BYTES {
            return Err(no_hit());
        }
        // A buffer without a permit must not be held while the second part waits for one.
        let open = |bytes| open_block(shard, place, (id, record.size), bytes, rest.len == 0);
        // The second part is more often absent, which costs no read.
        let second = match rest.len {
            0 => None,
            _ => Some(Box::new(Box::pin(open(rest)).await.ok_or_else(no_hit)?)),
        };
        let first = open(ByteRange { len, ..range }).await.ok_or_else(no_hit)?;
        Ok(Self { object: object.clone(), range, first, second })
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        std::iter::once(&self.first).chain(self.second.as_deref())
    }

    /// The object's metadata, as its origin has it.
    pub fn record(&self) -> Arc<Record> {
        let record = self.object.object.record();
        if self.first.block.is_some() { Arc::new(cold::shown(record)) } else { record.clone() }
    }

    /// Ends the read before its first byte.
    pub fn give_up(self) -> NoHit {
        NoHit(Some(self.object))
    }

    /// Counts the read. Call this before its head is made.
    pub fn count(&self, shard: &Shard, place: &Place) {
        note::lookup(&place.bucket, true);
        self.parts().for_each(|part| room::note_read(shard, part.block.as_ref().unwrap_or(place)));
        counts::read(shard, place, self.range.len, true);
    }

    /// Like [`super::send`].
    pub async fn send(
        &self,
        shard: &Rc<Shard>,
        conn: &Conn,
        place: &Place,
        head: Vec<u8>,
    ) -> Result<(), SendFailure> {
        let mut out = Outgoing::of_response(conn, head);
        let mut done = Ok(());
        for part in self.parts() {
            done = match of_file(shard, &mut out, &part.stored.0, part.bytes).await {
                Ok(()) => continue,
                Err(Failure::Store(error)) if cold::may_fetch(place) => {
                    Box::pin(async {
                        evict::damaged(shard, part.block.as_ref().unwrap_or(place), &error).await;
                        let record = self.object.object.record();
                        remote::rest_from_origin(shard, &mut out, place, record, self.range, None).await
                    })
                    .await
                }
                failed => failed,
            };
            break;
        }
        super::finish(shard, out, done).await
    }
}

/// Opens an extent, or an object that this shard has open. It never opens a file.
async fn open_at_hand(shard: &Shard, place: &Place, reads_all: bool) -> Option<Found> {
    let is_extent = || place.volume().mountpath().segment_of(&place.bucket, &place.name).is_some();
    if place.has_stalled_reads() {
        return None;
    }
    match opened::find(shard, place) {
        Some(kept) => {
            shard.metrics.record_hit();
            Some((kept, true))
        }
        None if is_extent() => {
            place.reads_all.set(reads_all);
            opened::open_unkept(shard, place).await.ok()
        }
        None => None,
    }
}

/// Opens the fragment with just this range of one block, or else that block.
async fn open_block(
    shard: &Shard,
    place: &Rc<Place>,
    (id, size): (BlocksId, u64),
    range: ByteRange,
    sends_at_once: bool,
) -> Option<Part> {
    let (blocks, block) = (place.bucket.blocks(), range.start / CACHE_BLOCK_BYTES);
    let fragment = Some(number_within(block, range, size)).filter(|exact| is_fragment(*exact));
    // The first read of a block may move the read-ahead.
    let block = Some(block).filter(|_| !range.start.is_multiple_of(CACHE_BLOCK_BYTES));
    for number in fragment.into_iter().chain(block) {
        let at = place.block(shard, &blocks, id.name(&place.name, number)).ok()?;
        at.sends_at_once.set(sends_at_once);
        if let Some(stored) = open_at_hand(shard, &at, is_fragment(number)).await {
            let bytes = ByteRange { start: range.start - bytes_of_number(number, size).start, ..range };
            return Some(Part { stored, bytes, block: Some(at) });
        }
    }
    None
}
