//! The state of the cluster that the console and `weir top` show. Programs read it too, so its names must not change.
//!
//! A field has a default only if a node may omit it, so an incomplete report does not parse as a healthy one.

#![allow(missing_docs, reason = "the names of the figures include their units")]

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use weir_cluster::Fault;

use crate::{FiguresJson, NodeHealth, Vitals, WaitsJson, WriteBackJson};

/// A GET of this path that accepts JSON returns a [`LiveJson`].
pub const PATH: &str = "/metrics/live";

/// The whole report.
#[derive(Serialize, Deserialize, Default, Debug)]
pub struct LiveJson {
    pub cluster: ClusterRow,
    pub nodes: Vec<NodeRow>,
    pub disks: Vec<DiskRow>,
    /// The running jobs come first.
    pub jobs: Vec<JobRow>,
    /// The busiest remote buckets come first.
    pub cache: Vec<CacheRow>,
    /// The longest waits for revalidation come first. Only administrators get them.
    #[serde(default)]
    pub waits: Vec<WaitsJson>,
    pub write_back: Vec<WriteBackJson>,
    pub history: Series,
    /// The busiest users, buckets and clients.
    pub activity: Option<crate::activity::Recent>,
    /// Whether they are left out, because the caller is no administrator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_activity_denied: bool,
    /// The first local buckets that one failure would damage, although nobody has chosen that: the failure of a target if there
    /// are several, and otherwise of a disk. Only administrators get them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub without_redundancy: String,
    /// The critical problems come first.
    pub problems: Vec<Problem>,
}

#[derive(Serialize, Deserialize, Default, Debug)]
pub struct ClusterRow {
    pub uuid: String,
    pub version: String,
    /// RFC 3339.
    pub time: String,
    pub buckets: usize,
    /// Whether a majority of the gateways confirms a leader, so that this node can accept changes.
    pub has_leader: bool,
    /// The share of the disks that a rebuild may fill, in percent. `None` without protected buckets.
    pub rebuild_percent_max: Option<i64>,
}

/// The skipped fields are set only in the node that gathers the report.
#[derive(Serialize, Deserialize, Default, Clone, Debug)]
pub struct NodeRow {
    /// The token issuers whose keys it cannot fetch, each with the reason.
    #[serde(skip)]
    pub unreachable_issuers: Vec<(String, String)>,
    pub id: String,
    pub role: NodeRole,
    pub address: String,
    /// Its name, or its address if it has none.
    pub host: String,
    /// Disks that it has found empty and taken in again since its start.
    pub emptied_disks: u64,
    /// Whether it runs on epoll instead of io_uring.
    pub io_fallback: bool,
    /// The failure domain of a target; empty for none.
    pub domain: String,
    pub state: NodeState,
    /// The fault for which the leader has marked it.
    #[serde(serialize_with = "write_fault", deserialize_with = "read_fault")]
    pub fault: Option<Fault>,
    /// Its own report. The page shows it among the problems.
    #[serde(skip)]
    pub health: Option<NodeHealth>,
    #[serde(skip)]
    pub vitals: Vitals,
    /// `host:port` of its control listener, which identifies its process.
    #[serde(skip)]
    pub control: String,
    /// `host:port` of its data listener.
    #[serde(skip)]
    pub data: String,
    /// RFC 3339: since when the node is away.
    pub away_since: Option<String>,
    pub leads: bool,
    /// Set if its certificate needs attention.
    pub certificate: Option<CertificateState>,
    pub uptime_seconds: u64,
    /// Processor time of its process since the start, in percent of one core.
    pub cpu_percent: f64,
    pub memory_bytes: u64,
    /// The requests of clients to its process. A process with both roles has them in the row of its target.
    pub gets_per_second: u64,
    pub puts_per_second: u64,
    pub get_bytes_per_second: u64,
    pub put_bytes_per_second: u64,
    /// A cache node is a gateway without a vote.
    #[serde(skip)]
    pub is_cache: bool,
    /// Whether it is in maintenance, and its objects have moved.
    #[serde(skip)]
    pub is_drained: bool,
    /// The figures that mounts have reported to it since its start, by the names of [`crate::mount::COUNTS`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mounts: BTreeMap<String, u64>,
    /// The mounts that report unsaved files to it, each with its user. The page shows them among the problems.
    #[serde(skip)]
    pub unsaved: Vec<(String, crate::mount::Unsaved)>,
    /// See [`crate::NodeStatus::fingerprints`]. The page shows differences among the problems.
    #[serde(skip)]
    pub fingerprints: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize, Default, Clone, Debug)]
pub struct DiskRow {
    pub node: String,
    pub host: String,
    pub path: String,
    pub state: DiskState,
    /// Why it is out of service.
    pub why: Option<String>,
    pub used_bytes: u64,
    pub total_bytes: u64,
    pub used_percent: i32,
    pub devices: Vec<String>,
    /// Utilisation of the busiest device below the mountpath, in percent.
    pub busy_percent: i64,
    pub read_bytes_per_second: i64,
    pub written_bytes_per_second: i64,
}

#[derive(Serialize, Deserialize, Default, Clone, Debug)]
pub struct JobRow {
    pub id: String,
    pub kind: String,
    pub buckets: String,
    pub started: String,
    pub ended: Option<String>,
    pub objects: u64,
    pub bytes: u64,
    pub state: JobState,
    /// The job's error, or a message about objects that the job could not process yet.
    pub message: Option<String>,
    /// Whether its failure needs no attention: it was a dry run, has been repeated, or is long past.
    #[serde(skip)]
    pub is_history: bool,
}

#[derive(Serialize, Deserialize, Debug)]
pub struct CacheRow {
    pub bucket: String,
    #[serde(flatten)]
    pub figures: FiguresJson,
}

/// The history as the page gets it: one number for each step, the oldest first.
#[derive(Serialize, Deserialize, Default, Debug)]
pub struct Series {
    pub step_seconds: u64,
    /// When the last step ended, in seconds since 1970.
    pub ended: u64,
    pub gets: Vec<u64>,
    pub puts: Vec<u64>,
    /// Failed requests of any kind. 404 is no failure.
    pub errors: Vec<u64>,
    pub get_bytes: Vec<u64>,
    pub put_bytes: Vec<u64>,
    /// Average time of a request in microseconds; `null` in steps without requests.
    pub get_micros: Vec<Option<u64>>,
    pub put_micros: Vec<Option<u64>>,
    /// Bytes from origins.
    pub origin_bytes: Vec<u64>,
    /// The share of the remote bytes read that the cache had; `null` in steps without such reads.
    pub hit_percent: Vec<Option<u64>>,
    /// The two parts of those bytes.
    pub hit_bytes: Vec<u64>,
    pub missed_bytes: Vec<u64>,
    /// The 99th percentile of the times, rounded up by at most a quarter.
    pub get_p99_micros: Vec<Option<u64>>,
    pub put_p99_micros: Vec<Option<u64>>,
}

/// A problem, in words for people.
#[derive(Serialize, Deserialize, PartialEq, Eq, Clone, Debug)]
pub struct Problem {
    pub severity: Severity,
    pub kind: Kind,
    /// The host that it is about, if that is one.
    pub host: Option<String>,
    pub problem: String,
    /// A command, or a sentence.
    pub action: String,
    /// The text for callers who are no administrators, if `problem` names other users or their objects.
    #[serde(skip)]
    pub redacted: Option<String>,
}

impl Problem {
    #[must_use]
    pub fn redacted(self, text: impl Into<String>) -> Self {
        Self { redacted: Some(text.into()), ..self }
    }

    #[must_use]
    pub fn on(self, host: &str) -> Self {
        Self { host: Some(host.into()), ..self }
    }
}

/// Declares enums whose JSON form is one word. A word that only a later release knows parses as `Unknown`.
macro_rules! word_enums {
    ($($name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)* })*) => {$(
        #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
        pub enum $name {
            $($(#[$doc])* $variant,)*
            #[default]
            Unknown,
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                    Self::Unknown => "unknown",
                }
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Ok(match String::deserialize(from)?.as_str() {
                    $($word => Self::$variant,)*
                    _ => Self::Unknown,
                })
            }
        }
    )*};
}

word_enums! {
    NodeRole {
        Gateway = "gateway",
        Target = "target",
    }
    NodeState {
        Ok = "ok",
        /// The leader has marked the node offline.
        Away = "away",
        /// The node did not respond for this report.
        Silent = "silent",
        Maintenance = "maintenance",
        Leaving = "leaving",
        /// The target holds no replicas.
        Degraded = "degraded",
    }
    CertificateState {
        Expired = "ended",
        Refused = "refused",
        ExpiresSoon = "ends soon",
    }
    DiskState {
        Ok = "ok",
        /// Above `space.highwm`.
        High = "high",
        /// Above `space.out_of_space`.
        Full = "full",
        Stalled = "stalled",
        Leaving = "leaving",
        /// Out of service.
        Out = "out",
    }
    JobState {
        Running = "runs",
        Done = "done",
        Stopped = "stopped",
        Failed = "failed",
    }
    Kind {
        NoQuorum = "no_quorum",
        NoLease = "no_lease",
        HostOffline = "host_offline",
        HostFaulty = "host_faulty",
        LinkBroken = "link_broken",
        QuorumAtRisk = "quorum_at_risk",
        FewVoters = "few_voters",
        ClockSkew = "clock_skew",
        ClockStep = "clock_step",
        DiskOut = "disk_out",
        DiskStalled = "disk_stalled",
        DiskFull = "disk_full",
        DiskNearlyFull = "disk_nearly_full",
        DiskSlow = "disk_slow",
        DiskEmptied = "disk_emptied",
        DiskDamaged = "disk_damaged",
        Underprotected = "underprotected",
        RedundancyAtRisk = "redundancy_at_risk",
        OriginDown = "origin_down",
        OriginCredentials = "origin_credentials",
        OriginSlow = "origin_slow",
        WriteBackBlocked = "write_back_blocked",
        WriteBackBehind = "write_back_behind",
        RequestErrors = "request_errors",
        SlowRequests = "slow_requests",
        Throttled = "throttled",
        CertificateExpiry = "certificate_expiry",
        CertificateRefused = "certificate_refused",
        IssuerDown = "issuer_down",
        MountUnsaved = "mount_unsaved",
        JobFailed = "job_failed",
        JobStuck = "job_stuck",
        Configuration = "configuration",
        TotalsIncomplete = "totals_incomplete",
        Panic = "panic",
    }
    Severity {
        /// Clients get errors, or data is in danger.
        Critical = "critical",
        Warning = "warning",
    }
}

fn write_fault<S: Serializer>(fault: &Option<Fault>, to: S) -> Result<S::Ok, S::Error> {
    fault.map(Fault::as_str).serialize(to)
}

/// A fault that only a later release knows still shows in the node's state, and among the problems.
fn read_fault<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Fault>, D::Error> {
    let name = Option::<String>::deserialize(from)?;
    Ok(Fault::ALL.into_iter().find(|fault| name.as_deref() == Some(fault.as_str())))
}
