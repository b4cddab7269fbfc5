//! Reads an object: from a local disk, from a download that others share (a flight), directly from its
//! origin, or from its slices on other targets.

mod choose;
mod flight;
mod memory;
mod origin;
mod out;
mod reading;
mod sendfile;
mod sliced;
mod whole;

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use weir_conn::Conn;
use weir_disks::{RingFile, uring::Residency};
use weir_origin::{Chunks, OriginStream};
use weir_store::{Flight, FlightHead, Record, StoreError};
use weir_types::{ByteRange, RangeSpec};

use crate::fail::Failure;
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::object::{cold, latest};
use crate::shard::Shard;
use choose::{Facts, Strategy, Transport, choose};
pub use out::Outgoing;
pub use reading::choose_way;
pub(crate) use weir_disks::Promotion;
pub use whole::{Whole, open_whole};

/// An object that is open for reading.
pub struct Readable {
    /// Its metadata. For an object that is not on this node yet, the origin's metadata.
    pub record: Arc<Record>,
    source: Source,
}

enum Source {
    Local {
        opened: Rc<Opened>,
        /// Whether this shard remembers an earlier read of the object.
        again: bool,
    },
    Flight(Arc<Flight<RingFile>>),
    /// The origin's bytes, and the range of the object that they are.
    Origin(Chunks, ByteRange),
}

impl Readable {
    /// An object on this node. `again` says whether it was read before.
    pub fn of(opened: Rc<Opened>, again: bool) -> Self {
        Self { record: opened.object.record().clone(), source: Source::Local { opened, again } }
    }

    /// The open object, if this node has it. It may be a stub, whose bytes only [`send`] can read.
    pub fn opened(&self) -> Option<&Rc<Opened>> {
        match &self.source {
            Source::Local { opened, .. } => Some(opened),
            _ => None,
        }
    }

    /// Whether this node has the object, and needs no origin.
    pub fn is_local(&self) -> bool {
        self.opened().is_some()
    }
}

/// Opens an object for reading. If a remote object is not cached, a read of the whole object brings it into
/// the cache, and other readers share that download. A read of a range goes to the origin.
pub async fn open(shard: &Rc<Shard>, place: &Place, range: Option<RangeSpec>) -> Result<Readable, Failure> {
    if latest::is_always_asked(place) {
        // Boxed: otherwise each connection would hold the state of this future.
        Box::pin(latest::refresh(shard, place)).await?;
    }
    let absent = match opened::open_record(shard, place).await {
        Ok(opened) => return local(shard, place, opened).await,
        Err(error) if error.is_not_found() && cold::may_fetch(place) => error,
        Err(error) => return Err(error.into()),
    };
    if let Some(range) = range {
        let stream = cold::read_origin(shard, place, Some(range), None).await?;
        return Ok(from_origin(place, stream));
    }
    match cold::join_or_lead(shard, place).await? {
        cold::Joined::Present => {
            match opened::open(shard, place).await {
                Ok(opened) => local(shard, place, opened).await,
                // The object was evicted again meanwhile. The client's retry starts from the beginning.
                Err(error) if error.is_not_found() => Err(absent.into()),
                Err(error) => Err(error.into()),
            }
        }
        cold::Joined::Flight(flight) => match flight.head().await.map_err(Failure::from) {
            Ok(head) => Ok(in_flight(place, flight, &head)),
            // The node has no room for the object, or the task that downloads it died: read from the origin
            // directly.
            Err(failure) if flight::is_of_this_node(&failure) => {
                let stream = cold::read_origin(shard, place, None, None).await?;
                Ok(from_origin(place, stream))
            }
            Err(failure) => Err(failure),
        },
    }
}

/// The metadata of an object on this node.
pub async fn head(shard: &Shard, place: &Place) -> Result<Arc<Record>, StoreError> {
    Ok(opened::open_record(shard, place).await?.0.object.record().clone())
}

/// Makes an open object readable. A small one that is read again is loaded into memory first.
pub async fn local(
    shard: &Shard,
    place: &Place,
    (opened, again): (Rc<Opened>, bool),
) -> Result<Readable, Failure> {
    let opened = match again && memory::is_for_memory(&opened) && opened.object.record().spans.is_empty() {
        true => match memory::bring(shard, place, opened.clone()).await {
            Err(Failure::Store(error)) if place.has_spare(opened.object.record()) => {
                let other = Box::pin(opened::another(shard, place, &opened)).await;
                other.ok_or(Failure::Store(error))?
            }
            brought => brought?,
        },
        false => opened,
    };
    Ok(Readable::of(opened, again))
}

fn in_flight(place: &Place, flight: Arc<Flight<RingFile>>, head: &FlightHead) -> Readable {
    Readable { record: Arc::new(cold::record_of(place, head)), source: Source::Flight(flight) }
}

fn from_origin(place: &Place, stream: OriginStream) -> Readable {
    let head = cold::head_of(place, &stream.facts);
    Readable {
        record: Arc::new(cold::record_of(place, &head)),
        source: Source::Origin(stream.chunks, stream.range),
    }
}

/// Sends a head, then `range` of the object. If it fails before the head is sent, the caller answers the
/// error. After that it can only close the connection, so that the client sees that the body is incomplete.
pub async fn send(
    shard: &Rc<Shard>,
    conn: &Conn,
    place: &Place,
    readable: Readable,
    range: ByteRange,
    head: Vec<u8>,
) -> Result<(), SendFailure> {
    let mut out = Outgoing::new(conn, head);
    let done = match readable.source {
        Source::Local { .. } if !readable.record.spans.is_empty() => {
            // Boxed: this path is rare, and each connection would hold the state of its future.
            Box::pin(sliced::body(shard, &mut out, place, &readable.record, range)).await
        }
        Source::Local { opened, again } => match body(shard, &mut out, &opened, again, range).await {
            Err(Failure::Store(error)) if place.has_spare(opened.object.record()) => {
                Box::pin(rest_of_copy(shard, &mut out, place, &opened, range, error)).await
            }
            done => done,
        },
        Source::Flight(flight) => {
            flight::body(shard, &mut out, place, &flight, &readable.record, range).await
        }
        Source::Origin(chunks, given) if given == range => origin::body(&mut out, chunks).await,
        // The caller chose another range after it saw the metadata, so the open stream is of no use.
        Source::Origin(chunks, _) => {
            drop(chunks);
            flight::rest_from_origin(shard, &mut out, place, &readable.record, range).await
        }
    };
    let done = match done {
        Ok(()) => out.flush().await,
        Err(error) => Err(error),
    };
    shard.metrics.bytes_out.fetch_add(out.sent, Ordering::Relaxed);
    done.map_err(|error| SendFailure { error, head_left: out.head_left() })
}

/// Sends the rest of a range from another copy, because `bad` is damaged. The bytes already sent from `bad` were
/// verified, so they are correct.
pub async fn rest_of_copy(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    place: &Place,
    bad: &Opened,
    range: ByteRange,
    error: StoreError,
) -> Result<(), Failure> {
    tracing::warn!(bucket = %place.bucket, name = %place.name, "a copy cannot be read: {error}");
    let Some(other) = opened::another(shard, place, bad).await else { return Err(error.into()) };
    let rest = out.rest_of(range);
    body(shard, out, &other, false, rest).await
}

/// Why a body was not sent completely.
pub struct SendFailure {
    /// The failure.
    pub error: Failure,
    /// Whether the head was sent. Then only closing the connection tells the client about the error.
    pub head_left: bool,
}

/// Sends a range of an object on this node, in the way that [`choose()`] picks. If that way cannot go on,
/// chooses again for the rest.
pub async fn body(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    opened: &Opened,
    again: bool,
    range: ByteRange,
) -> Result<(), Failure> {
    let mut rest = range;
    while rest.len > 0 {
        match choose(facts(shard, opened, again, rest)) {
            Strategy::Memory => {
                let content = opened.object.content().map(AsRef::as_ref).unwrap_or_default();
                return memory::send(out, content, rest).await;
            }
            Strategy::Cached => return reading::cached(out, opened, rest).await,
            Strategy::Direct => return reading::direct(out, opened, rest).await,
            Strategy::ZeroCopy => return reading::zero_copy(shard, out, opened, rest).await,
            Strategy::Sendfile => match sendfile::send(out, opened, rest).await? {
                Some(left) => rest = left,
                None => return Ok(()),
            },
        }
    }
    Ok(())
}

/// Chooses whether reads of a range go through the page cache. For callers that read and send the range themselves.
pub fn choose_way_of(shard: &Shard, opened: &Opened, again: bool, range: ByteRange) -> Result<(), Failure> {
    let known = facts(shard, opened, again, range);
    reading::through_cache(opened, known.residency == Residency::Whole || known.promote)
}

fn facts(shard: &Shard, opened: &Opened, again: bool, range: ByteRange) -> Facts {
    let in_memory = opened.object.content().is_some();
    let residency = match opened.object.file() {
        Some(file) => file.residency(range.start, range.len),
        None => Residency::Part,
    };
    if residency == Residency::Whole {
        shard.promotion.found();
    }
    let evicted = residency == Residency::Evicted;
    let candidate = again && !in_memory && residency != Residency::Whole;
    Facts {
        bytes: range.len,
        in_memory,
        residency,
        checked: opened.checked.get(),
        promote: candidate && shard.promotion.admits(range.len, evicted),
        transport: Transport { sendfile: true, zero_copy: shard.zero_copy.get() },
    }
}

/// The file of an object whose whole body may be sent by sendfile. Whether the page cache has the file is
/// checked on sending.
pub(crate) fn sendable_file(opened: &Opened) -> Option<&RingFile> {
    let ready = opened.checked.get() && opened.object.size() >= choose::SENDFILE_BYTES_MIN;
    opened.object.file().filter(|_| ready)
}

/// Sends the whole body from the file that [`sendable_file`] returned. The head is already sent.
pub(crate) async fn send_file(
    shard: &Shard,
    conn: &Conn,
    opened: &Opened,
    file: &RingFile,
) -> Result<(), Failure> {
    let mut rest = opened.object.all();
    sendfile::body(conn, opened, file, &mut rest).await?;
    if rest.len == 0 {
        shard.promotion.found();
    } else {
        // Boxed: this path is rare, and each connection would hold the state of its future.
        let mut out = Outgoing::headless(conn);
        Box::pin(body(shard, &mut out, opened, true, rest)).await?;
    }
    Ok(())
}
