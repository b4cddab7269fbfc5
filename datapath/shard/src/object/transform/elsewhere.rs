//! Objects of other nodes on their way to a transformer.

use weir_auth::Grant;
use weir_conn::full;
use weir_ring::Buf;
use weir_store::CommitId;
use weir_types::{Bucket, ObjectName, RangeError};

use crate::fail::Failure;
use crate::object::place::There;
use crate::peers::relay::Fetched;
use crate::shard::Shard;

/// Bytes to request at a time.
const PIECE_BYTES: u64 = 4 << 20;

/// An object of another node, fetched with one request per piece. The other node closes idle connections, and the
/// transformer may pause or have no free worker for longer than that timeout. So each piece is received completely
/// before the transformer gets any of it.
pub struct Elsewhere<'s> {
    shard: &'s Shard,
    grant: &'s Grant,
    there: &'s There,
    object: (&'s Bucket, &'s ObjectName),
    size: u64,
    commit: CommitId,
    /// The first piece, until it is taken.
    first: Option<Buf>,
    /// Bytes that were received.
    at: u64,
}

impl<'s> Elsewhere<'s> {
    pub(super) async fn open(
        shard: &'s Shard,
        grant: &'s Grant,
        there: &'s There,
        object: (&'s Bucket, &'s ObjectName),
    ) -> Result<Self, Failure> {
        let ask = async |range| Fetched::open(shard, grant, there, object, range).await;
        let fetched = match ask(Some((0, PIECE_BYTES - 1))).await {
            // An empty object has no first byte.
            Err(Failure::Range(RangeError::Unsatisfiable { size: 0 })) => ask(None).await,
            asked => asked,
        }?;
        let (size, commit) = (fetched.record().size, fetched.record().commit);
        let first = received(shard, fetched).await?;
        let at = first.len() as u64;
        Ok(Self { shard, grant, there, object, size, commit, first: Some(first), at })
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// The next piece. `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Buf>, Failure> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        if self.at >= self.size {
            return Ok(None);
        }
        let range = (self.at, self.size.min(self.at + PIECE_BYTES) - 1);
        let fetched = Fetched::open(self.shard, self.grant, self.there, self.object, Some(range)).await?;
        if fetched.record().commit != self.commit {
            return Err(Failure::Overloaded("the object was replaced while a transformer read it"));
        }
        let piece = received(self.shard, fetched).await?;
        self.at += piece.len() as u64;
        Ok(Some(piece))
    }
}

async fn received(shard: &Shard, mut fetched: Fetched<'_>) -> Result<Buf, Failure> {
    // The range has at most `PIECE_BYTES`, so its length fits into a `usize`.
    let len = fetched.range().len as usize;
    let (mut piece, n) = fetched.fill(full(shard.handle.buffers().heap(len.max(1)))).await?;
    piece.set_len(n);
    fetched.close();
    Ok(piece)
}
