//! A node's state and statistics in AIS's JSON shapes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weir_cluster::{ClusterView, Node};

use crate::list::number_text;
use crate::shapes::SnodeJson;
use crate::{AIS_VERSION, Snap};

/// A node's condition, with AIS's bit values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeStateFlags(pub u64);

impl NodeStateFlags {
    /// The cluster has started.
    pub const CLUSTER_STARTED: Self = Self(1 << 1);
    /// The node has started.
    pub const NODE_STARTED: Self = Self(1 << 2);
    /// Cluster and node have started, and no alert is set.
    pub const OK: Self = Self(6);
    /// A mountpath is full.
    pub const OUT_OF_SPACE: Self = Self(1 << 8);
    /// A mountpath is above the high watermark.
    pub const LOW_CAPACITY: Self = Self(1 << 11);
    /// A disk is full.
    pub const DISK_OUT_OF_SPACE: Self = Self(1 << 22);
    /// A disk is above the high watermark.
    pub const DISK_LOW_CAPACITY: Self = Self(1 << 23);
    /// The node is in maintenance.
    pub const MAINTENANCE: Self = Self(1 << 10);
    /// A disk has failed.
    pub const DISK_FAULT: Self = Self(1 << 13);
    /// The certificate ends soon.
    pub const CERTIFICATE_ENDS_SOON: Self = Self(1 << 16);
    /// The certificate has ended.
    pub const CERTIFICATE_EXPIRED: Self = Self(1 << 17);
    /// The files of the certificate are refused, or it is not valid yet.
    pub const CERTIFICATE_INVALID: Self = Self(1 << 18);

    /// Whether one of these flags is set.
    pub fn any(self, flags: Self) -> bool {
        self.0 & flags.0 != 0
    }
}

impl std::ops::BitOr for NodeStateFlags {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The cluster's state as a node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct NodeStateInfo {
    pub smap: SmapState,
    pub bmd: Version,
    pub rmd: Version,
    pub config: Version,
    pub etlmd: Version,
    pub flags: NodeStateFlags,
}

/// The version of one part of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct Version {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uuid: String,
    pub version: String,
}

/// Version and leader of the cluster map.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct SmapState {
    #[serde(rename = "Primary")]
    pub primary: Primary,
    pub uuid: String,
    pub version: String,
}

/// The leader.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct Primary {
    pub pub_url: String,
    pub control_url: String,
    pub id: String,
}

impl NodeStateInfo {
    /// Reads the versions from a cluster view and adds the node's flags.
    pub fn new(view: &ClusterView, flags: NodeStateFlags) -> Self {
        let versioned =
            |uuid: &str, version: u64| Version { uuid: uuid.into(), version: version.to_string() };
        let primary = view.smap.primary_node().map(|p| Primary {
            pub_url: p.public.to_string(),
            control_url: p.intra_control.to_string(),
            id: p.id.to_string(),
        });
        Self {
            smap: SmapState {
                primary: primary.unwrap_or_default(),
                uuid: view.smap.uuid.to_string(),
                version: view.smap.version.to_string(),
            },
            bmd: versioned(view.bmd.uuid.as_str(), view.bmd.version),
            rmd: versioned("", 0),
            config: versioned("", view.config_version),
            etlmd: versioned("", 0),
            flags,
        }
    }
}

/// Load averages.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs, reason = "minutes")]
pub struct LoadAvg {
    pub one: f64,
    pub five: f64,
    pub fifteen: f64,
}

/// The host's memory in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct MemStat {
    /// Total memory.
    pub total: u64,
    /// Memory in use, caches included.
    pub used: u64,
    /// Unused memory.
    pub free: u64,
    /// Buffers and caches, whose content can be read again.
    pub buff_cache: u64,
    /// Memory that is free or can be freed at once.
    pub actual_free: u64,
    /// The rest of the total.
    pub actual_used: u64,
    /// Swap space.
    pub swap_total: u64,
    /// Free swap space.
    pub swap_free: u64,
    /// Used swap space.
    pub swap_used: u64,
}

/// Memory and CPU that the node's process uses.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct ProcStat {
    /// CPU.
    #[serde(rename = "CPU")]
    pub cpu: ProcCpu,
    /// Memory.
    #[serde(rename = "Mem")]
    pub mem: ProcMem,
}

/// CPU time of a process since its start, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProcCpu {
    /// Time in user mode.
    pub user: u64,
    /// Time in the kernel.
    pub system: u64,
    /// Time in user mode and in the kernel.
    pub total: u64,
    /// When the time was measured; always 0, as in AIS.
    pub last_time: i64,
    /// CPU use since the process started, in percent; 100 is one core.
    pub percent: f64,
}

/// Memory of a process in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProcMem {
    /// Size of the address space.
    pub size: u64,
    /// Resident memory.
    pub resident: u64,
    /// The part of the resident memory that is backed by files.
    pub share: u64,
}

/// Memory in bytes and CPU in percent.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct MemCpu {
    pub mem_used: u64,
    pub mem_avail: u64,
    pub pct_mem_used: f64,
    pub pct_cpu_used: f64,
    pub load_avg: LoadAvg,
    pub cpu_util: i64,
    #[serde(default)]
    pub mem: MemStat,
    #[serde(default)]
    pub proc: ProcStat,
}

/// Memory, CPU and a target's disk space.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct TargetSysInfo {
    /// Memory and CPU.
    #[serde(flatten)]
    pub mem_cpu: MemCpu,
    /// Bytes used.
    #[serde(with = "number_text")]
    pub fs_used: u64,
    /// Total bytes.
    #[serde(with = "number_text")]
    pub fs_capacity: u64,
    /// Percent used.
    pub pct_fs_used: u64,
}

/// A target's mountpaths by state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Mountpaths {
    /// In use.
    pub available: Vec<String>,
    /// Being taken out of service or detached.
    pub waiting_dd: Vec<String>,
    /// Out of service.
    pub disabled: Vec<String>,
    /// Weir's addition: the reason for each mountpath that is out of service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub why: BTreeMap<String, String>,
}

/// One mountpath's space.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CapacityMountpath {
    /// Label.
    pub mountpath_label: String,
    /// File system.
    pub fs: FsInfo,
    /// Disks.
    pub disks: Vec<String>,
    /// Bytes used.
    #[serde(with = "number_text")]
    pub used: u64,
    /// Bytes free.
    #[serde(with = "number_text")]
    pub avail: u64,
    /// Percent used.
    pub pct_used: i32,
}

/// A file system.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FsInfo {
    /// Device.
    #[serde(rename = "Fs")]
    pub fs: String,
    /// Type.
    #[serde(rename = "FsType")]
    pub fs_type: String,
    /// The ID that statfs returns; in JSON the string `a,b`.
    #[serde(rename = "FsID", with = "fs_id_text")]
    pub fs_id: [i32; 2],
}

/// Writes a file system's ID as the string `a,b`.
mod fs_id_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>([a, b]: &[i32; 2], s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(&format_args!("{a},{b}"))
    }
    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<[i32; 2], D::Error> {
        let text = String::deserialize(d)?;
        let parsed = text.split_once(',').and_then(|(a, b)| Some([a.parse().ok()?, b.parse().ok()?]));
        parsed.ok_or_else(|| D::Error::custom(format!("FsID: expected \"a,b\", got {text:?}")))
    }
}

/// A target's disk space (AIS: Tcdf).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Capacity {
    /// By mountpath.
    pub mountpaths: BTreeMap<String, CapacityMountpath>,
    /// A warning about space; empty if there is none.
    pub cs_err: String,
    /// Bytes used.
    #[serde(with = "number_text")]
    pub total_used: u64,
    /// Bytes free.
    #[serde(with = "number_text")]
    pub total_avail: u64,
    /// Percent used of the fullest mountpath.
    pub pct_max: i32,
    /// Percent used on average.
    pub pct_avg: i32,
    /// Percent used of the emptiest mountpath.
    pub pct_min: i32,
}

impl Capacity {
    /// Adds up the mountpaths. Percentages are relative to used plus free space. Mountpaths on one file
    /// system share its space, which is counted once.
    pub fn new(mountpaths: BTreeMap<String, CapacityMountpath>) -> Self {
        let percents = || mountpaths.values().map(|m| m.pct_used);
        let (mut seen, mut used, mut free) = (BTreeSet::new(), 0u64, 0u64);
        for mountpath in mountpaths.values() {
            let FsInfo { fs, fs_id, .. } = &mountpath.fs;
            let is_known = *fs_id != [0; 2];
            if !is_known || seen.insert((fs.as_str(), *fs_id)) {
                used = used.saturating_add(mountpath.used);
                free = free.saturating_add(mountpath.avail);
            }
        }
        let count = i32::try_from(mountpaths.len()).unwrap_or(i32::MAX).max(1);
        Self {
            cs_err: String::new(),
            total_used: used,
            total_avail: free,
            pct_max: percents().max().unwrap_or(0),
            pct_avg: percents().sum::<i32>() / count,
            pct_min: percents().min().unwrap_or(0),
            mountpaths,
        }
    }
}

/// One disk's rates: bytes per second, average request bytes, percent busy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "AIS's fields")]
pub struct DiskStat {
    #[serde(rename = "RBps")]
    pub read_bps: i64,
    #[serde(rename = "Ravg")]
    pub read_avg: i64,
    #[serde(rename = "WBps")]
    pub write_bps: i64,
    #[serde(rename = "Wavg")]
    pub write_avg: i64,
    #[serde(rename = "Util")]
    pub util: i64,
}

/// `what=disk`: space and disks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CapacityWithDisks {
    /// Space.
    #[serde(flatten)]
    pub capacity: Capacity,
    /// By disk.
    #[serde(rename = "AllDiskStats")]
    pub disks: BTreeMap<String, DiskStat>,
}

/// Answer to `what=node_stats`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStats {
    /// The node, as the cluster map describes it.
    pub snode: SnodeJson,
    /// Statistics by AIS's name (`get.n`, `put.size`, …).
    pub tracker: BTreeMap<String, u64>,
    /// Space; all zero on a gateway.
    pub capacity: Capacity,
}

/// Answer to `what=node_status`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Statistics.
    #[serde(flatten)]
    pub stats: NodeStats,
    /// The rebalance that runs, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebalance_snap: Option<Snap>,
    /// Empty, `maintenance` or `decommission`.
    pub status: String,
    /// The kind of deployment, for example `linux`.
    pub deployment: String,
    /// The AIS version whose API this server implements.
    pub ais_version: String,
    /// When the binary was built.
    pub build_time: String,
    /// Pod; empty outside Kubernetes.
    pub k8s_pod_name: String,
    /// The cluster's state as the node knows it.
    pub cluster: NodeStateInfo,
    /// Memory, CPU and space.
    pub sys_info: TargetSysInfo,
    /// Version of the map.
    pub smap_version: String,
    /// Weir's addition: the mounts that report unsaved files to this node, each with its user.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsaved: Vec<(String, crate::mount::Unsaved)>,
    /// Weir's addition: the faults that the node's process observes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<NodeHealth>,
    /// Weir's addition: the token issuers whose keys the node cannot fetch, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable_issuers: Vec<(String, String)>,
    /// Weir's addition: keyed hashes of the settings that should be the same on all hosts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fingerprints: BTreeMap<String, String>,
    /// Weir's addition.
    #[serde(default)]
    pub vitals: Vitals,
}

/// The facts for the list of problems that only the process itself knows. The default is a healthy process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    /// Why it fails the health check of load balancers.
    pub unready: Option<String>,
    /// The disks that have returned damaged blocks within a day.
    pub damaged_disks: Vec<String>,
    /// Whether a request has panicked within a day.
    pub has_panicked: bool,
    /// Whether a day has passed since it found a disk empty.
    pub is_emptying_old: bool,
    /// Whether some objects may be on the wrong one of its disks.
    pub is_unsettled: bool,
    /// Its objects with less redundancy than their buckets require.
    pub underprotected_objects: u64,
}

/// A process's own account of its health.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHealth {
    /// Whether it holds a lease, which proves that the cluster has a quorum.
    pub has_lease: bool,
    /// The faults of its disks and data links.
    pub symptoms: weir_cluster::Symptoms,
    /// The targets whose control port it reaches only through the leader.
    pub broken_control_links: Vec<weir_cluster::NodeId>,
    /// The length of a forward step of its clock that expiry still ignores; 0 without one.
    pub clock_step_seconds: u64,
}

impl NodeStatus {
    /// The status of `node` according to `view`.
    pub fn new(
        node: &Node,
        view: &ClusterView,
        state: NodeStateInfo,
        stats: NodeStats,
        sys_info: TargetSysInfo,
    ) -> Self {
        use weir_cluster::NodeFlags;
        let status = match node.flags {
            f if f.any(NodeFlags::DECOMMISSION) => "decommission",
            f if f.any(NodeFlags::MAINTENANCE) => "maintenance",
            _ => "",
        };
        Self {
            stats,
            rebalance_snap: None,
            health: None,
            unreachable_issuers: Vec::new(),
            fingerprints: BTreeMap::new(),
            vitals: Vitals::default(),
            unsaved: Vec::new(),
            status: status.into(),
            deployment: "linux".into(),
            ais_version: AIS_VERSION.into(),
            build_time: String::new(),
            k8s_pod_name: String::new(),
            cluster: state,
            sys_info,
            smap_version: view.smap.version.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn space() {
        let mountpath =
            |used, pct_used| CapacityMountpath { used, avail: 10, pct_used, ..CapacityMountpath::default() };
        let all = BTreeMap::from([("/a".to_owned(), mountpath(1, 10)), ("/b".to_owned(), mountpath(2, 31))]);
        let capacity = Capacity::new(all);
        let got =
            serde_json::to_value(CapacityWithDisks { capacity, ..CapacityWithDisks::default() }).unwrap();
        assert_eq!((&got["total_used"], &got["total_avail"]), (&json!("3"), &json!("20")));
        assert_eq!((&got["pct_max"], &got["pct_avg"], &got["pct_min"]), (&json!(31), &json!(20), &json!(10)));
        assert_eq!(got["AllDiskStats"], json!({}));
        assert_eq!(
            got["mountpaths"]["/a"],
            json!({"mountpath_label": "", "fs": {"Fs": "", "FsType": "", "FsID": "0,0"}, "disks": [], "used": "1", "avail": "10", "pct_used": 10})
        );
        assert_eq!(Capacity::new(BTreeMap::new()).pct_avg, 0);
    }

    #[test]
    fn space_of_one_file_system_counts_once() {
        let on = |device: &str, fs_id| CapacityMountpath {
            used: 1,
            avail: 10,
            fs: FsInfo { fs: device.into(), fs_id, ..FsInfo::default() },
            ..CapacityMountpath::default()
        };
        let all =
            [("/a", on("/dev/sda", [8, 1])), ("/b", on("/dev/sda", [8, 1])), ("/c", on("/dev/sdb", [8, 2]))];
        let capacity = Capacity::new(all.map(|(path, space)| (path.to_owned(), space)).into());
        assert_eq!((capacity.total_used, capacity.total_avail), (2, 20));
    }

    /// The `ais` command line refuses the whole answer unless the file system's ID is a string of the form `a,b`.
    #[test]
    fn the_id_of_a_file_system_was_an_array() {
        let fs = FsInfo { fs_id: [-7, 8], ..FsInfo::default() };
        let wire = serde_json::to_value(&fs).unwrap();
        assert_eq!(wire["FsID"], "-7,8");
        assert_eq!(serde_json::from_value::<FsInfo>(wire).unwrap(), fs);
        for bad in [json!([0, 0]), json!("1"), json!("1,x")] {
            let wire = json!({"Fs": "", "FsType": "", "FsID": bad});
            assert!(serde_json::from_value::<FsInfo>(wire.clone()).is_err(), "{wire}");
        }
    }

    #[test]
    fn system() {
        let got = serde_json::to_value(TargetSysInfo::default()).unwrap();
        assert_eq!(
            got,
            json!({"mem_used": 0, "mem_avail": 0, "pct_mem_used": 0.0, "pct_cpu_used": 0.0,
                   "load_avg": {"One": 0.0, "Five": 0.0, "Fifteen": 0.0}, "cpu_util": 0,
                   "mem": {"Total": 0, "Used": 0, "Free": 0, "BuffCache": 0, "ActualFree": 0, "ActualUsed": 0,
                           "SwapTotal": 0, "SwapFree": 0, "SwapUsed": 0},
                   "proc": {"CPU": {"User": 0, "System": 0, "Total": 0, "LastTime": 0, "Percent": 0.0},
                            "Mem": {"Size": 0, "Resident": 0, "Share": 0}},
                   "fs_used": "0", "fs_capacity": "0", "pct_fs_used": 0})
        );
        let state =
            serde_json::to_value(NodeStateInfo { flags: NodeStateFlags::OK, ..NodeStateInfo::default() })
                .unwrap();
        assert_eq!(state["flags"], 6);
        assert_eq!(state["smap"]["Primary"], json!({"pub_url": "", "control_url": "", "id": ""}));
        assert_eq!(NodeStateFlags::CLUSTER_STARTED | NodeStateFlags::NODE_STARTED, NodeStateFlags::OK);
    }
}
