//! Keeps the fields of a client's request in a record, until the origin gets them.

use weir_origin::ObjectHeaders;
use weir_s3::attrs::Acl;
use weir_store::Record;
use weir_types::{ChecksumKind, CustomMeta, CustomMetaError, reserved, tag_pairs, tags_text};

use crate::object::{cold, remote_write};

const ENCRYPTION: [&str; 4] = [
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-context",
    "x-amz-server-side-encryption-bucket-key-enabled",
];
const ACL: &str = "acl";
const CHECKSUM: &str = "checksum";

/// Stores the fields that metadata does not have anyway, and the kind of flexible checksum that the origin is to keep.
pub(in crate::object::remote_write) fn keep_request(
    custom: &mut CustomMeta,
    headers: &ObjectHeaders,
    checksum: Option<ChecksumKind>,
) -> Result<(), CustomMetaError> {
    // The record has the tags themselves, so it needs no number.
    headers.fields().with_tags(0).store_in(custom);
    let fields = headers.encryption.iter().chain(&headers.lock).map(|(name, value)| (*name, value.as_str()));
    let more =
        headers.acl.map(|acl| (ACL, acl)).into_iter().chain(checksum.map(|kind| (CHECKSUM, kind.as_str())));
    let request = tags_text(fields.chain(more));
    for (key, value) in [(reserved::TAGS, &headers.tags), (reserved::REQUEST, &request)] {
        custom.remove(key);
        if !value.is_empty() {
            custom.set(key, value)?;
        }
    }
    Ok(())
}

/// The inverse of [`keep_request`].
pub(in crate::object::remote_write) fn headers_of(record: &Record) -> (ObjectHeaders, Option<ChecksumKind>) {
    let Record { custom, content, .. } = record;
    let kept = || tag_pairs(custom.get(reserved::REQUEST).unwrap_or_default());
    let value = |name: &str| kept().find(|(other, _)| other == name).map(|(_, value)| value.into_owned());
    let fields =
        |names: &[&'static str]| names.iter().filter_map(|name| Some((*name, value(name)?))).collect();
    let class = custom.get(cold::STORAGE_CLASS).map(str::to_owned);
    let headers = ObjectHeaders {
        encryption: fields(&ENCRYPTION),
        lock: fields(&weir_s3::LOCK_HEADERS),
        acl: value(ACL).and_then(|acl| Acl::from_name(&acl)?.for_origin()),
        ..remote_write::headers(custom, content, custom.tags().to_owned(), class)
    };
    (headers, value(CHECKSUM).and_then(|kind| ChecksumKind::parse(&kind)))
}
