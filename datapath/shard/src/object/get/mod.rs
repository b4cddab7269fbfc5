//! Reads an object: from a local disk, from a download that others share (a flight), from its blocks, directly from
//! its origin, or from its slices on other targets.

mod choose;
mod flight;
mod hit;
mod memory;
mod out;
mod reading;
mod remote;
mod sendfile;
mod sliced;
mod whole;

use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

use weir_cache::Want;
use weir_cache::resolve::{Extent, Lookup, Resolved};
use weir_conn::Conn;
use weir_disks::page_cache::{Read, Verdict};
use weir_disks::{RingFile, uring::Residency};
use weir_store::{Flight, Record, StoreError};
use weir_types::limits::CACHE_BLOCK_BYTES;
use weir_types::{ByteRange, Classified as _, RangeSpec};

use crate::fail::Failure;
use crate::object::opened::{self, Opened};
use crate::object::partial::Cursor;
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::remote_object::Remote;
use crate::object::{cold, counts, evict, flight_file, lookup, page_cache, room};
use crate::records::note;
use crate::shard::Shard;
use choose::{Facts, Strategy, Transport, choose};
use flight::Follower;
pub(crate) use flight::follow;
pub use hit::{Hit, NoHit};
pub use out::Outgoing;
pub use whole::{Whole, open_whole};

/// The smallest direct read, in bytes.
const PAGE_BYTES: u64 = 4096;

/// An object that is open for reading.
pub struct Readable {
    /// Its metadata. For an object that is not on this node yet, the origin's metadata.
    pub record: Arc<Record>,
    source: Source,
    /// Whether the node had the first bytes before the request came.
    is_warm: bool,
}

enum Source {
    Local {
        opened: Rc<Opened>,
        /// Whether this shard caches the object, as one that is read again.
        again: bool,
    },
    /// A download, and its reader.
    Flight(Arc<Flight<RingFile>>, Follower),
    /// Blocks and the origin. The object's header is there if it has one.
    Remote(Box<Cursor>, Option<Rc<Opened>>),
    /// A pending change: its object, and the place of that in the internal bucket.
    Pending(Box<(Readable, Place)>),
}

impl Readable {
    /// An object on this node. `again` says whether it was read before.
    pub fn of(opened: Rc<Opened>, again: bool) -> Self {
        Self {
            record: opened.object.record().clone(),
            source: Source::Local { opened, again },
            is_warm: true,
        }
    }

    fn of_cursor(cursor: Cursor, is_warm: bool) -> Self {
        Self { record: cursor.remote.record.clone(), source: Source::Remote(Box::new(cursor), None), is_warm }
    }

    /// A remote object of which no range is chosen yet.
    fn of_remote(remote: &Rc<Remote>) -> Self {
        Self::of_cursor(remote.cursor(ByteRange { start: 0, len: 0 }), false)
    }

    fn under(mut self, header: Option<Rc<Opened>>) -> Self {
        if let Source::Remote(_, known) = &mut self.source {
            *known = header;
        }
        self
    }

    fn after_a_miss(self) -> Self {
        Self { is_warm: false, ..self }
    }

    /// Whether the node had the first bytes before the request came, whole or in blocks.
    pub fn is_warm(&self) -> bool {
        self.is_warm
    }

    /// Counts a client's read of this many bytes from a whole copy. The other sources count as they deliver.
    pub fn count(&self, shard: &Shard, place: &Place, bytes: u64) {
        if self.is_local() {
            count(shard, place, self.is_warm, bytes);
        }
    }

    /// The open object, if this node has it. It may be a stub, whose bytes only [`send`] can read.
    pub fn opened(&self) -> Option<&Rc<Opened>> {
        match &self.source {
            Source::Local { opened, .. } => Some(opened),
            Source::Pending(entry) => entry.0.opened(),
            _ => None,
        }
    }

    /// The stored object with all bytes of `range`, its place if it is a block, and the position of these bytes in it.
    pub(crate) fn piece(&self, range: ByteRange) -> Option<(Option<&Place>, ByteRange)> {
        match &self.source {
            Source::Local { .. } => Some((None, range)),
            Source::Remote(cursor, Some(_)) => {
                cursor.only_block(range).map(|(block, range)| (Some(block), range))
            }
            _ => None,
        }
    }

    /// Whether this node has the object, and this shard caches it.
    pub(crate) fn is_read_again(&self) -> bool {
        matches!(self.source, Source::Local { again: true, .. })
    }

    /// Whether the bytes are on this node's disks, or enter them as they are read.
    pub(crate) fn is_kept(&self) -> bool {
        match &self.source {
            Source::Remote(cursor, _) => cursor.remote.id().is_some(),
            // A keeper would ask for the cached copy.
            Source::Pending(_) => false,
            Source::Local { .. } | Source::Flight(..) => true,
        }
    }

    /// Notes that this reader and its twins together send the whole object.
    pub(crate) fn expect_whole(&mut self) {
        if let Source::Flight(_, follower) = &mut self.source {
            follower.sent = Some(Rc::default());
        }
    }

    /// Another reader of the same version. `None` if the bytes come from blocks, which are fetched for one range.
    pub(crate) fn twin(&self) -> Option<Self> {
        let source = match &self.source {
            Source::Local { opened, again } => Source::Local { opened: opened.clone(), again: *again },
            Source::Flight(flight, follower) => {
                Source::Flight(flight.clone(), Follower { is_for_keeper: true, ..follower.clone() })
            }
            Source::Remote(..) | Source::Pending(_) => return None,
        };
        Some(Self { record: self.record.clone(), source, is_warm: self.is_warm })
    }

    /// Whether this node has the object, and needs no origin.
    pub fn is_local(&self) -> bool {
        self.opened().is_some()
    }
}

fn count(shard: &Shard, place: &Place, is_warm: bool, bytes: u64) {
    if place.bucket.is_remote() {
        counts::read(shard, place, bytes, is_warm);
    }
}

/// Opens an object for reading. `range` is the one that the caller expects to send. The bytes of a remote object enter
/// the cache as they are read, and readers of the same bytes share the download.
pub fn open(
    shard: &Rc<Shard>,
    place: &Place,
    range: Option<RangeSpec>,
) -> impl Future<Output = Result<Readable, Failure>> {
    open_for(shard, place, range, false)
}

/// Like [`open`]. A caller that `needs_file` and names no range has cached blocks made into one object, as the index of an archive requires.
pub async fn open_for(
    shard: &Rc<Shard>,
    place: &Place,
    range: Option<RangeSpec>,
    needs_file: bool,
) -> Result<Readable, Failure> {
    let note_lookup = |readable: &Readable| note::lookup(&place.bucket, readable.is_warm);
    if place.version().is_some() {
        return Box::pin(remote::open_version(shard, place, range)).await.inspect(note_lookup);
    }
    open_key(shard, place, (true, needs_file), range).await.inspect(note_lookup)
}

/// Like [`open`], for a node that keeps an extra copy. The origin is not asked whether the copy is current: the client's
/// own request has done that.
pub(crate) async fn open_for_keeper(
    shard: &Rc<Shard>,
    place: &Place,
    range: Option<RangeSpec>,
) -> Result<Readable, Failure> {
    let mut readable = open_key(shard, place, (false, false), range).await?;
    if let Source::Flight(_, follower) = &mut readable.source {
        *follower = Follower { is_for_keeper: true, sent: Some(Rc::default()) };
    }
    Ok(readable)
}

async fn open_key(
    shard: &Rc<Shard>,
    place: &Place,
    (revalidates, needs_file): (bool, bool),
    range: Option<RangeSpec>,
) -> Result<Readable, Failure> {
    let key = RemoteKey::for_bytes(shard, place);
    place.reads_all.set(range.is_none());
    let whole = if needs_file { Extent::File } else { Extent::All };
    let lookup = Lookup { revalidates, reads: Some(range.map_or(whole, |_| Extent::Range)) };
    // Downloaders begin each file with a long range, which mostly has all of it.
    let is_edge =
        matches!(place.demand().want, Want::Edge { whole_up_to } if whole_up_to < CACHE_BLOCK_BYTES);
    let asks =
        revalidates && place.bucket.is_remote() && (is_edge || lookup::is_always_revalidated(shard, place));
    place.sends_at_once.update(|at_once| at_once && !asks);
    let state = match range.filter(|_| asks) {
        Some(range) => {
            match Box::pin(remote::open_revalidating(shard, place, (&key, lookup), range)).await? {
                ControlFlow::Break(readable) => return Ok(readable),
                ControlFlow::Continue(state) => state,
            }
        }
        None => lookup::resolve(&key, lookup).await?,
    };
    match lookup::existing(place, state)? {
        Resolved::Whole(found) if !key.has_missed.get() => {
            room::note_read(shard, place);
            local(shard, place, found).await
        }
        // Boxed: otherwise each connection would hold the state of this future.
        state => Box::pin(remote::open(shard, place, (state, lookup), range)).await,
    }
}

/// An object of which any range can be read, by [`body`] or by [`Pieces`](crate::object::partial::Pieces).
pub struct Seekable {
    /// The object.
    pub opened: Rc<Opened>,
    is_warm: bool,
    /// The place of a pending object in its internal bucket.
    entry: Option<Box<Place>>,
}

impl Seekable {
    /// The place of the stored bytes of the object that was opened at `place`.
    pub fn stored_at<'p>(&'p self, place: &'p Place) -> &'p Place {
        self.entry.as_deref().unwrap_or(place)
    }

    /// The same version after a read of `bad` has failed: on another disk, from its replicas, or at its origin.
    pub async fn replacement(
        &self,
        shard: &Rc<Shard>,
        place: &Place,
        bad: &Opened,
        why: &StoreError,
    ) -> Option<Rc<Opened>> {
        let place = self.stored_at(place);
        let copy = opened::another(shard, place, bad).await;
        let is_of_disk = bad.remote().is_none() && (why.is_stall() || !why.is_temporary());
        if copy.is_some() || !is_of_disk || !cold::may_fetch(place) {
            return copy;
        }
        // Several items may read `bad`, and the key may have a healthy copy again by now.
        if opened::head(shard, place).await.is_ok_and(|now| now.commit == bad.object.record().commit) {
            evict::damaged(shard, place, why).await;
        }
        Some(Opened::through(place, Remote::of(shard, place, bad.object.record()), None))
    }

    /// Counts a client's read of this many bytes.
    pub fn count(&self, shard: &Shard, place: &Place, bytes: u64) {
        if self.opened.remote().is_none() {
            count(shard, place, self.is_warm, bytes);
        }
    }
}

/// Like [`open`], for a caller that reads more than one range, or reads into memory. It waits for a download of the
/// whole object. If the node can keep no copy, the reads go to the blocks and to the origin.
pub async fn open_seekable(shard: &Rc<Shard>, place: &Place) -> Result<Seekable, Failure> {
    place.expect_disk()?;
    open_for(shard, place, None, true).await?.into_seekable(shard, place).await
}

impl Readable {
    /// The second step of [`open_seekable`], for a caller that first looks at the metadata.
    pub async fn into_seekable(self, shard: &Rc<Shard>, place: &Place) -> Result<Seekable, Failure> {
        let Self { record, source, is_warm } = self;
        let opened = match source {
            Source::Pending(entry) => {
                let opened = entry.0.opened().ok_or(StoreError::Bug("an entry is on this node"))?.clone();
                return Ok(Seekable { opened, is_warm, entry: Some(Box::new(entry.1)) });
            }
            Source::Local { .. } if record.is_stub() => {
                Box::pin(opened::restored(shard, place, record.commit)).await?.0
            }
            Source::Local { opened, .. } => {
                // The caller may hold many objects, and reads each in its own way.
                opened.drop_read_ahead();
                opened
            }
            Source::Remote(cursor, header) => Opened::through(place, cursor.give_back(), header),
            Source::Flight(flight, _) => Box::pin(after_flight(shard, place, &flight, &record)).await?,
        };
        Ok(Seekable { opened, is_warm, entry: None })
    }
}

async fn after_flight(
    shard: &Rc<Shard>,
    place: &Place,
    flight: &Flight<RingFile>,
    record: &Record,
) -> Result<Rc<Opened>, Failure> {
    match flight.finished().await.map_err(Failure::from) {
        Err(failure) if flight_file::is_of_this_node(&failure) => {}
        finished => finished?,
    }
    Ok(match lookup::state(shard, place).await? {
        Resolved::Whole((opened, _)) => opened,
        _ => Opened::through(place, Remote::of(shard, place, record), None),
    })
}

/// Makes an open object readable. A small one that is read again is loaded into memory first.
pub async fn local(
    shard: &Shard,
    place: &Place,
    (opened, again): (Rc<Opened>, bool),
) -> Result<Readable, Failure> {
    let opened = match again && memory::is_for_memory(&opened) && opened.object.record().spans.is_empty() {
        true => match Box::pin(memory::bring(shard, place, opened.clone())).await {
            Err(Failure::Store(error)) if place.has_spare(opened.object.record()) => {
                let other = Box::pin(opened::another(shard, place, &opened)).await;
                other.ok_or(Failure::Store(error))?
            }
            // The read finds the damage again, and goes on at the origin.
            Err(Failure::Store(_)) if cold::may_fetch(place) => opened,
            brought => brought?,
        },
        false => opened,
    };
    Ok(Readable::of(opened, again))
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
    let mut out = Outgoing::of_response(conn, head);
    let done = match readable.source {
        Source::Pending(entry) => {
            let (head, (readable, entry)) = (out.into_head(), *entry);
            return Box::pin(send(shard, conn, &entry, readable, range, head)).await;
        }
        Source::Local { .. } if !readable.record.spans.is_empty() => {
            // Boxed: this path is rare, and each connection would hold the state of its future.
            Box::pin(sliced::body(shard, &mut out, place, &readable.record, range)).await
        }
        Source::Local { opened, .. } => match body(shard, &mut out, &opened, range).await {
            Err(Failure::Store(error)) if place.has_spare(opened.object.record()) => {
                Box::pin(rest_of_copy(shard, &mut out, place, &opened, range, error)).await
            }
            Err(Failure::Store(error)) if cold::may_fetch(place) => {
                Box::pin(async {
                    evict::damaged(shard, place, &error).await;
                    remote::rest_from_origin(shard, &mut out, place, &readable.record, range, None).await
                })
                .await
            }
            done => done,
        },
        Source::Flight(flight, follower) => {
            Box::pin(flight::body(shard, &mut out, place, &flight, &readable.record, range, follower)).await
        }
        Source::Remote(cursor, _) => {
            // The caller may have chosen another range after it saw the metadata.
            let cursor = if cursor.range == range { *cursor } else { cursor.give_back().cursor(range) };
            Box::pin(remote::body(shard, &mut out, cursor)).await
        }
    };
    finish(shard, out, done).await
}

/// Ends an answer whose body has had this result.
async fn finish(shard: &Shard, mut out: Outgoing<'_>, done: Result<(), Failure>) -> Result<(), SendFailure> {
    let done = match done {
        Ok(()) => out.flush().await,
        Err(error) => Err(error),
    };
    shard.metrics.record_sent(out.sent);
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
    let other = match error.is_stall() && out.head_left() {
        // A restore would only wait for the failover. The relaying node can resume at a replica before that.
        true => opened::on_another_disk(shard, place, bad).await,
        false => opened::another(shard, place, bad).await,
    };
    let Some(other) = other else { return Err(error.into()) };
    let rest = out.rest_of(range);
    body(shard, out, &other, rest).await
}

/// Why a body was not sent completely.
pub struct SendFailure {
    /// The failure.
    pub error: Failure,
    /// Whether the head was sent. Then only closing the connection tells the client about the error.
    pub head_left: bool,
}

/// Sends a range of an open object.
pub async fn body(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    opened: &Opened,
    range: ByteRange,
) -> Result<(), Failure> {
    match opened.remote() {
        Some(remote) => Box::pin(remote::body(shard, out, remote.cursor(range))).await,
        None => of_file(shard, out, opened, range).await,
    }
}

/// Sends a range of an object on this node, in the way that [`choose()`] picks. If that way cannot go on,
/// chooses again for the rest.
async fn of_file(
    shard: &Shard,
    out: &mut Outgoing<'_>,
    opened: &Opened,
    range: ByteRange,
) -> Result<(), Failure> {
    let mut rest = range;
    while rest.len > 0 {
        let pages = verdict(shard, opened, &opened.read_of(rest));
        let transport = Transport { sendfile: out.sum.is_none(), zero_copy: shard.zero_copy.get() };
        let strategy =
            choose(Facts { bytes: rest.len, in_memory: opened.object.content().is_some(), pages, transport });
        if strategy != Strategy::Direct {
            opened.drop_read_ahead();
        }
        match strategy {
            Strategy::Memory => {
                let content = opened.object.content().map(AsRef::as_ref).unwrap_or_default();
                return memory::send(out, content, rest).await;
            }
            Strategy::Cached => {
                reading::cached(out, opened, rest).await?;
                // The kernel reads ahead, so a part of a file may enter the page cache again without a check.
                if pages.is_repeated && rest == opened.object.all() {
                    shard.pages.note_verified(&opened.read_of(rest));
                }
                return Ok(());
            }
            Strategy::Direct => return reading::direct(shard, out, opened, rest).await,
            // Boxed: otherwise each read of a small object would hold the state of these futures.
            Strategy::ZeroCopy => return Box::pin(reading::zero_copy(shard, out, opened, rest)).await,
            Strategy::Sendfile => match Box::pin(sendfile::send(out, opened, rest)).await? {
                Some(left) => rest = left,
                None => return Ok(()),
            },
        }
    }
    Ok(())
}

/// Chooses whether reads of a range go through the page cache. For callers that read and send the range themselves.
pub fn choose_way_of(shard: &Shard, opened: &Opened, range: ByteRange) -> Result<(), Failure> {
    take_way(opened, verdict(shard, opened, &opened.read_of(range)))
}

/// Like [`choose_way_of`], for a member that is read without the blocks around it. Returns whether the page cache has the
/// member.
pub fn choose_way_of_member(shard: &Shard, opened: &Opened, range: ByteRange) -> Result<bool, Failure> {
    let pages = verdict(shard, opened, &Read { block_bytes: PAGE_BYTES, ..opened.read_of(range) });
    take_way(opened, pages).map(|()| pages.is_cached)
}

fn take_way(opened: &Opened, pages: Verdict) -> Result<(), Failure> {
    page_cache::through_cache(opened, pages.uses_cache())
}

/// Notes a read, and asks the rule of the page cache about it.
fn verdict(shard: &Shard, opened: &Opened, read: &Read) -> Verdict {
    let ByteRange { start, len } = read.range;
    let Some((file, offset)) = opened.object.stored().filter(|_| len > 0) else { return Verdict::default() };
    let ask = |is_expected| match is_expected {
        true => file.residency_of_all(offset + start, len),
        false => file.residency(offset + start, len),
    };
    let pages = shard.pages.read(read, ask);
    // Another shard may have verified the whole file.
    opened.checked.update(|is_checked| pages.is_verified || is_checked && pages.is_cached);
    Verdict { is_verified: opened.checked.get(), ..pages }
}

/// Whether a range of an object may be sent by sendfile. Whether the page cache has it is checked on sending.
pub(crate) fn is_sendable(opened: &Opened, range: ByteRange) -> bool {
    opened.checked.get() && range.len >= choose::SENDFILE_BYTES_MIN && opened.object.stored().is_some()
}

/// Sends a range that [`is_sendable`]. The head is already sent.
pub(crate) async fn send_file(
    shard: &Shard,
    conn: &Conn,
    opened: &Opened,
    range: ByteRange,
) -> Result<(), Failure> {
    let mut rest = range;
    sendfile::body(conn, opened, &mut rest, false).await?;
    if rest.len == 0 {
        shard.pages.read(&opened.read_of(range), |_| Residency::Whole);
    } else {
        // Boxed: this path is rare, and each connection would hold the state of its future.
        let mut out = Outgoing::headless(conn);
        Box::pin(body(shard, &mut out, opened, rest)).await?;
    }
    Ok(())
}
