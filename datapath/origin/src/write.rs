//! Values of the interface for writes: metadata, conditions, and the body that the caller sends.

use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use bytes::Bytes;
use futures_channel::mpsc;
use futures_util::{SinkExt, StreamExt};
use weir_types::{Checksum, ChecksumKind};

use crate::{ContentHeaders, OriginFields, OriginObject};

/// Metadata that a write gives its object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectHeaders {
    /// Content headers.
    pub content: ContentHeaders,
    /// User metadata: names without `x-amz-meta-`.
    pub user: Vec<(String, String)>,
    /// Tags, form-encoded. Empty if there are none.
    pub tags: String,
    /// Storage class. `None`: the bucket's default.
    pub storage_class: Option<String>,
    /// Header fields that ask for encryption at rest.
    pub encryption: Vec<(&'static str, String)>,
    /// A canned ACL. Only S3 has these, and other origins ignore it.
    pub acl: Option<&'static str>,
    /// Header fields that ask for an object lock. Only S3 has these, so callers must refuse them for other origins.
    pub lock: Vec<(&'static str, String)>,
}

impl ObjectHeaders {
    /// The fields that the object has by this request, and that the origin's answer does not repeat.
    pub fn fields(&self) -> OriginFields {
        OriginFields::of_request(&self.lock).with_tags(self.tags.split_terminator('&').count())
    }
}

/// The flexible checksum that an upload keeps of each part, and of its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct UploadChecksum {
    /// Its kind.
    pub kind: ChecksumKind,
    /// Whether the object's checksum is that of its parts' checksums, and not that of its bytes.
    pub is_composite: bool,
}

/// Conditions of a change, as the values of their header fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeConditions {
    /// `If-Match`: `*`, or ETags in quotes.
    pub if_match: Option<String>,
    /// `If-None-Match`, in the same form.
    pub if_none_match: Option<String>,
}

/// The MD5 of a body. The caller sets it at the latest before it sends the last byte. If it is set when the
/// call begins, the origin checks it.
pub type BodyDigest = Arc<OnceLock<[u8; 16]>>;

/// An object, or a part of an upload, whose body the caller sends.
#[derive(Clone, Debug, Default)]
pub struct PutCall {
    /// Length of the body in bytes.
    pub bytes: u64,
    /// The MD5 of the body. After a lost answer, it shows whether this call or another writer stored the object.
    pub md5: BodyDigest,
    /// A flexible checksum of the body, for an S3 origin to keep. A part must have the kind that its upload keeps.
    pub checksum: Option<Checksum>,
    /// The object's metadata. Ignored for a part.
    pub headers: ObjectHeaders,
    /// Conditions. Ignored for a part.
    pub conditions: ChangeConditions,
    /// The upload's ID and the part's number, for a part.
    pub part: Option<(String, u32)>,
}

/// A change that the origin carried out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// ETag without its quotes.
    pub etag: Option<String>,
    /// Version ID, if the bucket has versions.
    pub version: Option<String>,
    /// The time of the change. S3 does not state it in its answers to most writes, so it is usually the time
    /// of the answer.
    pub modified: Option<SystemTime>,
    /// The object's encryption, as far as the answer states it.
    pub fields: OriginFields,
}

/// The result of an earlier try, which a look at the object has shown.
impl From<OriginObject> for Written {
    fn from(found: OriginObject) -> Self {
        Self { etag: found.etag, version: found.version, modified: found.last_modified, fields: found.fields }
    }
}

/// The requests for the body of a [`PutCall`]. A call that must be repeated needs its body again.
#[derive(Debug)]
pub struct BodyTries(pub(crate) mpsc::Receiver<BodySink>);

impl BodyTries {
    /// The next request for the whole body, from its first byte. `None` when the call is over.
    pub async fn next(&mut self) -> Option<BodySink> {
        self.0.next().await
    }
}

/// Takes the body of one try. Dropping it before the last byte breaks the request off: then the origin does
/// not carry it out.
#[derive(Debug)]
pub struct BodySink(pub(crate) mpsc::Sender<Bytes>);

impl BodySink {
    /// Sends the next bytes. Waits while the origin is slower. Returns `false` if this try is over.
    pub async fn send(&mut self, bytes: Bytes) -> bool {
        self.0.send(bytes).await.is_ok()
    }
}
