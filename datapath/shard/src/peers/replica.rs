//! Sends the changes of a protected object to another target that has a replica of it.

use weir_auth::Grant;
use weir_http::{HttpError, Method, Reply};
use weir_replicas::Verdict;
use weir_ring::Buf;
use weir_store::{CommitId, Record};
use weir_types::ObjectName;

use super::fetch::{Asked, field, head_of, path_of, query_of};
use super::record::record_text;
use super::{LAST_WORDS, UploadPiece, address, answer_within, failed, while_here};
use crate::fail::Failure;
use crate::fail::LinkError;
use crate::http::fields::{
    CRC_HEADER, EARLY_HEADER, HELD_HEADER, HELD_REPLICA, OVER_HEADER, PARTS_HEADER, RECORD_HEADER,
    TICKET_HEADER, TURN_HEADER,
};
use crate::link::{Link, Turn};
use crate::shard::Shard;
use crate::there::There;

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
    /// Set if the change concerns a piece of an open upload, and not the object.
    pub(crate) upload: Option<UploadPiece<'r>>,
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

    /// Whether the other target has the part with this commit ID.
    pub(crate) async fn has_part(&self, commit: CommitId) -> Result<bool, Failure> {
        Ok(self.at_once(Method::Get, vec![(OVER_HEADER, commit.to_string())], &[]).await? == Verdict::Done)
    }

    /// Sends a small object in one message.
    pub(crate) async fn put(&self, sending: Sending<'_>, content: &[u8]) -> Result<Verdict, Failure> {
        let mut body = sizes(sending.parts);
        body.extend_from_slice(content);
        self.at_once(Method::Put, fields_of(sending), &body).await
    }

    /// Asks the other target to store the bytes that it holds under `ticket`.
    pub(crate) async fn keep(&self, record: &Record, ticket: u64, crc32c: u32) -> Result<Verdict, Failure> {
        let mut fields = fields_of(Sending { record, parts: &[], crc32c: Some(crc32c) });
        fields.push((TICKET_HEADER, ticket.to_string()));
        self.at_once(Method::Put, fields, &[]).await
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
        let reply = reply.ok_or_else(|| self.failed(HttpError::Reply("expected a response").into()))?;
        self.outcome(link, &reply)
    }

    fn head(
        &self,
        method: Method,
        mut fields: Vec<(&'static str, String)>,
        body_bytes: u64,
    ) -> Result<(super::Address<'_>, Vec<u8>), Failure> {
        fields.push((TURN_HEADER, format!("{} {}", self.plan, self.turn)));
        fields.extend(self.upload.into_iter().flat_map(UploadPiece::fields));
        head(self.shard, self.grant, (self.there, self.name), method, fields, body_bytes)
            .map_err(|e| self.failed(e))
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
            507 => Err(Failure::Full(format!("t[{}] has no space for the object", self.there.owner))),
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
        let send = async { Ok(self.link.conn.send(buf, range).await) };
        let sent = while_here(self.replica.shard, self.replica.there, send).await;
        let Err(error) = sent.map_err(|error| self.replica.failed(error))? else { return Ok(()) };
        // The other target may have sent an answer that says why it stopped receiving.
        let refused = self.link.reply(LAST_WORDS).await.is_ok_and(|reply| reply.status == 507);
        let full = format!("t[{}] has no space for the object", self.replica.there.owner);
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

/// Bytes of an object that are on their way to another target before the change that will use them.
pub(crate) struct EarlyPut {
    pub(crate) there: There,
    link: Link,
    /// The bytes that the request has announced and not sent yet.
    left: u64,
}

impl EarlyPut {
    /// Begins to send this many bytes. `kind` is the value of [`EARLY_HEADER`].
    pub(crate) async fn begin(
        shard: &Shard,
        grant: &Grant,
        (there, name): (There, &ObjectName),
        kind: &str,
        bytes: u64,
    ) -> Result<Self, LinkError> {
        let (to, head) =
            head(shard, grant, (&there, name), Method::Put, vec![(EARLY_HEADER, kind.into())], bytes)?;
        let (link, _) =
            while_here(shard, &there, shard.links.ask(&shard.handle, to, &head, None, false)).await?;
        Ok(Self { there, link, left: bytes })
    }

    /// Sends the next bytes.
    pub(crate) async fn send(&mut self, shard: &Shard, bytes: &[u8]) -> Result<(), LinkError> {
        let left = self.left.checked_sub(bytes.len() as u64);
        self.left =
            left.ok_or(HttpError::Reply("the object has more bytes than its client has announced"))?;
        while_here(shard, &self.there, async { Ok(self.link.conn.send_two(&[], bytes).await?) }).await
    }

    /// Waits until the target has all bytes, and returns their ticket. It holds them until this connection ends, or has
    /// another request.
    pub(crate) async fn ticket(&mut self, shard: &Shard) -> Result<u64, LinkError> {
        let reply = while_here(shard, &self.there, self.link.reply(answer_within(""))).await?;
        let ticket = field(&self.link, &reply, TICKET_HEADER).and_then(|text| text.parse().ok());
        self.link.conn.consume(reply.bytes());
        ticket
            .filter(|_| reply.keep_alive && reply.length == Some(0))
            .ok_or(LinkError::Answered(reply.status))
    }

    /// Keeps the connection for other requests. Call this after the change. If the cluster has changed meanwhile, the
    /// change may not have used the bytes, so the connection ends.
    pub(crate) fn end(self, shard: &Shard) {
        if self.there.view.index == shard.shared.view.load().index {
            shard.links.keep(self.link, shard.handle.now());
        }
    }
}

/// The address of the other target, and the head of a request to it.
fn head<'t>(
    shard: &Shard,
    grant: &Grant,
    (there, name): (&'t There, &ObjectName),
    method: Method,
    mut fields: Vec<(&'static str, String)>,
    body_bytes: u64,
) -> Result<(super::Address<'t>, Vec<u8>), LinkError> {
    fields.push((HELD_HEADER, HELD_REPLICA.to_owned()));
    let (to, path, query) = (address(there)?, path_of(&there.bucket, name), query_of(&there.bucket));
    let asked = Asked { method, path, query, fields: &fields, body_bytes };
    Ok((to, head_of(shard, grant, there, &asked, &to.0.to_string())?))
}

fn fields_of(Sending { record, parts, crc32c }: Sending<'_>) -> Vec<(&'static str, String)> {
    let mut fields = vec![(RECORD_HEADER, record_text(record)), (PARTS_HEADER, parts.len().to_string())];
    fields.extend(crc32c.map(|crc| (CRC_HEADER, crc.to_string())));
    fields
}

fn sizes(parts: &[u64]) -> Vec<u8> {
    parts.iter().flat_map(|size| size.to_le_bytes()).collect()
}
