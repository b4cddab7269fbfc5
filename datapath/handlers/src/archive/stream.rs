//! Reads several ranges of a compressed archive in one pass.

use std::rc::Rc;

use weir_archive::Codec;
use weir_shard::object::opened::Opened;
use weir_shard::{Failure, Shard};
use weir_types::ByteRange;

use super::{Archive, MemberError, Slot, Unpacked};

/// Reads ranges of a compressed tar in ascending order. Unpacking begins with the first read.
pub(super) struct Stream {
    shard: Rc<Shard>,
    opened: Rc<Opened>,
    codec: Codec,
    /// Without one, the first read takes the slot of a stream.
    slot: Option<Slot>,
    unpacked: Option<Unpacked>,
    /// The latest unpacked bytes, and the offset at which they begin.
    piece: Vec<u8>,
    at: u64,
}

impl Stream {
    pub(super) fn of(archive: &Archive, codec: Codec, slot: Option<Slot>) -> Self {
        let (shard, opened) = (archive.shard.clone(), archive.opened.clone());
        Self { shard, opened, codec, slot, unpacked: None, piece: Vec::new(), at: 0 }
    }

    /// Whether a range of this archive that begins at `start` can still be read.
    pub(super) fn reaches(&self, archive: &Archive, start: u64) -> bool {
        self.opened.object.record().commit == archive.commit() && self.at <= start
    }

    /// Passes the bytes of a range to `each`. Returns their number, which is less than asked if the tar ends before.
    pub(super) async fn read(
        &mut self,
        range: ByteRange,
        mut each: impl AsyncFnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<u64, MemberError> {
        let unpacked = match &mut self.unpacked {
            Some(unpacked) => unpacked,
            none => {
                let (slot, all) =
                    (self.slot.take().map_or_else(Slot::of_stream, Ok)?, self.opened.object.all());
                self.at = range.start;
                none.insert(Unpacked::begin(
                    &self.shard,
                    slot,
                    self.opened.clone(),
                    self.codec,
                    all,
                    range.start,
                )?)
            }
        };
        let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        let mut done = 0;
        while done < range.len {
            let rest = self.piece.get(number(range.start + done - self.at)..).unwrap_or_default();
            let wanted = rest.get(..number(range.len - done)).unwrap_or(rest);
            if wanted.is_empty() {
                let Some(next) = unpacked.next().await? else { break };
                self.at += std::mem::replace(&mut self.piece, next).len() as u64;
            } else {
                each(wanted).await?;
                done += wanted.len() as u64;
            }
        }
        Ok(done)
    }

    /// Reads a range into memory.
    pub(super) async fn load(&mut self, range: ByteRange) -> Result<Vec<u8>, MemberError> {
        let mut content = Vec::with_capacity(usize::try_from(range.len).unwrap_or_default());
        let keep = async |bytes: &[u8]| {
            content.extend_from_slice(bytes);
            Ok(())
        };
        match self.read(range, keep).await? == range.len {
            true => Ok(content),
            false => Err(super::unpack::ended_early().into()),
        }
    }
}
