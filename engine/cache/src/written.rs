//! The time at which the cluster accepted the write of a remote object. Mounts show it, because programs sort checkpoints
//! by mtime. The origin's time has whole seconds, and under write-back it is that of the upload.

use weir_store::{Record, RemoteIdentity};
use weir_types::CustomMeta;

/// The reserved key of a cached copy that has this time, in nanoseconds since 1970.
pub const KEY: &str = "weir.written";

/// The write time of a cached copy. Without an ETag it has none, because the origin's time then identifies the version.
pub fn time_ns(custom: &CustomMeta, remote: Option<&RemoteIdentity>) -> Option<u64> {
    remote?.etag.as_ref()?;
    custom.get(KEY)?.parse().ok()
}

/// The mtime of an object in a mount.
pub fn mtime_ns(record: &Record) -> u64 {
    time_ns(&record.custom, record.remote.as_ref()).unwrap_or_else(|| record.last_modified_ns())
}
