//! Work on many objects, for the command line and the Python package ([decision 126](../../../../docs/decisions/0126-bulk-work.md)).
//!
//! | file | job |
//! |---|---|
//! | `threads.rs` | runs tasks on as many threads as the link needs |
//! | `files.rs`, `content.rs` | move objects from and to local files |
//! | `parts.rs` | sends the parts of a file while its program writes the next ones |
//! | `changes.rs` | copies at the origin, and deletes in batches |

mod changes;
mod content;
mod files;
mod parts;
mod threads;

pub use changes::{BATCHES_AT_ONCE, Changes, batches};
pub use content::{Content, Stamp};
pub use files::receive_into;
pub use parts::PartWriter;
pub use threads::{Width, in_threads};
