//! Transport for cached objects and blocks that migrate to this target. [`weir_cache::migrate`] has the steps.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use weir_cache::migrate::{self, Migration, Migrator, from_holder};
use weir_cache::version::is_same;
use weir_cluster::NodeId;
use weir_disks::{RingFile, uring::RingBuf};
use weir_store::{
    Change, Expected, FlightError, FlightHead, Lead, Outcome, Piece, Record, StoreError, Terms,
};
use weir_types::limits::{CACHE_BLOCK_BYTES, IO_BUFFER_BYTES, MIGRATION_STALL_SECONDS, MOVE_SECONDS_MAX};
use weir_types::{Access, BlocksId, Bucket, ByteRange, Error, ObjectName, block_count, bytes_of_number};

use crate::fail::Failure;
use crate::object::flights::Claimed;
use crate::object::flights::Joined;
use crate::object::moves::{self, own_grant};
use crate::object::place::Place;
use crate::object::remote_key::{self, RemoteKey};
use crate::object::{cold, flight_file, flights, opened, room};
use crate::peers::{Fetched, Taking};
use crate::shard::Shard;
use crate::task::Task;

const STALL: Duration = Duration::from_secs(MIGRATION_STALL_SECONDS);
/// Cluster maps under which a job tries one migration.
const MAPS_MAX: usize = 3;
/// Blocks of one object that migrate at a time.
const BLOCKS_TOGETHER_MAX: usize = 4;

/// The body that an owner asks a holder for. Each response also has the object's record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Wanted {
    /// No body.
    Record,
    /// The sizes of a whole object's parts, then its bytes.
    Whole,
    /// One bit for each block of a version, the lowest bit first. It is set if the holder has the block.
    Bitmap(BlocksId),
    /// The numbers of a version's fragments, in the place of the sizes of parts. An object may have more than fit.
    Fragments(BlocksId),
    /// Bytes of a version that lie within one block.
    Range(BlocksId, ByteRange),
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Record => f.write_str("record"),
            Self::Whole => f.write_str("whole"),
            Self::Bitmap(id) => write!(f, "bitmap {id}"),
            Self::Fragments(id) => write!(f, "fragments {id}"),
            Self::Range(id, ByteRange { start, len }) => write!(f, "range {id} {start} {len}"),
        }
    }
}

impl Wanted {
    /// Reads the text that `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match Vec::from_iter(text.split(' '))[..] {
            ["record"] => Some(Self::Record),
            ["whole"] => Some(Self::Whole),
            ["bitmap", id] => BlocksId::parse(id).map(Self::Bitmap),
            ["fragments", id] => BlocksId::parse(id).map(Self::Fragments),
            ["range", id, start, len] => {
                let (start, len): (u64, u64) = (start.parse().ok()?, len.parse().ok()?);
                start.checked_add(len).filter(|_| len <= CACHE_BLOCK_BYTES - start % CACHE_BLOCK_BYTES)?;
                Some(Self::Range(BlocksId::parse(id)?, ByteRange { start, len }))
            }
            _ => None,
        }
    }
}

/// Migrates a cached object to this target, which must own its key. The result is the number of bytes that arrived.
pub fn task(bucket: Bucket, name: ObjectName, holder: Option<NodeId>) -> Task<u64> {
    Task::new(async move |shard, _| for_job(shard, &bucket, &name, holder.as_ref()).await)
}

/// The work of [`task`]. A new cluster map refuses the commits in progress, so the migration then begins again.
pub(crate) async fn for_job(
    shard: &Shard,
    bucket: &Bucket,
    name: &ObjectName,
    holder: Option<&NodeId>,
) -> Result<u64, Error> {
    for _ in 0..MAPS_MAX {
        let permit = own_grant(bucket).require(Access::GET, bucket).map_err(Error::busy)?;
        let place = shard.own_place(shard.view(), bucket, name, permit).map_err(Error::busy)?;
        expect_disk(&place)?;
        match migrate::for_job(&RemoteKey::new(shard, &place), holder).await {
            Err(_) if place.is_outdated(shard) => {}
            migrated => return Ok(migrated?),
        }
    }
    Err(Error::busy("the cluster map changed during each attempt to migrate the object"))
}

/// Fails if the disk of a place has stalled.
pub(crate) fn expect_disk(place: &Place) -> Result<(), Failure> {
    match place.view.health.symptoms().stalled_disks.contains(&*place.mountpath().to_string_lossy()) {
        true => Err(Failure::Overloaded("the object's disk has stalled")),
        false => Ok(()),
    }
}

/// Reads bytes within one block of a version from a previous owner. `None` if none sends them.
pub(crate) async fn read(shard: &Shard, place: &Place, record: &Record, range: ByteRange) -> Option<Bytes> {
    let key = RemoteKey::new(shard, place);
    for holder in migrate::sources(place.cached_name(shard)) {
        let wanted = Wanted::Range(cold::blocks_id(place, record)?, range);
        // Boxed: other cold reads would hold the state of this future.
        if let Ok(Some(bytes)) =
            Box::pin(from_holder(&key, holder, key.body(holder, wanted, range.len))).await
        {
            return Some(bytes);
        }
    }
    None
}

impl RemoteKey<'_> {
    /// The next piece of a body, of at most `most` bytes.
    async fn piece(&self, fetched: &mut Fetched<'_>, most: u64) -> Result<Option<Piece<RingBuf>>, Failure> {
        let len = most.min(IO_BUFFER_BYTES as u64) as usize;
        if len == 0 {
            return Ok(None);
        }
        let mut buf = self.shard.handle.buffers().heap(len);
        buf.set_len(len);
        match fetched.fill(buf).await? {
            (buf, to) if to == len => Ok(Some(Piece { buf: RingBuf(buf), from: 0, to })),
            _ => Err(Failure::NotHeld),
        }
    }

    /// Receives a body of `len` bytes into memory.
    async fn body(&self, holder: &NodeId, wanted: Wanted, len: u64) -> Result<Option<Bytes>, Failure> {
        let (grant, there) = (own_grant(&self.place.bucket), self.place.at(holder));
        let from = Taking { shard: self.shard, grant: &grant, there: &there, name: &self.place.name };
        let Some((mut fetched, _)) = from.take_cached(wanted.to_string()).await? else { return Ok(None) };
        let mut body = Vec::with_capacity(len.min(CACHE_BLOCK_BYTES) as usize);
        while let Some(piece) = self.piece(&mut fetched, len - body.len() as u64).await? {
            body.extend_from_slice(piece.bytes());
        }
        fetched.close();
        Ok(Some(body.into()))
    }

    /// The numbers of the fragments that a holder has.
    async fn fragments(&self, holder: &NodeId, id: BlocksId) -> Result<Vec<u64>, Failure> {
        let (grant, there) = (own_grant(&self.place.bucket), self.place.at(holder));
        let from = Taking { shard: self.shard, grant: &grant, there: &there, name: &self.place.name };
        let Some((fetched, numbers)) = from.take_cached(Wanted::Fragments(id).to_string()).await? else {
            return Ok(Vec::new());
        };
        fetched.close();
        Ok(numbers)
    }

    /// If this drops the lead, the download's readers continue at the origin.
    async fn receive_whole(&self, migration: &Migration<'_>, lead: Lead<RingFile>) -> Result<bool, Failure> {
        let (shard, place, holder, copy) = (self.shard, self.place, migration.holder, &migration.copy);
        let Some(reserved) = room::for_copy(place, copy.size).await else { return Ok(false) };
        let (grant, there) = (own_grant(&place.bucket), place.at(holder));
        let from = Taking { shard, grant: &grant, there: &there, name: &place.name };
        let taken = from_holder(self, holder, from.take_cached(Wanted::Whole.to_string())).await?;
        let Some((mut fetched, parts)) = taken.filter(|(fetched, _)| is_same(fetched.record(), copy)) else {
            return Ok(false);
        };
        let (head, mut left) = (FlightHead { size: Some(copy.size), attrs: migration.attrs() }, copy.size);
        let kinds = Vec::from_iter(copy.checksums.iter().map(|sum| sum.kind));
        let is_direct = migration.is_for_job && copy.size >= flight_file::DIRECT_BYTES_MIN;
        let next = async || {
            // Another request's timeout must not break a transfer that makes progress.
            let piece =
                shard.handle.timeout(STALL, self.piece(&mut fetched, left)).await.map_err(stalled)??;
            left -= piece.as_ref().map_or(0, |piece| piece.to as u64);
            Ok(piece)
        };
        let writer = flight_file::write(shard, (place, &lead), head, &kinds, is_direct, next).await?;
        fetched.close();
        let expected = Expected { size: Some(copy.size), checksums: copy.checksums.clone() };
        let prepared = match writer.finish_parts(&expected, parts).await {
            Err(error @ StoreError::ChecksumMismatch { .. }) => {
                // The readers may have wrong bytes already, so they must fail.
                lead.fail(FlightError::Origin(format!(
                    "the cached object of t[{holder}] is damaged: {error}"
                )));
                self.release().await;
                return Ok(false);
            }
            prepared => prepared?,
        };
        let blocks = opened::head(shard, place).await.ok().and_then(|header| header.partial());
        let Some(permit) = migration.keep() else {
            lead.finish();
            return Ok(false);
        };
        committed(
            flight_file::commit(shard, (place, lead), prepared, migration.attrs(), Terms::default()).await,
        )?;
        drop(permit);
        reserved.keep();
        if let Some(id) = blocks {
            shard.shared.walker.state().blocks.remove(&place.bucket, &place.name, id).await;
        }
        Ok(true)
    }

    /// Returns the bytes that have arrived, or `None` if there is no room.
    async fn receive_block(
        &self,
        holder: &NodeId,
        place: Place,
        (id, number): (BlocksId, u64),
        range: ByteRange,
    ) -> Result<Option<u64>, Failure> {
        expect_disk(&place)?;
        let mut joined = flights::join(self.shard, &place).await?;
        if let Joined::Follows(flight) = &joined {
            // A reader or another job is fetching the block from the holder, which evicts it once this migration has ended.
            migrate::wait_for(self, flight).await?;
            joined = flights::join(self.shard, &place).await?;
        }
        let lead = match joined {
            Joined::Leads(lead) => lead,
            Joined::Present => return Ok(Some(0)),
            Joined::Follows(_) => {
                return Err(Failure::Overloaded("another download of a block has not ended"));
            }
        };
        let Some(reserved) = room::for_copy(&place, range.len).await else { return Ok(None) };
        let mut bytes =
            from_holder(self, holder, self.body(holder, Wanted::Range(id, range), range.len)).await?;
        if bytes.is_none() {
            return Ok(Some(0));
        }
        let block = Claimed { number, place, lead, reserved };
        block.store(self.shard, range.len, async || Ok(bytes.take())).await?;
        Ok(Some(range.len))
    }
}

fn stalled<E>(_: E) -> Failure {
    Failure::Overloaded("the previous owner's response has stalled")
}

fn committed(is_committed: bool) -> Result<(), Failure> {
    if is_committed { Ok(()) } else { Err(Failure::Overloaded("the migrated object was not committed")) }
}

impl Migrator for RemoteKey<'_> {
    async fn record_at(&self, holder: &NodeId) -> Result<Option<Record>, Failure> {
        let (grant, there) = (own_grant(&self.place.bucket), self.place.at(holder));
        let from = Taking { shard: self.shard, grant: &grant, there: &there, name: &self.place.name };
        let Some((fetched, _)) = from.take_cached(Wanted::Record.to_string()).await? else { return Ok(None) };
        let record = fetched.record().clone();
        fetched.close();
        Ok(Some(record))
    }

    async fn join_download(&self) -> Result<Outcome<RingFile>, Failure> {
        expect_disk(self.place)?;
        let begin = Change::ColdBegin { bucket: self.place.bucket.clone(), name: self.place.name.clone() };
        Ok(self.place.change(self.shard, begin).await?)
    }

    async fn start_migration(&self) {
        let Some(shard) = self.downloads.filter(|_| self.place.keeps_copies()) else { return };
        let flight = match self.join_download().await {
            Ok(Outcome::Lead(lead)) => {
                let (flight, own, place) = (lead.flight().clone(), shard.clone(), self.place.clone());
                // Without room for the task, the lead is dropped.
                let _ = shard.handle.spawn(async move {
                    if let Err(failure) = migrate::for_read(&RemoteKey::new(&own, &place), lead).await {
                        tracing::debug!(name = %place.name, "the cached object has not migrated: {failure}");
                    }
                });
                drop(flight.head().await);
                flight
            }
            Ok(Outcome::Follow(flight)) => flight,
            _ => return,
        };
        // The readers of such a bucket follow no download.
        if !cold::may_fetch(self.place) {
            drop(flight.finished().await);
        }
    }

    fn with_metadata(&self, copy: Record, there: &Record) -> Record {
        if !self.place.bucket.origin_kind().is_some_and(weir_types::OriginKind::speaks_s3) {
            return copy;
        }
        let (content, remote) = (there.content.clone(), there.remote.clone());
        Record { custom: remote_key::described(&copy, there), content, remote, ..copy }
    }

    async fn receive(&self, migration: &Migration<'_>, lead: Lead<RingFile>) -> Result<bool, Failure> {
        if migration.copy.partial().is_none() {
            return self.receive_whole(migration, lead).await;
        }
        let header = self.place.volume().header(migration.copy.size).await?;
        let Some(_permit) = migration.keep() else { return Ok(false) };
        let (to, attrs) = ((self.place, lead), migration.attrs());
        committed(flight_file::commit(self.shard, to, header, attrs, Terms::default()).await).map(|()| true)
    }

    async fn receive_blocks(&self, holder: &NodeId, header: &Record) -> Result<u64, Failure> {
        let (id, count) = (header.partial().expect("a header names its blocks"), block_count(header.size));
        // The holder lists its disks, which may take longer than a read.
        let bitmap = self.body(holder, Wanted::Bitmap(id), count.div_ceil(8));
        let bitmap = self.shard.handle.timeout(Duration::from_secs(MOVE_SECONDS_MAX), bitmap).await;
        let Some(bitmap) = bitmap.map_err(stalled)?? else { return Ok(0) };
        let fragments =
            self.shard.handle.timeout(Duration::from_secs(MOVE_SECONDS_MAX), self.fragments(holder, id));
        let fragments = fragments.await.map_err(stalled)??;
        let is_held = |n: &u64| bitmap.get((n / 8) as usize).is_some_and(|byte| byte >> (n % 8) & 1 == 1);
        let (object, blocks) = (Rc::new(self.place.clone()), self.place.bucket.blocks());
        let one = async |number: u64| {
            // The header is gone if the object was written, evicted or completed, or its bucket removed.
            if !opened::head(self.shard, self.place).await.is_ok_and(|now| now.partial() == Some(id)) {
                return Ok(None);
            }
            let place = object.block(self.shard, &blocks, id.name(&object.name, number))?;
            self.receive_block(holder, place, (id, number), bytes_of_number(number, header.size)).await
        };
        let mut arrivals =
            stream::iter((0..count).filter(is_held).chain(fragments)).map(&one).buffered(BLOCKS_TOGETHER_MAX);
        let mut bytes = 0;
        while let Some(arrived) = arrivals.next().await.transpose()?.flatten() {
            bytes += arrived;
        }
        // A new cluster map refuses the commits of the blocks in progress.
        committed(!self.place.is_outdated(self.shard)).map(|()| bytes)
    }

    async fn release(&self) {
        drop(self.shard.handle.timeout(STALL, moves::drop_copies(self.shard, self.place)).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_lies_within_one_block() {
        let id = BlocksId::of(&ObjectName::new("o").unwrap(), 1, "e", "");
        let range = |start, len| Wanted::Range(id, ByteRange { start, len });
        for good in [
            Wanted::Record,
            Wanted::Whole,
            Wanted::Bitmap(id),
            Wanted::Fragments(id),
            range(1, CACHE_BLOCK_BYTES - 1),
        ] {
            assert_eq!(Wanted::parse(&good.to_string()), Some(good));
        }
        for bad in [range(1, CACHE_BLOCK_BYTES), range(u64::MAX, 1), range(0, u64::MAX)] {
            assert_eq!(Wanted::parse(&bad.to_string()), None);
        }
        assert_eq!(["", "bitmap", "bitmap x", "whole 1"].map(Wanted::parse), [None; 4]);
    }
}
