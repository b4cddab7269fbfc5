//! Limits of the routes that stand in for the Hugging Face hub.

/// One document about a repository, in bytes. The tree of about 250,000 files has this size.
pub const HUB_DOCUMENT_BYTES_MAX: usize = 64 << 20;
/// Memory of a node for such documents, in bytes.
pub const HUB_MEMORY_BYTES_MAX: usize = 256 << 20;
/// Seconds for which the gate of a commit, and a caller's right, count without asking the hub. The commit of a branch does
/// so for the default TTL, if that is shorter. A cache rule can set another time.
pub const HUB_AGE_SECONDS: u64 = 60;
/// Seconds that a node waits for these answers before it uses older ones. The hub's clients give up after ten.
pub const HUB_PATIENCE_SECONDS: u64 = 4;
/// Rows in one page of a tree.
pub const HUB_PAGE_ROWS_MAX: usize = 5000;
/// Requests to the hub for one `paths-info` call with `expand`. Each has the paths that fit into an object's name.
pub const HUB_PATHS_REQUESTS_MAX: usize = 256;
