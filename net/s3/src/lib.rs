//! The S3 API as pure functions: routing, XML, aws-chunked bodies, checksums, conditions and listings.
//!
//! A request takes four steps. [`classify`] decides which API it belongs to. [`route`] turns its head into
//! one [`S3Op`] with typed parameters. The caller carries out the operation. A `render` function writes the
//! answer. Every refusal is an [`S3Error`]; one table has all codes, statuses and messages.
//!
//! This crate knows no sockets, disks, clocks, credentials or cluster.

mod address;
pub mod attributes;
pub mod attrs;
pub mod body;
pub mod bucket_documents;
pub mod chunked;
mod class;
pub mod conditions;
pub mod cors;
mod dates;
pub mod documents;
mod encryption;
mod error;
pub mod events;
pub mod flexible;
pub mod form;
mod known;
pub mod late;
pub mod lifecycle;
pub mod listing;
mod lock;
mod mime;
pub mod multipart;
mod names;
mod needs;
mod object_route;
pub mod op;
mod passed;
mod policy;
pub mod render;
mod request;
mod reserved;
mod route;
mod settings;
mod status;
mod storage;
pub mod sts;
pub mod tags;
pub mod uploads;
mod xml;

pub use address::{Dialect, S3Config, bucket_of, classify, object_of, path_style};
pub use attrs::USER_META_PREFIX;
pub use dates::{http_date, iso8601};
pub use encryption::Encryption;
pub use error::{Result, S3Code, S3Error};
pub use known::{is_beside_signature, is_hoisted};
pub use lock::{LOCK_HEADERS, Lock};
pub use names::{RESERVED, check_new_bucket};
pub use object_route::wants_checksums;
pub use op::{BucketOp, ObjectOp, S3Op};
pub use passed::{PASSED_HEADERS, passed, passed_for_creation, passed_for_source};
pub use request::{PlainHead, RequestHead};
pub use reserved::reserved_bucket;
pub use route::route;
pub use settings::Setting;
pub use storage::{STORAGE_CLASS_KEY, StorageClass};
