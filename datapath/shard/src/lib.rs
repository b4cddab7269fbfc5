//! The program that each core runs: accepts connections, parses requests, and finds, reads and writes objects.
//!
//! A shard does not know what a request of the AIS or S3 API means. It gives each one to its [`Handlers`], which
//! call [`object`] for objects of this node and [`relay`] for those of others.
//!
//! A module calls only those below it, which `cargo xtask check` enforces:
//!
//! | module | job |
//! |---|---|
//! | `server` | accepts connections, and serves the requests of other nodes |
//! | `relay` | passes a client's request to another node, and keeps hot replicas |
//! | `object` | reads and writes the objects of this node |
//! | `peers` | the clients of other nodes |
//! | `http` | requests, bodies and responses |
//! | `task` | work from other threads |
//! | `shard` | the state of a shard |
//! | `link` | the pool of connections to other nodes |
//! | `fail` | errors |
//! | `records` | the records of requests |
//!
//! A shard owns its connections, buffers and rings. The only mutable state that it shares with other shards
//! are counters, and the knowledge about origins that cold reads use. The bytes of objects pass through the shards, and the committers change names. All other
//! requests go to the control core.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod balance;
mod drain;
mod fail;
pub mod http;
#[cfg(debug_assertions)]
pub mod injected;
mod link;
mod metrics;
pub mod object;
pub mod peers;
pub mod records;
pub mod relay;
mod server;
mod shard;
mod task;
mod there;

pub use balance::Loads;
pub use drain::Drain;
pub use fail::Failure;
pub use link::Reports;
pub use metrics::{Op, ShardMetrics, render as render_metrics};
pub use object::idle::{IdleAppend, idle_appends};
pub use object::promote::{PromotableDir, PromoteDirs, PromoteError};
pub use object::transform::Transforming;
pub use server::{Handlers, Spare, hot, run};
pub use shard::{
    ControlCall, ControlOp, ControlPort, ControlReply, Identity, Inbound, NewConnection, Reading, Shard,
    ShardConfig, Shared, Side,
};
pub use task::Task;
pub use weir_cache::Want;
pub use weir_conn::{KernelTls, Scarce, TlsSettings, spare};
