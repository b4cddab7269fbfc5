//! The objects of a shard's requests: where they are, and how they are read, written, fetched, copied and promoted.
//!
//! The modules form layers, and none imports from a higher one.
//!
//! | layer, from the lowest | modules |
//! |---|---|
//! | a name and its disk | `place`, `room`, `counts`, `work_file`, `flight_file`, `flights`, `local_uploads` |
//! | the origin | `write_time`, `cold`, `feed`, `remote_object`, `prefix_sum` |
//! | stored objects | `opened`, `page_cache`, `evict`, `routes`, `moves`, `replicas`, `locate` |
//! | the current version of a key | `remote_key`, `pending`, `lookup`, `version`, `latest`, `outage`, `checksum` |
//! | downloads | `migration`, `fill`, `partial`, `storage`, `member_pages` |
//! | reads | `get`, `pass`, `fetch` |
//! | writes | `put`, `source`, `uploads`, `remote_write`, `copy_attrs`, `origin_copy`, `copies`, `rename`, `promote`, `transform`, `rebalance` |

pub mod checksum;
pub mod cold;
pub mod copies;
mod copy_attrs;
pub(crate) mod counts;
pub mod evict;
mod feed;
pub mod fetch;
pub(crate) mod fill;
pub(crate) mod flight_file;
pub(crate) mod flights;
pub mod get;
pub(crate) mod idle;
pub mod latest;
mod local_uploads;
mod locate;
pub mod lookup;
pub mod member_pages;
pub mod migration;
pub mod moves;
pub mod opened;
pub mod origin_copy;
pub mod outage;
pub mod page_cache;
pub mod partial;
pub mod pass;
pub mod pending;
pub mod place;
pub(crate) mod prefix_sum;
pub mod promote;
pub mod put;
pub mod rebalance;
mod remote_key;
pub(crate) mod remote_object;
pub mod remote_write;
pub mod rename;
pub mod replicas;
pub(crate) mod room;
pub(crate) mod routes;
pub mod source;
mod storage;
pub mod transform;
pub mod uploads;
pub(crate) mod version;
mod work_file;
mod write_time;

pub use weir_cache::written::mtime_ns;
