//! The objects of a shard's requests: where they are, and how they are read, written, fetched, copied and promoted.

pub mod checksum;
pub mod cold;
pub mod copies;
pub(crate) mod counts;
pub mod fetch;
pub(crate) mod fill;
pub(crate) mod flight_file;
pub mod get;
pub(crate) mod idle;
pub mod latest;
pub mod member_pages;
pub mod moves;
pub mod opened;
pub mod outage;
pub mod partial;
pub mod pass;
pub mod pending;
pub mod place;
pub mod promote;
pub mod put;
mod remote_key;
pub mod remote_write;
pub mod rename;
pub mod replicas;
pub(crate) mod room;
pub(crate) mod routes;
pub mod source;
pub mod transform;
pub mod uploads;
pub(crate) mod version;
mod write_time;

pub use weir_cache::written::mtime_ns;
