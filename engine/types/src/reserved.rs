//! Keys of custom metadata that only the server uses. They hold S3 attributes of an object for which the
//! record has no field. Clients can neither see nor set them.

use crate::{CustomMeta, RESERVED_META_PREFIX};

/// Tags, form-encoded.
pub const TAGS: &str = "weir.tags";
/// Digests of long tags, with commas between them. The row of a listing has them in the place of [`TAGS`].
pub const TAG_DIGESTS: &str = "weir.tag-digests";
/// The S3 checksum, as `KIND:value`.
pub const CHECKSUM: &str = "weir.checksum";
/// The S3 checksums of an object's parts, in order, of the same kind as [`CHECKSUM`]: raw values in base64.
/// Absent if they would take more than `PART_CHECKSUMS_BYTES_MAX`.
pub const PART_CHECKSUMS: &str = "weir.part-checksums";
/// The checksum that the creation of an upload asked for, as `KIND:TYPE`.
pub const UPLOAD_CHECKSUM: &str = "weir.upload-checksum";
/// ID of the upload at the origin, for an upload to a remote bucket.
pub const ORIGIN_UPLOAD: &str = "weir.origin-upload";
/// The end of the ID that S3 clients have for such an upload. It names the upload at the origin.
pub const UPLOAD_ID_SUFFIX: &str = "weir.upload-id-suffix";
/// A digest of the name of the user who began an upload.
pub const UPLOADER: &str = "weir.uploader";
/// Marks an upload that appends to an object. Its value is the number of parts that hold the object's old
/// content.
pub const APPEND: &str = "weir.append";
/// In the upload of an append: when the object's old content was written, in nanoseconds since 1970.
pub const APPEND_BASE: &str = "weir.append-base";
/// Marks an object that the flush of an append wrote. Its value identifies the appended data, so that the server can
/// recognise a repeated flush.
pub const APPENDED: &str = "weir.appended";
/// Marks the header of a partial object. Its value is the ID of the object's blocks.
pub const BLOCKS: &str = "weir.blocks";
/// In such a header: `1` while the node has all blocks, and `0` once it has lost one.
pub const ALL_BLOCKS: &str = "weir.all-blocks";
/// The stamp of a cached copy: its origin had this version at this time or later, in nanoseconds since 1970.
pub const CONFIRMED: &str = "weir.confirmed";
/// Marks a cached copy whose custom metadata an AIS client has changed. The origin does not have that change.
pub const PATCHED: &str = "weir.patched";
/// When the cluster accepted the write of a cached object, in nanoseconds since 1970. `-` marks a pending file of a mount.
pub const WRITTEN: &str = "weir.written";
/// When the download of a large cached copy began, in nanoseconds since 1970. It names the version for other nodes' extra
/// copies, before the commit and after it.
pub const DOWNLOAD: &str = "weir.download";
/// The ID that a mount has given all versions of a log.
pub const LOG: &str = "weir.log";
/// In a file that a mount has rewritten: when its name was created, in nanoseconds since 1970.
pub const CREATED: &str = "weir.created";
/// The last ETags that the bytes had before a mount's rename or `touch`, with commas between them.
pub const FORMER_ETAGS: &str = "weir.former-etags";
/// The idempotency token of the mount that has created the object exclusively.
pub const CREATOR: &str = "weir.creator";

/// Marks the object of a pending change. Its value has the stamp and the kind of the change, and the remote object's name.
pub const PENDING: &str = "weir.pending";
/// In a pending change or its upload: more fields of the request that the origin gets, form-encoded.
pub const REQUEST: &str = "weir.request";
/// In a pending change and its cached copy: the ID of the client's upload that made it.
pub const COMPLETED: &str = "weir.completed";
/// In a cached copy: the ETag that clients saw while it was pending, if the origin has chosen another one.
pub const FIRST_ETAG: &str = "weir.first-etag";
/// Of a pending change: the greatest stamp of the changes that must reach the origin before it.
pub const AFTER: &str = "weir.after";
/// Of a mount's pending change: the ETag that the origin's object must have, or `-` if there must be none.
pub const EXPECTED: &str = "weir.expected";
/// The keys of write-back. They say nothing about a copy of the object.
pub const OF_WRITE_BACK: [&str; 6] = [PENDING, AFTER, EXPECTED, REQUEST, COMPLETED, FIRST_ETAG];

/// The value of a reserved key.
pub fn value<'c>(custom: &'c CustomMeta, key: &str) -> Option<&'c str> {
    custom.get(key)
}

/// The metadata without reserved keys, as clients see it.
pub fn visible(custom: &CustomMeta) -> CustomMeta {
    let mut out = custom.clone();
    let hidden: Vec<String> = keys(custom).map(str::to_owned).collect();
    hidden.iter().for_each(|key| out.remove(key));
    out
}

/// The value of [`CREATED`].
pub fn created_ns(custom: &CustomMeta) -> Option<u64> {
    custom.get(CREATED)?.parse().ok()
}

/// Refuses a client's metadata if it has a reserved key. Returns that key.
pub fn refuse(custom: &CustomMeta) -> Result<(), &str> {
    keys(custom).next().map_or(Ok(()), Err)
}

/// Copies the reserved keys from `from` to `to`, so that they survive when a client replaces all of its metadata.
pub fn carry_over(from: &CustomMeta, to: &mut CustomMeta) -> Result<(), crate::CustomMetaError> {
    let own: Vec<&str> = keys(from).collect();
    own.into_iter().try_for_each(|key| to.set(key, from.get(key).unwrap_or_default()))
}

/// The metadata that stays valid when an object's content changes.
pub fn without_content(custom: &CustomMeta) -> CustomMeta {
    let mut out = custom.clone();
    [CHECKSUM, PART_CHECKSUMS, APPENDED, DOWNLOAD, CONFIRMED, LOG, FORMER_ETAGS, CREATOR]
        .into_iter()
        .chain(OF_WRITE_BACK)
        .for_each(|key| out.remove(key));
    out
}

fn keys(custom: &CustomMeta) -> impl Iterator<Item = &str> {
    custom.iter().map(|(key, _)| key).filter(|key| key.starts_with(RESERVED_META_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_neither_see_nor_set_them() {
        let mut custom = CustomMeta::default();
        custom.set("a", "1").unwrap();
        assert_eq!(refuse(&custom), Ok(()));
        custom.set(TAGS, "t=1").unwrap();
        assert_eq!(refuse(&custom), Err(TAGS));
        assert_eq!(visible(&custom).iter().collect::<Vec<_>>(), [("a", "1")]);
        let mut replaced = CustomMeta::default();
        carry_over(&custom, &mut replaced).unwrap();
        assert_eq!(replaced.iter().collect::<Vec<_>>(), [(TAGS, "t=1")]);
        let left = without_content(&custom);
        custom.set(CHECKSUM, "CRC32C:AAAAAA==").unwrap();
        custom.set(PART_CHECKSUMS, "AAAAAA==").unwrap();
        assert_eq!(without_content(&custom), left);
    }
}
