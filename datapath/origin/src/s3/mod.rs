//! The S3 protocol of an origin: requests, answers, and the bodies of GET and PUT.

mod answer;
mod buckets;
mod change;
mod checksums;
mod client;
mod delete;
mod events;
mod facts;
mod get;
mod list;
mod pages;
mod parts;
mod put;
mod route;
mod settings;
mod sign;
mod tags;
mod upload;
mod versions;

pub(crate) use checksums::RefusedChecksums;
pub(crate) use client::{Client, Core};
pub use events::QueuedEvent;
pub(crate) use events::queue_of;
pub(crate) use pages::KnownOrder;
