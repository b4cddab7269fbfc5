//! Fits a node to its host: where its threads run, and how large its caches and windows are.

use std::sync::Arc;
use std::time::Duration;

use weir_disks::page_cache::PageCache;
use weir_ring::{ReactorConfig, fallback_reason, sys};
use weir_shard::Reading;
use weir_threads::{Place, Plan, Topology, Wishes};
use weir_types::limits::{self, Fit, Hardware, Sizes};

use crate::memory_bounds::MemoryBounds;
use crate::{NodeConfig, NodeError, memory};

/// Number of files that one shard may keep open besides its connections.
const FILES_PER_SHARD: u64 = 512;
/// A node with little memory still has this many requests in flight at origins.
const ORIGIN_REQUESTS_MIN: usize = 256;

/// How a node uses its host.
#[derive(Clone, Debug)]
pub(crate) struct HostPlan {
    pub(crate) threads: Plan,
    pub(crate) sizes: Sizes,
    /// How far the tables and queues of a fixed size shrink for the memory.
    pub(crate) fit: Fit,
    hardware: Hardware,
}

impl HostPlan {
    /// Measures this host. It raises the process's limits first, because the sizes follow them.
    pub(crate) fn of(config: &NodeConfig) -> Result<Self, NodeError> {
        let wishes = Wishes { shards: config.shards, service_cores: config.service_cores, pin: config.pin };
        let threads = Plan::new(Topology::of_process(), wishes).map_err(|few| NodeError::Config {
            place: "service_cores".into(),
            got: format!(
                "{}; expected at most {} on this host, because the control thread and the I/O threads need cores too",
                config.service_cores, few.most
            ),
        })?;
        let open_files = sys::raise_limits().map_or_else(
            |error| {
                tracing::warn!("limits of open files and locked memory not raised: {error}");
                Hardware::SMALL.open_files
            },
            |limits| limits.open_files,
        );
        config.io_backend.select().map_err(|error| NodeError::Ring(error.to_string()))?;
        let memory = memory::bytes_max().unwrap_or(Hardware::SMALL.memory);
        let hardware = Hardware { cores: threads.cores(), memory, open_files };
        let sizes = Sizes::of(
            if config.job.is_some() { crate::job::modest(hardware) } else { hardware },
            threads.shards(),
        );
        let full = Self { sizes, fit: Fit::FULL, threads, hardware };
        // A quarter stays for connections, the program and the page cache.
        let is_small_enough =
            |fit| full.fitted(fit).memory_bounds(config).sum() as u64 <= hardware.memory / 4 * 3;
        Ok(full.fitted(Fit::largest(is_small_enough)))
    }

    fn fitted(&self, fit: Fit) -> Self {
        let origin_requests =
            fit.of(self.sizes.origin_requests).max(ORIGIN_REQUESTS_MIN.min(self.sizes.origin_requests));
        Self { fit, sizes: Sizes { origin_requests, ..self.sizes }, ..self.clone() }
    }

    /// The I/O buffers of a shard. A number that the operator has chosen stays.
    fn buffers(&self, config: &NodeConfig) -> usize {
        if config.buffers == limits::IO_BUFFERS { self.fit.of(config.buffers) } else { config.buffers }
    }

    /// Warnings if the host has too few open files or too little memory for the shards.
    pub(crate) fn doubts(&self, config: &NodeConfig) -> impl Iterator<Item = String> + use<> {
        let files = self.hardware.open_files;
        let (bound, memory) = (self.memory_bounds(config).sum() as u64 >> 20, self.hardware.memory >> 20);
        let of_files = (files < self.threads.shards() as u64 * FILES_PER_SHARD).then(|| {
            format!("only {files} files may be open: connections are refused when three quarters are in use (ulimit -n)")
        });
        let of_memory = (bound > memory).then(|| {
            format!("the node may take {bound} MiB of memory, and has {memory} MiB: give it more, or lower `shards` or `buffers`")
        });
        of_files.into_iter().chain(of_memory)
    }

    pub(crate) fn reactor(&self, config: &NodeConfig) -> ReactorConfig {
        ReactorConfig {
            spin: Duration::from_micros(if self.threads.shards_may_spin() { config.spin_us } else { 0 }),
            buffers: self.buffers(config),
            ..ReactorConfig::default()
        }
    }

    /// A shard's share of the node's caches for objects.
    pub(crate) fn reading(&self, config: &NodeConfig) -> Reading {
        let shards = self.threads.shards();
        Reading {
            open_files: self.sizes.open_objects / shards,
            hot_bytes: self.sizes.hot_bytes / shards,
            zero_copy: config.zero_copy,
        }
    }

    /// The rule for a page cache that may have all memory which nothing else uses.
    pub(crate) fn page_cache(&self) -> Arc<PageCache> {
        let cache = PageCache::new(self.hardware.memory);
        cache.set_room(memory::page_cache_bytes().unwrap_or(self.hardware.memory / 2));
        Arc::new(cache)
    }

    pub(crate) fn memory_bounds(&self, config: &NodeConfig) -> MemoryBounds {
        let (shards, disks) = (self.threads.shards(), config.mountpaths.len());
        let bounds = MemoryBounds::of(shards, self.buffers(config), disks, self.sizes, self.fit);
        MemoryBounds { reads: bounds.reads + PageCache::bytes_max(self.hardware.memory), ..bounds }
    }

    /// The plan in words, a line for each topic.
    pub(crate) fn lines(&self, config: &NodeConfig) -> Vec<String> {
        let (Hardware { cores, memory, open_files }, sizes) = (self.hardware, self.sizes);
        let mut lines = vec![
            format!("host: {cores} CPUs, {} MiB of memory, {open_files} open files", memory >> 20),
            format!("threads: {}", self.threads),
            format!("I/O backend: {}", if fallback_reason().is_some() { "epoll" } else { "io_uring" }),
        ];
        lines.extend(sys::missing_calls().map(|call| format!("unavailable system call: {call}")));
        lines.extend(config.mountpaths.iter().map(|path| {
            let cpus = self.threads.describe(Place::of_disk(path));
            format!("disk {}: its committer and walker on {cpus}", path.display())
        }));
        lines.extend([
            format!(
                "origins: {} threads, up to {} requests and {} MiB in flight",
                sizes.origin_threads,
                sizes.origin_requests,
                sizes.origin_bytes >> 20
            ),
            format!(
                "jobs and listings: {} threads, {} objects a disk and up to {} MiB at a time",
                sizes.control_workers,
                limits::JOB_OBJECTS_OF_DISK,
                sizes.job_bytes >> 20
            ),
            format!(
                "caches: {} MiB of small objects, {} open files",
                sizes.hot_bytes >> 20,
                sizes.open_objects
            ),
        ]);
        lines
    }
}

/// Tells the operator that this process runs without io_uring, and how to get it.
pub fn fallback_notice() -> Option<String> {
    fallback_reason().map(|why| format!("using the epoll fallback, which takes more CPU time, because {why}"))
}

/// The plan with which a node would start on this host, in words.
pub fn describe_plan(config: &NodeConfig) -> Result<Vec<String>, NodeError> {
    let plan = HostPlan::of(config)?;
    let mut lines = plan.lines(config);
    lines.push(format!("memory: {}", plan.memory_bounds(config)));
    Ok(lines)
}
