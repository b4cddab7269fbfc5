//! The action of a policy that each operation is.

#![deny(clippy::wildcard_enum_match_arm)]

use weir_types::policy::{Action, Need};

use crate::attrs::Acl;
use crate::op::{BucketOp, ObjectOp, S3Op};
use crate::settings::Setting;
use crate::tags::Tags;

fn of_setting(setting: Setting) -> Action {
    let Setting::Read(name) = setting else { return Action::Other };
    match name {
        "website" => Action::GetBucketWebsite,
        "encryption" => Action::GetEncryptionConfiguration,
        "replication" => Action::GetReplicationConfiguration,
        "object-lock" => Action::GetBucketObjectLockConfiguration,
        "ownershipControls" => Action::GetBucketOwnershipControls,
        "logging" => Action::GetBucketLogging,
        "notification" => Action::GetBucketNotification,
        "accelerate" => Action::GetAccelerateConfiguration,
        "requestPayment" => Action::GetBucketRequestPayment,
        "retention" => Action::GetObjectRetention,
        "legal-hold" => Action::GetObjectLegalHold,
        _ => Action::Other,
    }
}

impl BucketOp {
    /// The rights that the caller needs.
    pub fn need(&self) -> Need {
        let action = match self {
            Self::Document(kind, of, _) => return kind.need(*of),
            // Each name is judged by itself.
            Self::DeleteObjects(_) => Action::DeleteObject,
            Self::Delete => Action::DeleteBucket,
            Self::Head | Self::ListObjects(_) => Action::ListBucket,
            Self::ListVersions(_) => Action::ListBucketVersions,
            Self::ListUploads(_) => Action::ListBucketMultipartUploads,
            Self::GetLocation => Action::GetBucketLocation,
            Self::GetVersioning => Action::GetBucketVersioning,
            Self::PutVersioning(_) => Action::PutBucketVersioning,
            Self::GetAcl => Action::GetBucketAcl,
            Self::PutAcl(..) => Action::PutBucketAcl,
            Self::GetPolicyStatus => Action::GetBucketPolicyStatus,
            Self::Absent(setting, _) => of_setting(*setting),
            Self::Create(_) | Self::DeleteAbsent(_) => Action::Other,
        };
        // A listing of versions shows every name, so a denial of listings must hold for it.
        Need::of(self.access(), action).guarded(Action::ListBucket, action == Action::ListBucketVersions)
    }
}

impl ObjectOp {
    /// The rights that the caller needs. `has_version` says that the request names a version.
    pub fn need(&self, has_version: bool) -> Need {
        let action = match self {
            Self::Get(_) | Self::Head(_) | Self::GetAttributes(_) => Action::GetObject,
            Self::Put(_)
            | Self::Copy(_)
            | Self::CreateUpload(_)
            | Self::UploadPart(_)
            | Self::UploadPartCopy(_)
            | Self::CompleteUpload(_) => Action::PutObject,
            Self::Delete(_) => Action::DeleteObject,
            Self::GetTagging => Action::GetObjectTagging,
            Self::PutTagging(_) => Action::PutObjectTagging,
            Self::DeleteTagging => Action::DeleteObjectTagging,
            Self::GetAcl => Action::GetObjectAcl,
            Self::PutAcl(..) => Action::PutObjectAcl,
            Self::AbortUpload { .. } => Action::AbortMultipartUpload,
            Self::ListParts(_) => Action::ListMultipartUploadParts,
            Self::Absent(setting, _) => of_setting(*setting),
        };
        Need::of(self.access(), action)
            .guarded(Action::PutObjectTagging, self.tags().is_some_and(|tags| !tags.is_empty()))
            .guarded(Action::PutObjectAcl, self.acl_of_write().is_some_and(|acl| acl != Acl::Private))
            .guarded(Action::GetObjectAttributes, matches!(self, Self::GetAttributes(_)))
            .of_version(has_version)
    }

    /// The tags that the head of a write gives its object.
    pub fn tags(&self) -> Option<&Tags> {
        if let Self::Copy(copy) = self {
            return copy.replace_tags.as_ref();
        }
        self.attrs().map(|attrs| &attrs.tags)
    }

    /// Whether the object's tags are not in the head: they are in the body, in the upload, or those of a source.
    pub fn has_tags_elsewhere(&self) -> bool {
        let is_of_upload =
            matches!(self, Self::UploadPart(_) | Self::UploadPartCopy(_) | Self::CompleteUpload(_));
        is_of_upload || matches!(self, Self::PutTagging(_) | Self::Copy(_)) && self.tags().is_none()
    }

    fn acl_of_write(&self) -> Option<Acl> {
        if let Self::Copy(copy) = self { Some(copy.acl) } else { self.attrs().map(|attrs| attrs.acl) }
    }

    fn attrs(&self) -> Option<&crate::attrs::ObjectAttrs> {
        if let Self::Put(put) = self {
            return Some(&put.attrs);
        }
        let Self::CreateUpload(upload) = self else { return None };
        Some(&upload.attrs)
    }
}

impl S3Op {
    /// Whether the request has a canned ACL that would make something public in S3.
    pub fn has_public_acl(&self) -> bool {
        let acl = match self {
            Self::Bucket { op: BucketOp::PutAcl(acl, _), .. }
            | Self::Object { op: ObjectOp::PutAcl(acl, _), .. } => Some(*acl),
            Self::Object { op, .. } => op.acl_of_write(),
            Self::Bucket { .. } | Self::ListBuckets(_) => None,
        };
        matches!(acl, Some(Acl::PublicRead | Acl::PublicReadWrite | Acl::AuthenticatedRead))
    }
}
