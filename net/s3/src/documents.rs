//! Parsers for the XML bodies of requests.

use weir_types::ObjectName;
use weir_types::limits::{PARTS_MAX, S3_PAGE_MAX};
use weir_xml::Element;

use crate::conditions::{EtagMatch, WriteConditions, unquoted};
use crate::dates::parse_any_date;
use crate::error::{Result, S3Code, S3Error};
use crate::flexible::{Expected, FlexibleKind};
use crate::render::Owner;
use crate::tags::Tags;
use crate::xml::{self, Shape, malformed};

/// Reads the tags for a new bucket from a `CreateBucketConfiguration`. An empty body has none. There is only one
/// region, so any location constraint is accepted and ignored.
pub fn parse_create_bucket(body: &[u8]) -> Result<Tags> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(Tags::default());
    }
    let root = xml::parse(body, "CreateBucketConfiguration")?;
    root.child("Tags").map_or(Ok(Tags::default()), |set| tags_of(set, crate::tags::BUCKET_TAGS_MAX))
}

/// Reads a `VersioningConfiguration`: whether versioning is enabled. `MfaDelete` is refused.
pub fn parse_versioning(body: &[u8]) -> Result<bool> {
    let root = xml::parse(body, "VersioningConfiguration")?;
    if root.optional("MfaDelete").is_some_and(|v| v.trim() != "Disabled") {
        return Err(S3Error::not_implemented("MfaDelete"));
    }
    match root.required("Status")?.trim() {
        "Enabled" => Ok(true),
        "Suspended" => Ok(false),
        other => Err(malformed(format!("expected Enabled or Suspended, got {other:.32}"))),
    }
}

/// Reads the `Tagging` of an object or a bucket. `count_max` differs between the two.
pub fn parse_tagging(body: &[u8], count_max: usize) -> Result<Tags> {
    let root = xml::parse(body, "Tagging")?;
    let set = root.child("TagSet").ok_or_else(|| malformed("Tagging has no TagSet"))?;
    tags_of(set, count_max)
}

fn tags_of(set: &Element, count_max: usize) -> Result<Tags> {
    let tag = |t: &Element| Ok((t.required("Key")?.to_owned(), t.required("Value")?.to_owned()));
    Tags::new(set.all("Tag").map(tag).collect::<Result<_>>()?, count_max)
}

/// Reads an `AccessControlPolicy`. The only accepted policy gives the owner full control and nobody else any
/// access, because that is what this server enforces. An empty body is accepted too: the request has a canned
/// ACL.
pub fn parse_acl(body: &[u8], owner: &Owner) -> Result<()> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(());
    }
    let root = xml::parse(body, "AccessControlPolicy")?;
    let list = root.child("AccessControlList").ok_or_else(|| S3Error::from(S3Code::MalformedACLError))?;
    let mut full = false;
    for grant in list.all("Grant") {
        let grantee = grant.child("Grantee").ok_or_else(|| S3Error::from(S3Code::MalformedACLError))?;
        if grantee.child("EmailAddress").is_some() {
            return Err(S3Code::UnresolvableGrantByEmailAddress.into());
        }
        match grantee.optional("ID").map(str::trim) {
            Some(id) if id == owner.id => {}
            Some(id) => return Err(S3Error::argument("CanonicalUser/ID", id, "the grantee is not known")),
            None => return Err(S3Error::not_implemented("a grant to a group")),
        }
        full |= grant.optional("Permission").is_some_and(|p| p.trim() == "FULL_CONTROL");
    }
    if full { Ok(()) } else { Err(S3Error::not_implemented("an ACL without full control for the owner")) }
}

/// The content of a `Delete` document: up to 1000 objects.
#[derive(Debug, Clone, PartialEq)]
pub struct DeleteRequest {
    /// The objects to delete, in the order sent.
    pub objects: Vec<DeleteTarget>,
    /// Whether the answer should list only failures.
    pub quiet: bool,
}

/// One object of a [`DeleteRequest`].
#[derive(Debug, Clone, PartialEq)]
pub struct DeleteTarget {
    /// The key as sent, which the answer repeats.
    pub key: String,
    /// The object's name, or the error if the key is not valid. The error applies to this key alone.
    pub name: Result<ObjectName>,
    /// The version to delete, if the request names one.
    pub version: Option<String>,
    /// Conditions on the delete.
    pub conditions: WriteConditions,
}

/// Reads a `Delete`.
pub fn parse_delete(body: &[u8]) -> Result<DeleteRequest> {
    let root = xml::parse(body, "Delete")?;
    let objects: Vec<_> = root.all("Object").map(delete_target).collect::<Result<_>>()?;
    if objects.is_empty() || objects.len() > S3_PAGE_MAX {
        return Err(malformed(format!("{} objects: expected 1 to {S3_PAGE_MAX}", objects.len())));
    }
    let quiet = root.optional("Quiet").is_some_and(|q| q.trim().eq_ignore_ascii_case("true"));
    Ok(DeleteRequest { objects, quiet })
}

fn delete_target(node: &Element) -> Result<DeleteTarget> {
    let key = node.required("Key")?.to_owned();
    let name = crate::names::object_name(key.as_bytes());
    let version = node.optional("VersionId").map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned);
    let name = name.and_then(|name| crate::object_route::version(version.as_deref()).map(|_| name));
    let date = |t: &str| parse_any_date(t).ok_or_else(|| malformed("LastModifiedTime is not a date"));
    let size = |t: &str| t.trim().parse().map_err(|_| malformed("Size is not a number"));
    let conditions = WriteConditions {
        if_match: node.optional("ETag").map(EtagMatch::parse),
        if_none_match: None,
        if_match_mtime: node.optional("LastModifiedTime").map(date).transpose()?,
        if_match_size: node.optional("Size").map(size).transpose()?,
    };
    Ok(DeleteTarget { key, name, version, conditions })
}

/// A part as `CompleteMultipartUpload` names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPart {
    /// 1..=10000.
    pub number: u32,
    /// ETag without quotes.
    pub etag: String,
    /// Checksums that the part must have.
    pub checksums: Vec<Expected>,
}

/// Reads a `CompleteMultipartUpload`. It must have at least one part, and part numbers must ascend
/// (`InvalidPartOrder`). Of a part that was sent again and is named twice, the last one counts.
pub fn parse_complete(body: &[u8]) -> Result<Vec<NamedPart>> {
    let root = xml::parse(body, "CompleteMultipartUpload")?;
    let mut parts: Vec<_> = root.all("Part").map(named_part).collect::<Result<_>>()?;
    if parts.is_empty() || parts.len() > PARTS_MAX as usize {
        return Err(malformed(format!("{} parts: expected 1 to {PARTS_MAX}", parts.len())));
    }
    parts.reverse();
    parts.dedup_by_key(|part| part.number);
    parts.reverse();
    if parts.windows(2).any(|w| matches!(w, [a, b] if a.number >= b.number)) {
        return Err(S3Code::InvalidPartOrder.into());
    }
    Ok(parts)
}

fn named_part(node: &Element) -> Result<NamedPart> {
    let number = node.required("PartNumber")?.trim().parse().ok().filter(|n| (1..=PARTS_MAX).contains(n));
    let number = number.ok_or_else(|| {
        S3Error::new(S3Code::InvalidArgument, format!("a part number must be between 1 and {PARTS_MAX}"))
    })?;
    let sum = |kind: FlexibleKind| {
        let wire = node.optional(kind.element())?.trim().to_owned();
        Some(Expected { kind, wire })
    };
    let checksums = FlexibleKind::ALL.into_iter().filter_map(sum).collect();
    Ok(NamedPart { number, etag: unquoted(node.required("ETag")?.trim()).to_owned(), checksums })
}

#[cfg(test)]
#[path = "documents_tests.rs"]
mod tests;
