//! Reads an object of another node to copy it: its metadata, then its bytes. The request is an AIS GET, and
//! the owner adds the object's record to the answer.

use std::pin::pin;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use weir_ais::Pipeline;
use weir_ais::direct::Version;
use weir_ais::mount::PIN_HEADER;
use weir_auth::{Grant, RelayedRequest};
use weir_cluster::failover::OutageWatch;
use weir_disks::committer::now_ns;
use weir_etl::EtlError;
use weir_http::{Framing, HttpError, Method, Reply, RequestHead};
use weir_store::{Record, StoreError};
use weir_types::{
    Bucket, BucketName, ByteRange, ContentRange, Deleted, Error, ObjectName, RangeError, Reason, limits,
};

use super::record::record_of;
use super::{Failover, Intent, LAST_WORDS, address, answer_within, failed, is_gone, unless, while_here};
use crate::fail::Failure;
use crate::fail::LinkError;
use crate::http::answer::Answer;
use crate::http::fields::{RECORD_HEADER, VERSION_HEADER};
use crate::link::{Link, Turn};
use crate::records::peer::client_field;
use crate::shard::Shard;
use crate::there::There;
use weir_ring::Buf;

const U64_BYTES: usize = u64::BITS as usize / 8;

/// An object of another node, with its bytes arriving.
pub struct Fetched<'s> {
    shard: &'s Shard,
    there: There,
    record: Record,
    range: ByteRange,
    left: u64,
    link: Link,
    keep: bool,
    _turn: Turn<'s>,
}

/// The bytes of an object that a node asks its owner for.
#[derive(Clone, Copy, Default, Debug)]
pub struct Wanted<'v> {
    /// The first and the last byte. `None` for all.
    pub range: Option<(u64, u64)>,
    /// Whether the owner must first compare its cached copy with the origin, and its metadata too.
    pub latest: bool,
    /// The version of a remote object. `None` for the current one.
    pub version: Option<&'v str>,
    /// The value of a [`pin`]: the owner has just revalidated that version.
    pub pin: Option<&'v str>,
}

/// The header field that names the version of a record, so that its owner need not revalidate it again.
pub fn pin(record: &Record) -> (&'static str, String) {
    (PIN_HEADER, pinned_version(record).0.to_string())
}

/// The version of a remote object, as readers name it.
pub fn pinned_version(record: &Record) -> Version {
    Version::of(&record.etag_text(), record.size, record.last_modified_ns())
}

/// A request from this node to another one.
pub(crate) struct Asked<'a> {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) query: String,
    pub(super) fields: &'a [(&'a str, String)],
    /// Length of the body that follows a PUT.
    pub(super) body_bytes: u64,
}

impl<'a> Asked<'a> {
    /// A request about an object, without a body.
    pub(crate) fn about(
        method: Method,
        bucket: &Bucket,
        name: &ObjectName,
        fields: &'a [(&'a str, String)],
    ) -> Self {
        Self { method, path: path_of(bucket, name), query: query_of(bucket), fields, body_bytes: 0 }
    }
}

impl<'s> Fetched<'s> {
    /// Requests an object, or a range of it, from its owner or else from the node that it fails over to.
    pub(crate) async fn open(
        shard: &'s Shard,
        grant: &Grant,
        owner: &There,
        object: (&Bucket, &ObjectName),
        wanted: Wanted<'_>,
    ) -> Result<Self, Failure> {
        let open = async |there: &There| Self::open_at(shard, grant, there, object, wanted).await;
        Failover::new(shard, owner, object.1, Intent::Read).read(open).await
    }

    async fn open_at(
        shard: &'s Shard,
        grant: &Grant,
        there: &There,
        (bucket, name): (&Bucket, &ObjectName),
        Wanted { range, latest, version, pin }: Wanted<'_>,
    ) -> Result<Self, Failure> {
        let turn = shard.links.turn(&there.owner)?;
        let mut fields = vec![(RECORD_HEADER, "1".to_owned())];
        fields.extend(range.map(|(first, last)| ("Range", format!("bytes={first}-{last}"))));
        fields.extend(latest.then(|| ("Cache-Control", "no-cache".to_owned())));
        fields.extend(version.map(|version| (VERSION_HEADER, version.to_owned())));
        fields.extend(pin.map(|pin| (PIN_HEADER, pin.to_owned())));
        let asked = Asked {
            method: Method::Get,
            path: path_of(bucket, name),
            query: query_of(bucket) + if latest { "&latest-ver=true" } else { "" },
            fields: &fields,
            body_bytes: 0,
        };
        let (mut link, reply) = ask(shard, grant, there, &asked).await?;
        let failed = |error| failed(there, error);
        match reply.status {
            200 | 206 => {}
            404 => return Err(StoreError::NotFound { bucket: bucket.clone(), name: name.clone() }.into()),
            416 => return Err(RangeError::Unsatisfiable { size: size_of(&link, &reply) }.into()),
            403 => return Err(refusal(there, &mut link, &reply).await),
            other => return Err(failed(LinkError::Answered(other))),
        }
        let expected = |what| failed(HttpError::Reply(what).into());
        let record = field(&link, &reply, RECORD_HEADER).and_then(record_of);
        let record = record.ok_or_else(|| expected("expected the object's record"))?;
        if version.is_some_and(|version| !weir_cache::version::is_of(&record, version)) {
            return Err(expected("expected the version that was asked for"));
        }
        let left =
            reply.body_bytes(Method::Get).ok_or_else(|| expected("expected the length of its body"))?;
        let range = ByteRange { start: range.map_or(0, |(first, _)| first), len: left };
        link.conn.consume(reply.bytes());
        let (there, keep) = (there.clone(), reply.keep_alive);
        Ok(Self { shard, there, record, range, left, link, keep, _turn: turn })
    }

    /// Asks the owner for the record of an object that the caller may read, without any of its bytes. `bucket` is the
    /// name in the S3 API. `None` after any refusal or failure.
    pub(crate) async fn record_at(
        shard: &Shard,
        grant: &Grant,
        there: &There,
        (bucket, name, version): (&BucketName, &ObjectName, Option<&str>),
    ) -> Option<Record> {
        let _turn = shard.links.turn(&there.owner).ok()?;
        let path = format!("/s3/{bucket}/{}", encoded(name.as_str()));
        let query =
            version.map_or("x-id=HeadObject".into(), |version| format!("versionId={}", encoded(version)));
        let fields = &[(RECORD_HEADER, "1".to_owned())];
        let asked = Asked { method: Method::Head, path, query, fields, body_bytes: 0 };
        let (link, reply) = ask(shard, grant, there, &asked).await.ok()?;
        let record = field(&link, &reply, RECORD_HEADER).filter(|_| reply.status == 200).and_then(record_of);
        shard.links.keep_after(link, &reply, Some(0));
        record
    }

    /// Takes an object out of an answer whose head is already received.
    pub(super) fn of(
        shard: &'s Shard,
        there: &There,
        mut link: Link,
        reply: &Reply,
        turn: Turn<'s>,
    ) -> Result<Self, Failure> {
        let expected = |what| failed(there, HttpError::Reply(what).into());
        let record = field(&link, reply, RECORD_HEADER).and_then(record_of);
        let record = record.ok_or_else(|| expected("expected the object's record"))?;
        let left =
            reply.body_bytes(Method::Get).ok_or_else(|| expected("expected the length of its body"))?;
        link.conn.consume(reply.bytes());
        let range = ByteRange { start: 0, len: record.size };
        Ok(Self {
            shard,
            there: there.clone(),
            record,
            range,
            left,
            link,
            keep: reply.keep_alive,
            _turn: turn,
        })
    }

    /// Its metadata, without the location of its bytes on the other node.
    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    /// The range of bytes that this request returns.
    pub(crate) fn range(&self) -> ByteRange {
        self.range
    }

    /// Fills the buffer with the next bytes. Returns the buffer and the number of bytes in it; 0 at the end.
    pub(crate) async fn fill(&mut self, mut buf: Buf) -> Result<(Buf, usize), Failure> {
        let within = Duration::from_secs(limits::STALL_SECONDS_MAX);
        let most = |room: usize, left: u64| room.min(usize::try_from(left).unwrap_or(usize::MAX));
        let mut at = 0;
        while self.left > 0 && at < buf.len() {
            let room = most(buf.len() - at, self.left);
            let pending = self.link.conn.pending();
            let n = if pending.is_empty() {
                let receive = async { Ok(self.link.conn.recv(buf, at, room, within).await?) };
                let received = while_here(self.shard, &self.there, receive).await;
                let n;
                (n, buf) = received.map_err(|e| failed(&self.there, e))?;
                n
            } else {
                let n = room.min(pending.len());
                if let (Some(to), Some(from)) = (buf.get_mut(at..at + n), pending.get(..n)) {
                    to.copy_from_slice(from);
                }
                self.link.conn.consume(n);
                n
            };
            at += n;
            self.left -= n as u64;
        }
        Ok((buf, at))
    }

    /// Reads the sizes of the parts, which are sent before the bytes.
    pub(super) async fn sizes(&mut self, count: usize) -> Result<Vec<u64>, Failure> {
        // The capacity is rounded up, and the object's bytes follow the sizes.
        let mut buf = self.shard.handle.buffers().heap(count * U64_BYTES);
        buf.set_len(count * U64_BYTES);
        let (bytes, n) = self.fill(buf).await?;
        let sizes = bytes.get(..n).unwrap_or_default().as_chunks::<8>().0;
        if sizes.len() != count {
            return Err(failed(&self.there, HttpError::Reply("expected the sizes of its parts").into()));
        }
        Ok(sizes.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect())
    }

    /// Keeps the connection for reuse if everything was read.
    pub(crate) fn close(self) {
        if self.left == 0 && self.keep {
            self.shard.links.keep(self.link, self.shard.handle.now());
        }
    }
}

/// Sends a GET to another node, and receives its whole answer. The body may have `most` bytes.
pub async fn whole_answer(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    (path, fields): (String, &[(&str, String)]),
    most: usize,
) -> Result<Answer, Failure> {
    let asked = Asked { method: Method::Get, path, query: "whole".into(), fields, body_bytes: 0 };
    answer_to(shard, grant, there, &asked, most).await
}

/// Like [`have_copied`], with these header fields. Returns the response, for the client.
pub async fn answer_to_copy(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    (bucket, name): (&Bucket, &ObjectName),
    to_name: &ObjectName,
    fields: &[(&str, String)],
) -> Result<Answer, Failure> {
    let query = format!("{}&object_to={}", query_of(bucket), encoded(&there.bucket.uname(to_name.as_str())));
    let asked = Asked { query, ..Asked::about(Method::Put, bucket, name, fields) };
    let mut answer = answer_to(shard, grant, there, &asked, super::PIECE_BYTES).await?;
    let of_link = ["connection", "content-length", "date"];
    answer.headers.retain(|(name, _)| !of_link.iter().any(|other| other.eq_ignore_ascii_case(name)));
    Ok(answer)
}

async fn answer_to(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    asked: &Asked<'_>,
    most: usize,
) -> Result<Answer, Failure> {
    let _turn = shard.links.turn(&there.owner)?;
    let (mut link, reply) = ask(shard, grant, there, asked).await?;
    let length =
        reply.length.and_then(|length| usize::try_from(length).ok()).filter(|length| *length <= most);
    let length = length.ok_or_else(|| failed(there, HttpError::Reply("expected a shorter body").into()))?;
    let headers = link.fields(&reply).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    link.conn.consume(reply.bytes());
    let mut body = Vec::with_capacity(length);
    loop {
        let at_hand = link.conn.pending().len().min(length - body.len());
        body.extend_from_slice(&link.conn.pending()[..at_hand]);
        link.conn.consume(at_hand);
        if body.len() == length {
            break;
        }
        let more = link.conn.more(Duration::from_secs(limits::STALL_SECONDS_MAX), super::PIECE_BYTES).await;
        more.map_err(|error| failed(there, error.into()))?;
    }
    if reply.keep_alive {
        shard.links.keep(link, shard.handle.now());
    }
    Ok(Answer { headers, body: body.into(), ..Answer::new(reply.status) })
}

/// Asks the owner of `to` to copy an object of this node. That owner then reads the object from here. The `fields`
/// say when the copy can be skipped, and which version this node has.
pub async fn have_copied(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    (bucket, name): (&Bucket, &ObjectName),
    (to, to_name): (&Bucket, &ObjectName),
    fields: &[(&str, String)],
) -> Result<(), Failure> {
    let _turn = shard.links.turn(&there.owner)?;
    let query = format!("{}&object_to={}", query_of(bucket), encoded(&to.uname(to_name.as_str())));
    let (path, body_bytes) = (path_of(bucket, name), 0);
    let asked = Asked { method: Method::Put, path, query, fields, body_bytes };
    have_made(shard, grant, there, &asked, (bucket, name)).await
}

/// Asks the owner of a remote object to delete it, or one of its versions. `bucket` is the name in the S3 API, and
/// `fields` are the client's condition and its headers for the origin.
pub async fn have_deleted(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    (bucket, name): (&BucketName, &ObjectName),
    (version, fields): (Option<&str>, Vec<(&'static str, String)>),
) -> Result<Deleted, Failure> {
    let _turn = shard.links.turn(&there.owner)?;
    let (path, query) = (
        format!("/s3/{bucket}/{}", encoded(name.as_str())),
        format!("versionId={}", encoded(version.unwrap_or_default())),
    );
    let (link, reply) = ask(
        shard,
        grant,
        there,
        &Asked { method: Method::Delete, path, query, fields: &fields, body_bytes: 0 },
    )
    .await?;
    let version = field(&link, &reply, "x-amz-version-id").map(str::to_owned);
    let deleted = Deleted { version, is_marker: field(&link, &reply, "x-amz-delete-marker").is_some() };
    match reply.status {
        204 => shard.links.keep_after(link, &reply, Some(0)),
        412 => return Err(Error::new(Reason::Precondition("If-Match"), "the origin has another ETag").into()),
        status @ (400..=499 | 501) => {
            let why = format!(
                "the origin refused the delete with status {status}: delete this object or version alone to see why"
            );
            return Err(Error::new(Reason::ByOrigin { status, code: String::new() }, why).into());
        }
        other => return Err(failed(there, LinkError::Answered(other))),
    }
    Ok(deleted)
}

/// Sends a request that makes another object out of the object `name`.
async fn have_made(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    asked: &Asked<'_>,
    (bucket, name): (&Bucket, &ObjectName),
) -> Result<(), Failure> {
    let (mut link, reply) = ask(shard, grant, there, asked).await?;
    if !matches!(reply.status, 200 | 404) {
        return Err(refusal(there, &mut link, &reply).await);
    }
    shard.links.keep_after(link, &reply, reply.length);
    match reply.status {
        200 => Ok(()),
        _ => Err(StoreError::NotFound { bucket: bucket.clone(), name: name.clone() }.into()),
    }
}

/// Asks the owner of `to` to transform an object of this node. That owner then reads the object from here.
pub(crate) async fn have_transformed(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    (bucket, name): (&Bucket, &ObjectName),
    (to, to_name): (&Bucket, &ObjectName),
    (pipeline, job): (&Pipeline, &str),
) -> Result<(), Failure> {
    let _turn = shard.links.turn(&there.owner)?;
    let (first, more) = pipeline.stages.split_first().ok_or(Failure::Unsupported("an empty pipeline"))?;
    let query = format!(
        "{}&object_to={}&etl_name={}&etl_pipeline={}&etl_args={}&uuid={job}",
        query_of(bucket),
        encoded(&to.uname(to_name.as_str())),
        encoded(first),
        encoded(&more.join(",")),
        encoded(&pipeline.args),
    );
    let (path, body_bytes) = (path_of(bucket, name), 0);
    let asked = Asked { method: Method::Put, path, query, fields: &[], body_bytes };
    have_made(shard, grant, there, &asked, (bucket, name)).await
}

/// The failure for an answer that refuses a copy. A lasting refusal keeps its status and its reason, so that no client
/// retries it.
async fn refusal(there: &There, link: &mut Link, reply: &Reply) -> Failure {
    let lasting: fn(String) -> Failure = match reply.status {
        403 => |why| Error::new(Reason::Forbidden, why).into(),
        422 => |why| EtlError::Failed(why).into(),
        507 => Failure::Full,
        other => return failed(there, LinkError::Answered(other)),
    };
    let unread = || format!("t[{}] returned {}, and has noted the reason", there.owner, reply.status);
    lasting(reason(link, reply).await.unwrap_or_else(unread))
}

/// The text of the error in the answer of another node. `None` if it does not arrive.
async fn reason(link: &mut Link, reply: &Reply) -> Option<String> {
    // Allow more than the text's limit: an AIS error escapes some characters and has other fields too.
    let most = 2 * limits::ETL_ERROR_BYTES_MAX + 1024;
    let whole = reply.bytes() + usize::try_from(reply.length?).ok().filter(|length| *length <= most)?;
    while link.conn.pending().len() < whole {
        link.conn.more(LAST_WORDS, whole).await.ok()?;
    }
    let body = link.conn.pending().get(reply.bytes()..whole)?;
    let error: serde_json::Value = serde_json::from_slice(body).ok()?;
    let text = error.get("message")?.as_str()?;
    Some(text.trim_start_matches("ETL error: ").to_owned())
}

pub(crate) async fn ask(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    asked: &Asked<'_>,
) -> Result<(Link, Reply), Failure> {
    let failed = |error| failed(there, error);
    let to = address(there).map_err(failed)?;
    let again = matches!(asked.method, Method::Get | Method::Head);
    let mut may_resend = again;
    let (link, reply) = loop {
        let head = head_of(shard, grant, there, asked, &to.0.to_string()).map_err(|e| failed(e.into()))?;
        let asking =
            pin!(shard.links.ask(&shard.handle, to, &head, Some(answer_within(&asked.query)), again));
        let (outage, mut is_back) = (OutageWatch::default(), false);
        let gives_up = || {
            is_back = may_resend && outage.has_recovered(&shard.view(), &there.owner);
            is_back || is_gone(shard, &there.owner)
        };
        let answer = unless(shard, &there.owner, gives_up, asking).await;
        if !is_back {
            break answer.map_err(failed)?.map_err(failed)?;
        }
        may_resend = false;
    };
    let reply = reply.ok_or_else(|| failed(HttpError::Reply("expected a response").into()))?;
    Ok((link, reply))
}

/// Writes the head of a request, with the fields by which this node vouches for it.
pub(super) fn head_of(
    shard: &Shard,
    grant: &Grant,
    there: &There,
    asked: &Asked<'_>,
    host: &str,
) -> Result<Vec<u8>, HttpError> {
    let target = format!("{}?{}", asked.path, asked.query);
    let passed = RelayedRequest {
        to: there.owner.as_str(),
        method: asked.method.as_str(),
        target: &target,
        index: there.view.index,
        at_ms: now_ns() / 1_000_000,
    };
    let vouched = shard.shared.vouching.as_ref().map(|v| v.fields(grant, &passed, weir_auth::Proof::Mac));
    let vouched = vouched.ok_or(HttpError::Reply("this node has no join secret"))?;
    let mut out = Vec::with_capacity(1024);
    let mut head = RequestHead::new(&mut out, asked.method, &asked.path, &asked.query, host)?;
    for (name, value) in asked.fields {
        head.header(name, value)?;
    }
    for (name, value) in vouched.iter().chain(&client_field()) {
        head.header(name, value)?;
    }
    let framing = match asked.method {
        Method::Put => Framing::Length(asked.body_bytes),
        _ => Framing::None,
    };
    head.finish(framing, false);
    Ok(out)
}

pub(super) fn path_of(bucket: &Bucket, name: &ObjectName) -> String {
    format!("/v1/objects/{}/{}", bucket.name, encoded(name.as_str()))
}

pub(super) fn query_of(bucket: &Bucket) -> String {
    let namespace = format!("@{}#{}", bucket.namespace.uuid, bucket.namespace.name);
    format!("provider={}&namespace={}", bucket.provider.as_str(), encoded(&namespace))
}

/// Percent-encodes all characters that could have a meaning in a path or a query.
fn encoded(text: &str) -> PercentEncode<'_> {
    const MEANT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, MEANT)
}

pub(crate) fn field<'l>(link: &'l Link, reply: &Reply, name: &str) -> Option<&'l str> {
    link.fields(reply).find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// The object's size, out of `Content-Range: bytes */size`.
fn size_of(link: &Link, reply: &Reply) -> u64 {
    field(link, reply, "content-range").and_then(|value| ContentRange::parse(value)?.size).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use weir_types::{BucketName, Provider};

    use super::*;

    #[test]
    fn names_go_as_they_are() {
        let bucket = Bucket::global(Provider::Ais, BucketName::new("b").unwrap());
        let name = ObjectName::new("/a b/../%2f?x=ü").unwrap();
        let (path, query) = (path_of(&bucket, &name), query_of(&bucket));
        let op = weir_ais::route(Method::Get, &path, &query).unwrap();
        let weir_ais::AisOp::Object { bucket: got, object, .. } = op else { panic!("{op:?}") };
        assert_eq!((got, object), (bucket, name));
    }
}
