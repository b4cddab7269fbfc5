//! Listings of buckets, multipart uploads and their parts.

use weir_types::limits::{PARTS_MAX, S3_PAGE_MAX};

use crate::dates::iso8601;
use crate::error::{Result, S3Error};
use crate::flexible::{ChecksumType, FlexibleKind, StoredChecksum};
use crate::listing::{Scope, decode_token, encode_token};
use crate::render::{Owner, owner_into, quoted};
use crate::request::Query;
use crate::storage;
use crate::xml::Writer;

/// The beginning of an upload's ID if only the origin has a record of the upload. A dot and the origin's ID follow.
pub const NO_LOCAL_ID: &str = "origin";
/// Maximum number of buckets per page. This is S3's limit, and it also applies if the request names none.
const BUCKETS_PAGE_MAX: usize = 10_000;

/// Parameters of ListBuckets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListBuckets {
    /// List only names with this prefix.
    pub prefix: String,
    /// Maximum number of buckets per page, up to 10,000. `None` means 10,000.
    pub max_buckets: Option<usize>,
    /// List only names greater than this.
    pub after: Option<String>,
    /// `bucket-region`: list only buckets in this region.
    pub region: Option<String>,
}

/// One bucket of the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketEntry<'a> {
    /// Its name.
    pub name: &'a str,
    /// When the bucket was created, in nanoseconds since 1970.
    pub created_ns: u64,
}

impl ListBuckets {
    pub(crate) fn parse(query: &Query) -> Result<Self> {
        let max_buckets = query.count("max-buckets")?.map(|n| n as usize);
        if let Some(n) = max_buckets.filter(|n| !(1..=BUCKETS_PAGE_MAX).contains(n)) {
            return Err(S3Error::argument("max-buckets", &n.to_string(), "expected 1 to 10000"));
        }
        Ok(Self {
            prefix: query.get("prefix").unwrap_or_default().to_owned(),
            max_buckets,
            after: query.filled("continuation-token").map(decode_token).transpose()?,
            region: query.filled("bucket-region").map(str::to_owned),
        })
    }

    /// Writes the answer. `all` has every bucket that the credential may see, in byte order of the names. All
    /// of them are in `region`, if that is known.
    pub fn render(&self, all: &[BucketEntry<'_>], owner: &Owner, region: Option<&str>) -> Vec<u8> {
        let is_here = self.region.is_none() || self.region.as_deref() == region;
        let wanted = |b: &&BucketEntry<'_>| {
            is_here
                && b.name.starts_with(&self.prefix)
                && self.after.as_deref().is_none_or(|after| b.name > after)
        };
        // S3 shows the region only if the request has a parameter.
        let region = region.filter(|_| *self != Self::default());
        let limit = self.max_buckets.unwrap_or(BUCKETS_PAGE_MAX);
        let mut page: Vec<_> = all.iter().filter(wanted).take(limit.saturating_add(1)).collect();
        let truncated = page.len() > limit;
        page.truncate(limit);
        let mut w = Writer::new("ListAllMyBucketsResult");
        owner_into(&mut w, "Owner", owner);
        w.element("Buckets", |w| {
            for bucket in &page {
                w.element("Bucket", |w| {
                    w.text("Name", bucket.name);
                    w.text("CreationDate", &iso8601(bucket.created_ns));
                    w.optional("BucketRegion", region);
                });
            }
        });
        if !self.prefix.is_empty() {
            w.text("Prefix", &self.prefix);
        }
        if truncated {
            w.optional("ContinuationToken", page.last().map(|b| encode_token(b.name)).as_deref());
        }
        w.finish()
    }
}

/// Parameters of ListMultipartUploads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListUploads {
    /// The shared parameters of listings; `max_keys` counts uploads.
    pub scope: Scope,
    /// `key-marker`, as sent.
    pub key_marker: String,
    /// `upload-id-marker`: also list uploads of `key_marker` itself that have a greater ID. It is ignored
    /// without `key-marker`.
    pub upload_marker: Option<String>,
}

/// One upload of the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadEntry<'a> {
    /// The object's name.
    pub key: &'a str,
    /// The upload's ID.
    pub upload_id: &'a str,
    /// When the upload was started, in nanoseconds since 1970.
    pub initiated_ns: u64,
}

impl ListUploads {
    pub(crate) fn parse(query: &Query) -> Result<Self> {
        let key_marker = query.get("key-marker").unwrap_or_default().to_owned();
        let upload_marker = query.filled("upload-id-marker").filter(|_| !key_marker.is_empty());
        let scope = Scope::parse(query, "max-uploads")?;
        Ok(Self { scope, upload_marker: upload_marker.map(str::to_owned), key_marker })
    }

    /// Writes the answer. `all` has every upload of the bucket, ordered by name and then by ID.
    pub fn render(&self, bucket: &str, all: &[UploadEntry<'_>], owner: &Owner) -> Vec<u8> {
        let page = self.page(all);
        let mut w = Writer::new("ListMultipartUploadsResult");
        w.text("Bucket", bucket);
        w.text("KeyMarker", &self.scope.show(&self.key_marker));
        w.text("UploadIdMarker", self.upload_marker.as_deref().unwrap_or_default());
        // As in S3, even the last page has next markers, which name its last upload. If a page ends with a common
        // prefix, S3 sends no marker, so clients cannot continue. This server sends the prefix as the marker.
        let last = page.uploads.last().map(|u| (u.key, u.upload_id));
        let (key, upload_id) = page.next.or(last).unwrap_or_default();
        w.text("NextKeyMarker", &self.scope.show(key));
        w.text("NextUploadIdMarker", upload_id);
        w.text("Prefix", &self.scope.show(&self.scope.prefix));
        self.scope.tail_into(&mut w);
        w.value("MaxUploads", self.scope.max_keys);
        w.value("IsTruncated", page.next.is_some());
        for upload in &page.uploads {
            w.element("Upload", |w| {
                w.text("Key", &self.scope.show(upload.key));
                w.text("UploadId", upload.upload_id);
                owner_into(w, "Initiator", owner);
                owner_into(w, "Owner", owner);
                w.text("StorageClass", "STANDARD");
                w.text("Initiated", &iso8601(upload.initiated_ns));
            });
        }
        self.scope.prefixes_into(&mut w, &page.prefixes);
        w.finish()
    }

    fn page<'a>(&self, all: &[UploadEntry<'a>]) -> UploadPage<'a> {
        let mut page = UploadPage::default();
        let marker = self.scope.after(&self.key_marker);
        let mut last = None;
        for upload in all.iter().filter(|u| u.key.starts_with(&self.scope.prefix)) {
            let rolled = self.scope.rolled(upload.key);
            let same = upload.key == self.key_marker
                && rolled.is_none()
                && self.upload_marker.as_deref().is_some_and(|marker| upload.upload_id > marker);
            if !same && !self.key_marker.is_empty() && upload.key <= marker.as_str() {
                continue;
            }
            if rolled.is_some() && rolled == page.prefixes.last().copied() {
                continue;
            }
            if page.uploads.len() + page.prefixes.len() == self.scope.max_keys {
                page.next = last;
                break;
            }
            match rolled {
                Some(prefix) => {
                    page.prefixes.push(prefix);
                    last = Some((prefix, ""));
                }
                None => {
                    page.uploads.push(*upload);
                    last = Some((upload.key, upload.upload_id));
                }
            }
        }
        page
    }
}

#[derive(Default)]
struct UploadPage<'a> {
    uploads: Vec<UploadEntry<'a>>,
    prefixes: Vec<&'a str>,
    /// Name and upload ID after which the next page begins.
    next: Option<(&'a str, &'a str)>,
}

/// Parameters of ListParts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListParts {
    /// The upload's ID.
    pub upload_id: String,
    /// Maximum number of parts per page, up to 1000.
    pub max_parts: usize,
    /// List only parts with a greater number.
    pub marker: u32,
}

/// One part of an upload or of a completed object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartView {
    /// The part's number, 1..=10000.
    pub number: u32,
    /// Size in bytes.
    pub size: u64,
    /// When the part was written, in nanoseconds since 1970.
    pub mtime_ns: u64,
    /// ETag without quotes.
    pub etag: String,
    /// The stored checksum.
    pub checksum: Option<StoredChecksum>,
}

/// The settings with which an upload was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct UploadView<'a> {
    /// The checksum that is stored with each part.
    pub checksum: Option<(FlexibleKind, ChecksumType)>,
    /// Storage class of the completed object; `None` for STANDARD.
    pub storage_class: Option<&'a str>,
}

impl ListParts {
    pub(crate) fn parse(query: &Query, upload_id: &str) -> Result<Self> {
        let max = query.count("max-parts")?.map_or(S3_PAGE_MAX, |n| (n as usize).min(S3_PAGE_MAX));
        let marker = query.count("part-number-marker")?.unwrap_or(0).min(PARTS_MAX);
        Ok(Self { upload_id: upload_id.to_owned(), max_parts: max, marker })
    }

    /// Writes the answer. `all` has every part in ascending order.
    pub fn render(
        &self,
        bucket: &str,
        key: &str,
        all: &[PartView],
        of: UploadView<'_>,
        owner: &Owner,
    ) -> Vec<u8> {
        let (page, next) = part_page(all, self.marker, self.max_parts);
        let mut w = Writer::new("ListPartsResult");
        w.text("Bucket", bucket);
        w.text("Key", key);
        w.text("UploadId", &self.upload_id);
        owner_into(&mut w, "Initiator", owner);
        owner_into(&mut w, "Owner", owner);
        w.text("StorageClass", storage::named(of.storage_class));
        w.value("PartNumberMarker", self.marker);
        w.value("NextPartNumberMarker", page.last().map_or(0, |p| p.number));
        w.value("MaxParts", self.max_parts);
        w.value("IsTruncated", next.is_some());
        if let Some((kind, t)) = of.checksum {
            w.text("ChecksumAlgorithm", kind.as_str());
            w.text("ChecksumType", t.as_str());
        }
        for part in page {
            w.element("Part", |w| {
                w.value("PartNumber", part.number);
                w.text("LastModified", &iso8601(part.mtime_ns));
                w.text("ETag", &quoted(&part.etag));
                w.value("Size", part.size);
                if let Some(sum) = &part.checksum {
                    w.text(sum.kind.element(), &sum.wire());
                }
            });
        }
        w.finish()
    }
}

/// At most `max` parts after `marker`, and the next page's marker if more parts follow.
pub(crate) fn part_page(all: &[PartView], marker: u32, max: usize) -> (Vec<&PartView>, Option<u32>) {
    let mut page: Vec<_> = all.iter().filter(|p| p.number > marker).take(max.saturating_add(1)).collect();
    let more = page.len() > max && max > 0;
    page.truncate(max);
    let next = page.last().map(|p| p.number).filter(|_| more);
    (page, next)
}

#[cfg(test)]
#[path = "uploads_tests.rs"]
mod tests;
