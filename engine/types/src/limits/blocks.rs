//! Limits of partial objects: remote objects of which a target keeps some blocks.

/// Size of a block, in bytes. A reader of a footer costs its origin one or two of them. This is part of the format.
pub const CACHE_BLOCK_BYTES: u64 = 1 << 20;
/// Blocks that one request to an origin asks for. A longer gap takes several requests at once.
pub const BLOCKS_OF_REQUEST_MAX: u64 = 8;
/// Blocks that are downloaded before a reader that goes forward needs them.
pub const BLOCKS_AHEAD_MAX: u64 = 64;
/// Blocks in the memory of a node, between their origin and the disk.
pub const BLOCKS_IN_MEMORY_MAX: usize = 128;
/// Partial objects whose readers a node follows, in order to read ahead.
pub const PARTIAL_OBJECTS_FOLLOWED_MAX: usize = 8192;
/// Partial objects that a node turns into plain files at a time.
pub const PARTIAL_COMPLETIONS_MAX: usize = 4;
/// Answers of origins about single names that a node remembers: metadata, absence, or that a copy is current.
pub const ORIGIN_ANSWERS_MAX: usize = 64 << 10;
