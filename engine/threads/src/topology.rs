//! Reads from sysfs which CPUs share a core, and to which NUMA node a CPU or a disk belongs.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::sched::{CpuSet, sched_getaffinity};
use nix::sys::stat::{major, minor};
use nix::unistd::Pid;

const SYSFS: &str = "/sys";
/// Layers of RAID, volumes and encryption that are searched for the device below them.
const LAYERS_MAX: usize = 8;

/// One physical core.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Core {
    /// Its hardware threads that the process may use, in ascending order. There is at least one.
    pub(crate) cpus: Vec<usize>,
    pub(crate) node: usize,
}

/// The cores that a process may use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topology {
    /// Ordered by their first CPU. There is at least one.
    pub(crate) cores: Vec<Core>,
    /// The number of CPUs that the process may keep busy. A control group's quota makes it less than all.
    pub(crate) quota: usize,
}

impl Topology {
    /// The cores of the calling thread.
    pub fn of_process() -> Self {
        let quota = std::thread::available_parallelism().map_or(1, usize::from);
        let allowed: Vec<usize> = match sched_getaffinity(Pid::from_raw(0)) {
            Ok(set) => (0..CpuSet::count()).filter(|cpu| set.is_set(*cpu).unwrap_or(false)).collect(),
            Err(_) => (0..quota).collect(),
        };
        Self::read(Path::new(SYSFS), &allowed, quota)
    }

    /// A CPU that sysfs does not describe counts as a core of its own on node 0.
    pub(crate) fn read(sysfs: &Path, allowed: &[usize], quota: usize) -> Self {
        let mut cores: Vec<(Option<String>, Core)> = Vec::new();
        for &cpu in allowed {
            let dir = sysfs.join(format!("devices/system/cpu/cpu{cpu}"));
            let siblings = std::fs::read_to_string(dir.join("topology/thread_siblings_list")).ok();
            match cores.iter_mut().find(|(known, _)| known.is_some() && *known == siblings) {
                Some((_, core)) => core.cpus.push(cpu),
                None => {
                    cores.push((siblings, Core { cpus: vec![cpu], node: node_of_cpu(&dir).unwrap_or(0) }))
                }
            }
        }
        Self { cores: cores.into_iter().map(|(_, core)| core).collect(), quota: quota.min(allowed.len()) }
    }
}

/// A CPU's directory has a link `nodeN`.
fn node_of_cpu(dir: &Path) -> Option<usize> {
    let mut entries = std::fs::read_dir(dir).ok()?.flatten();
    entries.find_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok())
}

/// The NUMA node of the device that holds a directory.
pub(crate) fn node_of_dir(dir: &Path) -> Option<usize> {
    let device = std::fs::metadata(dir).ok()?.dev();
    node_of_device(
        &Path::new(SYSFS).join(format!("dev/block/{}:{}", major(device), minor(device))),
        LAYERS_MAX,
    )
}

/// A block device is on the node of the nearest parent that has one. A virtual device has a node if all devices below
/// it agree.
pub(crate) fn node_of_device(device: &Path, layers: usize) -> Option<usize> {
    let mut device = device.canonicalize().ok()?;
    if device.join("partition").exists() {
        device.pop();
    }
    let below = ["slaves", "multipath"].map(|links| std::fs::read_dir(device.join(links)));
    let mut below = below.into_iter().flatten().flatten().flatten();
    let node_of = |entry: std::fs::DirEntry| node_of_device(&entry.path(), layers.checked_sub(1)?);
    if let Some(first) = below.next() {
        return node_of(first).filter(|node| below.all(|other| node_of(other) == Some(*node)));
    }
    // The file says -1 if the firmware names no node.
    let text = device.ancestors().find_map(|dir| std::fs::read_to_string(dir.join("numa_node")).ok())?;
    text.trim().parse().ok()
}
