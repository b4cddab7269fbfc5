//! Keeps an object of another node as one file on a cache node, so that a mount can pass it through. An object of one block
//! is that block. A larger one is joined from its blocks, which then go.

use std::fs::File;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use weir_ais::mount::Pass;
use weir_auth::Grant;
use weir_disks::uring::RingBuf;
use weir_replicas::spread::{Feed, Part};
use weir_store::{Change, Chunks, FlightError, Record};
use weir_types::limits::{BLOCKS_OF_REQUEST_MAX as STRIPE, CACHE_BLOCK_BYTES};
use weir_types::{Access, ByteRange, ObjectName, block_count};

use super::extra::Extra;
use super::supply::{Arriving, Nodes, Piece};
use crate::fail::Failure;
use crate::object::flights::Claimed;
use crate::object::flights::Joined;
use crate::object::opened::Opened;
use crate::object::partial::{self};
use crate::object::place::{Place, There};
use crate::object::{flights, lookup, pass, room};
use crate::peers::{Fetched, Wanted};
use crate::shard::Shard;

/// The file of an object that `owner` has, with the object's record. As for any read, the owner judges the caller's rights
/// and names the version, unless this node has the one whose size and tag the mount has `listed`. This node must be a cache node.
pub async fn pass_kept(
    shard: &Rc<Shard>,
    grant: &Grant,
    (owner, name): (&There, &ObjectName),
    pass: Pass,
    listed: Option<(u64, u64)>,
) -> Result<Option<(File, Record)>, Failure> {
    // Tags decide about a provisional permit, and only the owner can see them.
    let Ok(permit) = grant.require_object(Access::GET, &owner.bucket, name.as_str()) else { return Ok(None) };
    let object = shard.place_under(owner.view.clone(), &owner.bucket, name, permit)?;
    if !object.keeps_copies() {
        return Ok(None);
    }
    let (versions, now) = (&shard.shared.passable.versions, shard.handle.now());
    // Without its lease, this node may have missed a change of the permissions.
    let may_decide = shard.shared.lease.stale_since(now, now).is_none() && !lookup::is_always_asked(&object);
    if let Some((part, record)) =
        listed.filter(|_| may_decide).and_then(|listed| versions.find(&object, listed))
    {
        let place = Extra::new(shard, object.clone(), owner.owner.clone(), part).whole()?;
        if let Some(found) = pass::find(shard, &place).await {
            room::note_extra_read(&place);
            return Ok(pass::verified(shard, &place, found, pass).await.map(|file| (file, record)));
        }
    }
    let first_byte = Wanted { range: Some((0, 0)), ..Wanted::default() };
    let mut fetched = Fetched::open(shard, grant, owner, (&owner.bucket, name), first_byte).await?;
    fetched.fill(weir_conn::full(shard.handle.buffers().heap(1))).await?;
    let record = fetched.record().clone();
    fetched.close();
    let all = ByteRange { start: 0, len: record.size };
    let Some(part) = Part::of(object.bid(), name, &record, all) else { return Ok(None) };
    versions.note(&object, part, &record);
    let extra = Extra::new(shard, object, owner.owner.clone(), part);
    let place = extra.whole()?;
    let mut found = pass::find(shard, &place).await;
    match pass {
        Pass::Now if found.is_none() => {
            extra.join().await?;
            found = pass::find(shard, &place).await;
        }
        Pass::Later if found.is_none() => {
            pass::prepare(shard, place.digest(), async move { drop(extra.join().await) })
        }
        _ => {}
    }
    let Some(found) = found else { return Ok(None) };
    room::note_extra_read(&place);
    Ok(pass::verified(shard, &place, found, pass).await.map(|file| (file, record)))
}

/// Where the next bytes of the file come from.
enum Source {
    Block(Rc<Opened>, Chunks),
    /// Other nodes, up to this byte.
    Nodes(Box<Feed<Arriving>>, u64),
}

enum Bytes {
    Stored(weir_store::Piece<RingBuf>),
    Received(Piece),
}

impl AsRef<[u8]> for Bytes {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Stored(piece) => piece.as_ref(),
            Self::Received(piece) => piece.as_ref(),
        }
    }
}

impl Extra {
    fn is_one_block(&self) -> bool {
        self.part.size <= CACHE_BLOCK_BYTES
    }

    /// The place of the file with all bytes.
    fn whole(&self) -> Result<Place, Failure> {
        if self.is_one_block() {
            return self.block(0);
        }
        let name = ObjectName::new(format!("{}/whole", self.part.id)).expect("digits and a word are a name");
        Ok(self.object.block(&self.shard, &self.bucket, name)?)
    }

    /// Opens the file into which the blocks were joined, if there is one.
    pub(super) async fn open_joined(&self) -> Option<(Place, Rc<Opened>)> {
        if self.is_one_block() || self.object.view.me.target.is_some() {
            return None;
        }
        let place = self.whole().ok()?;
        partial::open_block(&self.shard, &place).await.map(|opened| (place, opened))
    }

    /// Writes the file with all bytes, or waits for the task that does.
    async fn join(&self) -> Result<(), Failure> {
        let (shard, size, place) = (&self.shard, self.part.size, self.whole()?);
        let lead = match flights::join(shard, &place).await? {
            Joined::Present => return Ok(()),
            Joined::Follows(flight) => return Ok(flight.finished().await?),
            Joined::Leads(lead) => lead,
        };
        let Some(reserved) = room::for_extra(&place, size).await else {
            lead.fail(FlightError::NoSpace);
            return Ok(());
        };
        let (mut at, mut source, mut used) = (0, None, Vec::new());
        let next = async || {
            while at < size {
                if let Some(open) = &mut source
                    && let Some(bytes) = self.read(open).await?
                {
                    at += bytes.as_ref().len() as u64;
                    return Ok(Some(bytes));
                }
                source = Some(self.source(at / CACHE_BLOCK_BYTES).await?);
                used.extend(matches!(source, Some(Source::Block(..))).then_some(at / CACHE_BLOCK_BYTES));
            }
            Ok(None)
        };
        let stored = Claimed { number: 0, place, lead, reserved }.store(shard, size, next).await;
        // After a failure the blocks go too, because one of them may be its cause.
        for number in used.into_iter().filter(|_| !self.is_one_block()) {
            let block = self.block(number)?;
            drop(
                block
                    .change(shard, Change::Evict { bucket: block.bucket.clone(), name: block.name.clone() })
                    .await,
            );
        }
        stored?;
        shard.metrics.extra_stored.fetch_add(size, Ordering::Relaxed);
        Ok(())
    }

    /// The source of a block, and of the missing ones that follow it in its stripe.
    async fn source(&self, first: u64) -> Result<Source, Failure> {
        let stripe_end = ((first / STRIPE + 1) * STRIPE).min(block_count(self.part.size));
        let mut end = first;
        while end < stripe_end {
            match partial::open_block(&self.shard, &self.block(end)?).await {
                Some(opened) if end == first && opened.object.size() == self.bytes(end..end + 1).len => {
                    let chunks = opened.object.chunks(opened.object.all());
                    return Ok(Source::Block(opened, chunks));
                }
                Some(_) if end > first => break,
                _ => end += 1,
            }
        }
        let bytes = self.bytes(first..end);
        Ok(Source::Nodes(Box::new(self.feed(first..end)), bytes.start + bytes.len))
    }

    async fn read(&self, source: &mut Source) -> Result<Option<Bytes>, Failure> {
        Ok(match source {
            Source::Block(opened, chunks) => match chunks.next() {
                Some(chunk) => Some(Bytes::Stored(opened.object.read(chunk).await?)),
                None => None,
            },
            Source::Nodes(feed, until) => feed
                .next(&Nodes { shard: &self.shard, object: &self.object }, *until)
                .await?
                .map(Bytes::Received),
        })
    }
}
