//! The time at which the cluster accepted the write of a remote object. Mounts show it, because programs sort checkpoints
//! by mtime. The origin's time has whole seconds, and under write-back it is that of the upload. So the upload of a mount's file
//! carries a *stamp* with the write time in its user metadata, which outlasts the cached copy.

use weir_store::{Record, RemoteIdentity};
use weir_types::checksum::etag_digest;
use weir_types::{CustomMeta, reserved};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The metadata key of the stamp. Azure refuses hyphens, and proxies drop headers with underscores.
pub const STAMP_KEY: &str = "weirwritten";

/// The object that a stamp is valid for. Other writers copy metadata to other keys and contents.
pub struct Subject<'s> {
    /// The bucket's name.
    pub bucket: &'s str,
    /// The object key.
    pub key: &'s str,
    /// Size in bytes.
    pub size: u64,
}

impl Subject<'_> {
    /// The stamp of a write that S3 would give this ETag.
    pub fn stamp(&self, time_ns: u64, etag: &str) -> String {
        format!("{time_ns}-{}-{}", self.digest(), etag_digest(etag) as u32)
    }

    /// The time in a stamp, unless that is another object's. `etag` is `None` if the writer could not predict it.
    pub fn time_ns(&self, stamp: &str, etag: Option<&str>) -> Option<u64> {
        let mut fields = stamp.split('-').map(|field| field.parse::<u64>().ok());
        let (time_ns, digest, content) = (fields.next()??, fields.next()??, fields.next()??);
        let has_same_bytes = etag.is_none_or(|etag| content == u64::from(etag_digest(etag) as u32));
        (digest == self.digest() && has_same_bytes).then_some(time_ns)
    }

    fn digest(&self) -> u64 {
        xxh3_64_with_seed([self.bucket, self.key].join("/").as_bytes(), self.size)
    }
}

/// The write time of a cached copy. Without an ETag it has none, because the origin's time then identifies the version.
pub fn time_ns(custom: &CustomMeta, remote: Option<&RemoteIdentity>) -> Option<u64> {
    remote?.etag.as_ref()?;
    custom.get(reserved::WRITTEN)?.parse().ok()
}

/// The mtime of an object in a mount.
pub fn mtime_ns(record: &Record) -> u64 {
    time_ns(&record.custom, record.remote.as_ref()).unwrap_or_else(|| record.last_modified_ns())
}
