//! Weir's own additions to the API for `weir mount`. docs/internals/mount-protocol.md describes them.

use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterView, Node};
use weir_types::Bucket;

use crate::{AisError, Query};

/// The value of [`weir_types::RELAY_HEADER`] in a mount's requests. Every node takes such a request, honours its
/// conditions, and answers a change or a HEAD with [`ETAG_HEADER`] and [`MODIFIED_HEADER`].
pub const MARK: &str = "mount";
/// The ETag for a later `If-Match`, without quotes.
pub const ETAG_HEADER: &str = "Weir-Etag";
/// The object's last change, in nanoseconds since 1970.
pub const MODIFIED_HEADER: &str = "Weir-Modified";
/// In a GET on the node's socket: a [`Pass`]. In an answer without a file: [`READ_HERE`], if that is so.
pub const PASS_HEADER: &str = "Weir-Pass";
/// The node has the bytes or keeps them, so the mount should read them on the socket.
pub const READ_HERE: &str = "read-here";
/// The size of a file that is handed over, in bytes.
pub const SIZE_HEADER: &str = "Weir-Size";
/// In a GET: the version that the reader has chosen, whose cached copy needs no revalidation. A mount names its size and its
/// tag, and other clients its [number](crate::direct::Version). If the object has another version, the response has that one.
pub const PIN_HEADER: &str = "Weir-Pin";
/// In a HEAD: asks whether a PUT of this many bytes would be accepted.
pub const CHECK_HEADER: &str = "Weir-Check";
/// In the response to that: the largest size that the quotas allow for the key, in bytes.
pub const ROOM_HEADER: &str = "Weir-Room";
/// In that response: the log index of the bucket's last directory rename. In a later write or check: fails it with 410 if a directory above the key was renamed since.
pub const OPENED_HEADER: &str = "Weir-Opened";
/// In the check of a directory's marker: a time from an earlier response, in nanoseconds since 1970. Fails it with 410 if a rename,
/// an `rmdir` or a `mkdir` has replaced the directory since. In the response: the owner's present time.
pub const DIR_TIME_HEADER: &str = "Weir-Dir-Time";
/// In that check: the version of the cluster map at that time. In the response: the present one.
pub const DIR_MAP_HEADER: &str = "Weir-Dir-Map";
/// In that response, with the value `1`: the owner may have missed an `rmdir`.
pub const DIR_GAP_HEADER: &str = "Weir-Dir-Gap";
/// In the check of a directory's marker, with the value `1`: reports an `rmdir`.
pub const DIR_REMOVED_HEADER: &str = "Weir-Dir-Removed";
/// The start of the [`CREATOR_HEADER`] of a `mkdir`. Other markers appear in directories that exist already.
pub const MKDIR_PREFIX: &str = "mkdir-";
/// In a HEAD, with the value `1`: asks for the keys to which recent renames have moved objects from this key.
pub const TRACE_HEADER: &str = "Weir-Trace";
/// In a HEAD, with a time in milliseconds: asks whether the key has not been written through the cluster for that long.
/// The response is 204, and has this field if that is certain.
pub const UNWRITTEN_HEADER: &str = "Weir-Unwritten";
/// The ETags that an object's bytes had before, with commas between them.
pub const FORMER_ETAGS_HEADER: &str = "Weir-Former-Etags";
/// In a 410: the new key, percent-encoded. In the response to a trace: all keys, with commas between them.
pub const MOVED_HEADER: &str = "Weir-Moved-To";
/// In the response to a lookup of a log that has just moved: its old key, percent-encoded, which may still have a delegation.
pub const MOVED_FROM_HEADER: &str = "Weir-Moved-From";
/// In a check: takes or renews the key's write delegation for the mount with this ID. 412 refuses it.
pub const DELEGATE_HEADER: &str = "Weir-Delegate";
/// In a check: returns that delegation.
pub const RETURN_HEADER: &str = "Weir-Return";
/// In a HEAD, with the mount's ID: waits until no other mount has closed bytes of the key that are not uploaded.
pub const RECALL_HEADER: &str = "Weir-Recall";
/// In a check: a [`weir_types::LockRequest`]. In the response: another mount's lock that is in the way, or [`NO_CONFLICT`].
pub const LOCK_HEADER: &str = "Weir-Lock";
/// No lock is in the way.
pub const NO_CONFLICT: &str = "free";
/// In a write to a file that exists, and in responses about that version: when its name was created, in nanoseconds since 1970.
pub const CREATED_HEADER: &str = "Weir-Created";
/// In a change, with the value `owner`: the key's owner evaluates the conditions, because the origin cannot.
pub const CONDITIONS_HEADER: &str = "Weir-Conditions";
/// In a PUT: appends the body to an object of this size.
pub const APPEND_HEADER: &str = "Weir-Append";
/// An opaque ID that all versions of a log share while it only grows.
pub const LOG_HEADER: &str = "Weir-Log";
/// In a write, with the value `metadata`: keeps the metadata of the object that it replaces.
pub const KEEP_HEADER: &str = "Weir-Keep";
/// The idempotency token of an exclusive create.
pub const CREATOR_HEADER: &str = "Weir-Creator";
/// In a copy, with the value `1`: also deletes the source.
pub const MOVE_HEADER: &str = "Weir-Move";
/// In the response to a copy: the ETag of the version that was copied.
pub const SOURCE_ETAG_HEADER: &str = "Weir-Source-Etag";
/// In an error about a key with write-back, with the value `down`: the cause is an outage of the origin.
pub const ORIGIN_HEADER: &str = "Weir-Origin";
/// The [`MountMap::protocol`] with checks, appends, moves and directory renames.
pub const PROTOCOL: u32 = 2;
/// `POST` to this path and a bucket's name reports [`COUNTS`] in the query, and gets a [`MountMap`].
pub const PATH: &str = "/v1/mounts/";
/// In that query: the version of the caller's map. If the node has the same, its response lists no nodes.
pub const KNOWN_PARAMETER: &str = "known";
/// The value that matches every version.
pub const KNOWN_ANY: &str = "any";

/// The figures that a mount reports, each with its description. The metric is `weir_mount_NAME_total`.
pub const COUNTS: [(&str, &str); 9] = [
    ("passed_opens", "Opens in mounts that used FUSE passthrough."),
    ("cached_opens", "Opens in mounts whose bytes were in the page cache."),
    ("fetched_opens", "Opens in mounts that fetched the data from a node."),
    ("passed_bytes", "Sizes of the files that were passed through."),
    ("read_bytes", "Bytes of objects that mounts have received."),
    ("written_bytes", "Bytes of objects that mounts have sent."),
    ("errors", "File system calls in mounts that failed at a node or in the network."),
    ("hidden_names", "Listed object keys that are not valid file names."),
    ("restarts", "Workers of mounts that took over from another one."),
];

/// How much a node does to hand over a file that is not whole and verified yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pass {
    /// Nothing.
    IfReady,
    /// It prepares the file, and answers afterwards.
    Now,
    /// It answers at once, and prepares the file for a later open.
    Later,
}

impl Pass {
    /// The value of [`PASS_HEADER`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::IfReady => "if-ready",
            Self::Now => "now",
            Self::Later => "later",
        }
    }

    /// Reads that value.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::IfReady, Self::Now, Self::Later].into_iter().find(|pass| pass.as_str() == text)
    }
}

/// The header fields of a listing or a check with which a mount can ask later whether a directory was replaced.
pub fn dir_stamp(view: &ClusterView, bucket: &Bucket, now_ns: u64) -> [(&'static str, String); 3] {
    [
        (OPENED_HEADER, view.last_rename(bucket)),
        (DIR_TIME_HEADER, now_ns),
        (DIR_MAP_HEADER, view.smap.version),
    ]
    .map(|(name, number)| (name, number.to_string()))
}

/// Reads a report: the bucket, and the growth of each of [`COUNTS`].
pub fn read_report(path: &str, query: &str) -> Result<(Bucket, [u64; COUNTS.len()]), AisError> {
    let query = Query::parse(query)?;
    let counts = COUNTS.map(|(name, _)| query.get(name).and_then(|count| count.parse().ok()).unwrap_or(0));
    Ok((query.bucket(path.strip_prefix(PATH).unwrap_or_default())?, counts))
}

/// The files that a mount could not upload. A report has each field as a query parameter of that name.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Unsaved {
    /// The mount's ID.
    pub mount: String,
    /// The number of files.
    pub unsaved: u64,
    /// The name of its host.
    pub host: String,
    /// The mount point.
    pub dir: String,
    /// The path of the first file, below the mount point.
    pub file: String,
    /// The error of that file's last upload.
    pub cause: String,
    /// The number of recent files that it has stored under another name, or dropped.
    #[serde(default)]
    pub notices: u64,
    /// What happened to the last of them.
    #[serde(default)]
    pub notice: String,
}

/// The nodes that a mount may ask. Every user of the bucket gets this, as every user gets redirects.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct MountMap {
    /// The cluster's ID.
    pub cluster: String,
    /// The version of the cluster map.
    #[serde(default)]
    pub version: u64,
    /// The bucket that has the objects: the one that was named, or its `backend_bck`.
    pub bucket: Option<Bucket>,
    /// The URLs of the gateways.
    pub gateways: Vec<String>,
    /// The targets that own names: the digest of each ID, and the URL unless the target is away.
    pub targets: Vec<(u64, Option<String>)>,
    /// [`PROTOCOL`] once all nodes support it, and 0 until then.
    #[serde(default)]
    pub protocol: u32,
    /// The total and the free bytes, if the report has `space=1` and the bucket has a limit.
    #[serde(default)]
    pub space: Option<(u64, u64)>,
    /// Whether the bucket has a metadata TTL, so that a HEAD or a listing may be older than a GET.
    #[serde(default)]
    pub caches_metadata: bool,
}

impl MountMap {
    /// The map for a bucket. A client behind a proxy gets no nodes, so it sends everything to its endpoint.
    pub fn of(view: &ClusterView, bucket: Bucket, query: &Query<'_>, is_forwarded: bool) -> Self {
        let brief = Self {
            cluster: view.smap.uuid.to_string(),
            version: view.smap.version,
            caches_metadata: view.cache.metadata_ttl(&bucket).is_some(),
            bucket: Some(bucket),
            protocol: PROTOCOL,
            ..Self::default()
        };
        if is_forwarded
            || query
                .get(KNOWN_PARAMETER)
                .is_some_and(|known| known == KNOWN_ANY || known.parse() == Ok(brief.version))
        {
            return brief;
        }
        let url = |node: &Node| node.is_here().then(|| node.public.to_string());
        Self {
            gateways: view.smap.gateways.values().filter(|node| !node.is_cache()).filter_map(url).collect(),
            targets: view.smap.active_targets().map(|node| (node.id.digest(), url(node))).collect(),
            ..brief
        }
    }

    /// Whether it lists no nodes.
    pub fn is_brief(&self) -> bool {
        self.gateways.is_empty() && self.targets.is_empty()
    }
}
