//! Relays a request to the node that must answer it. The request is passed on as this node admitted it, with
//! its body, and the answer is passed back.
//!
//! ```text
//! client -> here: gate, router, bucket, owner -> [head + what this node vouches for] -> owner: same handlers
//!                 body, S3's chunks checked   -> [body]                              -> ...
//! client <- here: head and body as they come  <- [answer]                            <- owner
//! ```
//!
//! Bodies stay inside the kernel unless this process must decode, decrypt or encrypt them. A relay holds a bounded
//! number of bytes, so a slow receiver slows the sender. If the owner does not answer, the
//! client gets 503. If an answer breaks off, this node closes the client's connection. So the client never
//! gets wrong bytes, and never 404 for a node that is away.

mod body;
mod chunks;
mod counted;
mod head;
pub mod spread;

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use weir_auth::{Grant, Proof, RelayedRequest};
use weir_cluster::NodeId;
use weir_conn::{Conn, Scarce};
use weir_disks::committer::now_ns;
use weir_http::{BodyLength, HttpError, Method, Reply};
pub use weir_replicas::moves::Around;
use weir_replicas::moves::{Passed, ask_around};

use crate::fail::Failure;
use crate::http::answer::{add_field, start_head};
use crate::http::body::Body;
use crate::http::fields::{HELD_HEADER, HELD_READ, KEEPER_HEADER, MAP_HEADER, OFFER_HEADER};
use crate::http::request::{Handled, Request};
use crate::http::streamed::framing;
use crate::metrics::Op;
use crate::object::moves::Moving;
use crate::object::place::{Place, There};
use crate::peers::{
    LAST_WORDS, Link, LinkError, PIECE_BYTES, address, answer_within, failed, field, while_here,
};
use body::Outcome;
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
    /// Set if the other node does not own the name but may still hold the object. If it has no object, the
    /// result is [`Failure::NotHeld`].
    pub held: bool,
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
            let relay = Relay { request, grant, there: &place.at(holder), op, host_bucket, held: true };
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

impl Relay<'_, '_> {
    /// Relays the request and passes the answer to the client.
    pub async fn serve(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        payload: Payload,
    ) -> Result<Handled, Failure> {
        let shard = self.request.shard;
        let _share = shard.links.share(&self.there.owner, self.grant)?;
        let _turn = shard.links.turn(&self.there.owner)?;
        conn.holds(Scarce::Relays);
        let to = address(self.there).map_err(|e| self.failed(e))?;
        let carried = carried(body, payload);
        let waits = match carried {
            Carried::Nothing => false,
            Carried::Bytes(n) => n > AT_ONCE_BYTES_MAX,
            Carried::Chunks | Carried::AwsChunks => true,
        };
        let head = |proof| self.head(carried, waits, proof);
        let first = (waits || carried == Carried::Nothing).then(|| answer_within(self.request.head.query));
        let again = is_read(self.request.head.method);
        let asked = shard.links.ask_with(&shard.handle, to, head, first, again);
        let asked = while_here(shard, self.there, asked).await;
        let (mut link, reply) = asked.map_err(|e| self.failed(e))?;
        let (reply, sent) = match reply {
            Some(reply) if reply.status != 100 => (reply, carried == Carried::Nothing),
            asked => {
                asked.iter().for_each(|interim| link.conn.consume(interim.bytes()));
                // Boxed: each request would hold the state of this future.
                let sending = Box::pin(body::send(conn, body, &link.conn, &shard.links.pipe, carried));
                let (reply, sent) = match sending.await? {
                    Outcome::Sent => {
                        let within = answer_within(self.request.head.query);
                        (while_here(shard, self.there, link.reply(within)).await, true)
                    }
                    Outcome::Refused => (link.reply(LAST_WORDS).await, false),
                };
                (reply.map_err(|e| self.failed(e))?, sent)
            }
        };
        if self.held && reply.status == 404 {
            return Err(Failure::NotHeld);
        }
        self.answer(conn, link, &reply, sent).await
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
        let mut vouched = Vec::with_capacity(own.len() + 2);
        vouched.extend(own);
        if self.held {
            vouched.push((HELD_HEADER, HELD_READ.to_owned()));
            vouched.push((MAP_HEADER, self.there.view.smap.version.to_string()));
        } else if head.method == Method::Get && matches!(carried, Carried::Nothing | Carried::Bytes(0)) {
            vouched.extend(spread::keeper(&self.there.view).map(|node| (KEEPER_HEADER, node.id.to_string())));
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

    /// Passes on an answer whose head is already received on `link`. `sent` says whether the whole request
    /// body was sent. If it was not, the connection cannot be reused: the peer would take the next request
    /// for the rest of the body.
    async fn answer(
        &self,
        conn: &Conn,
        mut link: Link,
        reply: &Reply,
        sent: bool,
    ) -> Result<Handled, Failure> {
        if reply.is_chunked {
            return Ok(self.answer_chunks(conn, link, reply, sent).await);
        }
        let shard = self.request.shard;
        let Some(bytes) = reply.body_bytes(self.request.head.method) else {
            return Err(self.failed(HttpError::Reply("expected the length of its body").into()));
        };
        let mut head = Vec::with_capacity(1024);
        self.write_head(&mut head, &link, reply);
        let offer = field(&link, reply, OFFER_HEADER).map(Offer::parse);
        link.conn.consume(reply.bytes());
        let handled = |broken| Handled { op: self.op, status: reply.status, broken };
        let passed = match offer {
            Some(offer) => {
                let offer = offer.ok_or_else(|| self.failed(HttpError::Reply("expected an offer").into()))?;
                // Boxed: each request would hold the state of this future.
                Box::pin(spread::take(self, conn, &mut link, offer, head)).await
            }
            None => self.pass(conn, &mut link, &head, bytes).await.map(|()| true),
        };
        let is_open = match passed {
            Ok(is_open) => is_open && reply.keep_alive && sent,
            Err(failure) => {
                failure.log_cut(&self.request.id_text());
                return Ok(handled(true));
            }
        };
        shard.metrics.bytes_out.fetch_add(bytes, Ordering::Relaxed);
        if is_open {
            shard.links.keep(link, shard.handle.now());
        }
        Ok(handled(false))
    }

    /// Sends `head`, and then the next bytes of the link.
    pub(crate) async fn pass(
        &self,
        conn: &Conn,
        link: &mut Link,
        head: &[u8],
        bytes: u64,
    ) -> Result<(), Failure> {
        let at_hand = link.conn.pending().len().min(usize::try_from(bytes).unwrap_or(usize::MAX));
        conn.send_in_turn(head, link.conn.pending().get(..at_hand).unwrap_or_default()).await?;
        link.conn.consume(at_hand);
        match bytes - at_hand as u64 {
            0 => Ok(()),
            left => {
                Box::pin(counted::pass(conn, &link.conn, &self.request.shard.links.pipe, self.there, left))
                    .await
            }
        }
    }

    /// Like [`Relay::answer`], for a body that comes in chunks.
    async fn answer_chunks(&self, conn: &Conn, mut link: Link, reply: &Reply, sent: bool) -> Handled {
        let shard = self.request.shard;
        let mut head = Vec::with_capacity(1024);
        let length = self.write_head(&mut head, &link, reply);
        link.conn.consume(reply.bytes());
        let passed = chunks::pass(conn, &mut link, self.there, (head, length)).await;
        let broken = passed.is_err();
        match passed {
            Ok(bytes) => {
                shard.metrics.bytes_out.fetch_add(bytes, Ordering::Relaxed);
                if reply.keep_alive && sent {
                    shard.links.keep(link, shard.handle.now());
                }
            }
            Err(failure) => failure.log_cut(&self.request.id_text()),
        }
        Handled { op: self.op, status: reply.status, broken }
    }

    fn write_head(&self, out: &mut Vec<u8>, link: &Link, reply: &Reply) -> BodyLength {
        let mut head = self.request.shard.with_date(|date| start_head(out, reply.status, date));
        for (name, value) in link.fields(reply) {
            let own = ["connection", "content-length", "date", "transfer-encoding", OFFER_HEADER];
            if !own.iter().any(|own| own.eq_ignore_ascii_case(name)) {
                add_field(&mut head, name, value);
            }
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
