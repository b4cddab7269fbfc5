//! Writes the short XML answers and the error document.

use weir_types::Deleted;

use crate::attrs::Acl;
use crate::dates::iso8601;
use crate::documents::DeleteTarget;
use crate::error::S3Error;
use crate::flexible::{ChecksumType, StoredChecksum};
use crate::tags::Tags;
use crate::xml::Writer;

/// The content type of all documents in this file.
pub const CONTENT_TYPE: &str = "application/xml";

/// The owner of every bucket and object of this server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// Canonical user ID.
    pub id: String,
    /// Display name.
    pub display_name: String,
}

impl Default for Owner {
    fn default() -> Self {
        Self { id: "weir".into(), display_name: "weir".into() }
    }
}

/// An ETag with quotes, as headers and documents show it.
pub fn quoted(etag: &str) -> String {
    in_quotes(etag).to_string()
}

/// The same as [`quoted`], without an allocation.
pub(crate) fn in_quotes(etag: &str) -> impl std::fmt::Display {
    // The weak ETag of an origin has its quotes already.
    let quote = if etag.starts_with("W/\"") { "" } else { "\"" };
    std::fmt::from_fn(move |f| write!(f, "{quote}{etag}{quote}"))
}

pub(crate) fn owner_into(w: &mut Writer, element: &'static str, owner: &Owner) {
    w.element(element, |w| {
        w.text("ID", &owner.id);
        w.text("DisplayName", &owner.display_name);
    });
}

/// Writes the error document. Answers to HEAD and 304 have no document, only the status and headers.
pub fn error(error: &S3Error, resource: &str, request_id: &str, host_id: &str) -> Vec<u8> {
    let mut w = Writer::bare("Error");
    w.text("Code", error.code.as_str());
    w.text("Message", &error.message);
    for (element, value) in &error.details {
        w.text(element, value);
    }
    w.text("Resource", resource);
    w.text("RequestId", request_id);
    w.text("HostId", host_id);
    w.finish()
}

/// Whether the answer to `method` has the error document as its body.
pub fn error_has_body(error: &S3Error, method: &str) -> bool {
    method != "HEAD" && error.status() != 304
}

/// Answer to GetBucketLocation. The element is empty for the default region.
pub fn location(region: &str) -> Vec<u8> {
    let mut w = Writer::new("LocationConstraint");
    if region != DEFAULT_REGION {
        w.own_text(region);
    }
    w.finish()
}

/// The region whose location constraint is empty.
pub const DEFAULT_REGION: &str = "us-east-1";

/// Answer to GetBucketVersioning; `None` if versioning was never set.
pub fn versioning(enabled: Option<bool>) -> Vec<u8> {
    let mut w = Writer::new("VersioningConfiguration");
    w.optional("Status", enabled.map(|on| if on { "Enabled" } else { "Suspended" }));
    w.finish()
}

/// Answer to GetObjectTagging and GetBucketTagging.
pub fn tagging(tags: &Tags) -> Vec<u8> {
    tag_set(tags.iter())
}

pub(crate) fn tag_set<'t>(tags: impl Iterator<Item = (&'t str, &'t str)>) -> Vec<u8> {
    let mut w = Writer::new("Tagging");
    w.element("TagSet", |w| {
        for (key, value) in tags {
            w.element("Tag", |w| {
                w.text("Key", key);
                w.text("Value", value);
            });
        }
    });
    w.finish()
}

/// Answer to GetObjectAcl and GetBucketAcl. The owner has full control, and nobody else has access.
pub fn private_acl(owner: &Owner) -> Vec<u8> {
    acl(owner, Acl::Private)
}

/// The document of a canned ACL, for a caller that remembers which one was set.
pub fn acl(owner: &Owner, acl: Acl) -> Vec<u8> {
    const ALL: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
    const KNOWN: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";
    const LOG: &str = "http://acs.amazonaws.com/groups/s3/LogDelivery";
    let groups: &[(&str, &str)] = match acl {
        Acl::PublicRead => &[(ALL, "READ")],
        Acl::PublicReadWrite => &[(ALL, "READ"), (ALL, "WRITE")],
        Acl::AuthenticatedRead => &[(KNOWN, "READ")],
        Acl::LogDeliveryWrite => &[(LOG, "WRITE"), (LOG, "READ_ACP")],
        // The owner of the bucket is also the owner of its objects, and already has full control.
        Acl::Private | Acl::AwsExecRead | Acl::BucketOwnerRead | Acl::BucketOwnerFullControl => &[],
    };
    let mut w = Writer::new("AccessControlPolicy");
    owner_into(&mut w, "Owner", owner);
    w.element("AccessControlList", |w| {
        for (uri, permission) in groups {
            grant_into(
                w,
                " xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"Group\"",
                permission,
                |w| {
                    w.text("URI", uri);
                },
            );
        }
        let user = " xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"CanonicalUser\"";
        grant_into(w, user, "FULL_CONTROL", |w| {
            w.text("ID", &owner.id);
            w.text("DisplayName", &owner.display_name);
        });
    });
    w.finish()
}

fn grant_into(w: &mut Writer, attributes: &'static str, permission: &str, grantee: impl FnOnce(&mut Writer)) {
    w.element("Grant", |w| {
        w.start("Grantee", attributes);
        grantee(w);
        w.end();
        w.text("Permission", permission);
    });
}

fn checksum_into(w: &mut Writer, checksum: Option<&StoredChecksum>) {
    if let Some(sum) = checksum {
        w.text(sum.kind.element(), &sum.wire());
        w.text("ChecksumType", sum.checksum_type().as_str());
    }
}

/// Answer to CopyObject.
pub fn copy_object_result(etag: &str, mtime_ns: u64, checksum: Option<&StoredChecksum>) -> Vec<u8> {
    copy_result("CopyObjectResult", etag, mtime_ns, checksum)
}

/// Answer to UploadPartCopy.
pub fn copy_part_result(etag: &str, mtime_ns: u64, checksum: Option<&StoredChecksum>) -> Vec<u8> {
    copy_result("CopyPartResult", etag, mtime_ns, checksum)
}

fn copy_result(root: &'static str, etag: &str, mtime_ns: u64, checksum: Option<&StoredChecksum>) -> Vec<u8> {
    let mut w = Writer::new(root);
    w.text("LastModified", &iso8601(mtime_ns));
    w.text("ETag", &quoted(etag));
    if let Some(sum) = checksum {
        w.text(sum.kind.element(), &sum.wire());
    }
    w.finish()
}

/// Answer to CreateMultipartUpload. Its checksum settings are in headers:
/// [`crate::multipart::upload_headers`].
pub fn initiate_multipart(bucket: &str, key: &str, upload_id: &str) -> Vec<u8> {
    let mut w = Writer::new("InitiateMultipartUploadResult");
    w.text("Bucket", bucket);
    w.text("Key", key);
    w.text("UploadId", upload_id);
    w.finish()
}

/// Answer to CompleteMultipartUpload; `location` is the object's URL.
pub fn complete_multipart(
    location: &str,
    bucket: &str,
    key: &str,
    etag: &str,
    checksum: Option<&StoredChecksum>,
) -> Vec<u8> {
    let mut w = Writer::new("CompleteMultipartUploadResult");
    w.text("Location", location);
    w.text("Bucket", bucket);
    w.text("Key", key);
    w.text("ETag", &quoted(etag));
    checksum_into(&mut w, checksum);
    w.finish()
}

/// Answer to DeleteObjects: the outcome for each key, in the order of the request. `quiet` omits the
/// successes.
pub fn delete_result<'a>(
    outcomes: impl Iterator<Item = (&'a DeleteTarget, Result<Deleted, S3Error>)>,
    quiet: bool,
) -> Vec<u8> {
    let mut w = Writer::new("DeleteResult");
    for (DeleteTarget { key, version, .. }, outcome) in outcomes {
        match outcome {
            Ok(_) if quiet => {}
            Ok(deleted) => w.element("Deleted", |w| {
                w.text("Key", key);
                w.optional("VersionId", version.as_deref());
                if deleted.is_marker {
                    w.value("DeleteMarker", true);
                    w.optional("DeleteMarkerVersionId", deleted.version.as_deref());
                }
            }),
            Err(e) => w.element("Error", |w| {
                w.text("Key", key);
                w.optional("VersionId", version.as_deref());
                w.text("Code", e.code.as_str());
                w.text("Message", &e.message);
            }),
        }
    }
    w.finish()
}

pub(crate) fn whole_checksum_into(w: &mut Writer, checksum: &StoredChecksum, t: ChecksumType) {
    // This is the only document that shows a composite value without the number of its parts.
    w.text(checksum.kind.element(), &checksum.plain());
    w.text("ChecksumType", t.as_str());
}

#[cfg(test)]
#[path = "render_tests.rs"]
mod tests;
