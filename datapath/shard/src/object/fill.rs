//! Brings a whole remote object onto its disk. All clients that ask for the object at the same time share one flight.
//! The bytes come from the origin, except those that the node has in blocks.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use weir_cache::Question;
use weir_cache::fill::{Filler, download};
use weir_disks::room::{Claim, Reserved};
use weir_disks::{RingDisk, RingFile};
use weir_origin::{OriginObject, OriginStream};
use weir_store::{
    Attrs, Condition, Expected, Flight, FlightError, FlightHead, Lead, Prepared, Record, StoreError, Terms,
    Writer,
};
use weir_types::{BlocksId, Checksum, ChecksumKind};

use crate::fail::Failure;
use crate::object::flights::{Joined, join};
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::remote_object::Remote;
use crate::object::{cold, evict, flight_file, opened, room, work_file};
use crate::shard::Shard;

/// Flights that [`bring`] joins for one object. A flight can end without a copy: it made the header of a partial
/// object, or the cluster map changed meanwhile.
const FLIGHTS_MAX: usize = 3;

/// How long a download goes on without a reader. A client that retries, or that follows a redirect, is back by then.
const UNREAD_MAX: Duration = Duration::from_secs(2);

/// Why an object is brought.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A client reads it.
    Client,
    /// A mount needs it as a file of its own.
    Mount,
    /// A job wants it on the disk.
    Job,
}

/// The whole object from its first byte, with its registration as a download.
pub(crate) type Begun = (OriginStream, Question);

/// A flight that this shard leads.
pub(crate) struct Started {
    pub(crate) flight: Arc<Flight<RingFile>>,
    /// Gets the origin's stream if the node cannot keep the object. So the origin need not be asked again.
    pub(crate) unkept: oneshot::Receiver<OriginStream>,
}

/// Starts the task that downloads and commits the object. It goes on while it has any reader. If there is no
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
            Ok(head) if opened::head(shard, place).await.is_ok_and(|now| now.partial().is_none()) => {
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
    fn facts(&self) -> &OriginObject {
        match self {
            Self::Origin(stream) => &stream.facts,
            Self::Blocks(facts, _) => facts,
        }
    }

    /// The checksums that the object must have. The origin's client compares the one of a whole stream by itself.
    fn checksums(&self, place: &Place) -> Vec<Checksum> {
        match self {
            Self::Origin(stream) => Vec::from_iter(cold::md5_to_check(place, &stream.facts)),
            Self::Blocks(facts, _) => cold::checksums_of_ranges(place, facts),
        }
    }

    async fn write(
        self,
        shard: &Shard,
        to: (&Place, &Lead<RingFile>),
        head: FlightHead,
        kinds: &[ChecksumKind],
        (reason, claim): (Reason, &Claim),
    ) -> Result<Writer<RingDisk>, Failure> {
        let is_direct = reason == Reason::Job && self.facts().size >= flight_file::DIRECT_BYTES_MIN;
        let mut readers = Readers { shard, to, reason, gone_since: None };
        match self {
            Self::Origin(mut stream) => {
                if reason == Reason::Job {
                    stream.chunks.yield_to_clients();
                }
                let mut at = 0;
                let next = async || {
                    readers.expect_any()?;
                    let Some(chunk) = stream.chunks.next_chunk().await? else { return Ok(None) };
                    claim.settle(chunk.len() as u64);
                    if reason == Reason::Client && !flight_file::is_small(to.0, stream.range.len) {
                        to.1.show(at, chunk.clone());
                    }
                    at += chunk.len() as u64;
                    Ok(Some(chunk))
                };
                flight_file::write(shard, to, head, kinds, is_direct, next).await
            }
            Self::Blocks(facts, remote) => {
                let mut pieces = Box::pin(remote.pieces_of_all(facts.size)).await?;
                let next = async || {
                    readers.expect_any()?;
                    Ok(pieces.next().await?.inspect(|piece| claim.settle(piece.as_ref().len() as u64)))
                };
                // Boxed: each download would hold the state of a cursor.
                Box::pin(flight_file::write(shard, to, head, kinds, is_direct, next)).await
            }
        }
    }
}

/// Ends a download that nobody wants any more.
struct Readers<'r> {
    shard: &'r Shard,
    to: (&'r Place, &'r Lead<RingFile>),
    reason: Reason,
    gone_since: Option<Instant>,
}

impl Readers<'_> {
    /// Fails if a client has begun the download, all its readers have left, and no rule pins the object.
    fn expect_any(&mut self) -> Result<(), FlightError> {
        let ((place, lead), now) = (self.to, self.shard.handle.now());
        self.gone_since =
            self.gone_since.or(Some(now)).filter(|_| self.reason == Reason::Client && !lead.has_followers());
        let is_unwanted = self.gone_since.is_some_and(|since| now - since >= UNREAD_MAX)
            && !place.view.cache.of(&place.bucket, place.name.as_str()).pinned;
        if is_unwanted { Err(FlightError::Abandoned) } else { Ok(()) }
    }
}

/// The download of one object.
struct Fill<'f> {
    shard: &'f Rc<Shard>,
    key: RemoteKey<'f>,
    reason: Reason,
    /// See [`Started::unkept`].
    unkept: Cell<Option<oneshot::Sender<OriginStream>>>,
    reserved: Cell<Option<Reserved>>,
    /// The blocks that the object replaces.
    blocks: Cell<Option<BlocksId>>,
}

impl Fill<'_> {
    /// The end of a download without room: a header for an object that will never fit, or else the stream for its reader.
    async fn without_room(
        &self,
        source: Source,
        head: &mut FlightHead,
    ) -> Result<Prepared<RingFile>, FlightError> {
        let (place, Source::Origin(stream)) = (self.key.place, source) else {
            return Err(FlightError::NoSpace);
        };
        let is_huge = stream.facts.size > place.volume().mountpath().space().total() / 2;
        match cold::id_of(place, head, &stream).filter(|_| is_huge) {
            Some(id) => flight_file::header(place, head, id).await,
            None => {
                // The receiver is gone if no client waits for the bytes.
                if let Some(unkept) = self.unkept.take() {
                    drop(unkept.send(stream));
                }
                Err(FlightError::NoSpace)
            }
        }
    }
}

impl<'f> Filler for Fill<'f> {
    type Key = RemoteKey<'f>;
    type Source = Source;

    fn key(&self) -> &RemoteKey<'f> {
        &self.key
    }

    async fn request(&self, header: Option<&Record>) -> Result<Source, FlightError> {
        let (shard, place) = (self.shard, self.key.place);
        let (origins, bucket) = (cold::origins(shard, place)?, cold::remote_bucket(place));
        let source = match header {
            Some(header) => {
                let facts = origins.head(&bucket, &place.name).await;
                facts.map(|facts| Source::Blocks(facts, Remote::of(shard, place, header)))
            }
            None => origins.get(&bucket, &place.name, None, None).await.map(Source::Origin),
        };
        source.map_err(FlightError::of_origin)
    }

    fn head(&self, source: &Source) -> FlightHead {
        cold::head_of(self.key.place, source.facts())
    }

    async fn write(
        &self,
        source: Source,
        head: &mut FlightHead,
        lead: &Lead<RingFile>,
    ) -> Result<Prepared<RingFile>, FlightError> {
        let (shard, place, size) = (self.shard, self.key.place, source.facts().size);
        let blocks = if let Source::Blocks(_, remote) = &source { Some(remote) } else { None };
        cold::name_download(head, source.facts(), blocks.map(|remote| &*remote.record));
        self.blocks.set(blocks.and_then(|remote| remote.id()));
        let is_needed = self.reason != Reason::Client || lead.flight().waiting() > 1;
        let Some(reserved) = room::for_download(place, size, is_needed).await else {
            return Box::pin(self.without_room(source, head)).await;
        };
        self.unkept.take();
        let checksums = source.checksums(place);
        let kinds = work_file::kinds(place, checksums.iter().map(|sum| sum.kind));
        let written =
            source.write(shard, (place, lead), head.clone(), &kinds, (self.reason, &reserved.claim)).await;
        self.reserved.set(Some(reserved));
        let expected = Expected { size: Some(size), checksums };
        match async { Ok::<_, Failure>(written?.finish(&expected).await?) }.await {
            Ok(mut prepared) => {
                prepared.needs_file = self.reason == Reason::Mount;
                Ok(prepared)
            }
            // Report this as the origin's error: reading the object again would return the same damaged bytes.
            Err(Failure::Store(error @ StoreError::ChecksumMismatch { .. })) => {
                tracing::warn!(bucket = %place.bucket, name = %place.name, "damaged at the origin: {error}");
                if self.blocks.get().is_some() {
                    drop(evict::version(shard, place, &cold::record_of(place, head)).await);
                }
                Err(FlightError::Origin(error.to_string()))
            }
            Err(Failure::Store(StoreError::Flight(FlightError::Abandoned))) => Err(FlightError::Abandoned),
            Err(failure) => {
                tracing::warn!(bucket = %place.bucket, name = %place.name, "cold read not cached: {failure}");
                Err(failure.into())
            }
        }
    }

    fn may_keep(&self, attrs: &Attrs) -> bool {
        cold::may_keep(self.key.place, &attrs.content)
    }

    async fn commit(&self, mut lead: Lead<RingFile>, prepared: Prepared<RingFile>, attrs: Attrs) -> bool {
        lead.may_wait = self.reason == Reason::Client;
        // If the header is gone, somebody has seen a newer version or wants no copy.
        let header = self.blocks.get().and(attrs.remote.as_ref()).and_then(|remote| remote.etag.clone());
        let terms = Terms { if_match: header.map(|etag| Condition::Etags(vec![etag])), ..Terms::default() };
        flight_file::commit(self.shard, (self.key.place, lead), prepared, attrs, terms).await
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
    let (key, unkept, (reserved, blocks)) =
        (RemoteKey::new(shard, place), Some(unkept).into(), Default::default());
    let fill = Fill { shard, key, reason, unkept, reserved, blocks };
    if download(&fill, lead, begun.map(|(stream, question)| (Source::Origin(stream), question))).await {
        fill.reserved.take().into_iter().for_each(Reserved::keep);
        if let Some(id) = fill.blocks.get() {
            shard.shared.walker.state().blocks.remove(&place.bucket, &place.name, id).await;
        }
    }
}
