//! Sends a relayed request to one node, and receives the head of the answer.

use std::cell::Cell;
use std::future::pending;
use std::net::Shutdown;
use std::pin::pin;

use futures_util::future::select;
use weir_conn::{Conn, ConnError};
use weir_http::{Method, Reply};
use weir_ring::{Fd, sys};

use super::body::{self, Outcome};
use super::head::Carried;
use super::slot::Slot;
use super::{AT_ONCE_BYTES_MAX, Relay, is_read};
use crate::fail::Failure;
use crate::http::body::Body;
use crate::http::fields::FAILOVER_HEADER;
use crate::metrics::Op;
use crate::peers::{LAST_WORDS, Link, address, answer_within, field, unless, watch};

/// An answer whose head has arrived.
pub(super) struct Response<'s> {
    pub(super) link: Link,
    pub(super) reply: Reply,
    /// Whether the whole body of the request was sent. If not, the peer would take the next request for its rest.
    pub(super) is_sent: bool,
    pub(super) slot: Slot<'s>,
}

/// One attempt of a request.
pub(super) struct Attempt<'a> {
    pub(super) carried: Carried,
    /// Whether to stop waiting for the node.
    pub(super) abandons: &'a dyn Fn() -> bool,
    /// Is set once the request must not be sent again: its body is consumed, or the node may carry a change out.
    pub(super) is_spent: &'a Cell<bool>,
}

impl<'h> Relay<'_, 'h> {
    pub(super) async fn exchange(
        &self,
        conn: &mut Conn,
        body: &mut Body,
        Attempt { carried, abandons, is_spent }: Attempt<'_>,
    ) -> Result<Response<'h>, Failure> {
        let (shard, asked) = (self.request.shard, &self.request.head);
        let to = address(self.there).map_err(|e| self.failed(e))?;
        let mut slot = Slot::take(shard, &self.there.owner, self.grant).await?;
        // The request may have waited here, or in the socket of a frozen process.
        self.expect_client()?;
        let (is_empty, waits) = match carried {
            Carried::Nothing => (true, false),
            Carried::Bytes(n) => (n == 0, n > AT_ONCE_BYTES_MAX),
            Carried::Chunks | Carried::AwsChunks => (false, true),
        };
        let (again, within) = (is_read(asked.method), answer_within(asked.query));
        // An S3 upload has no effect without its body.
        let is_upload = || waits && asked.method == Method::Put && self.op != Op::Copy && self.is_s3();
        let head = |proof| {
            is_spent.set(!again && !is_upload());
            self.head(carried, waits, proof)
        };
        let first = (waits || carried == Carried::Nothing).then_some(within);
        let ask = pin!(shard.links.ask_with(&shard.handle, to, head, first, again));
        let (mut link, reply) = self.wait(&mut slot, abandons, ask).await?.map_err(|e| self.failed(e))?;
        let (reply, is_sent) = match reply {
            Some(reply) if reply.status != 100 => (Ok(reply), carried == Carried::Nothing),
            interim => {
                interim.iter().for_each(|interim| link.conn.consume(interim.bytes()));
                is_spent.set(!(again && is_empty));
                // Boxed: each request would hold the state of this future.
                let sending = Box::pin(body::send(conn, body, &link.conn, &shard.links.pipe, carried));
                let sent = match waits {
                    true => self.or_shut_down(&link.conn.sock, abandons, sending).await,
                    false => sending.await,
                };
                match sent? {
                    Outcome::Sent => {
                        self.expect_client()?;
                        (self.wait(&mut slot, abandons, pin!(link.reply(within))).await?, true)
                    }
                    Outcome::Refused => (link.reply(LAST_WORDS).await, false),
                }
            }
        };
        Ok(Response { link, reply: reply.map_err(|e| self.failed(e))?, is_sent, slot })
    }

    fn expect_client(&self) -> Result<(), Failure> {
        if self.is_abandoned_change() { Err(ConnError::Closed.into()) } else { Ok(()) }
    }

    /// Whether the node has refused the request for a reason of its own. The AIS API reports an origin's failure as 502.
    pub(super) fn is_refused(&self, Response { link, reply, .. }: &Response<'_>) -> bool {
        reply.status == 503 && (!self.is_s3() || field(link, reply, FAILOVER_HEADER).is_some())
    }

    /// Waits for the node.
    async fn wait<T>(
        &self,
        slot: &mut Slot<'h>,
        abandons: &dyn Fn() -> bool,
        work: impl Future<Output = T> + Unpin,
    ) -> Result<T, Failure> {
        let (shard, node, mut is_shed) = (self.request.shard, &self.there.owner, false);
        let gives_up = || {
            is_shed = self.there.bucket.is_remote()
                && !slot.step_aside(&shard.links, node, self.grant)
                && is_read(self.request.head.method);
            is_shed || abandons()
        };
        unless(shard, node, gives_up, work).await.map_err(|error| match is_shed {
            true => Failure::Overloaded("too many requests wait for origins"),
            false => self.failed(error),
        })
    }

    /// Runs a transfer between the client and the node. Cancelling it would lose bytes of the client's connection. So
    /// if the caller gives up, this shuts the node's socket down, and the transfer fails by itself.
    pub(super) async fn or_shut_down<T>(
        &self,
        sock: &Fd,
        gives_up: impl FnMut() -> bool,
        transfer: impl Future<Output = T> + Unpin,
    ) -> T {
        let guard = async {
            watch(self.request.shard, &self.there.owner, gives_up).await;
            // An error means that the connection has ended already.
            let _ = sys::shutdown(sock, Shutdown::Both);
            pending().await
        };
        select(transfer, pin!(guard)).await.factor_first().0
    }
}
