//! The version of the running Linux kernel.

/// Whether the kernel has at least this major and minor version. An unknown version counts as too old.
pub(crate) fn is_at_least(version: [u32; 2]) -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let numbers = release.trim().split(['.', '-']).take(2).map_while(|number| number.parse::<u32>().ok());
    numbers.ge(version)
}
