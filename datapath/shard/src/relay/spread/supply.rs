//! Asks the owner and other keepers for the blocks of a hot object.

use std::time::Duration;

use weir_cluster::NodeId;
use weir_conn::full;
use weir_http::{HttpError, Method, Reply};
use weir_replicas::spread::{Suppliers, Supply, Want};
use weir_ring::Buf;
use weir_types::ObjectName;
use weir_types::limits::{IO_BUFFER_BYTES, KEEPER_STALL_SECONDS_MAX, STALL_SECONDS_MAX};

use crate::fail::Failure;
use crate::http::fields::{HELD_BLOCKS, HELD_HEADER, NODE_HEADER, WANT_HEADER};
use crate::object::place::{Place, There};
use crate::peers::{self, Asked, Link, LinkError};
use crate::shard::Shard;

/// The other nodes, as suppliers of one object's blocks.
pub(super) struct Nodes<'n> {
    pub(super) shard: &'n Shard,
    pub(super) object: &'n Place,
}

/// An answer whose bytes are arriving.
pub(super) struct Arriving {
    there: There,
    /// `None` after the last byte.
    link: Option<Link>,
    left: u64,
    keep_alive: bool,
    /// The longest wait for a byte.
    within: Duration,
}

/// Received bytes.
pub(super) struct Piece(Buf);

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Sends a request of this protocol. It takes no turn of the relays: those may all be waiting for it.
pub(super) async fn ask(
    shard: &Shard,
    (there, name): (&There, &ObjectName),
    fields: &[(&str, String)],
    within: Duration,
) -> Result<(Link, Reply), Failure> {
    let (asked, grant) =
        (Asked::about(Method::Get, &there.bucket, name, fields), super::grant(&there.bucket));
    let answer = std::pin::pin!(shard.handle.timeout(within, peers::ask(shard, &grant, there, &asked)));
    let answer = peers::while_reachable(shard, there, async { Ok(answer.await) }).await;
    let answer = answer.map_err(|error| peers::failed(there, error))?;
    answer.unwrap_or_else(|_| {
        Err(peers::failed(there, LinkError::Away(format!("no response within {within:?}"))))
    })
}

/// The node that an answer names.
pub(super) fn named_node(link: &Link, reply: &Reply) -> Option<NodeId> {
    NodeId::new(peers::field(link, reply, NODE_HEADER)?).ok()
}

impl Suppliers for Nodes<'_> {
    type Body = Arriving;
    type Piece = Piece;
    type Error = Failure;

    async fn ask(&self, node: &NodeId, want: &Want) -> Result<Supply<Arriving>, Failure> {
        // The object's view may be older than the keeper, if the read is long.
        let there = There { view: self.shard.view(), ..self.object.at(node) };
        let seconds = if *node == want.owner { STALL_SECONDS_MAX } else { KEEPER_STALL_SECONDS_MAX };
        let fields = [(HELD_HEADER, HELD_BLOCKS.to_owned()), (WANT_HEADER, want.to_string())];
        let (left, within) = (want.part.range.len, Duration::from_secs(seconds));
        let (mut link, reply) = ask(self.shard, (&there, &self.object.name), &fields, within).await?;
        if reply.status == 200 && reply.length == Some(left) {
            link.conn.consume(reply.bytes());
            return Ok(Supply::Bytes(Arriving {
                there,
                link: Some(link),
                left,
                keep_alive: reply.keep_alive,
                within,
            }));
        }
        let keeper = named_node(&link, &reply);
        peers::keep_after(self.shard, link, &reply);
        keeper.map(Supply::Referral).ok_or_else(|| peers::failed(&there, LinkError::Answered(reply.status)))
    }

    async fn read(&self, body: &mut Arriving, most: u64) -> Result<Piece, Failure> {
        let failed = |error: LinkError| peers::failed(&body.there, error);
        let link =
            body.link.as_mut().ok_or_else(|| failed(HttpError::Reply("expected more bytes").into()))?;
        let most = most.min(IO_BUFFER_BYTES as u64) as usize;
        // From the heap. With buffers of the pool, two nodes could each hold their last one and wait for the other.
        let mut buf = full(self.shard.handle.buffers().heap(most));
        let mut len = link.conn.pending().len().min(most);
        if len > 0 {
            buf[..len].copy_from_slice(&link.conn.pending()[..len]);
            link.conn.consume(len);
        } else {
            let receive = async { Ok(link.conn.recv(buf, 0, most, body.within).await?) };
            (len, buf) = peers::while_reachable(self.shard, &body.there, receive).await.map_err(failed)?;
        }
        buf.set_len(len);
        body.left -= len as u64;
        if let Some(link) = body.link.take_if(|_| body.left == 0).filter(|_| body.keep_alive) {
            peers::keep(self.shard, link);
        }
        Ok(Piece(buf))
    }

    fn unwanted_referral(&self) -> Failure {
        Failure::Overloaded("the owner referred to another node: expected the bytes")
    }
}
