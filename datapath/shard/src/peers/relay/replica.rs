//! Sends the changes of a protected object to another target that has a replica of it.

use weir_auth::Grant;
use weir_http::{HttpError, Method, Reply};
use weir_replicas::Verdict;
use weir_ring::Buf;
use weir_store::{CommitId, Record};
use weir_types::ObjectName;

use super::fetch::{Asked, head_of, path_of, query_of};
use super::link::{Link, LinkError, Turn};
use super::record::record_text;
use super::{LAST_WORDS, address, answer_within, failed, while_here};
use crate::fail::Failure;
use crate::object::place::There;
use crate::peers::fields::{
    CRC_HEADER, HELD_HEADER, HELD_REPLICA, OVER_HEADER, PARTS_HEADER, RECORD_HEADER, TURN_HEADER,
};
use crate::shard::Shard;

/// The replica of an object at another target.
pub(crate) struct Replica<'r> {
    pub(crate) shard: &'r Shard,
    /// The rights of this node at the other target.
    pub(crate) grant: &'r Grant,
    pub(crate) there: &'r There,
    pub(crate) name: &'r ObjectName,
    /// The number of the replica plan under which this owner chose the other target.
    pub(crate) plan: u64,
    /// The number of the change.
    pub(crate) turn: CommitId,
}

/// The metadata of an object that is sent.
#[derive(Clone, Copy)]
pub(crate) struct Sending<'s> {
    pub(crate) record: &'s Record,
    /// Sizes of its multipart parts.
    pub(crate) parts: &'s [u64],
    /// The crc32c of its bytes, if it is known.
    pub(crate) crc32c: Option<u32>,
}

impl<'r> Replica<'r> {
    /// Asks the other target to remove the object.
    pub(crate) async fn remove(&self) -> Result<Verdict, Failure> {
        self.at_once(Method::Delete, Vec::new(), &[]).await
    }

    /// Asks the other target to replace the metadata, if the object there has the commit ID `over`.
    pub(crate) async fn set_custom(&self, over: CommitId, record: &Record) -> Result<Verdict, Failure> {
        let fields = vec![(RECORD_HEADER, record_text(record)), (OVER_HEADER, over.to_string())];
        self.at_once(Method::Put, fields, &[]).await
    }

    /// Sends a small object in one message.
    pub(crate) async fn put(&self, sending: Sending<'_>, content: &[u8]) -> Result<Verdict, Failure> {
        let mut body = sizes(sending.parts);
        body.extend_from_slice(content);
        self.at_once(Method::Put, fields_of(sending), &body).await
    }

    /// Begins to send an object. Its bytes must follow.
    pub(crate) async fn begin(&self, sending: Sending<'_>) -> Result<Putting<'_>, Failure> {
        let turn = self.shard.links.turn(&self.there.owner)?;
        let before = sizes(sending.parts);
        let bytes = before.len() as u64 + sending.record.size;
        let (to, mut head) = self.head(Method::Put, fields_of(sending), bytes)?;
        head.extend_from_slice(&before);
        let asked = self.shard.links.ask(&self.shard.handle, to, &head, None, false);
        let (link, _) = while_here(self.shard, self.there, asked).await.map_err(|e| self.failed(e))?;
        Ok(Putting { replica: self, link, _turn: turn })
    }

    /// Sends head and body in one write. The request may be retried, so the other target may carry it out twice.
    async fn at_once(
        &self,
        method: Method,
        fields: Vec<(&'static str, String)>,
        body: &[u8],
    ) -> Result<Verdict, Failure> {
        let _turn = self.shard.links.turn(&self.there.owner)?;
        let (to, mut all) = self.head(method, fields, body.len() as u64)?;
        all.extend_from_slice(body);
        let asked = self.shard.links.ask(&self.shard.handle, to, &all, Some(answer_within("")), true);
        let (link, reply) = while_here(self.shard, self.there, asked).await.map_err(|e| self.failed(e))?;
        let reply = reply.ok_or_else(|| self.failed(HttpError::Reply("expected an answer").into()))?;
        self.outcome(link, &reply)
    }

    fn head(
        &self,
        method: Method,
        mut fields: Vec<(&'static str, String)>,
        body_bytes: u64,
    ) -> Result<(super::Address<'_>, Vec<u8>), Failure> {
        fields.push((HELD_HEADER, HELD_REPLICA.to_owned()));
        fields.push((TURN_HEADER, format!("{} {}", self.plan, self.turn)));
        let to = address(self.there).map_err(|e| self.failed(e))?;
        let bucket = &self.there.bucket;
        let (path, query) = (path_of(bucket, self.name), query_of(bucket));
        let asked = Asked { method, path, query, fields: &fields, body_bytes };
        let head = head_of(self.shard, self.grant, self.there, &asked, &to.0.to_string());
        Ok((to, head.map_err(|e| self.failed(e.into()))?))
    }

    fn outcome(&self, mut link: Link, reply: &Reply) -> Result<Verdict, Failure> {
        let status = reply.status;
        if reply.keep_alive && reply.length == Some(0) && link.conn.pending().len() == reply.bytes() {
            link.conn.consume(reply.bytes());
            self.shard.links.keep(link, self.shard.handle.now());
        }
        match status {
            200 => Ok(Verdict::Done),
            409 => Ok(Verdict::Differs),
            507 => Err(Failure::Full(format!("t[{}] has no room for the object", self.there.owner))),
            other => Err(self.failed(LinkError::Answered(other))),
        }
    }

    fn failed(&self, error: LinkError) -> Failure {
        failed(self.there, error)
    }
}

/// An object that is being sent.
pub(crate) struct Putting<'r> {
    replica: &'r Replica<'r>,
    link: Link,
    _turn: Turn<'r>,
}

impl Putting<'_> {
    /// Sends `buf[range]`.
    pub(crate) async fn send(&mut self, buf: Buf, range: std::ops::Range<usize>) -> Result<(), Failure> {
        let Err(error) = self.link.conn.send(buf, range).await else { return Ok(()) };
        // The other target may have sent an answer that says why it stopped receiving.
        let refused = self.link.reply(LAST_WORDS).await.is_ok_and(|reply| reply.status == 507);
        let full = format!("t[{}] has no room for the object", self.replica.there.owner);
        Err(if refused { Failure::Full(full) } else { self.replica.failed(error.into()) })
    }

    /// Waits until the object is durable there.
    pub(crate) async fn finish(mut self) -> Result<Verdict, Failure> {
        let Replica { shard, there, .. } = self.replica;
        let reply = while_here(shard, there, self.link.reply(answer_within(""))).await;
        let reply = reply.map_err(|e| self.replica.failed(e))?;
        self.replica.outcome(self.link, &reply)
    }
}

fn fields_of(Sending { record, parts, crc32c }: Sending<'_>) -> Vec<(&'static str, String)> {
    let mut fields = vec![(RECORD_HEADER, record_text(record)), (PARTS_HEADER, parts.len().to_string())];
    fields.extend(crc32c.map(|crc| (CRC_HEADER, crc.to_string())));
    fields
}

fn sizes(parts: &[u64]) -> Vec<u8> {
    parts.iter().flat_map(|size| size.to_le_bytes()).collect()
}
