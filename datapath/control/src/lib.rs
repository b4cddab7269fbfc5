//! The control core of a node: its threads, its connections, and every request that is not an object transfer.
//!
//! [`Control::start`] runs `weir-agreement` on one thread and `weir-jobs` on workers, and gives them sockets. The workers
//! also answer the control requests of both APIs. Shards pass these requests in memory, not over sockets. Nothing on the
//! control thread takes longer than 5 ms: workers handle disks, merges and large encodings.
//!
//! The control core does not depend on sockets of clients, on io_uring or on object files. It uses the node's
//! store and origins through [`weir_work::Backend`].

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod activity;
mod api;
mod bypasses;
mod cache;
mod certificate;
mod clock;
mod config;
mod contact;
mod core;
mod disks;
mod download;
mod handle;
mod labels;
mod log;
mod membership;
mod metrics_text;
mod mounts;
mod page;
mod peers;
mod predecessors;
mod request;
mod service;
mod sessions;
mod thread;
mod usage_copies;
mod users;
mod vitals;

pub use cache::longest_waits;
pub use certificate::{CERTIFICATE_SOON_SECONDS, Certificate, CertificateFacts};
pub use config::{ControlConfig, Login, PeersConfig};
pub use handle::ControlHandle;
pub use log::{LogLine, LogTail};
pub use request::{ControlOp, ControlRequest, ControlResponse, Overloaded};
pub use service::NotInService;
pub use thread::Control;
pub use weir_s3::check_new_bucket;
