//! The control core of a node: the replicated cluster state, and every request that is not an object
//! transfer.
//!
//! [`Control::start`] creates one thread with a tokio current-thread runtime. It runs Raft (openraft, with
//! its log and snapshots in redb), and it answers control requests of both APIs. Shards pass these requests
//! in memory, not over sockets. Nothing on this thread takes longer than 5 ms: workers handle disks, merges
//! and large encodings. Every change of buckets, map or configuration goes through the log. It is answered
//! after the new [`ClusterView`] is published.
//!
//! The control core does not depend on sockets of clients, on io_uring or on object files. It uses the node's
//! store and origins through [`Backend`].
//!
//! [`ClusterView`]: weir_cluster::ClusterView

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod api;
mod backend;
mod budgets;
mod cache;
mod certificate;
mod config;
mod core;
mod disks;
mod dsort;
mod error;
mod etl;
mod gather;
mod handle;
mod jobs;
mod listings;
mod log;
mod members;
mod metrics_text;
mod origin_lookups;
mod page;
mod peers;
mod raft;
mod removal;
mod request;
mod runtime;
mod sessions;
#[cfg(test)]
mod sim;
mod thread;
mod users;

pub use backend::{
    BY_COMMAND, Backend, BackendError, BackendFuture, ColdObject, CopyCall, DiskCounters, FetchReport,
    LocalPage, MountpathAction, MountpathChange, MountpathFacts, Place, PromoteCall, RemoteEntry,
    RemoteOrigin, RemotePage, RemoteQuery, TransformCall, Upload,
};
pub use cache::CacheTraffic;
pub use certificate::{CERTIFICATE_SOON_SECONDS, Certificate, CertificateFacts};
pub use config::{ControlConfig, Identity, PeersConfig, SNAPSHOT_ENTRIES};
pub use error::ControlError;
pub use etl::EtlHost;
pub use gather::{CountCall, Merge, NameFilter, count_by_pages, union};
pub use handle::ControlHandle;
pub use jobs::{MakeCall, Missing, NodeLoad, ReadCall, ReadWhat, Unread};
pub use log::{LogLine, LogTail};
pub use metrics_text::metric_label;
pub use peers::is_peer_message;
pub use raft::command::{Applied, Command, Refused};
pub use raft::recovery::{
    AllowedGaps, DiskFacts, FoundBucket, PROCEDURE, RecoveryError, Restored, SAVED_BYTES_MAX, Saved, restore,
    salvage,
};
pub use request::{ControlOp, ControlRequest, ControlResponse, Overloaded};
pub(crate) use runtime::now_ns;
pub use thread::Control;
