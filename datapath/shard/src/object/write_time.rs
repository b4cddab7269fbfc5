//! Sends the [write time](weir_cache::written) of a pending object to its origin, and reads it back.

use weir_cache::back::Headers;
use weir_cache::written::{STAMP_KEY, Subject};
use weir_origin::{ContentHeaders, ObjectHeaders, OriginObject};
use weir_store::Record;
use weir_types::{CustomMeta, OriginKind, reserved};

use crate::object::place::Place;

/// Marks the entry of a mount's file. Other clients' objects reach the origin with exactly their own metadata.
pub(super) fn mark(place: &Place, custom: &mut CustomMeta) {
    // A copy or an append has the metadata of its source.
    custom.remove(reserved::WRITTEN);
    if place.is_of_mount() || place.is_for_rename {
        // Metadata without room for the mark has none for a stamp.
        let _ = custom.set(reserved::WRITTEN, "-");
    }
}

/// Adds the stamp to the upload of a marked entry, unless the origin might drop or refuse it.
pub(super) fn stamp(place: &Place, entry: &Record, headers: &mut ObjectHeaders) {
    if entry.custom.get(reserved::WRITTEN).is_none()
        || matches!(
            place.bucket.origin_kind(),
            None | Some(OriginKind::Web | OriginKind::Hdfs | OriginKind::Directory)
        )
    {
        return;
    }
    headers.user.retain(|(key, _)| !key.eq_ignore_ascii_case(STAMP_KEY));
    let stamp = subject(place, entry.size).stamp(entry.modified_ns, &entry.etag_text());
    let metadata = metadata(headers).chain([(STAMP_KEY, stamp.as_str())]).collect();
    if (Headers { metadata, ..Headers::default() }).fit_everywhere() {
        headers.user.push((STAMP_KEY.to_owned(), stamp));
    }
}

/// Replaces the stamp in the metadata of a new copy with its time.
pub(super) fn restore(place: &Place, facts: &OriginObject, custom: &mut CustomMeta) {
    let Some(stamp) = custom.get(STAMP_KEY) else { return };
    // With parts or a KMS key, stores compute ETags in their own ways.
    let has_md5 = place.bucket.origin_kind().is_some_and(|kind| kind.speaks_s3())
        && !custom.get("weir.sse").is_some_and(|kind| kind.contains("kms"));
    let etag = facts.etag.as_deref().filter(|etag| has_md5 && !etag.contains('-'));
    let time_ns = subject(place, facts.size).time_ns(stamp, etag);
    custom.remove(STAMP_KEY);
    if let Some(time_ns) = time_ns {
        // The pair is shorter than the stamp.
        let _ = custom.set(reserved::WRITTEN, time_ns.to_string());
    }
}

fn subject(place: &Place, size: u64) -> Subject<'_> {
    let (bucket, name) = place.object();
    Subject { bucket: bucket.name.as_str(), key: name.as_str(), size }
}

/// The headers that an origin only stores.
pub(crate) fn metadata(headers: &ObjectHeaders) -> impl Iterator<Item = (&str, &str)> {
    let ContentHeaders { content_type, cache_control, disposition, language, .. } = &headers.content;
    let described = [content_type, cache_control, disposition, language].into_iter().flatten();
    let user = headers.user.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    described.map(|value| ("content", value.as_str())).chain(user)
}
