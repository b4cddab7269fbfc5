//! The versions of objects that an origin keeps.

/// The ID of the version that was written while the bucket kept no versions.
pub const NULL_VERSION: &str = "null";

/// The part of a bucket whose versions are listed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionsQuery {
    /// Only names with this prefix.
    pub prefix: String,
    /// Names with this text after the prefix are combined. Empty for none.
    pub delimiter: String,
    /// The name after which the page begins. Empty for the first page.
    pub key_marker: String,
    /// The version of that name after which it begins. Empty for after all of them.
    pub version_marker: String,
    /// Most entries and common prefixes together.
    pub limit: usize,
}

/// One page of versions: by name, and the newest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionsPage {
    /// Versions and delete markers.
    pub entries: Vec<VersionEntry>,
    /// Common prefixes, delimiter included.
    pub prefixes: Vec<String>,
    /// The markers for the next page, if one follows: a name and a version, which may be empty.
    pub next: Option<(String, String)>,
}

/// One version, or a delete marker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionEntry {
    /// The object's name.
    pub name: String,
    /// The version's ID.
    pub version: String,
    /// Whether it is the newest of its name.
    pub is_latest: bool,
    /// Whether it is a delete marker.
    pub is_marker: bool,
    /// Size in bytes.
    pub size: u64,
    /// ETag without quotes. Empty if there is none.
    pub etag: String,
    /// When it was written, in nanoseconds since 1970.
    pub modified_ns: u64,
    /// Storage class as the origin names it.
    pub storage_class: Option<String>,
}

/// An origin's answer to a delete.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Deleted {
    /// The version that was removed, or the delete marker that was added.
    pub version: Option<String>,
    /// Whether that is a delete marker.
    pub is_marker: bool,
}
