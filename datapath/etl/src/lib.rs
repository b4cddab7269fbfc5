//! Runs transformers (ETL): programs of users that turn the bytes of an object into other bytes.
//!
//! ```text
//! shard ── Unix socket, one connection per object ──┐
//! node's runner thread ── starts, watches, stops ── │ ──> first process ──> process 1 of the sandbox
//!                                                   └──────────────────────> workers
//! ```
//!
//! Each transformer has a sandbox on every target: namespaces of its own, a private root directory, no
//! network, and a user without rights. The node trusts nothing in there. It speaks one small protocol
//! ([`Frame`]) with it, whether the transformer is a Python class, a program with standard input and output,
//! or an HTTP server.
//!
//! This crate reads no object and knows no cluster: shards bring the bytes, and the control core says which
//! transformers should run.

mod cgroup;
mod config;
mod container;
mod egress;
mod error;
mod errors_list;
mod exchange;
mod frames;
mod launch;
mod local;
mod log_ring;
mod mountinfo;
mod process1;
mod resolve;
mod runner;
mod sandbox;
mod transformers;
mod turns;

pub use config::{EtlConfig, ImageConfig};
pub use error::EtlError;
pub use exchange::Exchange;
pub use frames::{Frame, HEAD_BYTES, Order};
pub use local::transform_local;
pub use mountinfo::Mount;
pub use sandbox::enter;
pub use transformers::{Running, Transformers};
