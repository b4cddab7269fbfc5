//! Values of the interface for writes: metadata, conditions, and the body that the caller sends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use bytes::Bytes;
use futures_channel::mpsc;
use futures_util::{SinkExt, StreamExt};
use weir_types::{Checksum, ChecksumKind, ObjectName};

use crate::{ContentHeaders, OriginFields, OriginObject, RemoteBucket};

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
    /// If the value of a part's checksum is empty, the call computes it and sends it after the body.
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

/// The head of the origin's answer to a copy or a completion. S3 sends it, with the new version, before it knows the
/// result.
#[derive(Clone, Debug, Default)]
pub struct EarlyHead {
    head: Arc<OnceLock<Written>>,
    is_calling: Arc<AtomicBool>,
}

impl EarlyHead {
    /// The head, once it has arrived.
    pub fn get(&self) -> Option<&Written> {
        self.head.get()
    }

    /// Notes the head, unless an earlier try had one.
    pub fn set(&self, head: Written) {
        self.head.get_or_init(|| head);
    }

    /// Whether an S3 origin is being asked, and has not begun its answer.
    pub fn is_awaited(&self) -> bool {
        self.is_calling.load(Ordering::Acquire) && self.get().is_none()
    }

    /// Runs the call that gets this head.
    pub(crate) async fn awaited_by<T>(&self, call: impl Future<Output = T>) -> T {
        self.is_calling.store(true, Ordering::Release);
        let result = call.await;
        self.is_calling.store(false, Ordering::Release);
        result
    }
}

/// The object that a copy reads.
#[derive(Clone, Debug)]
pub struct CopySource {
    /// Its bucket, with the version that is copied.
    pub bucket: RemoteBucket,
    /// Its name.
    pub name: ObjectName,
    /// The `x-amz-copy-source-if-*` header fields.
    pub conditions: Vec<(&'static str, String)>,
}

/// An object, or a part of an upload, that the origin copies from one of its objects.
#[derive(Clone, Debug)]
pub struct CopyCall {
    /// The object to copy.
    pub source: CopySource,
    /// Whether the copy gets the content headers and user metadata of `headers`, and not those of its source.
    pub replaces_metadata: bool,
    /// The same for the tags.
    pub replaces_tags: bool,
    /// Whether the copy gets the source's annotations, if the client says so. Ignored for a part.
    pub copies_annotations: Option<bool>,
    /// The copy's metadata. Ignored for a part.
    pub headers: ObjectHeaders,
    /// Conditions on the destination. Ignored for a part.
    pub conditions: ChangeConditions,
    /// The kind of flexible checksum that the origin is to compute. Ignored for a part.
    pub checksum: Option<ChecksumKind>,
    /// The upload's ID and the part's number, for a part.
    pub part: Option<(String, u32)>,
    /// The first and the last byte of the source, for a part. `None` for all.
    pub range: Option<(u64, u64)>,
    /// Is set when the answer begins.
    pub early: EarlyHead,
}

impl CopyCall {
    /// A copy of the whole source, with its metadata and tags.
    pub fn of(source: CopySource) -> Self {
        Self {
            source,
            replaces_metadata: false,
            replaces_tags: false,
            copies_annotations: None,
            headers: ObjectHeaders::default(),
            conditions: ChangeConditions::default(),
            checksum: None,
            part: None,
            range: None,
            early: EarlyHead::default(),
        }
    }
}

/// The request that completes an upload.
#[derive(Clone, Debug, Default)]
pub struct Completion {
    /// Number and ETag without quotes of each part, in order.
    pub parts: Vec<(u32, String)>,
    /// The checksum of each part if the upload keeps one, or else none at all.
    pub checksums: Vec<Checksum>,
    /// Header fields with the size or the checksum that the object must have. Only S3 origins get them.
    pub expected: Vec<(&'static str, String)>,
    /// Is set when the answer begins.
    pub early: EarlyHead,
}

/// An open upload at an origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedUpload {
    /// The key of the object that it will make.
    pub key: String,
    /// The origin's ID.
    pub id: String,
    /// When it began.
    pub initiated: Option<SystemTime>,
}

/// An object or a part that the origin has made of bytes that it had already.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Made {
    /// The change.
    pub written: Written,
    /// Its flexible checksum, as in [`OriginObject::stated_checksum`].
    pub checksum: Option<(ChecksumKind, String)>,
    /// The version that was copied, if the source's bucket has versions.
    pub source_version: Option<String>,
}

impl From<Written> for Made {
    fn from(written: Written) -> Self {
        Self { written, ..Self::default() }
    }
}

/// A part of an open upload, as its origin lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedPart {
    /// Its number.
    pub number: u32,
    /// Size in bytes.
    pub size: u64,
    /// ETag without its quotes.
    pub etag: String,
    /// When it was written.
    pub modified: Option<SystemTime>,
    /// Its flexible checksum, in base64.
    pub checksum: Option<(ChecksumKind, String)>,
}
