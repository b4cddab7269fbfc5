//! Every operation of the S3 API with its typed parameters. The router refuses all other requests.

#![deny(clippy::wildcard_enum_match_arm)]

use weir_types::{Access, BucketName, DocumentKind, DocumentUse, ObjectName, RangeSpec};

use crate::attrs::{Acl, ObjectAttrs, Overrides};
use crate::body::BodyPlan;
use crate::conditions::{ReadConditions, WriteConditions};
use crate::error::{Result, S3Code, S3Error};
use crate::flexible::{ChecksumType, FlexibleKind};
use crate::listing::{ListObjects, ListVersions};
use crate::settings::Setting;
use crate::storage::StorageClass;
use crate::tags::Tags;
use crate::uploads::{ListBuckets, ListParts, ListUploads};

/// One request as a typed operation.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "one value lives per request, on the stack of its task")]
pub enum S3Op {
    /// `GET /`: lists the buckets that the credential may see.
    ListBuckets(ListBuckets),
    /// An operation on a bucket, for the control core.
    Bucket {
        /// The bucket.
        bucket: BucketName,
        /// The operation.
        op: BucketOp,
    },
    /// An operation on an object, for the shard.
    Object {
        /// The object's bucket.
        bucket: BucketName,
        /// The object's name.
        key: ObjectName,
        /// `versionId`, if the request has one.
        version: Option<String>,
        /// The operation.
        op: ObjectOp,
    },
}

/// Operations on a bucket. Some comments name a parser for the XML body. In that case, read the body (at most
/// `XML_BYTES_MAX` bytes), check it with [`BodyPlan::verify`], and pass it to the named `parse` function.
#[derive(Debug, Clone, PartialEq)]
pub enum BucketOp {
    /// Body: [`crate::documents::parse_create_bucket`] (may be empty).
    Create(CreateBucket),
    /// Delete an empty bucket. Answer: 204, `BucketNotEmpty` or `NoSuchBucket`.
    Delete,
    /// Answer: 200 with `x-amz-bucket-region`, or 404 without a body.
    Head,
    /// Answer: [`crate::render::location`].
    GetLocation,
    /// Answer: [`crate::render::versioning`].
    GetVersioning,
    /// Body: [`crate::documents::parse_versioning`].
    PutVersioning(BodyPlan),
    /// Both versions of the listing API. Answer: [`ListObjects::render`].
    ListObjects(ListObjects),
    /// Answer: [`ListVersions::render`].
    ListVersions(ListVersions),
    /// Answer: [`ListUploads::render`].
    ListUploads(ListUploads),
    /// Multi-object delete. Body: [`crate::documents::parse_delete`].
    /// Answer: [`crate::render::delete_result`].
    DeleteObjects(BodyPlan),
    /// Answer: [`crate::render::private_acl`].
    GetAcl,
    /// Any canned ACL is accepted, but the bucket stays private. Body: [`crate::documents::parse_acl`].
    /// Answer: 200, empty.
    PutAcl(Acl, BodyPlan),
    /// A use of one of the bucket's documents. See [`crate::bucket_documents`].
    Document(DocumentKind, DocumentUse, Option<BodyPlan>),
    /// Answer: [`crate::bucket_documents::policy_status`].
    GetPolicyStatus,
    /// A subresource that no bucket of this server has. Answer: `NoSuchBucket` if the bucket does not exist,
    /// else this value.
    Absent(Setting, Absent),
    /// Deletes a subresource that no bucket has. Answer: 204 if the bucket exists, because the delete is
    /// idempotent.
    DeleteAbsent(&'static str),
}

/// The answer to GET of a subresource that this server does not support. The caller has checked that the
/// bucket exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absent {
    /// An error code with its usual message, such as `NoSuchBucketPolicy`.
    Error(crate::S3Code),
    /// An error code with its own message, because the usual one does not say enough.
    Refused(crate::S3Code, &'static str),
    /// 200 and this fixed document, such as an empty `BucketLoggingStatus`.
    Document(&'static str),
}

impl Absent {
    /// The document or the error to send.
    pub fn answer(self) -> Result<&'static str> {
        match self {
            Self::Document(text) => Ok(text),
            Self::Error(code) => Err(code.into()),
            Self::Refused(code, message) => Err(S3Error::new(code, message)),
        }
    }
}

/// Parameters of CreateBucket.
#[derive(Debug, Clone, PartialEq)]
pub struct CreateBucket {
    /// The requested canned ACL.
    pub acl: Acl,
    /// Whether the bucket is to have Object Lock.
    pub has_lock: bool,
    /// How to check the body.
    pub body: BodyPlan,
}

/// Operations on an object.
#[derive(Debug, Clone, PartialEq)]
pub enum ObjectOp {
    /// GetObject. HeadObject has the same parameters and only omits the body.
    Get(GetObject),
    /// HeadObject; see [`ObjectOp::Get`].
    Head(GetObject),
    /// Answer: 200 with `ETag` and checksum headers, no body.
    Put(PutObject),
    /// Answer: [`crate::render::copy_object_result`].
    Copy(CopyObject),
    /// Answer: 204, even if the object did not exist.
    Delete(DeleteObject),
    /// Answer: [`crate::attributes::render`].
    GetAttributes(GetAttributes),
    /// Answer: [`crate::render::tagging`]. An object without tags has an empty set.
    GetTagging,
    /// Body: [`crate::documents::parse_tagging`]. Answer: 200.
    PutTagging(BodyPlan),
    /// Answer: 204.
    DeleteTagging,
    /// Answer: [`crate::render::private_acl`].
    GetAcl,
    /// The same as [`BucketOp::PutAcl`].
    PutAcl(Acl, BodyPlan),
    /// Answer: [`crate::render::initiate_multipart`].
    CreateUpload(CreateUpload),
    /// Answer: 200 with `ETag` and checksum headers.
    UploadPart(UploadPart),
    /// Answer: [`crate::render::copy_part_result`].
    UploadPartCopy(UploadPartCopy),
    /// Body: [`crate::documents::parse_complete`], then [`crate::multipart::check_parts`]. Answer:
    /// [`crate::render::complete_multipart`].
    CompleteUpload(CompleteUpload),
    /// Answer: 204 or `NoSuchUpload`.
    AbortUpload {
        /// The upload's ID.
        upload_id: String,
    },
    /// Answer: [`ListParts::render`].
    ListParts(ListParts),
    /// A subresource that no object has. Answer: `NoSuchKey` if the object does not exist, else this value.
    Absent(Setting, Absent),
}

/// Parameters of GetObject and HeadObject.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct GetObject {
    /// `Range`, if it is one well-formed byte range. Any other value is ignored, as RFC 9110 requires.
    pub range: Option<RangeSpec>,
    /// `partNumber`, 1..=10000. It cannot be combined with `range`.
    pub part: Option<u32>,
    /// `If-*`, including `If-Range`. Call [`ReadConditions::check`] before sending anything.
    pub conditions: ReadConditions,
    /// `response-*`: replaces headers of the answer.
    pub overrides: Overrides,
    /// `x-amz-checksum-mode: ENABLED`: include stored checksums if the answer is the whole object.
    pub checksum_mode: bool,
}

/// Parameters of PutObject.
#[derive(Debug, Clone, PartialEq)]
pub struct PutObject {
    /// Content headers, user metadata and tags to store with the object.
    pub attrs: ObjectAttrs,
    /// How to decode and check the body.
    pub body: BodyPlan,
    /// `If-Match` and `If-None-Match`. The committer checks them.
    pub conditions: WriteConditions,
}

/// The object that a copy reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySource {
    /// Its bucket.
    pub bucket: BucketName,
    /// Its name.
    pub key: ObjectName,
    /// Its version, if the request names one.
    pub version: Option<String>,
}

/// Parameters of CopyObject.
#[derive(Debug, Clone, PartialEq)]
pub struct CopyObject {
    /// The object to copy.
    pub source: CopySource,
    /// `x-amz-copy-source-if-*`. A failed condition is 412, never 304. Call [`ReadConditions::check_source`].
    pub source_conditions: ReadConditions,
    /// `None` copies the source's attributes, `Some` replaces them (`x-amz-metadata-directive: REPLACE`).
    pub replace: Option<ObjectAttrs>,
    /// `None` copies the source's tags, `Some` replaces them (`x-amz-tagging-directive: REPLACE`).
    pub replace_tags: Option<Tags>,
    /// `x-amz-object-annotation-directive`: whether the copy gets the source's annotations. Only S3 origins have those.
    pub copies_annotations: Option<bool>,
    /// Conditions on the destination.
    pub conditions: WriteConditions,
    /// The checksum to compute for the copy; `None` keeps that of the source.
    pub checksum: Option<FlexibleKind>,
    /// Storage class of the copy. `None` is STANDARD, even if the source has another class.
    pub storage_class: Option<StorageClass>,
    /// Encryption of the copy at the origin of a remote bucket. The copy does not inherit the source's encryption.
    pub encryption: crate::Encryption,
    /// The lock of the copy at that origin. The copy does not inherit the source's lock either.
    pub lock: crate::Lock,
    /// The canned ACL of the copy.
    pub acl: Acl,
}

impl CopyObject {
    /// Refuses to copy an object onto itself if the request changes nothing. Naming a storage class counts as
    /// a change, even if it is the same one.
    pub fn check_target(&self, bucket: &BucketName, key: &ObjectName) -> Result<()> {
        let is_described = self.replace.is_some() || self.replace_tags.is_some();
        let changes = is_described || self.storage_class.is_some() || !self.encryption.fields().is_empty();
        if changes
            || self.source.version.is_some()
            || self.source.bucket != *bucket
            || self.source.key != *key
        {
            return Ok(());
        }
        let text = "a copy of an object onto itself must change its metadata, tags or storage class";
        Err(S3Error::new(S3Code::InvalidRequest, text))
    }
}

/// Parameters of DeleteObject.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct DeleteObject {
    /// `If-Match` and the other conditions.
    pub conditions: WriteConditions,
}

/// Parameters of GetObjectAttributes.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct GetAttributes {
    /// The requested attributes.
    pub wanted: crate::attributes::Wanted,
    /// `x-amz-max-parts`, at most 1000.
    pub max_parts: usize,
    /// `x-amz-part-number-marker`: list only parts after this number.
    pub part_marker: u32,
    /// `If-*`.
    pub conditions: ReadConditions,
}

/// Parameters of CreateMultipartUpload.
#[derive(Debug, Clone, PartialEq)]
pub struct CreateUpload {
    /// Attributes to store with the completed object.
    pub attrs: ObjectAttrs,
    /// `x-amz-checksum-algorithm`: the checksum that each part must have.
    pub checksum: Option<FlexibleKind>,
    /// `x-amz-checksum-type`. The default depends on the kind: full object for CRC64NVME, composite for the
    /// others.
    pub checksum_type: Option<ChecksumType>,
}

/// Parameters of UploadPart.
#[derive(Debug, Clone, PartialEq)]
pub struct UploadPart {
    /// The upload's ID.
    pub upload_id: String,
    /// The part's number, 1..=10000.
    pub part: u32,
    /// How to decode and check the body.
    pub body: BodyPlan,
}

/// Parameters of UploadPartCopy.
#[derive(Debug, Clone, PartialEq)]
pub struct UploadPartCopy {
    /// The upload's ID.
    pub upload_id: String,
    /// The part's number, 1..=10000.
    pub part: u32,
    /// The object to copy from.
    pub source: CopySource,
    /// `x-amz-copy-source-range`, including its first and last byte. A range beyond the source's end is
    /// `InvalidRange`: call [`crate::multipart::resolve_copy_range`].
    pub range: Option<(u64, u64)>,
    /// `x-amz-copy-source-if-*`.
    pub source_conditions: ReadConditions,
}

/// Parameters of CompleteMultipartUpload.
#[derive(Debug, Clone, PartialEq)]
pub struct CompleteUpload {
    /// The upload's ID. The upload may be gone because an earlier attempt succeeded. The object's ETag then equals
    /// [`crate::multipart::etag`] of the parts' ETags in the body: answer with the same success again.
    pub upload_id: String,
    /// `If-Match` and `If-None-Match` on the object's name.
    pub conditions: WriteConditions,
    /// How to check the XML body. It is not object data and is never aws-chunked.
    pub body: BodyPlan,
    /// `x-amz-checksum-*`: the checksum that the completed object must have.
    pub expected: Option<crate::flexible::Expected>,
    /// `x-amz-mp-object-size`: the size that the completed object must have, in bytes.
    pub size: Option<u64>,
}

impl CompleteUpload {
    /// Compares the future object with the client's expectations. `size` is in bytes. `checksum` is computed
    /// from those of the parts, if the upload stores any.
    pub fn check(&self, size: u64, checksum: Option<&crate::flexible::StoredChecksum>) -> Result<()> {
        if let Some(expected) = self.size.filter(|expected| *expected != size) {
            let text = format!("the parts have {size} bytes, x-amz-mp-object-size says {expected}");
            return Err(S3Error::new(S3Code::InvalidRequest, text));
        }
        match (&self.expected, checksum) {
            (None, _) => Ok(()),
            (Some(expected), Some(sum)) if sum.kind == expected.kind => expected.check_completed(sum),
            (Some(expected), _) => {
                let text = format!("the upload keeps no {}", expected.kind.as_str());
                Err(S3Error::new(S3Code::InvalidRequest, text))
            }
        }
    }
}

impl S3Op {
    /// The access that the credential must have, on the bucket if there is one.
    pub fn access(&self) -> Access {
        match self {
            Self::ListBuckets(_) => Access::LIST_BUCKETS,
            Self::Bucket { op, .. } => op.access(),
            Self::Object { op, .. } => op.access(),
        }
    }

    /// S3's name of the operation, for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::ListBuckets(_) => "ListBuckets",
            Self::Bucket { op, .. } => op.name(),
            Self::Object { op, .. } => op.name(),
        }
    }

    /// The bucket, if the operation has one.
    pub fn bucket(&self) -> Option<&BucketName> {
        match self {
            Self::ListBuckets(_) => None,
            Self::Bucket { bucket, .. } | Self::Object { bucket, .. } => Some(bucket),
        }
    }

    /// The source of a copy. The credential also needs [`Access::GET`] on the source's bucket.
    pub fn source(&self) -> Option<&CopySource> {
        let Self::Object { op, .. } = self else { return None };
        match op {
            ObjectOp::Copy(c) => Some(&c.source),
            ObjectOp::UploadPartCopy(c) => Some(&c.source),
            ObjectOp::Get(_)
            | ObjectOp::Head(_)
            | ObjectOp::Put(_)
            | ObjectOp::Delete(_)
            | ObjectOp::GetAttributes(_)
            | ObjectOp::GetTagging
            | ObjectOp::PutTagging(_)
            | ObjectOp::DeleteTagging
            | ObjectOp::GetAcl
            | ObjectOp::PutAcl(..)
            | ObjectOp::CreateUpload(_)
            | ObjectOp::UploadPart(_)
            | ObjectOp::CompleteUpload(_)
            | ObjectOp::AbortUpload { .. }
            | ObjectOp::ListParts(_)
            | ObjectOp::Absent(..) => None,
        }
    }

    /// How to decode and check the body. `None` if the body has no meaning; it is then read and dropped.
    pub fn body(&self) -> Option<&BodyPlan> {
        match self {
            Self::ListBuckets(_) => None,
            Self::Bucket { op, .. } => match op {
                BucketOp::Create(c) => Some(&c.body),
                BucketOp::PutVersioning(b) | BucketOp::DeleteObjects(b) => Some(b),
                BucketOp::Document(_, _, body) => body.as_ref(),
                BucketOp::PutAcl(_, b) => Some(b),
                BucketOp::Delete
                | BucketOp::Head
                | BucketOp::GetLocation
                | BucketOp::GetVersioning
                | BucketOp::ListObjects(_)
                | BucketOp::ListVersions(_)
                | BucketOp::ListUploads(_)
                | BucketOp::GetAcl
                | BucketOp::GetPolicyStatus
                | BucketOp::Absent(..)
                | BucketOp::DeleteAbsent(_) => None,
            },
            Self::Object { op, .. } => op.body(),
        }
    }
}

impl BucketOp {
    /// The access that the credential must have.
    pub fn access(&self) -> Access {
        match self {
            Self::Create(_) => Access::CREATE_BUCKET,
            Self::Delete => Access::DESTROY_BUCKET,
            Self::ListObjects(_) | Self::ListVersions(_) | Self::ListUploads(_) => Access::LIST_OBJECTS,
            Self::DeleteObjects(_) => Access::DELETE_OBJECT,
            Self::Document(kind, of, _) => kind.need(*of).access,
            Self::PutVersioning(_) | Self::DeleteAbsent(_) => Access::PATCH,
            Self::PutAcl(..) => Access::SET_BUCKET_ACL,
            Self::Head
            | Self::GetLocation
            | Self::GetVersioning
            | Self::GetAcl
            | Self::GetPolicyStatus
            | Self::Absent(..) => Access::HEAD_BUCKET,
        }
    }

    /// S3's name of the operation.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Create(_) => "CreateBucket",
            Self::Delete => "DeleteBucket",
            Self::Head => "HeadBucket",
            Self::GetLocation => "GetBucketLocation",
            Self::GetVersioning => "GetBucketVersioning",
            Self::PutVersioning(_) => "PutBucketVersioning",
            Self::ListObjects(_) => "ListObjects",
            Self::ListVersions(_) => "ListObjectVersions",
            Self::ListUploads(_) => "ListMultipartUploads",
            Self::DeleteObjects(_) => "DeleteObjects",
            Self::GetAcl => "GetBucketAcl",
            Self::PutAcl(..) => "PutBucketAcl",
            Self::Document(kind, of, _) => match (kind, of) {
                (DocumentKind::Policy, DocumentUse::Get) => "GetBucketPolicy",
                (DocumentKind::Policy, DocumentUse::Put) => "PutBucketPolicy",
                (DocumentKind::Policy, DocumentUse::Delete) => "DeleteBucketPolicy",
                (DocumentKind::PublicAccessBlock, DocumentUse::Get) => "GetPublicAccessBlock",
                (DocumentKind::PublicAccessBlock, DocumentUse::Put) => "PutPublicAccessBlock",
                (DocumentKind::PublicAccessBlock, DocumentUse::Delete) => "DeletePublicAccessBlock",
                (DocumentKind::Lifecycle, DocumentUse::Get) => "GetBucketLifecycleConfiguration",
                (DocumentKind::Lifecycle, DocumentUse::Put) => "PutBucketLifecycleConfiguration",
                (DocumentKind::Lifecycle, DocumentUse::Delete) => "DeleteBucketLifecycle",
                (DocumentKind::Cors, DocumentUse::Get) => "GetBucketCors",
                (DocumentKind::Cors, DocumentUse::Put) => "PutBucketCors",
                (DocumentKind::Cors, DocumentUse::Delete) => "DeleteBucketCors",
                (DocumentKind::Tags, DocumentUse::Get) => "GetBucketTagging",
                (DocumentKind::Tags, DocumentUse::Put) => "PutBucketTagging",
                (DocumentKind::Tags, DocumentUse::Delete) => "DeleteBucketTagging",
            },
            Self::GetPolicyStatus => "GetBucketPolicyStatus",
            Self::Absent(..) => "GetBucketSubresource",
            Self::DeleteAbsent(_) => "DeleteBucketSubresource",
        }
    }
}

impl ObjectOp {
    /// How to decode and check the body, for operations that have one.
    pub fn body(&self) -> Option<&BodyPlan> {
        match self {
            Self::Put(p) => Some(&p.body),
            Self::UploadPart(p) => Some(&p.body),
            Self::CompleteUpload(c) => Some(&c.body),
            Self::PutTagging(b) | Self::PutAcl(_, b) => Some(b),
            Self::Get(_)
            | Self::Head(_)
            | Self::Copy(_)
            | Self::Delete(_)
            | Self::GetAttributes(_)
            | Self::GetTagging
            | Self::DeleteTagging
            | Self::GetAcl
            | Self::CreateUpload(_)
            | Self::UploadPartCopy(_)
            | Self::AbortUpload { .. }
            | Self::ListParts(_)
            | Self::Absent(..) => None,
        }
    }

    /// The access that the credential must have.
    pub fn access(&self) -> Access {
        match self {
            Self::Get(_) => Access::GET,
            Self::Head(_) | Self::GetAttributes(_) | Self::GetTagging | Self::GetAcl | Self::Absent(..) => {
                Access::HEAD_OBJECT
            }
            Self::Put(_)
            | Self::Copy(_)
            | Self::CreateUpload(_)
            | Self::UploadPart(_)
            | Self::UploadPartCopy(_)
            | Self::CompleteUpload(_)
            | Self::AbortUpload { .. } => Access::PUT,
            Self::ListParts(_) => Access::LIST_OBJECTS,
            Self::Delete(_) => Access::DELETE_OBJECT,
            Self::PutTagging(_) | Self::DeleteTagging | Self::PutAcl(..) => Access::UPDATE_OBJECT,
        }
    }

    /// S3's name of the operation.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Get(_) => "GetObject",
            Self::Head(_) => "HeadObject",
            Self::Put(_) => "PutObject",
            Self::Copy(_) => "CopyObject",
            Self::Delete(_) => "DeleteObject",
            Self::GetAttributes(_) => "GetObjectAttributes",
            Self::GetTagging => "GetObjectTagging",
            Self::PutTagging(_) => "PutObjectTagging",
            Self::DeleteTagging => "DeleteObjectTagging",
            Self::GetAcl => "GetObjectAcl",
            Self::PutAcl(..) => "PutObjectAcl",
            Self::CreateUpload(_) => "CreateMultipartUpload",
            Self::UploadPart(_) => "UploadPart",
            Self::UploadPartCopy(_) => "UploadPartCopy",
            Self::CompleteUpload(_) => "CompleteMultipartUpload",
            Self::AbortUpload { .. } => "AbortMultipartUpload",
            Self::ListParts(_) => "ListParts",
            Self::Absent(..) => "GetObjectSubresource",
        }
    }
}
