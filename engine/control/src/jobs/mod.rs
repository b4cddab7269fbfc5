//! Jobs (AIS: xactions): work that targets do in the background by decision of the cluster.
//!
//! A job is a record in the replicated state ([`weir_cluster::Job`]). It has a part for each target that was
//! active when it began. A target looks for its own unfinished parts, carries them out, and commits their end
//! to the log. After a restart of the process, the target repeats an unfinished part from its beginning, so
//! every kind of job must allow that. If a target leaves the cluster, its parts count as failed. Until a part
//! ends, only its target knows the progress.
//!
//! | file | its part |
//! |---|---|
//! | `parts` | runs this target's parts, and keeps their progress |
//! | `absent` | decides what becomes of the part of a target that is away |
//! | `share` | the names that a part works on |
//! | `step` | the work on one object, at its owner |
//! | `pace` | how many objects jobs work on at a time |
//! | `window` | keeps that many in progress |
//! | `batch` | one request to the owner of many objects |
//! | `walk` | shared code of the jobs that walk over objects |
//! | `remove` | removes objects, also at their origins |
//! | `copy` | copies objects, and renames buckets |
//! | `prefetch` | downloads remote objects |
//! | `download` | creates objects from URLs |
//! | `inventory` | saves the listing of a remote bucket |
//! | `archive` | puts objects into one archive |
//! | `archive_call` | the requests of such jobs to the node's shards |
//! | `archive_names` | the names that a selection stands for |
//! | `index_shards` | builds the indexes that shards lack |
//! | `origin_names` | lists a remote bucket once for all targets |
//! | `shared_listing` | keeps the pages of such a listing |
//! | `rebalance` | moves objects to their owners |
//! | `received` | counts the objects that rebalances bring to this target |
//! | `mirror` | creates, removes and verifies copies |
//! | `evict` | frees disk space |
//! | `capacity` | decides when to free disk space |
//! | `auto_jobs` | decides when a target begins a job by itself |
//! | `cleanup` | removes leftovers of failed work |
//! | `promote` | turns files into objects |
//! | `resilver` | moves objects between mountpaths |
//! | `protection` | counts objects that lack replicas |
//! | `sync_replicas` | brings the replicas of protected buckets where they belong |

mod absent;
mod archive;
mod archive_call;
mod archive_names;
mod auto_jobs;
mod away_limit;
pub(crate) mod batch;
mod capacity;
mod cleanup;
mod copy;
mod download;
mod evict;
mod index_shards;
mod inventory;
mod mirror;
mod origin_names;
mod pace;
mod parts;
mod prefetch;
mod promote;
mod protection;
pub(crate) mod rebalance;
mod received;
mod remove;
pub(crate) mod resilver;
mod share;
mod shared_listing;
pub(crate) mod step;
pub(crate) mod sync_replicas;
mod walk;
pub(crate) mod window;

pub(crate) use absent::is_excused;
pub use archive_call::{MakeCall, Missing, ReadCall, ReadWhat, Unread};
pub(crate) use archive_names::{Names, object_name};
pub(crate) use download::{PART_QUESTION, Piece, custom};
pub use pace::NodeLoad;
pub(crate) use parts::{Parts, Progress};
pub(crate) use received::Received;
pub(crate) use shared_listing::is_question;
pub(crate) use walk::{at_rest, is_there, passes};
