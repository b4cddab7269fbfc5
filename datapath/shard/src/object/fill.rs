//! Brings a whole remote object onto its disk. All clients that ask for the object at the same time share one flight.
//! The bytes come from the origin, except those that the node has in blocks.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_channel::oneshot;
use weir_cache::Question;
use weir_disks::room::Claim;
use weir_disks::{RingDisk, RingFile};
use weir_origin::{OriginObject, OriginStream};
use weir_store::{
    Change, Condition, Expected, Flight, FlightError, FlightHead, Lead, Outcome, StoreError, Terms, Writer,
};
use weir_types::{BlocksId, ByteRange, Checksum, ChecksumKind};

use crate::fail::Failure;
use crate::object::flight_file::{self, flight_error};
use crate::object::partial::{self, Remote};
use crate::object::place::Place;
use crate::object::{cold, get, latest, put, room};
use crate::shard::Shard;

/// Flights that [`bring`] joins for one object. A flight can end without a copy: it made the header of a partial
/// object, or the cluster map changed meanwhile.
const FLIGHTS_MAX: usize = 3;

/// A job writes objects from this size on past the page cache, in bytes. The kernel's flushers are slower than many
/// disks together, and the pages would displace those that clients read.
pub(crate) const DIRECT_BYTES_MIN: u64 = 8 << 20;

/// Why an object is brought.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A client reads it, or has just read it.
    Client,
    /// A mount needs it as a file of its own.
    Mount,
    /// A job wants it on the disk.
    Job,
}

/// The committer's answer to a request for an absent object or block.
pub(crate) enum Joined {
    /// It has arrived meanwhile.
    Present,
    /// Another task brings it.
    Follows(Arc<Flight<RingFile>>),
    /// The caller must bring it.
    Leads(Lead<RingFile>),
}

/// Joins the flight of an object or block, or gets the lead of a new one.
pub(crate) async fn join(shard: &Shard, place: &Place) -> Result<Joined, Failure> {
    let begin = Change::ColdBegin { bucket: place.bucket.clone(), name: place.name.clone() };
    Ok(match place.change(shard, begin).await? {
        Outcome::Follow(flight) => Joined::Follows(flight),
        Outcome::Lead(lead) => Joined::Leads(lead),
        _ => Joined::Present,
    })
}

/// The whole object from its first byte, with its registration as a download.
pub(crate) type Begun = (OriginStream, Question);

/// A flight that this shard leads.
pub(crate) struct Started {
    pub(crate) flight: Arc<Flight<RingFile>>,
    /// Gets the origin's stream if the node cannot keep the object. So the origin need not be asked again.
    pub(crate) unkept: oneshot::Receiver<OriginStream>,
}

/// Starts the task that downloads and commits the object. It goes on if the first client disconnects. If there is no
/// room for the task, the lead is dropped, and all followers read from the origin.
pub(crate) fn start(shard: &Rc<Shard>, place: &Place, lead: Lead<RingFile>, begun: Option<Begun>) -> Started {
    start_for(shard, place, lead, begun, Reason::Client)
}

fn start_for(
    shard: &Rc<Shard>,
    place: &Place,
    lead: Lead<RingFile>,
    begun: Option<Begun>,
    reason: Reason,
) -> Started {
    let (flight, (give, unkept)) = (lead.flight().clone(), oneshot::channel());
    let (owner, place) = (shard.clone(), place.clone());
    let task = shard.subtask(async move { fill(&owner, &place, lead, begun, give, reason).await });
    if shard.handle.spawn(task).is_err() {
        tracing::warn!("too many tasks: a cold read is not cached");
    }
    Started { flight, unkept }
}

/// Has the whole object brought, and waits for that. Returns its size in bytes, or `None` if the node had it already.
/// The node may still lack it afterwards, if the origin or an overlapping write forbids the copy.
pub(crate) async fn bring(shard: &Rc<Shard>, place: &Place, reason: Reason) -> Result<Option<u64>, Failure> {
    cold::origins(shard, place)?;
    for _ in 0..FLIGHTS_MAX {
        let map_version = shard.view().smap.version;
        let flight = match join(shard, place).await? {
            Joined::Present => return Ok(None),
            Joined::Follows(flight) => flight,
            Joined::Leads(lead) => start_for(shard, place, lead, None, reason).flight,
        };
        match async { flight.finished().await.and(flight.head().await) }.await {
            Ok(head) if map_version == shard.view().smap.version => return Ok(head.size),
            Ok(head) if get::head(shard, place).await.is_ok_and(|now| now.partial().is_none()) => {
                return Ok(head.size);
            }
            Ok(_) | Err(FlightError::Abandoned) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Failure::Overloaded("the download was interrupted: try again"))
}

/// Where a flight gets its bytes.
enum Source {
    Origin(OriginStream),
    /// The blocks of a partial object, and the origin for the gaps between them.
    Blocks(OriginObject, Rc<Remote>),
}

impl Source {
    /// Asks the origin. The blocks of a partial object count only if the origin still has that version. Its HEAD
    /// also tells the checksum of the whole object, which answers to ranges lack.
    async fn open(shard: &Rc<Shard>, place: &Place, question: &Question) -> Result<Self, Failure> {
        if let Some(header) = get::head(shard, place).await.ok().filter(|record| record.partial().is_some()) {
            let facts = cold::origins(shard, place)?.head(&cold::remote_bucket(place), &place.name).await;
            let said = cold::said(place, facts.as_ref());
            question.answered(&shard.shared.cache, place.cached_name(shard), Some(&header), &said);
            match facts {
                Ok(facts) if said.is_ok_and(|there| cold::is_same(&header, &there)) => {
                    return Ok(Self::Blocks(facts, Remote::of(shard, place, &header)));
                }
                Err(error) if !error.is_absence() => return Err(error.into()),
                _ => latest::evict(shard, place, &header).await?,
            }
        }
        Ok(Self::Origin(cold::read_origin(shard, place, question, None, None).await?))
    }

    fn facts(&self) -> &OriginObject {
        match self {
            Self::Origin(stream) => &stream.facts,
            Self::Blocks(facts, _) => facts,
        }
    }

    /// The checksums that the object must have. The origin's client compares the one of a whole stream by itself.
    fn checksums(&self, place: &Place) -> Vec<Checksum> {
        let facts = self.facts();
        let unchecked = facts.checksum.clone().filter(|_| matches!(self, Self::Blocks(..)));
        unchecked.into_iter().chain(cold::md5_to_check(place, facts)).collect()
    }

    async fn write(
        self,
        shard: &Shard,
        to: (&Place, &Lead<RingFile>),
        head: FlightHead,
        kinds: &[ChecksumKind],
        (reason, claim): (Reason, &Claim),
    ) -> Result<Writer<RingDisk>, Failure> {
        let is_direct = reason == Reason::Job && self.facts().size >= DIRECT_BYTES_MIN;
        match self {
            Self::Origin(mut stream) => {
                if reason == Reason::Job {
                    stream.chunks.yield_to_clients();
                }
                flight_file::write(shard, to, head, kinds, is_direct, async || {
                    Ok(stream
                        .chunks
                        .next_chunk()
                        .await?
                        .inspect(|chunk| claim.settle(chunk.as_ref().len() as u64)))
                })
                .await
            }
            Self::Blocks(facts, remote) => {
                let mut pieces = remote.pieces_for_copy(ByteRange { start: 0, len: facts.size });
                let next = async || {
                    Ok(pieces.next().await?.inspect(|piece| claim.settle(piece.as_ref().len() as u64)))
                };
                flight_file::write(shard, to, head, kinds, is_direct, next).await
            }
        }
    }
}

async fn fill(
    shard: &Rc<Shard>,
    place: &Place,
    lead: Lead<RingFile>,
    begun: Option<Begun>,
    unkept: oneshot::Sender<OriginStream>,
    reason: Reason,
) {
    let download = cold::question(shard, place, lead.flight().outdated().clone());
    let (source, begun) = match begun {
        Some((stream, begun)) => {
            if begun.keep().is_none() {
                // The object was written after the origin was asked, so later readers must not get these bytes.
                lead.flight().outdated().store(true, Ordering::Release);
            }
            (Source::Origin(stream), Some(begun))
        }
        None => match Source::open(shard, place, &download).await {
            Ok(source) => (source, None),
            Err(failure) => return lead.fail(flight_error(&failure)),
        },
    };
    let header = if let Source::Blocks(_, remote) = &source { Some(&*remote.record) } else { None };
    let (head, size) = (
        cold::head_of_download(place, begun.as_ref().unwrap_or(&download), source.facts(), header),
        source.facts().size,
    );
    // After a write that overlapped with the download, these may be the bytes of an older version. The readers get
    // them, because their requests overlapped with the write too.
    let permit = || {
        let is_current = begun.as_ref().is_none_or(|begun| begun.keep().is_some());
        download.keep().filter(|_| is_current && cold::may_keep(place, &head.attrs.content))
    };
    let is_needed = reason != Reason::Client || lead.flight().waiting() > 1;
    let Some(reserved) = room::for_download(place, size, is_needed).await else {
        let Source::Origin(stream) = source else { return lead.fail(FlightError::NoSpace) };
        let is_huge = size > place.volume().mountpath().space().total() / 2;
        match partial::id_of(place, &stream).filter(|_| is_huge).and_then(|id| Some((id, permit()?))) {
            // No eviction will make room for this object. Its readers find the header, and go on in blocks.
            Some((id, _permit)) => partial::commit_header(shard, place, lead, &head, id).await,
            None => {
                // The receiver is gone if no client waits for the bytes.
                drop(unkept.send(stream));
                lead.fail(FlightError::NoSpace);
            }
        }
        return;
    };
    drop(unkept);
    let (checksums, blocks) = (source.checksums(place), blocks_of(&source));
    let kinds = put::kinds(place, checksums.iter().map(|sum| sum.kind));
    let written = source.write(shard, (place, &lead), head.clone(), &kinds, (reason, &reserved.claim)).await;
    let expected = Expected { size: Some(size), checksums };
    let prepared = match async { Ok::<_, Failure>(written?.finish(&expected).await?) }.await {
        Ok(mut prepared) => {
            prepared.needs_file = reason == Reason::Mount;
            prepared
        }
        // Report this as the origin's error: reading the object again would return the same damaged bytes.
        Err(Failure::Store(error @ StoreError::ChecksumMismatch { .. })) => {
            tracing::warn!(bucket = %place.bucket, name = %place.name, "damaged at the origin: {error}");
            if blocks.is_some() {
                drop(latest::evict(shard, place, &cold::record_of(place, &head)).await);
            }
            return lead.fail(FlightError::Origin(error.to_string()));
        }
        Err(failure) => {
            tracing::warn!(bucket = %place.bucket, name = %place.name, "cold read not cached: {failure}");
            return lead.fail(flight_error(&failure));
        }
    };
    let Some(permit) = permit() else { return lead.finish() };
    // If the header is gone, somebody has seen a newer version or wants no copy.
    let header = blocks.and(head.attrs.remote.as_ref()).and_then(|remote| remote.etag.clone());
    let terms = Terms { if_match: header.map(|etag| Condition::Etags(vec![etag])), ..Terms::default() };
    let is_committed = flight_file::commit(shard, (place, lead), prepared, head.attrs.clone(), terms).await;
    drop(permit);
    if !is_committed {
        return;
    }
    reserved.keep();
    if let Some(id) = blocks {
        shard.shared.walker.state().blocks.remove(&place.bucket, &place.name, id).await;
    }
}

fn blocks_of(source: &Source) -> Option<BlocksId> {
    match source {
        Source::Origin(_) => None,
        Source::Blocks(_, remote) => remote.id(),
    }
}
