//! The limits that follow the hardware.

/// Objects that a job works on at a time for each disk. That many keep an NVMe disk busy.
pub const JOB_OBJECTS_OF_DISK: usize = 32;

/// The share of a host that a node may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hardware {
    /// CPUs, within the quota of the node's control group.
    pub cores: usize,
    /// Memory in bytes, within the limit of the node's control group.
    pub memory: u64,
    /// Files that the process may have open.
    pub open_files: u64,
}

impl Hardware {
    /// A small host. It stands in for figures that the kernel does not give.
    pub const SMALL: Self = Self { cores: 2, memory: 4 << 30, open_files: 1024 };
}

/// The sizes of one node's caches, pools and windows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sizes {
    /// Memory for small objects that are read again, all shards together, in bytes.
    pub hot_bytes: usize,
    /// Objects whose files stay open, all shards together.
    pub open_objects: usize,
    /// Threads that talk to origins.
    pub origin_threads: usize,
    /// Requests that may be in flight at all origins together. Each has a connection.
    pub origin_requests: usize,
    /// Memory for bodies on their way from and to origins, in bytes.
    pub origin_bytes: usize,
    /// Threads that answer control requests and drive jobs.
    pub control_workers: usize,
    /// Bytes of the objects that the node's jobs work on at a time.
    pub job_bytes: usize,
    /// Memory for the pages that confirm cached copies, in bytes. A name takes 8 at its owner. The pages that this node
    /// lists for others may take as much again.
    pub spans_bytes: usize,
    /// Memory for the indexes of extents, all disks together, in bytes. An extent takes 21.
    pub extent_index_bytes: usize,
}

impl Sizes {
    /// The sizes for a node with `shards` shards on this hardware.
    pub fn of(hardware: Hardware, shards: usize) -> Self {
        let Hardware { cores, memory, open_files } = hardware;
        let part = |whole: u64, parts: u64| usize::try_from(whole / parts).unwrap_or(usize::MAX);
        // Half of the descriptors are left for clients, peers and work files.
        let files = part(open_files, 4);
        Self {
            // Each shard keeps its own copy of an object. So each gets 64 MiB, if the host can afford that.
            hot_bytes: part(memory, 16).max((shards * (64 << 20)).min(part(memory, 8))),
            open_objects: (shards * (16 << 10)).min(files),
            origin_threads: cores.div_ceil(4),
            origin_requests: (cores * 256).max(4096).min(files),
            origin_bytes: part(memory, 32).max(64 << 20),
            control_workers: cores.div_ceil(4),
            job_bytes: part(memory, 64).max(32 << 20),
            spans_bytes: part(memory, 256),
            extent_index_bytes: part(memory, 32),
        }
    }
}

impl Default for Sizes {
    fn default() -> Self {
        Self::of(Hardware::SMALL, 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_grow_with_the_host() {
        let large = Sizes::of(Hardware { cores: 64, memory: 512 << 30, open_files: 1 << 22 }, 63);
        assert_eq!((large.hot_bytes, large.open_objects), (32 << 30, 63 << 14));
        assert_eq!((large.origin_threads, large.origin_requests, large.origin_bytes), (16, 16_384, 16 << 30));
        assert_eq!((large.control_workers, large.job_bytes), (16, 8 << 30));
    }

    #[test]
    fn a_small_host_keeps_room_for_its_clients() {
        let small = Sizes::of(Hardware { cores: 1, memory: 512 << 20, open_files: 1024 }, 1);
        assert_eq!((small.origin_threads, small.control_workers), (1, 1));
        assert_eq!(small.open_objects + small.origin_requests, 512);
        assert_eq!(small.hot_bytes + small.origin_bytes + small.job_bytes, 160 << 20);
    }
}
