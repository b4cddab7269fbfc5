//! `weir mount`: a bucket as a directory, by FUSE. `weir_files` has its state and rules, and this crate the system calls
//! and the requests to nodes.
//!
//! A *supervisor* holds the FUSE device and a memory file with the state. It starts a *worker*, which answers the kernel,
//! and starts another one if that dies. [Decision 91](../../../docs/decisions/0091-mount.md) has the reasons.
//!
//! | file | job |
//! |---|---|
//! | `attach.rs` | mounts and unmounts |
//! | `supervise.rs` | keeps a worker running |
//! | `worker.rs` | reads requests of the kernel, and answers them |
//! | `calls/` | translates them for `weir_files` |
//! | `host.rs`, `staging.rs` | the system calls behind its ports |
//! | `recovery.rs` | takes over the unsaved files of ended mounts |
//! | `ahead.rs` | reads ahead of sequential readers |
//! | `state.rs` | writes each change of the tree to the memory file |
//! | `upkeep.rs` | reports to the cluster, and keeps the tables within their limits |
//! | `process.rs` | finds out how a calling process is doing |
//! | `client/` | the calls of the mount protocol, on `weir_client` |

mod ahead;
mod attach;
mod calls;
mod client;
mod counts;
mod failure;
mod host;
mod process;
mod recovery;
mod settings;
mod staging;
mod state;
mod supervise;
mod upkeep;
mod worker;

pub use attach::{Attached, attach, attach_over};
pub use client::check;
pub use failure::MountError;
pub use recovery::{claim_staging, release_staging};
pub use settings::{MEMORY_BYTES_MIN, Settings};
pub use state::new_state;
pub use supervise::{Ended, Programs, supervise};
pub use upkeep::forward_notices;
pub use worker::serve;
