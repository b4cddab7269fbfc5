//! The kinds of jobs. Each carries out one target's part.
//!
//! | file | its part |
//! |---|---|
//! | `archive` | puts objects into one archive |
//! | `archive_names` | the names that a selection stands for |
//! | `cleanup` | removes leftovers of failed work |
//! | `copy` | copies objects, and renames buckets |
//! | `evict` | frees disk space |
//! | `index_shards` | builds the indexes that shards lack |
//! | `inventory` | saves the listing of a remote bucket |
//! | `mirror` | creates, removes and verifies copies |
//! | `prefetch` | downloads remote objects |
//! | `promote` | turns files into objects |
//! | `rebalance` | moves objects to their owners |
//! | `received` | counts the objects that rebalances bring to this target |
//! | `remove` | removes objects, also at their origins |
//! | `resilver` | moves objects between mountpaths |
//! | `sync_replicas` | brings the replicas of protected buckets where they belong |

pub(crate) mod archive;
pub(crate) mod archive_names;
pub(crate) mod cleanup;
pub(crate) mod copy;
pub(crate) mod evict;
pub(crate) mod index_shards;
pub(crate) mod inventory;
pub(crate) mod mirror;
pub(crate) mod prefetch;
pub(crate) mod promote;
pub mod rebalance;
pub(crate) mod received;
pub(crate) mod remove;
pub mod resilver;
pub(crate) mod sync_replicas;
