//! Work on many objects, for the command line and the Python package ([decision 126](../../../../docs/decisions/0126-bulk-work.md)).
//!
//! | file | job |
//! |---|---|
//! | `threads.rs` | runs tasks on as many threads as the link needs |
//! | `files.rs`, `content.rs` | move objects from and to local files |
//! | `changes.rs` | copies at the origin, and deletes in batches |

mod changes;
mod content;
mod files;
mod threads;

pub use changes::{BATCHES_AT_ONCE, Changes, batches};
pub use content::{Content, Stamp};
pub use threads::{Width, in_threads};
