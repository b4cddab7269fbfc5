//! The rules of the cache: which copy of a remote object may be served and kept.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod guard;
pub mod listing;

pub use guard::{CacheGuard, Doubts, GuardedDownload, GuardedWrite, KeepPermit};
