//! Converts between the store's records and the values of the S3 API.

use weir_origin::{OriginFields, OriginPart};
use weir_s3::attrs::{ContentHeaders, ObjectAttrs, ObjectView};
use weir_s3::conditions::{EtagMatch, WriteConditions};
use weir_s3::flexible::{FlexibleKind, StoredChecksum, parts_from_text};
use weir_s3::tags::Tags;
use weir_s3::uploads::PartView;
use weir_s3::{S3Error, STORAGE_CLASS_KEY, StorageClass};
use weir_store::{Attrs, Condition, Etag, PartInfo, Record, Terms};
use weir_types::{CustomMeta, reserved};

use super::errors::Refusal;

/// A record as the S3 API shows it. It owns the data that [`ObjectView`] borrows.
pub(crate) struct Facts {
    pub(crate) etag: String,
    /// The ETag that the object had while it was pending, if its origin has chosen another one.
    first_etag: Option<String>,
    pub(crate) mtime_ns: u64,
    content: ContentHeaders,
    user: CustomMeta,
    pub(crate) tags: Tags,
    pub(crate) checksums: Vec<StoredChecksum>,
    pub(crate) part_sizes: Vec<u64>,
    /// The part that the request names, if only the origin knows the parts.
    pub(crate) part_at_origin: Option<OriginPart>,
    /// One checksum for each part, or none at all.
    part_checksums: Vec<StoredChecksum>,
    version: Option<String>,
    storage_class: Option<String>,
    of_origin: OriginFields,
}

impl Facts {
    pub(crate) fn of(record: &Record) -> Self {
        let kept = reserved::value(&record.custom, reserved::CHECKSUM).and_then(StoredChecksum::from_text);
        let runs = record.part_runs.iter();
        let part_sizes: Vec<u64> =
            runs.flat_map(|(n, bytes)| std::iter::repeat_n(*bytes, *n as usize)).collect();
        let of_parts = reserved::value(&record.custom, reserved::PART_CHECKSUMS);
        let part_checksums =
            kept.as_ref().zip(of_parts).and_then(|(sum, text)| parts_from_text(sum.kind, text));
        let part_checksums = part_checksums.filter(|sums| sums.len() == part_sizes.len()).unwrap_or_default();
        // Shown only if the client has sent an S3 checksum.
        let checksums = kept.into_iter().collect();
        Self {
            etag: record.etag_text(),
            first_etag: record.custom.get(reserved::FIRST_ETAG).map(str::to_owned),
            mtime_ns: record.last_modified_ns(),
            content: content_out(&record.content),
            user: reserved::visible(&record.custom),
            tags: reserved::value(&record.custom, reserved::TAGS)
                .and_then(Tags::from_text)
                .unwrap_or_default(),
            checksums,
            part_sizes,
            part_at_origin: None,
            part_checksums,
            version: record.remote.as_ref().and_then(|r| r.version.clone()),
            storage_class: storage_class(record).map(str::to_owned),
            of_origin: OriginFields::stored(&record.custom),
        }
    }

    /// Checks the conditions of a read. `If-Match` may name either ETag.
    pub(crate) fn check(&self, conditions: &weir_s3::conditions::ReadConditions) -> weir_s3::Result<()> {
        let checked = match (conditions.check(&self.etag, self.mtime_ns), &self.first_etag) {
            (Err(error), Some(first)) if error.status() == 412 => conditions.check(first, self.mtime_ns),
            (checked, _) => checked,
        };
        checked.map_err(|mut error| {
            // A cache that has revalidated its copy takes the new lifetime from the 304 (RFC 9110, 15.4.5).
            if error.status() == 304 {
                let lifetime =
                    self.content.iter().filter(|(name, _)| matches!(*name, "cache-control" | "expires"));
                error.headers.extend(lifetime.map(|(name, value)| (name, value.to_owned())));
            }
            error
        })
    }

    pub(crate) fn view(&self) -> ObjectView<'_> {
        ObjectView {
            etag: &self.etag,
            mtime_ns: self.mtime_ns,
            content: &self.content,
            user: &self.user,
            tags: self.tags.len(),
            checksums: &self.checksums,
            checksum_type: None,
            parts: self.part_at_origin.as_ref().map_or(self.part_sizes.len() as u32, |part| part.count),
            version: self.version.as_deref(),
            storage_class: self.storage_class(),
            of_origin: self.of_origin.all(),
        }
    }

    /// The object's storage class. `None` for `STANDARD`.
    pub(crate) fn storage_class(&self) -> Option<&str> {
        self.storage_class.as_deref()
    }

    /// The stored checksum of part `number`, counted from 1.
    pub(crate) fn part_checksum(&self, number: u32) -> Option<&StoredChecksum> {
        (number as usize).checked_sub(1).and_then(|index| self.part_checksums.get(index))
    }

    /// Like [`Facts::view`], but with the checksum of part `number`.
    pub(crate) fn view_of_part(&self, number: u32) -> ObjectView<'_> {
        let sum = self.part_checksum(number);
        ObjectView {
            checksums: sum.map_or(&self.checksums, std::slice::from_ref),
            checksum_type: self
                .checksums
                .first()
                .filter(|_| sum.is_some())
                .map(StoredChecksum::checksum_type),
            ..self.view()
        }
    }

    /// The attributes that a copy takes over.
    pub(crate) fn attrs(&self) -> ObjectAttrs {
        ObjectAttrs {
            content: self.content.clone(),
            user: self.user.clone(),
            tags: self.tags.clone(),
            ..ObjectAttrs::default()
        }
    }
}

fn content_out(stored: &weir_store::ContentHeaders) -> ContentHeaders {
    let mut out = ContentHeaders::default();
    let pairs = [
        ("content-type", &stored.content_type),
        ("content-encoding", &stored.encoding),
        ("content-disposition", &stored.disposition),
        ("content-language", &stored.language),
        ("cache-control", &stored.cache_control),
        ("expires", &stored.expires),
    ];
    for (name, value) in pairs {
        if let Some(value) = value {
            out.set(name, value.clone());
        }
    }
    out
}

fn content_in(sent: &ContentHeaders) -> weir_store::ContentHeaders {
    let value = |name| sent.value(name).map(str::to_owned);
    weir_store::ContentHeaders {
        content_type: value("content-type"),
        encoding: value("content-encoding"),
        disposition: value("content-disposition"),
        language: value("content-language"),
        cache_control: value("cache-control"),
        expires: value("expires"),
    }
}

/// The attributes that a write stores with the object.
pub(crate) fn attrs_in(
    sent: &ObjectAttrs,
    checksum: Option<&StoredChecksum>,
    etag: Option<Etag>,
) -> Result<Attrs, Refusal> {
    let mut custom = sent.user.clone();
    reserved::refuse(&custom).map_err(|key| {
        S3Error::argument("x-amz-meta-", key, "the key is reserved for the server's own use")
    })?;
    let mut keep = |key, text: String| custom.set(key, text).map_err(weir_store::StoreError::from);
    if !sent.tags.is_empty() {
        keep(reserved::TAGS, sent.tags.to_text())?;
    }
    if let Some(sum) = checksum {
        keep(reserved::CHECKSUM, sum.to_text())?;
    }
    if let Some(label) = sent.storage_class.as_ref().and_then(StorageClass::label) {
        keep(STORAGE_CLASS_KEY, label.to_owned())?;
    }
    Ok(Attrs { custom, content: content_in(&sent.content), etag, ..Attrs::default() })
}

pub(crate) fn terms(conditions: &WriteConditions) -> Terms {
    let condition = |m: &EtagMatch| match m {
        EtagMatch::Any => Condition::Any,
        // A strong comparison: a weak tag never matches.
        EtagMatch::List(tags) => {
            Condition::Etags(tags.iter().filter(|t| !t.weak).map(|t| t.tag.clone()).collect())
        }
    };
    Terms {
        if_match: conditions.if_match.as_ref().map(condition),
        if_none_match: conditions.if_none_match.as_ref().map(condition),
        if_size: conditions.if_match_size,
        ..Terms::default()
    }
}

/// The storage class that the record of an object or an upload holds.
pub(crate) fn storage_class(record: &Record) -> Option<&str> {
    reserved::value(&record.custom, STORAGE_CLASS_KEY)
}

/// A stored part as the S3 API shows it, with its checksum of the `kind` that was chosen for the upload.
pub(crate) fn part_view(part: &PartInfo, kind: Option<FlexibleKind>) -> PartView {
    let sums = part.record.checksums.iter().filter_map(StoredChecksum::full);
    // A part has an MD5 for its ETag, whichever checksum its client has sent.
    let checksum =
        sums.into_iter().find(|sum| kind.map_or(sum.kind != FlexibleKind::Md5, |kind| kind == sum.kind));
    PartView {
        number: part.number,
        size: part.record.size,
        mtime_ns: part.record.modified_ns,
        etag: part.record.etag_text(),
        checksum,
    }
}

#[cfg(test)]
mod tests {
    use weir_s3::flexible::ChecksumType;

    use super::*;

    #[test]
    fn a_part_has_the_checksum_that_was_kept_of_it() {
        let check = |parts: &str, part: u32, expected: Option<&str>| {
            let mut record = Record { part_runs: vec![(2, 5), (1, 3)], ..Record::default() };
            record.custom.set(reserved::CHECKSUM, "CRC32:AAECAw==-3").unwrap();
            record.custom.set(reserved::PART_CHECKSUMS, parts).unwrap();
            let facts = Facts::of(&record);
            assert_eq!(
                facts.part_checksum(part).map(StoredChecksum::wire).as_deref(),
                expected,
                "{parts} {part}"
            );
            let (view, whole) = (facts.view_of_part(part), facts.checksums.clone());
            match expected {
                Some(_) => assert_eq!(view.checksum_type, Some(ChecksumType::Composite)),
                None => assert_eq!((view.checksums, view.checksum_type), (whole.as_slice(), None)),
            }
        };
        let three = "AQEBAQICAgIDAwMD";
        check(three, 1, Some("AQEBAQ=="));
        check(three, 3, Some("AwMDAw=="));
        check(three, 0, None);
        check(three, 4, None);
        // Too few checksums, or an unreadable value: no part gets one.
        check("AQEBAQICAgI=", 1, None);
        check("?", 1, None);
    }
}
