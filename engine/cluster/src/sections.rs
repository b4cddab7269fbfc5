//! Sections of bucket properties whose defaults are in the cluster's configuration. Names, types and defaults
//! are AIS's (`cmn/config.go`, `cmn/api.go`, `cmn/feat/feat.go`). Two settings are Weir's own.

#![allow(
    missing_docs,
    reason = "fields are AIS's own settings, documented under their names in AIS's configuration"
)]

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_types::{Access, ChecksumKind};

use crate::ClusterError;
use crate::settings::{Leaf, Scalar, Settings, leaf_settings, section};
use crate::units::{PartSize, Size};

/// The failures that an acknowledged write survives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Durability {
    /// The write survives a power loss.
    #[default]
    Durable,
    /// The write survives the death of the process, but not a power loss. AIS offers only this.
    Relaxed,
}

/// How S3 ETags are calculated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum EtagKind {
    /// MD5 of the content. Clients expect this for a plain PUT.
    #[default]
    Md5,
    /// Derived from the checksum that is calculated anyway: unique, but not an MD5.
    Fast,
}

/// When metadata or data is written (AIS `WritePolicy`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum WriteMode {
    #[default]
    Immediate,
    Delayed,
    Never,
}

/// When intra-cluster streams are compressed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Compression {
    #[default]
    Never,
    Always,
}

/// Implements settings whose value is one of a few words.
macro_rules! words {
    ($($ty:ty { $($word:literal = $value:path),* $(,)? })*) => {$(
        impl Leaf for $ty {
            fn scalar(&self) -> Option<Scalar> {
                Some(Scalar::Text(match self { $($value => $word,)* }.to_owned()))
            }
            fn parse(text: &str) -> Result<Self, String> {
                match text { $($word => Ok($value),)* _ => Err(concat!("one of", $(" ", $word),*).to_owned()) }
            }
        }
        leaf_settings!($ty);
    )*};
}
words! {
    Durability { "durable" = Durability::Durable, "relaxed" = Durability::Relaxed }
    EtagKind { "md5" = EtagKind::Md5, "fast" = EtagKind::Fast }
    WriteMode { "immediate" = WriteMode::Immediate, "delayed" = WriteMode::Delayed, "never" = WriteMode::Never }
    Compression { "never" = Compression::Never, "always" = Compression::Always }
}

impl Leaf for ChecksumKind {
    fn scalar(&self) -> Option<Scalar> {
        Some(Scalar::Text(self.as_str().to_owned()))
    }
    fn parse(text: &str) -> Result<Self, String> {
        Self::parse(text)
            .filter(|kind| kind.is_bucket_kind())
            .ok_or_else(|| "one of none xxhash xxhash2 md5 crc32c sha256 sha512".into())
    }
}

/// Shown as a decimal text. `ro`, `rw`, `su` and `0x..` are accepted as well.
impl Leaf for Access {
    fn scalar(&self) -> Option<Scalar> {
        Some(Scalar::Text(self.0.to_string()))
    }
    fn parse(text: &str) -> Result<Self, String> {
        let read = Self::GET | Self::HEAD_OBJECT | Self::HEAD_BUCKET | Self::LIST_OBJECTS;
        let number = match text {
            "ro" => Ok(read.0),
            "rw" => Ok((read | Self::PUT | Self::APPEND | Self::DELETE_OBJECT | Self::MOVE_OBJECT).0),
            "su" => Ok(Self::ALL.0),
            _ => match text.strip_prefix("0x") {
                Some(hex) => u64::from_str_radix(hex, 16),
                None => text.parse(),
            },
        };
        number.map(Self).map_err(|_| "a decimal access mask, ro, rw or su".into())
    }
}

/// AIS's feature flags, as a bit mask.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Features(pub u64);

/// The names of the flags, in the order of their bits.
const FEATURES: [&str; 28] = [
    "Enforce-IntraCluster-Access",
    "Skip-Loading-VersionChecksum-MD",
    "Do-not-Auto-Detect-FileShare",
    "S3-API-via-Root",
    "Fsync-PUT",
    "LZ4-Block-1MB",
    "LZ4-Frame-Checksum",
    "Do-not-Allow-Passing-FQN-to-ETL",
    "Ignore-LimitedCoexistence-Conflicts",
    "S3-Presigned-Request",
    "Do-not-Optimize-Listing-Virtual-Dirs",
    "Disable-Cold-GET",
    "Streaming-Cold-GET",
    "S3-Reverse-Proxy",
    "S3-Use-Path-Style",
    "Do-not-Delete-When-Rebalancing",
    "Do-not-Set-Control-Plane-ToS",
    "Trust-Crypto-Safe-Checksums",
    "S3-ListObjectVersions",
    "Enable-Detailed-Prom-Metrics",
    "Force-Container-CPU-Mem",
    "Resume-Interrupted-MPU",
    "Keep-Unknown-FQN",
    "Load-Balance-GET",
    "Count-Object-NotFound-Stats",
    "Enable-Go-Runtime-Metrics",
    "Dload-Allow-Private-Egress",
    "S3-Redirect-Rebuild",
];

impl Features {
    /// Refuse a cold GET: serve only objects that are in the cluster.
    pub const DISABLE_COLD_GET: Self = Self(1 << 11);
    /// Download jobs may read URLs of private networks (AIS: `Dload-Allow-Private-Egress`).
    pub const PRIVATE_DOWNLOADS: Self = Self(1 << 26);
    /// The flags that a single bucket may have. All others apply only to the cluster.
    pub const BUCKET: Self =
        Self(1 << 1 | 1 << 4 | 1 << 9 | 1 << 11 | 1 << 12 | 1 << 14 | 1 << 18 | 1 << 21 | 1 << 24);

    /// Flags that describe what Weir always does: S3-API-via-Root, Fsync-PUT, Streaming-Cold-GET,
    /// S3-Reverse-Proxy.
    const ALWAYS: Self = Self(1 << 3 | 1 << 4 | 1 << 12 | 1 << 13);

    /// Whether all bits of `flag` are set.
    pub fn has(self, flag: Self) -> bool {
        self.0 & flag.0 == flag.0
    }

    /// The names of the flags that have no effect.
    pub(crate) fn without_effect(self) -> Vec<String> {
        let idle = self.0 & !(Self::DISABLE_COLD_GET.0 | Self::ALWAYS.0 | Self::PRIVATE_DOWNLOADS.0);
        let name = |bit: usize| FEATURES.get(bit).map_or_else(|| format!("bit {bit}"), ToString::to_string);
        (0..64).filter(|bit| idle >> bit & 1 == 1).map(name).collect()
    }
}

/// Shown as a decimal text. Names separated by commas are accepted as well, and `none`.
impl Leaf for Features {
    fn scalar(&self) -> Option<Scalar> {
        Some(Scalar::Text(self.0.to_string()))
    }
    fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() || text == "none" {
            return Ok(Self::default());
        }
        if let Ok(mask) = text.parse() {
            return Ok(Self(mask));
        }
        let bit =
            |name: &str| FEATURES.iter().position(|f| f.eq_ignore_ascii_case(name.trim())).map(|n| 1 << n);
        let bits: Option<Vec<u64>> = text.split(',').map(bit).collect();
        bits.map(|bits| Self(bits.iter().fold(0, |a, b| a | b)))
            .ok_or_else(|| "a mask or names of features".into())
    }
}
leaf_settings!(ChecksumKind, Access);

pub(crate) fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

section!(
    /// Checksums of whole objects.
    Checksums {
        kind as "type": ChecksumKind = ChecksumKind::XxHash2;
        validate_cold_get: bool = false;
        validate_warm_get: bool = false;
        validate_obj_move: bool = false;
        enable_read_range: bool = false;
    }
);
section!(
    /// Object versions.
    Versioning { enabled: bool = true; validate_warm_get: bool = false; synchronize: bool = false; }
);

impl Versioning {
    /// Whether each read of a cached remote object asks its origin for changes.
    pub fn follows_origin(&self) -> bool {
        self.validate_warm_get || self.synchronize
    }
}

section!(
    /// Copies of each object on several mountpaths of its target.
    Mirror { copies: i64 = 2; burst_buffer: i64 = 512; enabled: bool = false; }
);
section!(
    /// Erasure coding. An `objsize_limit` of -1 always replicates.
    Erasure {
        compression: Compression = Compression::Never;
        bundle_multiplier: i64 = 2;
        burst_buffer: i64 = 512;
        objsize_limit: i64 = 262_144;
        data_slices: i64 = 2;
        parity_slices: i64 = 2;
        enabled: bool = false;
        disk_only: bool = false;
    }
);
section!(
    /// Chunked storage of large objects.
    Chunks {
        objsize_limit: Size = Size(0);
        max_monolithic_size: Size = Size(1 << 40);
        chunk_size: Size = Size(1 << 30);
        checkpoint_every: Option<i64> = None;
        flags: Option<i64> = None;
    }
);
section!(
    /// Eviction of objects from full disks.
    Lru {
        dont_evict_time: Duration = secs(7200);
        capacity_upd_time: Duration = secs(600);
        batch_size: i64 = 32_768;
        enabled: bool = false;
    }
);
section!(
    /// Rate limit for requests to an origin.
    BackendRate {
        interval: Duration = secs(60);
        max_tokens: i64 = 1000;
        enabled: bool = false;
        per_op_max_tokens: Option<String> = None;
        num_retries: i64 = 3;
    }
);
section!(
    /// Rate limit for clients' requests.
    FrontendRate {
        interval: Duration = secs(60);
        max_tokens: i64 = 1000;
        enabled: bool = false;
        per_op_max_tokens: Option<String> = None;
        burst_size: i64 = 375;
    }
);
section!(
    /// Rate limits for requests.
    RateLimit { backend: BackendRate = Default::default(); frontend: FrontendRate = Default::default(); }
);
section!(
    /// When data and metadata are written.
    WritePolicy { data: WriteMode = WriteMode::Immediate; md: WriteMode = WriteMode::Immediate; }
);
section!(
    /// Settings of an S3 origin.
    ExtraAws {
        cloud_region: Option<String> = None;
        endpoint: Option<String> = None;
        profile: Option<String> = None;
        max_pagesize: Option<i64> = None;
        multipart_size: Option<PartSize> = None;
    }
);
section!(
    /// Settings of a GCS origin.
    ExtraGcp { application_creds: Option<String> = None; }
);
section!(
    /// Settings of an OCI origin.
    ExtraOci { region: Option<String> = None; }
);
section!(
    /// Settings for each provider's origin, and a free-form text that the user may set.
    Extra {
        aws: ExtraAws = Default::default();
        gcp: ExtraGcp = Default::default();
        oci: ExtraOci = Default::default();
        custom: Option<String> = None;
    }
);

section!(
    /// The two names of a namespace.
    NamespaceNames {
        /// UUID or alias of another cluster.
        uuid: String = String::new();
        /// Name within that cluster.
        name: String = String::new();
    }
);
section!(
    /// The names of the bucket behind an `ais://` bucket. If all are empty, there is none.
    BackendNames {
        /// Name.
        name: String = String::new();
        /// Provider.
        provider: String = String::new();
        /// Namespace.
        namespace: NamespaceNames = Default::default();
    }
);

/// Validates one rule of a section: fails with the text of `what` unless `ok`.
pub(crate) fn expect(ok: bool, what: impl FnOnce() -> String) -> Result<(), ClusterError> {
    if ok { Ok(()) } else { Err(ClusterError::Conflict { what: what() }) }
}

impl Mirror {
    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        expect((2..=32).contains(&self.copies), || {
            format!("mirror.copies: expected 2 to 32, got {}", self.copies)
        })?;
        expect(self.burst_buffer > 0, || {
            format!("mirror.burst_buffer: expected > 0, got {}", self.burst_buffer)
        })
    }
}

impl Erasure {
    /// Number of targets that erasure coding needs: one for each slice, and one for the object itself.
    pub fn targets_needed(&self) -> usize {
        let slices =
            if self.objsize_limit < 0 { self.parity_slices } else { self.data_slices + self.parity_slices };
        usize::try_from(slices.saturating_add(1)).unwrap_or(1)
    }

    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        let slices = 1..=32;
        expect(self.objsize_limit >= -1, || {
            format!("ec.objsize_limit: expected >= -1, got {}", self.objsize_limit)
        })?;
        expect(slices.contains(&self.data_slices), || {
            format!("ec.data_slices: expected 1 to 32, got {}", self.data_slices)
        })?;
        expect(slices.contains(&self.parity_slices), || {
            format!("ec.parity_slices: expected 1 to 32, got {}", self.parity_slices)
        })
    }
}

impl Chunks {
    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        let whole = Size(1 << 30)..=Size(1 << 40);
        let chunk = Size(1 << 10)..=Size(5 << 30);
        expect(whole.contains(&self.max_monolithic_size), || {
            format!("chunks.max_monolithic_size: expected 1GiB to 1TiB, got {}", self.max_monolithic_size)
        })?;
        expect(self.objsize_limit <= self.max_monolithic_size, || {
            format!("chunks.objsize_limit: expected at most max_monolithic_size, got {}", self.objsize_limit)
        })?;
        expect(chunk.contains(&self.chunk_size), || {
            format!("chunks.chunk_size: expected 1KiB to 5GiB, got {}", self.chunk_size)
        })
    }
}

impl RateLimit {
    pub(crate) fn validate(&self) -> Result<(), ClusterError> {
        let (b, f) = (&self.backend, &self.frontend);
        expect(b.max_tokens > 0 && f.max_tokens > 0, || "rate_limit: expected max_tokens > 0".into())?;
        expect(!b.interval.is_zero() && !f.interval.is_zero(), || {
            "rate_limit: expected interval > 0".into()
        })?;
        expect((1..=f.max_tokens).contains(&f.burst_size), || {
            format!("rate_limit.frontend.burst_size: expected 1 to max_tokens, got {}", f.burst_size)
        })
    }
}
