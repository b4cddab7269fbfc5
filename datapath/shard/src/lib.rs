//! The program that each core runs: accepts connections, parses requests, and finds, reads and writes objects.
//!
//! A shard does not know what a request of the AIS or S3 API means. It gives each one to its [`Handlers`], which
//! call [`object`] for objects of this node and [`peers`] for those of others.
//!
//! A shard owns its connections, buffers and rings. The only mutable state that it shares with other shards
//! are counters, and the knowledge about origins that cold reads use. The bytes of objects pass through the shards, and the committers change names. All other
//! requests go to the control core.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod accept;
mod balance;
mod drain;
mod fail;
pub mod http;
#[cfg(debug_assertions)]
pub mod injected;
mod metrics;
pub mod object;
pub mod peers;
mod shard;
mod task;

pub use accept::NewConnection;
pub use balance::Loads;
pub use drain::Drain;
pub use fail::Failure;
pub use http::serve::Handlers;
pub use metrics::{Op, ShardMetrics, render as render_metrics};
pub use object::idle::{IdleAppend, idle_appends};
pub use object::promote::{PromotableDir, PromoteDirs, PromoteError};
pub use object::transform::Transforming;
pub use shard::{
    ControlCall, ControlOp, ControlPort, ControlReply, Identity, Inbound, Reading, Shard, ShardConfig,
    Shared, Side, run,
};
pub use task::Task;
pub use weir_cache::Want;
pub use weir_conn::{KernelTls, Scarce, TlsSettings, spare};
