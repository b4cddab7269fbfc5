//! Reads an object in order to copy it elsewhere. If the copy on one disk is damaged, another copy is read.

use std::ops::Range;
use std::rc::Rc;

use weir_disks::{RingDisk, relocate, uring::RingBuf};
use weir_store::{Access, Chunk, Object, Piece, Record};
use weir_types::ByteRange;

use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::{cold, latest, opened};
use crate::shard::Shard;

/// An open object on this node.
pub struct Whole<'s> {
    shard: &'s Shard,
    place: Place,
    object: Object<RingDisk>,
}

/// Opens an object for a copy. First takes it from other targets that may hold it, or downloads it if it is a
/// remote object.
pub async fn open_whole<'s>(shard: &'s Rc<Shard>, place: &Place) -> Result<Whole<'s>, Failure> {
    crate::peers::moves::own(shard, place).await?;
    if latest::is_always_asked(place) {
        Box::pin(latest::refresh(shard, place)).await?;
    }
    let moves = shard.shared.walker.moves();
    let open = || relocate::find(&shard.volumes, moves, &place.bucket, &place.name, Access::Buffered);
    let object = match open().await {
        Err(error) if error.is_not_found() && cold::may_fetch(place) => {
            if let cold::Joined::Flight(flight) = cold::join_or_lead(shard, place).await? {
                flight.finished().await?;
            }
            open().await?
        }
        Ok(stub) if stub.record().is_stub() => {
            Box::pin(opened::restored(shard, place, stub.record().commit)).await?;
            open().await?
        }
        opened => opened?,
    };
    Ok(Whole { shard, place: place.clone(), object })
}

impl Whole<'_> {
    /// Its metadata.
    pub fn record(&self) -> &Record {
        self.object.record()
    }

    /// Reads a range and calls `each` for every piece, in order.
    pub async fn read(
        &self,
        range: ByteRange,
        mut each: impl AsyncFnMut(RingBuf, Range<usize>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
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
