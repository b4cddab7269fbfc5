//! Objects of other nodes on their way to a transformer.

use weir_auth::Grant;
use weir_conn::full;
use weir_ring::Buf;
use weir_store::Record;
use weir_types::{Bucket, ObjectName, RangeError};

use crate::fail::Failure;
use crate::object::cold;
use crate::object::place::There;
use crate::peers::{Fetched, Wanted};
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
    record: Box<Record>,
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
        latest: bool,
    ) -> Result<Self, Failure> {
        let ask = async |range| {
            Fetched::open(shard, grant, there, object, Wanted { range, latest, ..Wanted::default() }).await
        };
        let fetched = match ask(Some((0, PIECE_BYTES - 1))).await {
            // An empty object has no first byte.
            Err(Failure::Range(RangeError::Unsatisfiable { size: 0 })) => ask(None).await,
            asked => asked,
        }?;
        let record = Box::new(fetched.record().clone());
        let first = received(shard, fetched).await?;
        let at = first.len() as u64;
        Ok(Self { shard, grant, there, object, record, first: Some(first), at })
    }

    pub(super) fn size(&self) -> u64 {
        self.record.size
    }

    /// The next piece. `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Buf>, Failure> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        if self.at >= self.size() {
            return Ok(None);
        }
        let range = (self.at, self.size().min(self.at + PIECE_BYTES) - 1);
        let wanted = Wanted { range: Some(range), ..Wanted::default() };
        let fetched = Fetched::open(self.shard, self.grant, self.there, self.object, wanted).await?;
        // A remote object has no commit while it is read from its origin, and another one each time that it is cached.
        let is_same = match self.record.remote {
            Some(_) => cold::is_same(&self.record, fetched.record()),
            None => fetched.record().commit == self.record.commit,
        };
        if !is_same {
            return Err(Failure::Overloaded("the object was replaced while an ETL program read it"));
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
