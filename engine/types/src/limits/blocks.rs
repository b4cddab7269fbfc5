//! Limits of partial objects: remote objects of which a target keeps some blocks.

/// Size of a block, in bytes. This is part of the format.
pub const CACHE_BLOCK_BYTES: u64 = 1 << 20;
/// Blocks that one request to an origin asks for. A longer gap takes several requests at once.
pub const BLOCKS_OF_REQUEST_MAX: u64 = 8;
/// Blocks that are downloaded before a reader that goes forward needs them, while it does not have to wait.
pub const BLOCKS_AHEAD_FIRST: u64 = 64;
/// The same for a reader that keeps catching up with the downloads. These blocks wait on the disks, not in memory.
pub const BLOCKS_AHEAD_MAX: u64 = 1024;
/// Partial objects whose readers a node follows, in order to read ahead. Each takes at most 4 KiB.
pub const PARTIAL_OBJECTS_FOLLOWED_MAX: usize = 8192;
/// Blocks whose fragments a node has in mind. Each takes at most 400 bytes. Other fragments serve only their exact range.
pub const FRAGMENTED_BLOCKS_MAX: usize = 64 << 10;
/// Partial objects that have all their blocks and wait for their verification. Further ones are listed as partial.
pub const PARTIAL_COMPLETIONS_MAX: usize = 1024;
/// Memory for the answers of origins about single names, in bytes: about 80,000 objects.
pub const ORIGIN_ANSWERS_BYTES_MAX: usize = 64 << 20;

/// The shortest read that a keeper serves from its extra copy, in bytes. A shorter one costs the owner hardly more to
/// send than to judge.
pub const SPREAD_BYTES_MIN: u64 = 128 << 10;
/// Stripes of [`BLOCKS_OF_REQUEST_MAX`] blocks that a keeper fetches ahead of a reader. Each may come from another node.
pub const STRIPES_AHEAD_MAX: u64 = 2;
/// Seconds that a keeper waits for a byte of another keeper. After that it asks the owner.
pub const KEEPER_STALL_SECONDS_MAX: u64 = 5;
/// Seconds for which an owner keeps an object open while a keeper sends it to a client.
pub const OFFER_SECONDS_MAX: u64 = 24 * 3600;
/// Seconds for which a cache node may be away before the leader takes it off the map. It joins again by itself.
pub const CACHE_AWAY_SECONDS_MAX: u64 = 60;
