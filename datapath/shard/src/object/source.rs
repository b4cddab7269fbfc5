//! The source of a copy: an object of this node or of another one.

use std::rc::Rc;

use bytes::Bytes;
use weir_auth::{Grant, Permit};
use weir_conn::full;
use weir_disks::{RingFile, uring::RingBuf};
use weir_origin::{OriginObject, RemoteBucket};
use weir_store::{Prepared, Record};
use weir_types::{Bucket, BucketName, ByteRange, ChecksumKind, ObjectName, limits, reserved};

use crate::fail::Failure;
use crate::object::get::{self, Whole};
use crate::object::place::{Located, Place, There};
use crate::object::{cold, latest, lookup, outage, put, work_file};
use crate::peers::{Fetched, Wanted};
use crate::shard::Shard;

/// Whether the cached copy of an object of `from` must be compared with its origin before it is written to `to`. A
/// write at an origin outlasts the cache, and may replace the only newer content: a move deletes its source.
pub fn must_be_latest(from: &Bucket, to: &Bucket) -> bool {
    from.is_remote() && to.is_remote()
}

/// Makes the read that follows fit for a write to the bucket `to`: see [`must_be_latest`].
pub async fn check(shard: &Rc<Shard>, from: &Place, to: &Bucket) -> Result<(), Failure> {
    if !must_be_latest(&from.bucket, to) || from.version().is_some() {
        return Ok(());
    }
    if from.is_of_mount() && from.writes_back() {
        let checked = from.clone();
        checked.raise(weir_cache::Want::Suspicious);
        return Box::pin(outage::base_of_change(shard, &checked)).await.map(|_| from.pin());
    }
    from.raise(weir_cache::Want::Source);
    refresh(shard, from).await
}

/// Makes the read that follows return the origin's current version.
pub async fn refresh(shard: &Rc<Shard>, place: &Place) -> Result<(), Failure> {
    // Boxed: otherwise each connection would hold the state of this future.
    Box::pin(latest::refresh(shard, place)).await
}

/// The bucket of a source as its origin knows it, if the origin's object is the one that the caller would read through
/// the cluster. `bucket` is the name in the S3 API, and `permit` the caller's for reading the key.
pub async fn at_origin(
    shard: &Shard,
    (grant, mut permit): (&Grant, Permit),
    located: Located,
    (bucket, key, version): (&BucketName, &ObjectName, Option<&str>),
) -> Result<Option<RemoteBucket>, Failure> {
    let place = match located {
        Located::Here(place) if version.is_none() && lookup::is_pending(shard, &place).await? => {
            return Ok(None);
        }
        Located::Here(place) => place,
        Located::There(there) => {
            // Only the owner judges tags, and knows the key's pending changes.
            let writes_back = there.view.write_back.of(&there.bucket, key.as_str()).is_some();
            if permit.take_proviso().is_some() || writes_back {
                let record = Fetched::record_at(shard, grant, &there, (bucket, key, version)).await;
                if record.is_none_or(|record| record.custom.get(reserved::PENDING).is_some()) {
                    return Ok(None);
                }
            }
            shard.place_as_stand_in(there.view.clone(), &there.bucket, key, permit)?
        }
    };
    let remote = || RemoteBucket { version: version.map(Into::into), ..cold::remote_bucket(&place) };
    Ok(cold::may_fetch(&place).then(remote))
}

/// The tags of a source at its origin. Many roles may not read tags, so the request is sent only if there are any.
pub async fn tags_at_origin(
    shard: &Shard,
    source: &weir_origin::CopySource,
) -> Result<Vec<(String, String)>, Failure> {
    let origins = &shard.shared.origins;
    match origins.head(&source.bucket, &source.name).await? {
        OriginObject { tags: 0, .. } => Ok(Vec::new()),
        _ => Ok(origins.tags(&source.bucket, &source.name).await?),
    }
}

/// An open object that is copied.
pub enum Source<'s> {
    /// On this node.
    Here(Box<Whole<'s>>),
    /// On another node.
    There(Box<Fetched<'s>>),
}

impl<'s> Source<'s> {
    /// Opens an object of this node for a copy into the bucket `to`.
    pub async fn here(shard: &'s Rc<Shard>, from: &Place, to: &Bucket) -> Result<Self, Failure> {
        from.expect_disk()?;
        check(shard, from, to).await?;
        Ok(Self::Here(Box::new(get::open_whole(shard, from).await?)))
    }

    /// Requests the object from another node.
    pub async fn elsewhere(
        shard: &'s Shard,
        grant: &Grant,
        there: &There,
        object: (&Bucket, &ObjectName),
        wanted: Wanted<'_>,
    ) -> Result<Self, Failure> {
        Ok(Self::There(Box::new(Fetched::open(shard, grant, there, object, wanted).await?)))
    }

    /// Its metadata.
    pub fn record(&self) -> &Record {
        match self {
            Self::Here(whole) => whole.record(),
            Self::There(fetched) => fetched.record(),
        }
    }

    /// Its size in bytes.
    pub fn size(&self) -> u64 {
        self.record().size
    }

    /// The whole range.
    pub fn all(&self) -> ByteRange {
        ByteRange { start: 0, len: self.size() }
    }

    /// Copies `range` into a work file at another place. For another node's object, this must be the range
    /// that was requested.
    pub async fn copy_in(
        self,
        range: ByteRange,
        to: &Place,
        kinds: &[ChecksumKind],
    ) -> Result<Prepared<RingFile>, Failure> {
        match self {
            Self::Here(whole) => put::copy_in(&whole, range, to, kinds).await,
            Self::There(fetched) => receive(*fetched, range, to, kinds).await,
        }
    }

    /// Like [`Self::copy_in`], but gives each piece to `each`.
    pub(crate) async fn read(
        self,
        shard: &Shard,
        range: ByteRange,
        mut each: impl AsyncFnMut(Bytes) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut fetched = match self {
            Self::Here(whole) => {
                let copy = async |piece: RingBuf, at: std::ops::Range<usize>| {
                    let bytes = Bytes::copy_from_slice(piece.get(at).unwrap_or_default());
                    drop(piece);
                    each(bytes).await
                };
                return whole.read(range, copy).await;
            }
            Self::There(fetched) => expect_range(*fetched, range)?,
        };
        let mut buf = full(shard.handle.buffers().heap(limits::IO_BUFFER_BYTES));
        loop {
            let n;
            (buf, n) = fetched.fill(buf).await?;
            if n == 0 {
                fetched.close();
                return Ok(());
            }
            each(Bytes::copy_from_slice(buf.get(..n).unwrap_or_default())).await?;
        }
    }
}

async fn receive(
    fetched: Fetched<'_>,
    range: ByteRange,
    to: &Place,
    kinds: &[ChecksumKind],
) -> Result<Prepared<RingFile>, Failure> {
    work_file::receive(expect_range(fetched, range)?, range, to, (kinds, to.durability()), Vec::new()).await
}

fn expect_range(fetched: Fetched<'_>, range: ByteRange) -> Result<Fetched<'_>, Failure> {
    if fetched.range() != range {
        // The range is unexpected, so the object was replaced between two requests for it.
        return Err(weir_types::RangeError::Unsatisfiable { size: fetched.record().size }.into());
    }
    Ok(fetched)
}
