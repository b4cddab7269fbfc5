//! State and space of mountpaths, and their devices and file systems.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use procfs::DiskStat;
use weir_disks::{DiskSet, Duty};
use weir_etl::Mount;
use weir_work::{DiskCounters, MountpathFacts};

/// The unit of `/proc/diskstats`. It does not depend on the disk.
const SECTOR_BYTES: u64 = 512;

/// The mount that contains `path`, according to the kernel's table.
pub(crate) fn of(path: &Path) -> Option<Mount> {
    let number = device(path)?;
    Mount::all().ok()?.into_iter().find(|mount| mount.number == number)
}

/// The mount through which `path` is reached, and the rest of the path below it. Several mounts may show one file system.
pub(crate) fn containing(path: &Path) -> Option<(Mount, PathBuf)> {
    let path = path.canonicalize().ok()?;
    let above = Mount::all().ok()?.into_iter().filter(|mount| path.starts_with(&mount.point));
    // Of the mounts at one point, the last one hides the others.
    let mount = above.max_by_key(|mount| mount.point.components().count())?;
    let rest = path.strip_prefix(&mount.point).ok()?.to_owned();
    Some((mount, rest))
}

/// The directory on which the file system of `path` is mounted.
pub fn point_of(path: &Path) -> Option<PathBuf> {
    containing(path).map(|(mount, _)| mount.point)
}

/// Name and counters of the disk below `path`. `None` if the file system has no disk of its own (tmpfs,
/// overlay).
pub(crate) fn disk(path: &Path) -> Option<(String, DiskCounters)> {
    let number = device(path)?;
    let mut all = procfs::diskstats().ok()?.into_iter();
    all.find(|disk| (disk.major as u64, disk.minor as u64) == number).map(counters)
}

/// State and space of all mountpaths of a node.
pub(crate) fn all(set: &DiskSet, labels: &BTreeMap<PathBuf, String>) -> Vec<MountpathFacts> {
    let label = |path: &Path| labels.get(path).cloned().unwrap_or_default();
    let disks = set.disks.iter().map(|disk| {
        let space = disk.mountpath.space();
        MountpathFacts {
            used: space.used,
            free: space.free,
            leaving: disk.duty == Duty::Leaving,
            label: label(&disk.path),
            corrupt_blocks: disk.mountpath.stats().corrupt_blocks,
            ..facts(&disk.path)
        }
    });
    let away = set.away.iter().map(|away| MountpathFacts {
        disabled: Some(away.why.clone()),
        path: away.path.display().to_string(),
        label: label(&away.path),
        ..MountpathFacts::default()
    });
    disks.chain(away).collect()
}

/// The facts about a directory's file system.
fn facts(path: &Path) -> MountpathFacts {
    let mount = of(path).unwrap_or_default();
    let by_device = || mount.device.rsplit('/').next().map(str::to_owned);
    let name = disk(path).map(|(name, _)| name).or_else(by_device);
    MountpathFacts {
        path: path.display().to_string(),
        disks: name.into_iter().collect(),
        device: mount.device,
        fs_id: device(path).map_or([0; 2], |(major, minor)| [major as i32, minor as i32]),
        fs_type: mount.fs_type,
        ..MountpathFacts::default()
    }
}

/// Whether two directories are on one file system.
pub(crate) fn same_file_system(one: &Path, other: &Path) -> bool {
    device(one).is_some_and(|device| Some(device) == self::device(other))
}

/// Major and minor number of the device that contains `path`.
fn device(path: &Path) -> Option<(u64, u64)> {
    let device = std::fs::metadata(path).ok()?.dev();
    Some(((device >> 8) & 0xfff, (device & 0xff) | ((device >> 12) & 0xf_ff00)))
}

fn counters(disk: DiskStat) -> (String, DiskCounters) {
    let counters = DiskCounters {
        reads: disk.reads,
        read_bytes: disk.sectors_read.saturating_mul(SECTOR_BYTES),
        writes: disk.writes,
        written_bytes: disk.sectors_written.saturating_mul(SECTOR_BYTES),
        busy_ms: disk.time_in_progress,
    };
    (disk.name, counters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_is_mounted() {
        assert!(of(Path::new("/")).is_some());
    }

    #[test]
    fn counters_are_read() {
        let line = " 259       0 nvme0n1 10 1 20 3 40 5 60 7 0 80 90 1 2 3 4";
        let (name, got) = counters(DiskStat::from_line(line).unwrap());
        let want = DiskCounters {
            reads: 10,
            read_bytes: 20 * 512,
            writes: 40,
            written_bytes: 60 * 512,
            busy_ms: 80,
        };
        assert_eq!((name.as_str(), got), ("nvme0n1", want));
        assert_eq!(disk(Path::new("/proc")), None);
    }
}
