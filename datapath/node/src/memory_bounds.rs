//! The upper limit of a node's memory. The node logs it at startup, part by part.

use std::fmt;

use weir_disks::background::WALKER_BUFFERS;
use weir_types::limits::{self, Fit, Sizes};

/// Stored listings, answers of origins about single names, and the progress of readers in partial objects, in bytes.
const REMOTE_FACTS_BYTES_MAX: usize = limits::STORED_LISTINGS_BYTES_MAX
    + limits::ORIGIN_ANSWERS_BYTES_MAX
    + (2 * limits::CONFIRMATIONS_MAX + limits::SHOWN_SIZES_MAX + limits::SIGNS_MAX) * 100
    + limits::PARTIAL_OBJECTS_FOLLOWED_MAX * (4 << 10)
    + limits::FRAGMENTED_BLOCKS_MAX * 400;

/// The most memory that each part of a node can use, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MemoryBounds {
    /// I/O buffers of all shards and walkers, with the spare ones of connections.
    pub(crate) io_buffers: usize,
    /// Indexes for listings, and of extents.
    pub(crate) indexes: usize,
    /// Small objects that wait for the committers, summed over all mountpaths.
    pub(crate) to_commit: usize,
    /// Small objects that are in a journal but not in their own files yet, summed over all mountpaths.
    pub(crate) journaled: usize,
    /// Cached small objects that are read often.
    pub(crate) hot: usize,
    /// Requests to origins, and the bodies on their way from and to them.
    pub(crate) origins: usize,
    /// Facts about remote objects, with the pages that confirm copies.
    pub(crate) remote_facts: usize,
    /// Objects that jobs have in progress.
    pub(crate) jobs: usize,
    /// The tables that reads ask or fill, such as the generations and those of the eviction, summed over all mountpaths.
    pub(crate) reads: usize,
    /// Large JSON and XML bodies.
    pub(crate) messages: usize,
    /// Maximum number of client connections of all shards.
    pub(crate) connections: usize,
    /// The most memory that one connection uses.
    pub(crate) connection: usize,
}

impl MemoryBounds {
    /// The limits of a node with this number of shards, buffers per shard, and mountpaths.
    pub(crate) fn of(shards: usize, buffers: usize, mountpaths: usize, sizes: Sizes, fit: Fit) -> Self {
        Self {
            io_buffers: (shards * buffers + mountpaths * WALKER_BUFFERS) * limits::IO_BUFFER_BYTES
                + shards * weir_shard::spare::KEPT_BYTES_MAX,
            indexes: fit.of(limits::LIST_INDEX_BYTES_MAX) + sizes.extent_index_bytes,
            to_commit: mountpaths
                * (fit.of(limits::COMMIT_QUEUE_MAX) + limits::COMMIT_BATCH_MAX)
                * limits::JOURNAL_OBJECT_BYTES_MAX as usize,
            journaled: mountpaths * limits::JOURNAL_UNFILED_BYTES_MAX,
            hot: sizes.hot_bytes,
            origins: sizes.origin_bytes + sizes.origin_requests * limits::ORIGIN_REQUEST_BYTES,
            remote_facts: fit.of(REMOTE_FACTS_BYTES_MAX) + 2 * sizes.spans_bytes,
            jobs: sizes.job_bytes,
            reads: mountpaths
                * (fit.of(limits::REMEMBERED_NAMES_MAX) * size_of::<u64>() + weir_store::SLOT_TABLES_BYTES),
            messages: fit.of(limits::MESSAGES_BYTES_MAX),
            connections: shards * limits::CONNECTIONS_MAX,
            // A request's head, and the part of its body that arrived with it.
            connection: limits::HEAD_BYTES_MAX + (64 << 10),
        }
    }

    /// The sum of all parts except connections. Clients decide how many of those there are.
    pub(crate) fn sum(&self) -> usize {
        self.io_buffers
            + self.indexes
            + self.to_commit
            + self.journaled
            + self.hot
            + self.origins
            + self.jobs
            + self.reads
            + self.remote_facts
            + self.messages
    }
}

impl fmt::Display for MemoryBounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            io_buffers,
            indexes,
            to_commit,
            journaled,
            hot,
            origins,
            remote_facts,
            jobs,
            reads,
            messages,
            connections,
            connection,
        } = self;
        write!(
            f,
            "{} MiB ({} MiB I/O buffers, {} MiB listing indexes, {} MiB small objects on their way to the disks, {} MiB journaled \
             objects, {} MiB objects in demand, {} MiB requests to origins, {} MiB objects of jobs, {} MiB tables of reads, \
             {} MiB facts about remote objects, {} MiB large JSON and XML bodies) and {connections} connections of up to {} KiB",
            self.sum() >> 20,
            io_buffers >> 20,
            indexes >> 20,
            to_commit >> 20,
            journaled >> 20,
            hot >> 20,
            origins >> 20,
            jobs >> 20,
            reads >> 20,
            remote_facts >> 20,
            messages >> 20,
            connection >> 10,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_has_every_part() {
        let text = MemoryBounds::of(2, 8, 3, Sizes::default(), Fit::FULL).to_string();
        let (sum, parts) = text.split_once(" MiB (").unwrap();
        let (parts, _) = parts.split_once(')').unwrap();
        let numbers = parts.split(", ").map(|part| part.split(' ').next().unwrap().parse::<usize>().unwrap());
        assert_eq!(sum.parse::<usize>().unwrap(), numbers.sum::<usize>(), "{text}");
        // For each of three mountpaths: a full queue of the largest bodies that stay in memory, and one
        // batch.
        assert!(text.contains("780 MiB small objects on their way to the disks"), "{text}");
        assert!(text.contains("20000 connections of up to 96 KiB"), "{text}");
    }
}
