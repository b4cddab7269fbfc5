//! An open upload as S3 clients know it. Its ID can name the upload at the origin, so any node can go on with it.
//!
//! | ID | the upload |
//! |---|---|
//! | `LOCAL` | needs the record on its owner |
//! | `LOCAL.CHECKSUM.ORIGIN` | is at an S3 origin. Its owner keeps parts for the cache, but is not needed |
//! | `origin.CHECKSUM.ORIGIN[.SEAL]` | is at the origin alone |
//!
//! An S3 origin makes its IDs itself, and ties them to a key. The IDs for other origins may contain the object's
//! metadata, which a policy has judged, so they have a seal.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use weir_disks::RingFile;
use weir_disks::committer::now_ns;
use weir_s3::flexible::{ChecksumType, FlexibleKind, StoredChecksum};
use weir_s3::uploads::{NO_LOCAL_ID, PartView};
use weir_store::{Etag, PartInfo, Prepared, Record, StoreError, UploadInfo};
use weir_types::{ChecksumKind, OriginKind};

use crate::fail::Failure;
use crate::object::place::Place;
use crate::shard::Shard;

/// Tells the seals of uploads from other MACs of the same key.
const SEAL_PURPOSE: &str = "upload ID";
/// In the ETag of an empty local part that stands for a passed one. The size and the checksum follow.
const PASSED: &str = " passed ";

/// An open upload. It has at least one of its two forms.
pub struct Upload {
    /// The upload on this node.
    pub local: Option<UploadInfo>,
    pub(crate) origin: Option<AtOrigin>,
}

/// An upload at an origin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct AtOrigin {
    pub(crate) id: String,
    /// The flexible checksum that the client has chosen.
    pub(crate) checksum: Option<(FlexibleKind, ChecksumType)>,
    /// Whether the origin keeps that checksum, and so demands it of each part.
    pub(crate) is_checked: bool,
}

/// The beginning of a client's ID, by which disks know the upload.
pub fn local_id(id: &str) -> &str {
    id.split('.').next().unwrap_or_default()
}

/// The client's ID for an upload of which only its ID at an S3 origin is known.
pub fn id_at_s3(id: String) -> String {
    format!("{NO_LOCAL_ID}.{}", AtOrigin { id, checksum: None, is_checked: false }.to_text())
}

impl Upload {
    /// The flexible checksum that the client has chosen.
    pub fn checksum(&self) -> Option<(FlexibleKind, ChecksumType)> {
        match &self.origin {
            Some(origin) => origin.checksum,
            None => super::checksum_of(&self.local.as_ref()?.record.custom),
        }
    }

    /// Whether an origin gets the parts as they arrive.
    pub fn is_at_origin(&self) -> bool {
        self.origin.is_some()
    }

    /// Whether this node keeps the parts only for the cache. The evictor may then remove the local upload at any time.
    pub fn is_cache_only(&self) -> bool {
        self.local.as_ref().is_some_and(|local| weir_disks::room::is_cache_only(&local.record))
    }

    /// The parts that this node has, by number.
    pub async fn local_parts(&self, shard: &Shard, place: &Place) -> Result<Vec<PartInfo>, Failure> {
        let Some(local) = &self.local else { return Ok(Vec::new()) };
        match super::parts(shard, place, &local.id).await {
            parts if self.is_cache_only() => Ok(super::if_open(parts)?.unwrap_or_default()),
            parts => parts,
        }
    }

    /// Stores a part, which has got `etag` from the origin if that has the upload.
    pub async fn put_part(
        &self,
        (shard, place): (&Shard, &Place),
        number: u32,
        prepared: Prepared<RingFile>,
        etag: Option<Etag>,
    ) -> Result<PartInfo, Failure> {
        let local = self.local.as_ref().ok_or(StoreError::Bug("a part is stored without a local upload"))?;
        let unkept = (self.is_cache_only() && etag.is_some()).then(|| {
            let (size, checksums, etag) = (prepared.size, prepared.checksums.clone(), etag.clone());
            PartInfo {
                number,
                record: Record { size, checksums, etag, modified_ns: now_ns(), ..Record::default() },
            }
        });
        match (super::put_part(shard, place, &local.id, number, prepared, etag).await, unkept) {
            (Err(Failure::Store(StoreError::NoSuchUpload { .. } | StoreError::NoSpace(_))), Some(part)) => {
                Ok(part)
            }
            (stored, _) => stored,
        }
    }

    /// Whether the origin keeps the flexible checksum.
    pub fn is_checked_at_origin(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.is_checked)
    }
}

impl AtOrigin {
    /// The kind of checksum that the origin demands of each part.
    pub(crate) fn kept_checksum(&self) -> Option<ChecksumKind> {
        self.checksum.filter(|_| self.is_checked).map(|(kind, _)| kind.kind())
    }

    /// The text that follows the local ID.
    pub(crate) fn suffix(&self, shard: &Shard, place: &Place) -> Result<String, Failure> {
        let text = self.to_text();
        if speaks_s3(place) {
            return Ok(format!(".{text}"));
        }
        let why = "an upload to this kind of origin needs a disk with room, or a cluster of several nodes";
        let vouching = shard.shared.vouching.as_ref().ok_or(Failure::Overloaded(why))?;
        Ok(format!(".{text}.{}", vouching.mac_of(SEAL_PURPOSE, &sealed(place, &text))))
    }

    /// The client's ID, if no node has a record of the upload.
    pub(crate) fn lone_id(&self, shard: &Shard, place: &Place) -> Result<String, Failure> {
        Ok(format!("{NO_LOCAL_ID}{}", self.suffix(shard, place)?))
    }

    /// The upload that a client's ID names.
    pub(crate) fn in_id(shard: &Shard, place: &Place, id: &str) -> Option<Self> {
        let (_, suffix) = id.split_once('.').filter(|_| place.bucket.is_remote())?;
        if speaks_s3(place) {
            return Self::from_text(suffix);
        }
        let (text, seal) = suffix.rsplit_once('.')?;
        let is_genuine = shard.shared.vouching.as_ref()?.is_mac_of(SEAL_PURPOSE, &sealed(place, text), seal);
        is_genuine.then(|| Self::from_text(text))?
    }

    /// The text has only characters that need no escapes in a URL.
    fn to_text(&self) -> String {
        let checksum = self.checksum.map(|(kind, form)| format!("-{}-{}", kind.as_str(), form.as_str()));
        format!("{}{}.{}", u8::from(self.is_checked), checksum.unwrap_or_default(), BASE64.encode(&self.id))
    }

    fn from_text(text: &str) -> Option<Self> {
        let (terms, id) = text.split_once('.')?;
        let (checksum, is_checked) = match terms.split('-').collect::<Vec<_>>()[..] {
            ["0"] => (None, false),
            [mark @ ("0" | "1"), kind, form] => {
                (Some((FlexibleKind::parse(kind)?, ChecksumType::parse(form)?)), mark == "1")
            }
            _ => return None,
        };
        // Without an ID, an origin might take the request for one about the object itself.
        let id = String::from_utf8(BASE64.decode(id).ok()?).ok().filter(|id| !id.trim().is_empty())?;
        Some(Self { id, checksum, is_checked })
    }
}

/// Whether the place's origin speaks S3. The IDs of uploads to other origins need a seal.
pub(crate) fn speaks_s3(place: &Place) -> bool {
    place.bucket.origin_kind().is_some_and(OriginKind::speaks_s3)
}

fn sealed(place: &Place, text: &str) -> Vec<u8> {
    format!("{text} {} {}", place.bucket, place.name).into_bytes()
}

/// The ETag of the empty local part that stands for a part which only the origin has.
pub(crate) fn passed_etag(part: &PartView) -> String {
    let checksum = part.checksum.as_ref().map(StoredChecksum::to_text).unwrap_or_default();
    format!("{}{PASSED}{} {checksum}", part.etag, part.size)
}

/// The part for which this local one stands. `None` if it has bytes of its own.
pub fn passed_part(part: &PartInfo) -> Option<PartView> {
    let text = Some(&part.record).filter(|record| record.size == 0)?.etag_text();
    let (etag, rest) = text.rsplit_once(PASSED)?;
    let (size, checksum) = rest.split_once(' ')?;
    Some(PartView {
        number: part.number,
        size: size.parse().ok()?,
        mtime_ns: part.record.modified_ns,
        etag: etag.to_owned(),
        checksum: StoredChecksum::from_text(checksum),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_names_the_upload_at_the_origin() {
        let full = Some((FlexibleKind::Crc64Nvme, ChecksumType::FullObject));
        for (id, checksum, is_checked) in
            [("a", None, false), ("2~a.b+/= ü", full, true), ("{\"id\":1}", full, false)]
        {
            let upload = AtOrigin { id: id.into(), checksum, is_checked };
            let text = upload.to_text();
            assert!(
                text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)),
                "{text}"
            );
            assert_eq!(AtOrigin::from_text(&text), Some(upload));
        }
        for text in ["", "0", "0.", "0.IA", "1.YQ", "2.YQ", "0.YQ.YQ", "1-MD4-COMPOSITE.YQ", "0._w"] {
            assert_eq!(AtOrigin::from_text(text), None, "{text}");
        }
    }

    #[test]
    fn an_empty_part_stands_for_a_passed_one() {
        let local = |size, etag| PartInfo {
            number: 2,
            record: Record { size, etag: Some(Etag::Text(etag)), ..Record::default() },
        };
        for checksum in [None, StoredChecksum::from_text("CRC32:AAECAw==")] {
            let part = PartView { number: 2, size: 5 << 30, mtime_ns: 0, etag: "e".into(), checksum };
            assert_eq!(passed_part(&local(1, passed_etag(&part))), None);
            assert_eq!(passed_part(&local(0, passed_etag(&part))), Some(part));
        }
        assert_eq!(passed_part(&local(0, "e".into())), None);
    }
}
