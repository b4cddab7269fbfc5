//! The memory that the node may use: that of the machine, or less if a control group limits it.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use procfs::{FromRead as _, ProcessCGroups};

/// The limit in bytes; `None` if the kernel does not say.
pub(crate) fn bytes_max() -> Option<u64> {
    machine("MemTotal:").into_iter().chain(limits().into_iter().map(|(limit, _)| limit)).min()
}

/// The bytes that the node may keep in the page cache now. An eighth of the available memory stays for downloads and writes.
pub(crate) fn page_cache_bytes() -> Option<u64> {
    let of_groups = limits().into_iter().map(|(limit, dir)| limit.saturating_sub(unreclaimable(&dir)));
    machine("MemAvailable:").into_iter().chain(of_groups).min().map(|bytes| bytes / 8 * 7)
}

/// `procfs` refuses the whole file if one of Linux's usual fields is missing. A node in a sandbox needs its limit too.
fn machine(name: &str) -> Option<u64> {
    field(&read_to_string("/proc/meminfo").ok()?, name)?.checked_mul(1024)
}

/// The limits of the process's control groups, each with its directory.
fn limits() -> Vec<(u64, PathBuf)> {
    let Ok(own) = ProcessCGroups::from_file("/proc/self/cgroup") else { return Vec::new() };
    let hierarchies = [
        (group_of(&own), "/sys/fs/cgroup", "memory.max"),
        // Above this limit the kernel slows the node down.
        (group_of(&own), "/sys/fs/cgroup", "memory.high"),
        (memory_group_of(&own), "/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
    ];
    hierarchies.into_iter().filter_map(|(group, top, file)| limit_of(group?, Path::new(top), file)).collect()
}

/// The lowest limit of a control group and its parents. In a container, the path of the process's group may not exist
/// below `top`. In that case `top` itself is the process's group.
fn limit_of(group: &str, top: &Path, file: &str) -> Option<(u64, PathBuf)> {
    let own: PathBuf = top.join(group.trim_start_matches('/'));
    let up = own.ancestors().take_while(|dir| dir.starts_with(top));
    up.filter_map(|dir| Some((number_in(&dir.join(file))?, dir.to_owned()))).min()
}

fn number_in(file: &Path) -> Option<u64> {
    read_to_string(file).ok()?.trim().parse().ok()
}

/// The memory of a control group that is no cache of the kernel, in bytes.
fn unreclaimable(group: &Path) -> u64 {
    let stat = read_to_string(group.join("memory.stat")).unwrap_or_default();
    let sum = |names: &[&str]| names.iter().filter_map(|name| field(&stat, name)).sum();
    match number_in(&group.join("memory.current")) {
        Some(used) => used.saturating_sub(sum(&["active_file", "inactive_file", "slab_reclaimable"])),
        None => sum(&["total_active_anon", "total_inactive_anon", "total_unevictable"]),
    }
}

/// The number after this word in a file such as /proc/meminfo.
fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| words.next().filter(|first| *first == name).and(words.next()))?.parse().ok()
}

/// The process's group in the unified hierarchy.
fn group_of(own: &ProcessCGroups) -> Option<&str> {
    Some(&own.0.iter().find(|group| group.hierarchy == 0)?.pathname)
}

/// The process's group in the memory hierarchy of version 1.
fn memory_group_of(own: &ProcessCGroups) -> Option<&str> {
    Some(&own.0.iter().find(|group| group.controllers.iter().any(|name| name == "memory"))?.pathname)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_limit_on_the_way_up_counts() {
        let top = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(top.path().join("a/b")).unwrap();
        for (dir, limit) in [("", "max"), ("a", "1000\n"), ("a/b", "9223372036854771712\n")] {
            std::fs::write(top.path().join(dir).join("limit"), limit).unwrap();
        }
        assert_eq!(limit_of("/a/b", top.path(), "limit"), Some((1000, top.path().join("a"))));
        assert_eq!(limit_of("/", top.path(), "limit"), None);
        assert_eq!(limit_of("/elsewhere", top.path(), "limit"), None);
    }

    #[test]
    fn cached_files_leave_room_in_a_group_of_either_version() {
        let group = tempfile::tempdir().unwrap();
        let write = |file, text| std::fs::write(group.path().join(file), text).unwrap();
        write(
            "memory.stat",
            "active_anon 1\ntotal_active_anon 10\ntotal_inactive_anon 20\ntotal_active_file 500\n",
        );
        assert_eq!(unreclaimable(group.path()), 30);
        write("memory.stat", "anon 30\ninactive_file 200\nactive_file 500\nslab_reclaimable 60\n");
        write("memory.current", "800\n");
        assert_eq!(unreclaimable(group.path()), 40);
    }

    #[test]
    fn kernel_memory_limits_are_parsed() {
        assert_eq!(field("MemTotal:       24571320 kB\nMemFree: 1 kB\n", "MemTotal:"), Some(24_571_320));
        assert_eq!(field("MemFree: 1 kB\n", "MemTotal:"), None);
        let groups = |text: &str| ProcessCGroups::from_read(text.as_bytes()).unwrap();
        let (new, old) =
            (groups("1:name=x:/y\n0::/system.slice/weir\n"), groups("4:cpu,memory:/docker/ab\n0::/\n"));
        assert_eq!(group_of(&new), Some("/system.slice/weir"));
        assert_eq!((memory_group_of(&old), memory_group_of(&new)), (Some("/docker/ab"), None));
        assert!(bytes_max().is_none_or(|bytes| bytes > 1 << 20));
    }
}
