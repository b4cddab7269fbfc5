//! An object's properties, from the headers of a response.

use std::collections::BTreeMap;

use serde::Serialize;
use weir_ais::headers::names;
use weir_types::{Checksum, ChecksumKind};

use crate::Headers;

/// An object's properties. Their JSON is the output of `weir head --json`.
#[derive(Debug, Serialize)]
pub struct ObjectProps {
    /// The length of the body in bytes; 0 for a stream.
    pub size: u64,
    /// The algorithm of the checksum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum_type: Option<String>,
    /// The checksum in hex.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checksum: Option<String>,
    /// The version number, or the origin's version ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The ETag without quotes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// Whether all of it is in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub present: Option<bool>,
    /// The cached bytes of a partial object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cached_bytes: Option<u64>,
    /// Nanoseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub atime: Option<u64>,
    /// Target and mountpath.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Copies on the disks of the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<u32>,
    /// The mountpaths with the copies; empty if there is only one copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mountpaths: Vec<String>,
    /// The custom metadata that is ASCII.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub custom: BTreeMap<String, String>,
}

impl ObjectProps {
    /// Reads the response to a GET, a HEAD or a PUT.
    pub fn of(headers: &Headers) -> Self {
        let pairs =
            headers.all(names::CUSTOM).filter(|pair| pair.is_ascii()).filter_map(|pair| pair.split_once('='));
        let paths = headers.get(names::MIRROR_PATHS).unwrap_or_default().trim_matches(['[', ']']).split(',');
        Self {
            size: headers.parsed("Content-Length").unwrap_or(0),
            checksum_type: headers.parsed(names::CHECKSUM_TYPE),
            checksum: headers.parsed(names::CHECKSUM_VALUE),
            version: headers.parsed(names::VERSION),
            etag: headers.get("ETag").map(|etag| etag.trim_matches('"').into()),
            present: headers.get(names::PRESENT).map(|flag| flag.eq_ignore_ascii_case("true")),
            cached_bytes: headers.parsed("Weir-Cached-Bytes"),
            atime: headers.parsed(names::ATIME),
            location: headers.parsed(names::LOCATION),
            copies: headers.parsed(names::MIRROR_COPIES),
            mountpaths: paths.filter(|path| !path.is_empty()).map(str::to_owned).collect(),
            custom: pairs.map(|(key, value)| (key.into(), value.into())).collect(),
        }
    }

    /// `None` if the object has no checksum, or if its kind is unknown.
    pub fn parsed_checksum(&self) -> Option<Checksum> {
        let kind = ChecksumKind::parse(self.checksum_type.as_deref()?)?;
        Checksum::from_hex(kind, self.checksum.as_deref()?).filter(|_| kind != ChecksumKind::None)
    }
}
