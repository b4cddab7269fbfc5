//! The fast path for repeated GETs, whole or of a range, whose bytes are open, and in memory or in the page cache. It does not
//! allocate, and waits only for the client's socket. All other requests take the normal path.

use std::rc::Rc;
use std::sync::LazyLock;

use weir_auth::{GRANT_HEADER, Grant, INDEX_HEADER, PEER_HEADER};
use weir_cache::{Demand, Want, read};
use weir_conn::{Conn, ConnError};
use weir_http::{BodyLength, FieldLines, Framing, Head, Method, ResponseHead};
use weir_store::CommitId;
use weir_types::limits::SPREAD_BYTES_MIN;
use weir_types::meter::CacheResult;
use weir_types::{Access, BucketName, ByteRange, ObjectName, RangeSpec};

use crate::http::fields::{FOLLOWER_HEADER, KEEPER_HEADER};
use crate::http::ids::REQUEST_ID;
use crate::http::request::{Handled, Request};
use crate::metrics::Op;
use crate::object::opened::{self, Dialect, Opened};
use crate::object::place::Place;
use crate::object::routes::{RangeRoute, Route, unmarked};
use crate::object::{counts, get, latest, lookup, room};
use crate::records::note;
use crate::records::peer::{CACHE_STATUS, CLIENT_HEADER, cache_status};
use crate::relay::{divert, spread};
use crate::shard::Side;

/// Request fields that do not affect the answer to an admitted GET, or only choose its [`Dialect`].
const PLAIN_FIELDS: [&str; 29] = [
    "host",
    "user-agent",
    "accept",
    "accept-encoding",
    "accept-language",
    "connection",
    "authorization",
    "content-length",
    "content-type",
    "cache-control",
    "x-amz-date",
    "x-amz-content-sha256",
    "x-amz-user-agent",
    "x-amz-security-token",
    "x-amz-checksum-mode",
    "x-amzn-trace-id",
    "amz-sdk-invocation-id",
    "amz-sdk-request",
    weir_types::RELAY_HEADER,
    weir_types::ROUTE_HEADER,
    weir_ais::mount::PIN_HEADER,
    "x-forwarded-for",
    "x-forwarded-proto",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-scheme",
    "x-real-ip",
    "x-request-id",
    "x-scheme",
];

/// Fields that a peer adds to a relayed request. The gate reads the first three.
const PEERS_FIELDS: [&str; 6] =
    [PEER_HEADER, GRANT_HEADER, INDEX_HEADER, KEEPER_HEADER, FOLLOWER_HEADER, CLIENT_HEADER];

static CACHE_HIT: LazyLock<FieldLines> = LazyLock::new(|| {
    let mut lines = FieldLines::default();
    lines.header(CACHE_STATUS, cache_status(CacheResult::Hit)).expect("a constant field");
    lines
});

/// Serves a request if it qualifies. Returns `None` if it does not; then nothing was sent.
pub(crate) async fn serve(request: &Request<'_>, conn: &Conn) -> Option<Result<Handled, ConnError>> {
    let hit = find(request)?;
    Some(send(request, conn, &hit).await)
}

/// Remembers the object that the request target (path and query) of a plain GET stands for. A first read is not
/// remembered, because it leaves no cached object either.
pub fn note(request: &Request<'_>, dialect: Dialect, place: &Place, readable: &get::Readable) {
    if readable.is_read_again() && request.head.header("range").is_none() {
        note_whole(request, dialect, place);
    }
}

fn note_whole(request: &Request<'_>, dialect: Dialect, place: &Place) {
    if let Some(target) = target_to_note(request, place) {
        request.shard.routes.borrow_mut().note(target, dialect, place, None);
    }
}

/// Like [`note`] or [`note_range`], for the short path. `lines` makes the fields of the answer to a range.
pub fn note_hit(
    request: &Request<'_>,
    (dialect, place, hit): (Dialect, &Place, &get::Hit),
    asked: Option<RangeSpec>,
    lines: impl FnOnce() -> FieldLines,
) {
    match (asked, &hit.first.stored) {
        (_, (_, is_kept)) if !is_kept || hit.second.is_some() => {}
        (None, _) => note_whole(request, dialect, place),
        (Some(asked), (stored, _)) => {
            let piece = (hit.first.block.as_ref(), &**stored, hit.first.bytes);
            note_piece(request, (dialect, place, hit.object.object.record().commit), asked, piece, lines);
        }
    }
}

/// Like [`note`], for a GET of the range `asked`. It gets these bytes of the object, under the fields `lines`.
pub fn note_range(
    request: &Request<'_>,
    (dialect, place, readable): (Dialect, &Place, &get::Readable),
    (asked, range): (RangeSpec, ByteRange),
    lines: FieldLines,
) -> Option<()> {
    let (block, bytes) = readable.piece(range)?;
    let stored = opened::find(request.shard, block.unwrap_or(place))?;
    note_piece(request, (dialect, place, readable.record.commit), asked, (block, &stored, bytes), || lines)
}

/// Remembers that a range of this commit is these bytes of a block, or of the object itself.
fn note_piece(
    request: &Request<'_>,
    (dialect, place, commit): (Dialect, &Place, CommitId),
    asked: RangeSpec,
    (block, stored, bytes): (Option<&Place>, &Opened, ByteRange),
    lines: impl FnOnce() -> FieldLines,
) -> Option<()> {
    // A read at the edge of an object may have to ask its origin.
    let (RangeSpec::From(1.., last), true) = (asked, is_ready(stored, bytes)) else { return None };
    let (target, field) = (target_to_note(request, place)?, request.head.header("range")?.into());
    let end = last.map(|last| last.saturating_add(1));
    let range = RangeRoute { field, commit, lines: lines(), end, block: block.cloned(), bytes };
    request.shard.routes.borrow_mut().note(target, dialect, place, Some(range.into()));
    Some(())
}

/// Whether the request is a GET whose answer depends only on its path, its `Range` field and its [`Dialect`].
pub fn is_plain_get(request: &Request<'_>) -> bool {
    let head = &request.head;
    let is_signed_url = || unmarked(head.target).is_some_and(|(target, _)| target == head.path);
    is_plain(request) && (matches!(head.query, "" | "x-id=GetObject") || is_signed_url())
}

/// The place of a remote object for such a GET. `None` if it needs a wait, another node or an error.
pub fn plain_place(
    request: &Request<'_>,
    grant: &Grant,
    bucket: &BucketName,
    name: &ObjectName,
) -> Option<Place> {
    let (shard, view) = (request.shard, request.shard.view());
    let bucket = view.behind(view.bmd.by_name(bucket)?.0);
    if !bucket.is_remote()
        || peers_index(request)? > view.index
        || !shard.is_undisputed(&view)
        || grant.body_rule().is_aws_chunked()
    {
        return None;
    }
    let permit = grant.require_object(Access::GET, &bucket, name.as_str()).ok()?;
    let place = shard.own_place(view.clone(), &bucket, name, permit).ok()?;
    note::bucket(&place.bucket);
    place.allows(Access::GET).then_some(place)
}

/// Whether other nodes may have to take the readers of this many bytes.
pub fn may_spread(request: &Request<'_>, place: &Place, bytes: u64) -> bool {
    bytes >= SPREAD_BYTES_MIN
        && (request.head.header(KEEPER_HEADER).is_some() || divert::is_possible(request, place))
        || spread::is_for_cache_node(request, place)
}

fn target_to_note<'r>(request: &Request<'r>, place: &Place) -> Option<&'r str> {
    let (target, _) = unmarked(request.head.target)?;
    if place.bucket.is_remote() && lookup::is_always_revalidated(request.shard, place) {
        return None;
    }
    let may_return = is_plain(request)
        && place.is_current(request.shard)
        && !place.stands_in()
        && !place.writes_back()
        && !target.contains("versionId")
        && !weir_auth::has_ticket(&request.head);
    may_return.then_some(target)
}

/// Whether bytes of an open object can be sent without a read from the disk.
fn is_ready(stored: &Opened, bytes: ByteRange) -> bool {
    stored.object.content().is_some() || get::is_sendable(stored, bytes)
}

struct Hit {
    dialect: Dialect,
    route: Rc<Route>,
    /// The object or the block with the bytes, and their position in it.
    stored: Rc<Opened>,
    bytes: ByteRange,
    /// When lifecycle rules end the object. Only then a hit allocates.
    expiration: Option<String>,
    /// Whether the bucket has CORS rules, so that another site would get another answer.
    varies: bool,
    is_remote: bool,
}

impl Hit {
    fn status(&self) -> u16 {
        if self.route.range.is_some() { 206 } else { 200 }
    }
}

fn find(request: &Request<'_>) -> Option<Hit> {
    let shard = request.shard;
    let (target, index) = unmarked(request.head.target).filter(|_| request.head.method == Method::Get)?;
    let route = shard.routes.borrow_mut().find(target, request.head.header("range"))?;
    // If the sender has a newer view than this node, take the normal path: it waits until the node has caught up.
    let is_behind = index.max(peers_index(request)?) > shard.shared.view.load().index;
    if is_behind || !is_plain(request) || !route.place.is_current(shard) {
        return None;
    }
    let dialect = match route.dialect {
        Dialect::Ais if weir_s3::reserved_bucket(&request.head).is_some() => return None,
        Dialect::Ais | Dialect::Mount if !request.is_of_mount() => Dialect::Ais,
        Dialect::Ais | Dialect::Mount
            if route.place.view.is_renaming(&route.place.bucket, route.place.name.as_str()) =>
        {
            return None;
        }
        Dialect::Ais | Dialect::Mount => Dialect::Mount,
        Dialect::S3 | Dialect::S3WithChecksums => Dialect::s3(weir_s3::wants_checksums(&request.head)),
    };
    let opened = opened::find(shard, &route.place)?;
    let (record, block) =
        (opened.object.record(), route.range.as_ref().and_then(|range| range.block.as_ref()));
    let bytes = match &route.range {
        None => {
            opened.lines_written(dialect).filter(|_| record.spans.is_empty()).map(|_| opened.object.all())?
        }
        Some(range) => {
            let is_misled = range.end.is_some_and(|end| latest::is_misled(shard, &route.place, end, record));
            (range.commit == record.commit && dialect == route.dialect && !is_misled)
                .then_some(range.bytes)?
        }
    };
    let stored = block.map_or(Some(opened.clone()), |block| opened::find(shard, block))?;
    let (cache, is_remote) = (&shard.shared.cache, route.place.bucket.is_remote());
    // The route may be that of another run.
    let run = cache.runs().get(request.run);
    let name = weir_cache::Name { run: run.as_deref(), ..route.place.cached_name(shard) };
    let is_due = is_remote && !opened.proof.get().holds(cache, name);
    if is_remote && request.head.refuses_caches() || is_due && !opened.proof.get().is_renewable(cache, name) {
        return None;
    }
    if may_spread(request, &route.place, bytes.len)
        || bytes.len >= SPREAD_BYTES_MIN && index == 0 && spread::may_send_on(request)
    {
        return None;
    }
    if !is_ready(&stored, bytes) {
        return None;
    }
    let grant = request.admit().ok()?;
    if !is_permitted(&grant, &route) {
        return None;
    }
    // In an epoch, each object is due once in each period. A judgement may order pages, so it follows the admission.
    if is_due {
        let demand = Demand { came: cache.now(), want: Want::Usual };
        opened.proof.set(read::judge(cache, name, demand, opened.object.record()).ok()?);
    }
    shard.metrics.record_hit();
    note::bucket(&route.place.bucket);
    note::lookup(&route.place.bucket, true);
    room::note_read(shard, block.unwrap_or(&route.place));
    if route.place.bucket.is_remote() {
        counts::read(shard, &route.place, bytes.len, true);
    }
    let expiration = dialect.is_s3().then(|| route.place.expiration(opened.object.record())).flatten();
    let documents = &route.place.view.documents;
    let is_of_client = dialect.is_s3() && request.side == Side::Public;
    let has_rules = || documents.has_cors() && !documents.cors(&route.place.bucket).is_empty();
    let varies = is_of_client && (shard.shared.default_cors.is_some() || has_rules());
    Some(Hit { dialect, route, stored, bytes, expiration, varies, is_remote })
}

fn is_plain(request: &Request<'_>) -> bool {
    let head = &request.head;
    head.method == Method::Get
        && head.framing() == Framing::None
        && !request.is_virtual_hosted()
        && has_plain_fields(head, request.side)
}

fn has_plain_fields(head: &Head<'_>, side: Side) -> bool {
    let of_peers =
        |name: &str| side == Side::Peers && PEERS_FIELDS.iter().any(|f| f.eq_ignore_ascii_case(name));
    let is_plain = |name: &str| PLAIN_FIELDS.iter().any(|plain| plain.eq_ignore_ascii_case(name));
    let mut has_range = false;
    let mut is_only_range =
        |name: &str| name.eq_ignore_ascii_case("range") && !std::mem::replace(&mut has_range, true);
    head.iter().all(|(name, _)| is_plain(name) || is_only_range(name) || of_peers(name))
}

/// The log index of the peer that relayed the request, or 0 if no peer did. `None` if it is malformed.
fn peers_index(request: &Request<'_>) -> Option<u64> {
    match request.side {
        Side::Public => Some(0),
        Side::Peers => request.head.header(INDEX_HEADER)?.parse().ok(),
    }
}

fn is_permitted(grant: &Grant, route: &Route) -> bool {
    let chunked = grant.body_rule().is_aws_chunked();
    !chunked
        && grant.require_object(Access::GET, &route.place.bucket, route.place.name.as_str()).is_ok()
        && route.place.allows(Access::GET)
}

async fn send(request: &Request<'_>, conn: &Conn, hit: &Hit) -> Result<Handled, ConnError> {
    let (shard, object, ByteRange { start, len }) = (request.shard, &hit.stored.object, hit.bytes);
    let content = object.content().map_or(&[][..], |content| &content[start as usize..][..len as usize]);
    let is_in_file = object.content().is_none();
    if is_in_file {
        conn.after_others().await;
    }
    let left = {
        let mut head = shard.scratch.borrow_mut();
        write_head(&mut head, request, hit);
        // The answers of a turn share one system call, and so do those to a peer. The connection's loop flushes queued ones.
        let is_batched = !is_in_file && conn.sends_in_turn(head.len() + content.len());
        let sent =
            if (is_batched || request.side == Side::Peers && !is_in_file) && conn.queue(&head, content)? {
                head.len() + content.len()
            } else if is_batched {
                0
            } else {
                conn.send_now(&head, content, is_in_file)?
            };
        // Copy the unsent bytes, because other requests reuse the head's buffer.
        (sent < head.len() + content.len()).then(|| conn.left(&head, content, sent))
    };
    if let Some(left) = left {
        let len = left.len();
        weir_conn::spare::give_back(conn.send(left, 0..len).await?);
    }
    let broken = is_in_file && get::send_file(shard, conn, &hit.stored, hit.bytes).await.is_err();
    shard.metrics.record_sent(len);
    Ok(Handled { op: Op::Get, status: hit.status(), broken })
}

fn write_head(out: &mut Vec<u8>, request: &Request<'_>, hit: &Hit) {
    out.clear();
    let mut head = ResponseHead::new(out, hit.status());
    // This fails only for an invalid date, and the date is made here.
    let _ = request.shard.with_date(|date| head.date(date).map(drop));
    if let Some(lines) =
        hit.route.range.as_ref().map(|range| &range.lines).or(hit.stored.lines_written(hit.dialect))
    {
        head.lines(lines);
    }
    if hit.dialect.is_s3() {
        let _ = head.header_display(REQUEST_ID, request.id_display());
    }
    if let Some(expiration) = &hit.expiration {
        let _ = head.header(weir_s3::lifecycle::EXPIRATION, expiration);
    }
    if hit.is_remote {
        head.lines(&CACHE_HIT);
    }
    if hit.varies {
        let _ = head.header("Vary", "Origin");
    }
    request.add_more_fields(&mut head);
    head.finish(BodyLength::Length(hit.bytes.len), request.keep);
}
