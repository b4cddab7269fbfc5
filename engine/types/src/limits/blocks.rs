//! Limits of partial objects: remote objects of which a target keeps some blocks.

/// Size of a block, in bytes. A reader of a footer costs its origin one or two of them. This is part of the format.
pub const CACHE_BLOCK_BYTES: u64 = 1 << 20;
/// Blocks that one request to an origin asks for. A longer gap takes several requests at once.
pub const BLOCKS_OF_REQUEST_MAX: u64 = 8;
/// Blocks that are downloaded before a reader that goes forward needs them, while it does not have to wait.
pub const BLOCKS_AHEAD_FIRST: u64 = 64;
/// The same for a reader that keeps catching up with the downloads. These blocks wait on the disks, not in memory.
pub const BLOCKS_AHEAD_MAX: u64 = 1024;
/// Partial objects whose readers a node follows, in order to read ahead. Each takes at most 4 KiB.
pub const PARTIAL_OBJECTS_FOLLOWED_MAX: usize = 8192;
/// Partial objects that have all their blocks and wait to become plain files. Further ones stay in blocks.
pub const PARTIAL_COMPLETIONS_MAX: usize = 1024;
/// Memory for the answers of origins about single names, in bytes: about 80,000 objects.
pub const ORIGIN_ANSWERS_BYTES_MAX: usize = 64 << 20;
