//! Tells the versions of a remote object apart.

use std::hash::{Hash, Hasher};

use weir_store::{Record, RemoteIdentity};
use weir_types::{CustomMeta, NULL_VERSION, OriginKind, reserved};
use xxhash_rust::xxh3::Xxh3;

use crate::cache::{Moment, SECOND};

/// Whether both records are the same version of a remote object.
pub fn is_same(here: &Record, there: &Record) -> bool {
    identity(here).is_some_and(|here| Some(here) == identity(there))
}

/// Whether the origin states anything by which another version of this size would differ. Some web servers do not.
pub(crate) fn has_validator(record: &Record) -> bool {
    record.remote.as_ref().is_some_and(|remote| remote.etag.is_some() || remote.modified_ns.is_some())
}

/// Whether a record is of the version with this ID.
pub fn is_of(record: &Record, version: &str) -> bool {
    record.remote.as_ref().and_then(|remote| remote.version.as_deref()).unwrap_or(NULL_VERSION) == version
}

fn identity(record: &Record) -> Option<impl Eq + Hash + use<'_>> {
    let RemoteIdentity { etag, version, modified_ns, .. } = record.remote.as_ref()?;
    // Without an ETag, only the time tells versions of one size apart.
    Some((record.size, etag, version, modified_ns.filter(|_| etag.is_none())))
}

/// A hash of the version. `None` stands for an absent object.
pub(crate) fn id(record: Option<&Record>) -> u64 {
    let mut hash = Xxh3::new();
    record.map(identity).hash(&mut hash);
    hash.finish()
}

/// An ETag without the mark of weakness, which proxies add to the answers of reads.
pub fn opaque(etag: &str) -> &str {
    etag.trim_start_matches("W/").trim_matches('"')
}

/// A hash of all that a listing says about an object. `digest` is that of its name. Nodes send marks to each other.
///
/// In S3, a write of the same bytes with other metadata changes only the time. Listings state times in milliseconds, and
/// reads in seconds.
pub fn mark(kind: OriginKind, digest: u64, size: u64, etag: Option<&str>, modified_ns: Option<u64>) -> u64 {
    let seconds = modified_ns.filter(|_| kind.speaks_s3() || etag.is_none()).map_or(0, |ns| ns / SECOND);
    let mut hash = Xxh3::new();
    hash.update([digest, size, seconds].map(u64::to_le_bytes).as_flattened());
    hash.update(opaque(etag.unwrap_or_default()).as_bytes());
    hash.digest()
}

/// The mark that a listing has for a copy while that is current.
pub(crate) fn mark_of(kind: OriginKind, digest: u64, copy: &Record) -> Option<u64> {
    let remote = copy.remote.as_ref()?;
    Some(mark(kind, digest, copy.size, remote.etag.as_deref(), remote.modified_ns))
}

/// Notes in the metadata of a copy that the origin had this version at some time from `asked` on.
pub fn stamp(custom: &mut CustomMeta, asked: Moment) {
    // A copy without room for the pair is checked before its first read.
    let _ = custom.set(reserved::CONFIRMED, asked.to_string());
}

/// The time in a copy's stamp. 0 if it has none.
pub(crate) fn stamp_of(copy: &Record) -> Moment {
    copy.custom.get(reserved::CONFIRMED).and_then(|ns| ns.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use weir_types::Provider;

    use super::*;

    /// Nodes of several releases compare marks. A mark that changed would cost a request for each read.
    #[test]
    fn a_mark_has_all_that_a_listing_can_show() {
        let [s3, azure] = [Provider::Aws, Provider::Azure].map(OriginKind::from);
        let first = mark(s3, 1, 2, Some("e"), Some(3 * SECOND));
        assert_eq!(
            first,
            xxhash_rust::xxh3::xxh3_64(b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0e")
        );
        assert_eq!(first, mark(s3, 1, 2, Some("W/\"e\""), Some(4 * SECOND - 1)));
        assert_ne!(first, mark(s3, 1, 2, Some("e"), Some(4 * SECOND)));
        assert_eq!(mark(azure, 1, 2, Some("e"), Some(0)), mark(azure, 1, 2, Some("e"), Some(SECOND)));
        assert_ne!(mark(azure, 1, 2, None, Some(0)), mark(azure, 1, 2, None, Some(SECOND)));
    }
}
