//! The objects of a shard's requests: where they are, and how they are read, written, fetched, copied and promoted.

pub mod cold;
pub mod copies;
pub(crate) mod fetch;
pub mod get;
pub(crate) mod idle;
pub mod latest;
pub mod opened;
pub mod place;
pub(crate) mod promote;
pub mod put;
pub mod source;
pub mod through;
pub mod transform;
pub mod uploads;
