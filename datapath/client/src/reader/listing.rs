//! Finds the versions of objects, in the form to which a direct batch pins its items.

use std::time::UNIX_EPOCH;

use weir_ais::{EntryFlags, LsoEntry, LsoFlags};

use super::Version;
use crate::api::ListQuery;
use crate::{Client, Result, Uri};

/// An object, or a directory in a listing.
#[derive(Clone, Debug)]
pub struct Info {
    /// Its key.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// The time of its last change in nanoseconds since 1970, or 0.
    pub modified_ns: u64,
    /// Its version. `None` only in a listing that does not tell it.
    pub version: Option<Version>,
    /// The ETag for `If-Match`, without quotes. `None` in a listing, and if the object has none.
    pub etag: Option<String>,
}

impl Client {
    /// Looks up an object.
    pub fn info(&self, Uri { bucket, name }: &Uri) -> Result<Info> {
        let crate::Version { size, etag, modified_ns } = self.head_object(bucket, name)?;
        let of_origin = if self.owners(bucket)?.bucket().is_remote() { &etag } else { "" };
        Ok(Info {
            key: name.clone(),
            size,
            is_dir: false,
            modified_ns,
            version: Some(Version::of(of_origin, size, modified_ns)),
            etag: Some(etag).filter(|etag| !etag.is_empty()),
        })
    }

    /// One page of the keys that begin with `prefix`, and the next token, which is empty at the end.
    pub fn info_page(
        &self,
        prefix: &Uri,
        is_recursive: bool,
        token: &str,
        limit: u64,
    ) -> Result<(Vec<Info>, String)> {
        let (rows, next) = self.listed_page(prefix, is_recursive, token, limit)?;
        Ok((rows.into_iter().map(|row| row.info).collect(), next))
    }

    /// The same, with the source of each version.
    pub(super) fn listed_page(
        &self,
        prefix: &Uri,
        is_recursive: bool,
        token: &str,
        limit: u64,
    ) -> Result<(Vec<Listed>, String)> {
        let flags = if is_recursive { LsoFlags::default() } else { LsoFlags::NO_RECURSION };
        // The node strips one trailing `*`, which would otherwise be the key's own.
        let query = ListQuery {
            prefix: format!("{}*", prefix.name),
            flags,
            page_size: limit,
            ..ListQuery::with_times()
        };
        let page = self.list_page(&prefix.bucket, &query, token)?;
        let is_remote = self.owners(&prefix.bucket)?.bucket().is_remote();
        let info = |row: LsoEntry| {
            let modified = if is_remote { row.modified() } else { row.stored() };
            let modified = modified.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            let modified_ns = modified.map_or(0, |time| time.as_nanos() as u64);
            // Listings have no ETag of a local object, and no exact time of a remote one.
            let etag = if is_remote { row.origin_etag() } else { Some("") };
            let version = etag.map(|etag| Version::of(etag, row.size, modified_ns));
            Info {
                is_dir: row.flags.has(EntryFlags::DIR),
                key: row.name,
                size: row.size,
                modified_ns,
                version,
                etag: None,
            }
        };
        let listed = |row: LsoEntry| Listed {
            is_served: !is_remote || row.flags.has(EntryFlags::CACHED) || row.flags.has(EntryFlags::PARTIAL),
            info: info(row),
        };
        Ok((page.entries.into_iter().map(listed).collect(), page.continuation_token))
    }
}

/// An entry of a listing.
pub(super) struct Listed {
    pub(super) info: Info,
    /// Whether the version is that of a copy in the cluster. Otherwise only the origin's listing has told it.
    pub(super) is_served: bool,
}

/// Whether a response shows the pinned version, of a remote object or of a local one.
pub(super) fn has_version(got: &crate::Version, pinned: Version) -> bool {
    [&*got.etag, ""].into_iter().any(|etag| Version::of(etag, got.size, got.modified_ns) == pinned)
}
