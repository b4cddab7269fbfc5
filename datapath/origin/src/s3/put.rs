//! PutObject and UploadPart: the caller sends the body, and sends it again if the request must be repeated.

mod trailer;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_channel::mpsc;
use futures_util::SinkExt;
use http::{HeaderMap, Method};
use weir_types::{Checksum, ObjectName};

use super::change::{Ask, Tries, written};
use super::checksums::{self, Use};
use super::client::Client;
use crate::backend::Object;
use crate::endpoint::Endpoint;
use crate::rest::{About, Outgoing, Temporary};
use crate::write::BodySink;
use crate::{ObjectHeaders, OriginError, PutCall, RemoteBucket, Written};

/// Capacity of the channel from the caller to the connection, in chunks of the body.
const CHUNKS: usize = 2;

impl Client {
    pub(crate) async fn put(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        call: &PutCall,
        mut bodies: mpsc::Sender<BodySink>,
    ) -> Result<Written, OriginError> {
        let (endpoint, object) = (self.route(bucket, object.as_str()).await?, (bucket, object));
        // The origin has agreed to the checksum of a part when the upload began.
        let optional =
            call.checksum.as_ref().filter(|_| call.part.is_none()).map(|sum| Use::Object(sum.kind));
        let checksum =
            call.checksum.as_ref().filter(|_| !optional.is_some_and(|it| endpoint.refused_checksums.has(it)));
        match (self.put_stating(&endpoint, object, call, checksum, &mut bodies).await, checksum.and(optional))
        {
            (Err(error), Some(refused)) if checksums::may_be_unknown(&error) => {
                let written = self.put_stating(&endpoint, object, call, None, &mut bodies).await?;
                endpoint.refused_checksums.note(&endpoint.url, refused);
                Ok(written)
            }
            (done, _) => done,
        }
    }

    async fn put_stating(
        &self,
        endpoint: &Endpoint,
        (bucket, object): Object<'_>,
        call: &PutCall,
        checksum: Option<&Checksum>,
        bodies: &mut mpsc::Sender<BodySink>,
    ) -> Result<Written, OriginError> {
        let about = About {
            if_match: call.conditions.if_match.as_deref(),
            ..About::object(endpoint, bucket, object.as_str())
        };
        let number = call.part.as_ref().map(|(_, number)| number.to_string()).unwrap_or_default();
        let mut ask = Ask::new(Method::PUT, bucket, object.as_str(), weir_sigv4::UNSIGNED_PAYLOAD.to_owned());
        match &call.part {
            Some((upload, _)) => ask.query = vec![("partNumber", &number), ("uploadId", upload)],
            None => {
                describe(&mut ask, &call.headers);
                ask.conditions(&call.conditions);
            }
        }
        let stated = call.md5.get();
        if let Some(md5) = stated {
            ask.header("content-md5", STANDARD.encode(md5));
        }
        let trailing = checksum.filter(|sum| sum.value.is_empty()).map(|sum| sum.kind);
        match checksum.and_then(checksums::field) {
            Some((name, _)) if trailing.is_some() => trailer::announce(&mut ask, name, call.bytes),
            Some((name, value)) => ask.header(name, value),
            None => {}
        }
        let mut tries = Tries::begin(self, endpoint, &ask).await?;
        loop {
            let (sink, chunks) = mpsc::channel(CHUNKS);
            // If the caller has gone, the call is cancelled.
            bodies.send(BodySink(sink)).await.map_err(|_| tries.ended_by(OriginError::Stopped))?;
            let (chunks, bytes) = match trailing {
                Some(kind) => trailer::framed(chunks, kind, call.bytes),
                None => (chunks, call.bytes),
            };
            let body = Outgoing::stream(chunks, bytes, String::new(), String::new());
            let refused = match self.change_once(endpoint, about, &ask, body).await {
                (Ok(response), _) if stated.is_some() => return Ok(written(response.headers())),
                (Ok(response), _) => return checked_by_etag(about, call, response.headers()),
                (Err(mut refusal), whole) => {
                    if is_conflict(&refusal.error) {
                        // Another write was in progress. A repeated request gets the final answer.
                        refusal.temporary = Some(Temporary::default());
                    }
                    (refusal, whole)
                }
            };
            match tries.next(refused.0, refused.1).await {
                Ok(()) => {}
                // The condition failed because an earlier try, whose answer was lost, has created the object.
                Err(OriginError::Unsure(error)) if matches!(*error, OriginError::Changed { .. }) => {
                    return self.written_before(bucket, object, call).await.ok_or(*error);
                }
                Err(error) => return self.note(bucket, Err(error)),
            }
        }
    }

    /// Checks whether an earlier try of this call stored the object, by comparing size and MD5. If so, returns the
    /// result of that write.
    async fn written_before(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        call: &PutCall,
    ) -> Option<Written> {
        let facts = self.head(bucket, object).await.ok()?;
        let is_same =
            facts.size == call.bytes && facts.etag.is_some() && facts.etag == call.md5.get().map(hex::encode);
        is_same.then(|| facts.into())
    }
}

/// The result of a write whose MD5 was not known in time for the origin to check it. If the ETag is an MD5, it shows
/// whether the origin has stored the right bytes.
fn checked_by_etag(about: About<'_>, call: &PutCall, head: &HeaderMap) -> Result<Written, OriginError> {
    match (call.md5.get().map(hex::encode), super::facts::md5(head)) {
        (Some(sent), Some((_, stored))) if !sent.eq_ignore_ascii_case(&stored) => {
            Err(OriginError::Checksum { place: about.place(), kind: "md5", got: sent, expected: stored }
                .unsure())
        }
        _ => Ok(written(head)),
    }
}

fn is_conflict(error: &OriginError) -> bool {
    matches!(error, OriginError::Denied { code, .. } if code == "ConditionalRequestConflict")
}

/// Adds an object's metadata.
pub(super) fn describe(ask: &mut Ask<'_>, headers: &ObjectHeaders) {
    let c = &headers.content;
    let fields = [
        ("content-type", &c.content_type),
        ("cache-control", &c.cache_control),
        ("content-disposition", &c.disposition),
        ("content-encoding", &c.encoding),
        ("content-language", &c.language),
        ("expires", &c.expires),
        ("x-amz-storage-class", &headers.storage_class),
    ];
    for (name, value) in fields {
        value.iter().for_each(|value| ask.header(name, value));
    }
    headers.encryption.iter().chain(&headers.lock).for_each(|(name, value)| ask.header(name, value));
    headers.acl.into_iter().for_each(|acl| ask.header("x-amz-acl", acl));
    if !headers.tags.is_empty() {
        ask.header("x-amz-tagging", &headers.tags);
    }
    for (name, value) in &headers.user {
        ask.header(&format!("x-amz-meta-{}", name.to_ascii_lowercase()), value);
    }
}
