//! Opens a remote object that the node has no whole copy of, and sends it.
//!
//! | the node has | a range | the whole object |
//! |---|---|---|
//! | nothing | the first request for blocks, or the flight that is under way | a flight |
//! | a header | its blocks | its blocks if none is missing, or else a flight that takes the cached ones |
//!
//! If the node cannot keep the bytes, they come straight from the origin.

use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

use weir_cache::fill::{Attempt, Reader};
use weir_cache::read;
use weir_cache::resolve::{Download, LOOKUPS_MAX, Lookup, Resolved};
use weir_disks::RingFile;
use weir_disks::room::RangeRoom;
use weir_origin::OriginError;
use weir_store::{FlightError, Record, StoreError};
use weir_types::{ByteRange, Classified, EntryId, RangeSpec, limits};

use super::out::Outgoing;
use super::{Follower, Readable, Source, local, of_file};
use crate::fail::Failure;
use crate::object::fill::{self, Started};
use crate::object::lookup::{Found, State};
use crate::object::opened::Opened;
use crate::object::partial::{self, Began, Cursor, Step};
use crate::object::place::Place;
use crate::object::prefix_sum::PrefixSum;
use crate::object::remote_key::RemoteKey;
use crate::object::remote_object::Remote;
use crate::object::{cold, flight_file, lookup, pending, room, version};
use crate::records::note;
use crate::shard::Shard;

type Look = Attempt<Readable>;

/// A client's read, for the steps of [`weir_cache::fill`].
struct Read<'r> {
    shard: &'r Rc<Shard>,
    place: &'r Place,
    lookup: Lookup,
    range: Option<RangeSpec>,
}

impl Reader for Read<'_> {
    type Object = Found;
    type File = RingFile;
    type Readable = Readable;
    type Error = Failure;

    async fn resolve(&self) -> Result<State, Failure> {
        let (key, again) =
            (RemoteKey::for_bytes(self.shard, self.place), Lookup { revalidates: true, ..self.lookup });
        lookup::existing(self.place, lookup::resolve(&key, again).await?)
    }

    async fn stored(&self, found: Found, entry: Option<EntryId>) -> Result<Readable, Failure> {
        match entry {
            Some(id) => of_entry(self.shard, self.place, found, id).await,
            None => local(self.shard, self.place, found).await.map(Readable::after_a_miss),
        }
    }

    async fn blocks(&self, header: &Found) -> Result<Look, Failure> {
        let range = self.range.unwrap_or(RangeSpec::From(0, None));
        Ok(under(in_blocks(of_header(self.shard, self.place, &header.0), range, false).await?, Some(header)))
    }

    async fn arriving(&self, download: Download<RingFile>, header: Option<&Found>) -> Result<Look, Failure> {
        Ok(under(by_flight(self.shard, self.place, download, header.is_some(), self.range).await?, header))
    }

    async fn origin(&self) -> Result<Readable, Failure> {
        let Self { shard, place, range, .. } = *self;
        match lookup::read_past_disks(shard, place, range).await {
            Ok(stream) => Ok(Readable::of_remote(&Remote::passing(shard, place, stream))),
            Err(Failure::Origin(OriginError::Range { .. })) => outside(shard, place).await,
            Err(failure) => Err(failure),
        }
    }
}

fn under(look: Look, header: Option<&Found>) -> Look {
    match look {
        Look::Open(readable) => Look::Open(readable.under(header.map(|(header, _)| header.clone()))),
        other => other,
    }
}

/// Opens the object of a key that the caller has resolved by this lookup.
pub(super) async fn open(
    shard: &Rc<Shard>,
    place: &Place,
    (state, lookup): (State, Lookup),
    range: Option<RangeSpec>,
) -> Result<Readable, Failure> {
    weir_cache::fill::open(&Read { shard, place, lookup, range }, state).await
}

/// Opens a range whose read must revalidate a partial object. A download of missing bytes does so too, so it goes first
/// and saves the other request.
pub(super) async fn open_revalidating(
    shard: &Rc<Shard>,
    place: &Place,
    (key, lookup): (&RemoteKey<'_>, Lookup),
    range: RangeSpec,
) -> Result<ControlFlow<Readable, State>, Failure> {
    let early = match lookup::state(shard, place).await? {
        Resolved::Partial((header, _)) if cold::may_fetch(place) => Some((
            header.object.record().clone(),
            in_blocks(of_header(shard, place, &header), range, false).await?,
        )),
        _ => None,
    };
    Ok(match (early, lookup::resolve(key, lookup).await?) {
        (Some((before, Look::Open(readable))), Resolved::Partial((header, _)))
            if *header.object.record() == before =>
        {
            ControlFlow::Break(readable.under(Some(header)))
        }
        (_, state) => ControlFlow::Continue(state),
    })
}

async fn of_entry(shard: &Shard, place: &Place, found: Found, id: EntryId) -> Result<Readable, Failure> {
    let rule = place.write_back().expect("only a key with write-back is pending");
    let entry = pending::entry_place(shard, &rule.entries, id)?;
    let readable = local(shard, &entry, found).await?;
    Ok(Readable {
        record: readable.record.clone(),
        source: Source::Pending(Box::new((readable, entry))),
        is_warm: true,
    })
}

/// Opens the version that the place names.
pub(super) async fn open_version(
    shard: &Rc<Shard>,
    place: &Place,
    range: Option<RangeSpec>,
) -> Result<Readable, Failure> {
    for _ in 0..LOOKUPS_MAX {
        let (record, whole) = version::find(shard, place).await?;
        if let Some(found) = whole {
            room::note_read(shard, place);
            return local(shard, place, found).await;
        }
        let remote = Remote::of_version(shard, place, &record);
        if let Look::Open(readable) =
            in_blocks(remote, range.unwrap_or(RangeSpec::From(0, None)), false).await?
        {
            return Ok(readable);
        }
        // The origin no longer has these bytes. It says so when it is asked for the metadata.
        read::forget(&shard.shared.cache, place.cached_name(shard));
        place.raise(weir_cache::Want::Suspicious);
    }
    Err(partial::changed())
}

fn of_header(shard: &Rc<Shard>, place: &Place, header: &Opened) -> Rc<Remote> {
    Remote::of(shard, place, header.object.record())
}

/// Opens a range of a partial object.
async fn in_blocks(remote: Rc<Remote>, range: RangeSpec, is_first: bool) -> Result<Look, Failure> {
    // The caller refuses a range outside the object, after it has checked the request's conditions.
    let cursor = remote.cursor(range.resolve(remote.record.size).unwrap_or(ByteRange { start: 0, len: 0 }));
    let mut cursor = if is_first { cursor.first() } else { cursor };
    match cursor.prepare().await {
        Ok(is_warm) => Ok(Look::Open(Readable::of_cursor(cursor, is_warm))),
        Err(Failure::Origin(OriginError::Changed { .. })) => Ok(Look::Again),
        Err(failure) => Err(failure),
    }
}

/// Follows or runs the download of the object.
async fn by_flight(
    shard: &Rc<Shard>,
    place: &Place,
    download: Download<RingFile>,
    is_partial: bool,
    range: Option<RangeSpec>,
) -> Result<Look, Failure> {
    note::lookup(&place.bucket, false);
    let led = async |Started { flight, unkept }| {
        let head = flight.head().await.map(|head| Arc::new(cold::record_of(place, &head)));
        (flight, head, Some(unkept))
    };
    let (flight, head, unkept) = match (download, range) {
        (Download::Follower(flight, head), _) => (flight, head, None),
        (Download::Leader(lead), None) => led(fill::start(shard, place, lead, None)).await,
        (Download::Leader(lead), Some(range)) => {
            // The size is unknown, so a suffix counts from the greatest one.
            let asked = range.resolve(u64::MAX).unwrap_or(ByteRange { start: 0, len: 0 });
            if room::for_range(place, asked).await == RangeRoom::None
                || place.is_out_of_space() && room::for_copy(place, limits::CACHE_BLOCK_BYTES).await.is_none()
            {
                lead.fail(FlightError::NoSpace);
                return Ok(Look::Uncached);
            }
            match partial::begin(shard, place, lead, range).await? {
                Began::Whole(started) => led(started).await,
                Began::Part(remote) => return in_blocks(remote, range, true).await,
                Began::Outside => return outside(shard, place).await.map(Look::Open),
            }
        }
    };
    match head.map_err(Failure::from) {
        Ok(record) => Ok(Look::Open(Readable {
            record,
            source: Source::Flight(flight, Follower::default()),
            is_warm: false,
        })),
        // The flight made a header, or its leader went away.
        Err(Failure::Store(StoreError::Flight(FlightError::Abandoned))) => Ok(Look::Again),
        Err(failure) if flight_file::is_of_this_node(&failure) => {
            let stream = unkept.and_then(|mut unkept| unkept.try_recv().ok().flatten());
            let passing = |stream| Look::Open(Readable::of_remote(&Remote::passing(shard, place, stream)));
            Ok(stream.map_or(Look::Uncached, passing))
        }
        // The blocks may have every byte.
        Err(Failure::Origin(error)) if is_partial && error.is_temporary() => Ok(Look::Uncached),
        Err(failure) => Err(failure),
    }
}

/// The object of a range that begins after its end. A failed condition of the request takes precedence over that.
async fn outside(shard: &Rc<Shard>, place: &Place) -> Result<Readable, Failure> {
    Ok(Readable::of_remote(&Remote::of(shard, place, &*lookup::head_origin(shard, place).await?)))
}

/// Sends the part of `range` that is not sent yet from the origin, past this node's disks. Fails if the
/// origin has another version. [`Cursor::at_origin`] explains `sent`.
pub(super) async fn rest_from_origin(
    shard: &Rc<Shard>,
    out: &mut Outgoing<'_>,
    place: &Place,
    record: &Record,
    range: ByteRange,
    sent: Option<&PrefixSum>,
) -> Result<(), Failure> {
    let rest = out.rest_of(range);
    if rest.len > 0 && out.sent > 0 && record.remote.as_ref().is_none_or(|remote| remote.etag.is_none()) {
        return Err(partial::changed());
    }
    body(shard, out, Remote::of(shard, place, record).cursor(rest).at_origin(sent).await?).await
}

/// Sends the range of a cursor.
pub(super) async fn body(shard: &Shard, out: &mut Outgoing<'_>, mut cursor: Cursor) -> Result<(), Failure> {
    while let Some(step) = cursor.next(async |left| out.wait_for_room(left).await).await? {
        match step {
            Step::Bytes(arrived) => out.send_arrived(arrived).await?,
            Step::File { opened, range } => {
                let before = out.sent;
                match of_file(shard, out, &opened, range).await {
                    Err(Failure::Store(error)) => Box::pin(cursor.recover(out.sent - before, error)).await?,
                    sent => sent?,
                }
            }
        }
    }
    Ok(())
}
