//! The load generator. It sends requests to AIS, S3 and plain HTTP servers as fast as one core can make them, and
//! reports the results.
//!
//! Each thread runs one runtime with its share of the connections. Each connection is a loop: it sends a
//! request, reads the answer's head, and then has the kernel discard the body or compares it. This crate knows nothing
//! of a Weir node's internals, and talks to servers only over sockets.

mod answer;
pub mod bench;
pub mod cli;
mod command;
mod conn;
mod content;
mod cpu;
mod endpoint;
mod error;
mod html;
mod lines;
mod litmus;
mod names;
mod owners;
mod pacer;
mod plan;
mod plot;
mod record;
mod report;
mod request;
mod run;
mod schedule;
mod sign;
mod size;
mod slot;
mod text;
mod threads;
mod tls;
mod view;
mod worker;

pub use command::{Surroundings, Verdict, execute};
pub use content::{BLOCK_BYTES, COMPRESSIBLE_MAX, Content, ContentKey, Wrong};
pub use cpu::memory_of;
pub use endpoint::Endpoint;
pub use error::{Failure, FailureKind, LoadError};
pub use litmus::{Cluster, Litmus, LitmusReport, Phase, Scaling};
pub use names::{NAMES_MAX, Order, push_name};
pub use owners::Owners;
pub use plan::{Api, BucketArg, Mode, Plan, Route};
pub use report::{BOUND_SHARE, Errors, Latency, Loader, OpenLoop, Part, Report, Row, Server};
pub use run::{Progress, run};
pub use sign::{AccessKey, Signer};
pub use size::{Bytes, Sizes};
pub use threads::{Meter, ThreadTime, Usage};
