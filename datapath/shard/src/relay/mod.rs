//! Relays a request to the node that must answer it. The request is passed on as this node admitted it, with
//! its body, and the answer is passed back.
//!
//! ```text
//! client -> here: gate, router, bucket, owner -> [head + what this node vouches for] -> owner: same handlers
//!                 body, S3's chunks checked   -> [body]                              -> ...
//! client <- here: head and body as they come  <- [answer]                            <- owner
//! ```
//!
//! Bodies stay inside the kernel unless this process must hash, decode, decrypt or encrypt them. A relay holds a bounded
//! number of bytes, so a slow receiver slows the sender. If the owner fails, the request goes to the node that its key
//! fails over to, and a broken body is resumed there. Without such a node the client gets 503, or a closed connection.
//! So the client never gets wrong bytes, and never 404 for a node that is away.

mod body;
mod chunks;
mod counted;
pub(crate) mod divert;
mod exchange;
mod extent;
mod head;
mod resume;
mod slot;
pub mod spread;

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use weir_auth::{Grant, Proof, RelayedRequest};
use weir_cluster::NodeId;
use weir_conn::{Conn, Scarce};
use weir_disks::committer::now_ns;
use weir_http::{BodyLength, HttpError, Method, Reply};
pub use weir_replicas::moves::Around;
use weir_replicas::moves::{Passed, ask_around};
use weir_s3::late::LateOutcome;
use weir_types::{HOT_HEADER, ObjectName};

use crate::fail::Failure;
use crate::http::answer::{add_field, start_head};
use crate::http::body::Body;
use crate::http::fields::{
    FAILOVER_HEADER, FOLLOWER_HEADER, HELD_HEADER, HELD_READ, KEEPER_HEADER, MAP_HEADER, OFFER_HEADER,
    STAND_IN_HEADER, UNVERIFIED_HEADER,
};
use crate::http::request::{Handled, Request};
use crate::http::streamed::framing;
use crate::metrics::Op;
use crate::object::moves::Moving;
use crate::object::place::{Place, There};
use crate::object::prefix_sum::PrefixSum;
use crate::peers::{
    Failover, Intent, Link, LinkError, PIECE_BYTES, failed, field, is_gone, keep_after, stand_in,
};
use crate::records::note;
use crate::records::peer::{COSTS_HEADER, client_field};
use crate::shard::STALE_HEADER;
use exchange::{Attempt, Response};
use head::{Carried, To};
use spread::Offer;

/// Bodies up to this size, in bytes, are sent right after their head. A longer one waits until the owner asks
/// for it.
const AT_ONCE_BYTES_MAX: u64 = 64 << 10;
/// A request that is relayed.
pub struct Relay<'r, 'h> {
    /// The request of the client.
    pub request: &'r Request<'h>,
    /// The client's rights.
    pub grant: &'r Grant,
    /// The node that it goes to.
    pub there: &'r There,
    /// The operation that it is counted as.
    pub op: Op,
    /// The bucket that the host names, for a virtual-hosted request.
    pub host_bucket: Option<&'r str>,
    /// Why it goes to that node.
    pub mode: Mode,
}

/// Why a request goes to a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// The node owns the name, or stands in for its owner.
    Owner,
    /// The node writes to the origin for an owner that is down.
    StandIn,
    /// The same as [`Self::Owner`], for the rest of a body. The node must send the bytes itself, even if the object is hot.
    Resumed,
    /// The node does not own the name but may hold the object. If it has none, the result is [`Failure::NotHeld`].
    Held,
}

/// How much of an answer the client has got.
#[derive(Default)]
pub(crate) struct Progress {
    has_head: Cell<bool>,
    /// Bytes of the body.
    sent: Cell<u64>,
    /// Whether this node has ended the transfer, because its source was silent.
    is_abandoned: Cell<bool>,
    /// The sent bytes, if the response has [`UNVERIFIED_HEADER`].
    unverified: Option<Rc<PrefixSum>>,
    /// Whether this node has sent bytes of a hot object in place of the owner.
    has_own_bytes: Cell<bool>,
}

impl Progress {
    /// Like [`Self::add`], for bytes that pass through this process.
    fn add_bytes(&self, bytes: &[u8]) {
        self.unverified.iter().for_each(|sum| sum.update(bytes));
        self.add(bytes.len() as u64);
    }

    /// Counts bytes of the body, which follow the head.
    fn add(&self, bytes: u64) {
        self.has_head.set(true);
        self.sent.update(|sent| sent + bytes);
    }
}

/// A client's read of an object that this target owns, but that may still be at another target.
pub struct Held<'r, 'h> {
    /// The request of the client.
    pub request: &'r Request<'h>,
    /// The client's rights.
    pub grant: &'r Grant,
    /// The operation that it is counted as.
    pub op: Op,
    /// Like [`Relay::host_bucket`].
    pub host_bucket: Option<&'r str>,
}

impl Held<'_, '_> {
    /// Asks the targets that may hold the object to answer the request. Fails if none of them does and one
    /// could not be asked.
    pub async fn read(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        place: &Place,
    ) -> Result<Around<Handled>, Failure> {
        if place.holders().is_empty() {
            return Ok(Around::Nowhere);
        }
        let Self { request, grant, op, host_bucket } = *self;
        let pass = async |holder: &NodeId| {
            let relay = Relay { request, grant, there: &place.at(holder), op, host_bucket, mode: Mode::Held };
            match relay.serve(conn, body, Payload::Nothing).await {
                Ok(handled) => Ok(Passed::Answered(handled)),
                Err(Failure::NotHeld) => Ok(Passed::NotHeld),
                Err(error @ Failure::Peer { .. }) => Ok(Passed::Unknown(error)),
                Err(error) => Err(error),
            }
        };
        // Boxed, so that connections do not hold the state of this future.
        Box::pin(ask_around(&Moving { shard: request.shard, place }, pass)).await
    }
}

/// How the body of a relayed request is sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Payload {
    /// Not at all: the operation does not need one.
    Nothing,
    /// As the client framed it.
    Plain,
    /// Taken out of S3's chunks, which are checked here.
    AwsChunked,
}

impl<'h> Relay<'_, 'h> {
    /// Relays the request to this one node, and passes the answer to the client.
    pub async fn serve(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        payload: Payload,
    ) -> Result<Handled, Failure> {
        conn.holds(Scarce::Relays);
        let abandons = &|| self.is_abandoned_change() || is_gone(self.request.shard, &self.there.owner);
        let attempt = Attempt { carried: carried(body, payload), abandons, is_spent: &Cell::new(false) };
        let response = self.exchange(conn, body, attempt).await?;
        if self.mode == Mode::Held && response.reply.status == 404 {
            return Err(Failure::NotHeld);
        }
        self.answer(conn, body, response, None).await
    }

    /// Like [`Relay::serve`], for a request to the owner of `name`. It goes to another node if that owner fails.
    pub async fn serve_with_failover(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        payload: Payload,
        (name, intent): (&ObjectName, Intent),
    ) -> Result<Handled, Failure> {
        conn.holds(Scarce::Relays);
        let mut way = Failover::new(self.request.shard, self.there, name, intent);
        let response = self.route(conn, body, payload, &mut way).await?;
        self.conclude(conn, body, response, (name, &mut way)).await
    }

    /// Like [`Relay::serve_with_failover`], for a read. If the response has this header field and value, the client gets
    /// nothing, and the result is `None`.
    pub async fn serve_read_unless(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        name: &ObjectName,
        (header, value): (&str, &str),
    ) -> Result<Option<Handled>, Failure> {
        conn.holds(Scarce::Relays);
        let mut way = Failover::new(self.request.shard, self.there, name, Intent::Read);
        let response = self.route(conn, body, Payload::Nothing, &mut way).await?;
        if field(&response.link, &response.reply, header) == Some(value) {
            return Ok(None);
        }
        self.conclude(conn, body, response, (name, &mut way)).await.map(Some)
    }

    /// Passes on the final response of a way.
    async fn conclude(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        response: Response<'_>,
        (name, way): (&ObjectName, &mut Failover<'_>),
    ) -> Result<Handled, Failure> {
        if response.reply.status == divert::MISDIRECTED && self.request.follower.is_some() {
            return Box::pin(self.redirect(conn, body, response, name)).await;
        }
        let there = way.there.clone();
        Relay { there: &there, ..*self }.answer(conn, body, response, Some(way)).await
    }

    /// Redirects the client to the target that the owner has named, or else relays its GET after all.
    async fn redirect(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        Response { link, reply, slot, .. }: Response<'_>,
        name: &ObjectName,
    ) -> Result<Handled, Failure> {
        let named = field(&link, &reply, HOT_HEADER).and_then(|id| NodeId::new(id).ok());
        keep_after(self.request.shard, link, &reply);
        drop(slot);
        let to = named.map(|owner| There { owner, ..self.there.clone() });
        if let Some(answer) = to.and_then(|to| divert::redirect(self.request, &to)) {
            return Ok(self.request.answer(conn, self.op, answer).await?);
        }
        let relay = Relay { request: &Request { follower: None, ..*self.request }, ..*self };
        relay.serve_with_failover(conn, body, Payload::Nothing, (name, Intent::Read)).await
    }

    /// Sends the request along its way, until a node's answer is final.
    async fn route(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        payload: Payload,
        way: &mut Failover<'_>,
    ) -> Result<Response<'h>, Failure> {
        let (carried, is_spent) = (carried(body, payload), &Cell::new(false));
        loop {
            let abandons = &|| {
                self.is_abandoned_change()
                    || way.abandons()
                    || is_read(self.request.head.method) && !is_spent.get() && way.should_resend()
            };
            let attempt = Attempt { carried, abandons, is_spent };
            let mode = if way.writes_for_owner() { Mode::StandIn } else { self.mode };
            let asked = Relay { there: &way.there, mode, ..*self }.exchange(conn, body, attempt).await;
            if !asked.as_ref().map_or_else(stand_in::is_unanswered, |response| self.is_refused(response)) {
                return asked;
            }
            // Boxed: each request would hold the state of these futures.
            let goes_on = match (is_spent.get(), asked.is_ok()) {
                (false, true) => Box::pin(way.after_refusal()).await,
                (false, false) => Box::pin(way.after_silence()).await,
                (true, _) => {
                    Box::pin(way.delay_failure()).await;
                    false
                }
            };
            if !goes_on {
                return asked;
            }
        }
    }

    /// Whether the client has given up a change of a remote object. Closing the link passes that on to the owner.
    fn is_abandoned_change(&self) -> bool {
        self.there.bucket.is_remote() && !self.request.is_read() && self.request.is_abandoned()
    }

    fn is_s3(&self) -> bool {
        self.host_bucket.is_some() || !weir_ais::claims(self.request.head.path)
    }

    fn head(&self, carried: Carried, waits: bool, proof: Proof) -> Result<Vec<u8>, HttpError> {
        let (request, head) = (self.request, &self.request.head);
        let path = match self.host_bucket {
            Some(bucket) => Cow::Owned(head::path_style(bucket, head.path)),
            None => Cow::Borrowed(head.path),
        };
        let target = match head.query {
            "" => Cow::Borrowed(&*path),
            query => Cow::Owned(format!("{path}?{query}")),
        };
        let passed = RelayedRequest {
            to: self.there.owner.as_str(),
            method: head.method.as_str(),
            target: &target,
            index: self.there.view.index,
            at_ms: now_ns() / 1_000_000,
        };
        let vouched = request.shard.shared.vouching.as_ref().map(|v| v.fields(self.grant, &passed, proof));
        let own = vouched.ok_or(HttpError::Reply("this node has no join secret"))?;
        let mut vouched = Vec::with_capacity(own.len() + 3);
        vouched.extend(own);
        vouched.extend(client_field());
        vouched.extend((self.mode == Mode::StandIn).then(|| (STAND_IN_HEADER, "1".to_owned())));
        if self.mode == Mode::Held {
            vouched.push((HELD_HEADER, HELD_READ.to_owned()));
            vouched.push((MAP_HEADER, self.there.view.smap.version.to_string()));
        } else if self.mode == Mode::Owner
            && head.method == Method::Get
            && matches!(carried, Carried::Nothing | Carried::Bytes(0))
        {
            vouched.extend(spread::keeper(&self.there.view).map(|node| (KEEPER_HEADER, node.id.to_string())));
            vouched.extend(request.follower.map(|_| (FOLLOWER_HEADER, "1".to_owned())));
        }
        let mut out = Vec::with_capacity(2048);
        head::write(
            &mut out,
            head,
            &To { host: self.there.owner.as_str(), path: &path, query: head.query },
            carried,
            waits,
            &vouched,
        )?;
        Ok(out)
    }

    /// Passes an answer on. With a `way`, a broken body is resumed.
    async fn answer(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        response: Response<'_>,
        way: Option<&mut Failover<'_>>,
    ) -> Result<Handled, Failure> {
        let Response { mut link, reply, is_sent, slot } = response;
        if reply.is_chunked {
            return Ok(self.answer_chunks(conn, link, &reply, is_sent).await);
        }
        let (shard, expected) = (self.request.shard, |what| self.failed(HttpError::Reply(what).into()));
        let bytes = reply
            .body_bytes(self.request.head.method)
            .ok_or_else(|| expected("expected the length of its body"))?;
        let has_arrived = bytes <= (link.conn.pending().len() - reply.bytes()) as u64;
        let is_unverified = !has_arrived && field(&link, &reply, UNVERIFIED_HEADER).is_some();
        let (mut head, progress) = (
            Vec::with_capacity(1024),
            &Progress { unverified: is_unverified.then(Rc::default), ..Progress::default() },
        );
        self.write_head(&mut head, &link, &reply);
        let offer = field(&link, &reply, OFFER_HEADER)
            .map(|text| Offer::parse(text).ok_or_else(|| expected("expected an offer")))
            .transpose()?;
        link.conn.consume(reply.bytes());
        let passed = if offer.is_none() && has_arrived {
            drop(slot);
            self.pass(conn, &mut link, &head, bytes, progress).await.map(|()| true)
        } else {
            // Boxed: each request would hold the state of this future.
            let stream =
                Box::pin(self.stream(conn, &mut link, (&head, bytes, offer), progress, way.as_deref()));
            slot.during(conn, stream).await
        };
        let passed = passed.map(move |is_open| {
            if is_open && reply.keep_alive && is_sent {
                shard.links.keep(link, shard.handle.now());
            }
        });
        let passed = match (passed, way) {
            (Err(failure), Some(way)) => {
                Box::pin(self.resume((conn, body), (&head, progress), way, failure)).await
            }
            (passed, _) => passed,
        };
        match &passed {
            Ok(()) => shard.metrics.record_sent(bytes),
            Err(failure) => {
                note::sent(progress.sent.get());
                failure.log_cut(&self.request.id_text());
            }
        }
        Ok(Handled { op: self.op, status: reply.status, broken: passed.is_err() })
    }

    /// Sends a head, and a body that has not arrived with it. Returns whether the link can take another request.
    async fn stream(
        &self,
        conn: &Conn,
        link: &mut Link,
        (head, bytes, offer): (&[u8], u64, Option<Offer>),
        progress: &Progress,
        way: Option<&Failover<'_>>,
    ) -> Result<bool, Failure> {
        let sock = link.conn.sock.clone();
        let transfer = std::pin::pin!(async {
            match offer {
                Some(offer) => {
                    Box::pin(spread::take(self, conn, link, offer, (head.to_vec(), progress))).await
                }
                None => self.pass(conn, link, head, bytes, progress).await.map(|()| true),
            }
        });
        match way {
            Some(way) => {
                Ok(self.guarded((sock, head, progress), way, transfer).await? && !progress.is_abandoned.get())
            }
            None => transfer.await,
        }
    }

    /// Sends `head`, and then the next bytes of the link.
    pub(crate) async fn pass(
        &self,
        conn: &Conn,
        link: &mut Link,
        head: &[u8],
        bytes: u64,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let at_hand = link.conn.pending().len().min(usize::try_from(bytes).unwrap_or(usize::MAX));
        let first = link.conn.pending().get(..at_hand).unwrap_or_default();
        conn.send_in_turn(head, first).await?;
        progress.add_bytes(first);
        link.conn.consume(at_hand);
        let pipe = &self.request.shard.links.pipe;
        match bytes - at_hand as u64 {
            0 => Ok(()),
            left => Box::pin(counted::pass(conn, &link.conn, pipe, self.there, left, progress)).await,
        }
    }

    /// Like [`Relay::answer`], for a body that comes in chunks.
    async fn answer_chunks(&self, conn: &Conn, mut link: Link, reply: &Reply, sent: bool) -> Handled {
        let shard = self.request.shard;
        let mut head = Vec::with_capacity(1024);
        let length = self.write_head(&mut head, &link, reply);
        link.conn.consume(reply.bytes());
        let (may_fail_late, mut outcome) =
            (matches!(self.op, Op::Copy | Op::Multipart), LateOutcome::default());
        let seen = |piece: &[u8]| {
            if may_fail_late {
                outcome.read(piece);
            }
        };
        let passed = chunks::pass(conn, &mut link, (shard, self.there), (head, length), seen).await;
        let broken = passed.is_err();
        match passed {
            Ok(bytes) => {
                shard.metrics.record_sent(bytes);
                if reply.keep_alive && sent {
                    shard.links.keep(link, shard.handle.now());
                }
            }
            Err(failure) => failure.log_cut(&self.request.id_text()),
        }
        Handled { op: self.op, status: outcome.error_status().unwrap_or(reply.status), broken }
    }

    fn write_head(&self, out: &mut Vec<u8>, link: &Link, reply: &Reply) -> BodyLength {
        let mut head = self.request.shard.with_date(|date| start_head(out, reply.status, date));
        // The owner has read the object, but this node has checked the permission.
        let mut stale = self.request.stale_millis();
        for (name, value) in link.fields(reply) {
            let own = [
                "connection",
                "content-length",
                "date",
                "transfer-encoding",
                OFFER_HEADER,
                FAILOVER_HEADER,
                UNVERIFIED_HEADER,
                COSTS_HEADER,
            ];
            if name.eq_ignore_ascii_case(STALE_HEADER) {
                stale = stale.max(value.parse().ok());
            } else if !own.iter().any(|own| own.eq_ignore_ascii_case(name)) {
                add_field(&mut head, name, value);
            }
        }
        if let Some(millis) = stale {
            add_field(&mut head, STALE_HEADER, millis);
        }
        let length = match reply.status {
            100..200 | 204 | 304 => BodyLength::Absent,
            _ if reply.is_chunked => framing(self.request, None),
            _ => BodyLength::Length(reply.length.unwrap_or(0)),
        };
        self.request.add_more_fields(&mut head);
        head.finish(length, self.request.keep);
        length
    }

    fn failed(&self, error: LinkError) -> Failure {
        failed(self.there, error)
    }
}

fn carried(body: &Body, payload: Payload) -> Carried {
    match (payload, body.announced()) {
        (Payload::Nothing, _) => Carried::Nothing,
        (Payload::Plain, Some(n)) => Carried::Bytes(n),
        (Payload::Plain, None) => Carried::Chunks,
        (Payload::AwsChunked, _) => Carried::AwsChunks,
    }
}

/// Whether a request changes nothing, so that it may be sent twice. A DELETE must not be repeated: it could delete an
/// object that was written in between, or report that the object did not exist.
fn is_read(method: Method) -> bool {
    matches!(method, Method::Get | Method::Head)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::answer_within;

    #[test]
    fn transformers_may_take_their_time() {
        assert!(answer_within("etl_name=a&etl_pipeline=") > answer_within("provider=ais"));
    }

    #[test]
    fn reads_alone_are_asked_twice() {
        assert!([Method::Get, Method::Head].into_iter().all(is_read));
        assert!(![Method::Delete, Method::Put, Method::Post, Method::Patch].into_iter().any(is_read));
    }
}
