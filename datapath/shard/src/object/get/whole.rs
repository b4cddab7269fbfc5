//! Reads an object in order to copy it elsewhere. If the copy on one disk is damaged, another copy is read.

use std::ops::Range;
use std::rc::Rc;

use weir_disks::{RingDisk, relocate, uring::RingBuf};
use weir_store::{Access, Chunk, Object, Piece, Record};
use weir_types::ByteRange;

use crate::fail::Failure;
use crate::object::partial::Pieces;
use crate::object::place::Place;
use crate::object::remote_object::Remote;
use crate::object::{cold, opened};
use crate::shard::Shard;

/// An open object of this node.
pub struct Whole<'s> {
    shard: &'s Shard,
    place: Place,
    object: Object<RingDisk>,
    /// The source of the bytes of a remote object that the node could not keep.
    remote: Option<Rc<Remote>>,
}

/// Opens an object for a copy. First takes it from other targets that may hold it, or downloads it if it is a
/// remote object.
pub async fn open_whole<'s>(shard: &'s Rc<Shard>, place: &Place) -> Result<Whole<'s>, Failure> {
    crate::object::moves::own(shard, place).await?;
    let state = shard.shared.walker.state();
    let open = || relocate::find(&shard.volumes, state, &place.bucket, &place.name, Access::Buffered);
    let whole = |object, remote| Whole { shard, place: place.clone(), object, remote };
    if place.bucket.is_remote() {
        let mut missed = None;
        // Boxed: copies of other objects would hold the state of this future.
        let found = loop {
            let found =
                Box::pin(async { super::open(shard, place, None).await?.into_seekable(shard, place).await })
                    .await?;
            let Some(entry) = &found.entry else { break found };
            match Box::pin(open_whole(shard, entry)).await {
                // The origin has got the change meanwhile.
                Err(failure)
                    if failure.is_not_found()
                        && missed.replace(entry.name.clone()).as_ref() != Some(&entry.name) => {}
                whole => return whole,
            }
        };
        let record = found.opened.object.record();
        found.count(shard, place, record.size);
        let remote = match found.opened.remote() {
            Some(remote) => remote.clone(),
            None => match open().await {
                Ok(object)
                    if object.record().partial().is_none()
                        && (place.version().is_none() || cold::is_same(object.record(), record)) =>
                {
                    return Ok(whole(object, None));
                }
                // The copy was evicted a moment ago.
                _ => Remote::of(shard, place, record),
            },
        };
        return Ok(whole(place.volume().without_bytes(&place.name, remote.record.clone()), Some(remote)));
    }
    let mut object = open().await?;
    if object.record().is_stub() {
        Box::pin(opened::restored(shard, place, object.record().commit)).await?;
        object = open().await?;
    }
    place.expect_judged(object.record())?;
    Ok(whole(object, None))
}

impl Whole<'_> {
    /// Its metadata.
    pub fn record(&self) -> &Record {
        self.object.record()
    }

    /// The whole range.
    pub(crate) fn all(&self) -> ByteRange {
        self.object.all()
    }

    /// Starts a new object with the extents of this one. Returns the number of shared bytes, which may be 0.
    pub async fn share_with(&self, writer: &mut weir_store::Writer<RingDisk>) -> Result<u64, Failure> {
        Ok(writer.continue_object(&self.object, self.object.size()).await?)
    }

    /// The sizes of the parts that it was made of. Empty if it has none.
    pub(crate) async fn parts(&self) -> Result<Vec<u64>, Failure> {
        Ok(self.object.parts().await?)
    }

    /// Reads a range and calls `each` for every piece, in order.
    pub async fn read(
        &self,
        range: ByteRange,
        mut each: impl AsyncFnMut(RingBuf, Range<usize>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(remote) = &self.remote {
            let mut pieces = Pieces::remote(remote.cursor(range));
            while let Some(piece) = pieces.next().await? {
                each(piece.buf, piece.from..piece.to).await?;
            }
            return Ok(());
        }
        for chunk in self.object.chunks(range) {
            let piece = match self.object.read(chunk).await {
                // Boxed: this path is rare, and each copy in progress would hold the state of its future.
                Err(error) if self.place.has_spare(self.record()) => {
                    Box::pin(self.of_another(chunk)).await.ok_or(error)?
                }
                piece => piece?,
            };
            each(piece.buf, piece.from..piece.to).await?;
        }
        Ok(())
    }

    /// Reads a chunk from another copy of the same commit, and has the copies repaired.
    async fn of_another(&self, chunk: Chunk) -> Option<Piece<RingBuf>> {
        self.shard.shared.walker.mend(&self.place.bucket, &self.place.name);
        for at in self.place.set().ranked(self.place.digest()) {
            if let Some(piece) = self.piece_at(at, chunk).await {
                return Some(piece);
            }
        }
        opened::from_replicas(self.shard, &self.place, self.record()).await?.object.read(chunk).await.ok()
    }

    async fn piece_at(&self, at: usize, chunk: Chunk) -> Option<Piece<RingBuf>> {
        let volume = self.shard.volumes.at(self.place.set(), at)?;
        let copy = volume.open_as(&self.place.bucket, &self.place.name, Access::Buffered).await.ok()?;
        let is_same = copy.record().commit == self.record().commit;
        if is_same { copy.read(chunk).await.ok() } else { None }
    }
}
