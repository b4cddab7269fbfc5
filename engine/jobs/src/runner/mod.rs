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
//! | `auto_jobs` | decides when a target begins a job by itself |
//! | `away_limit` | how long a part waits for a target that is away |
//! | `batch` | one request to the owner of many objects |
//! | `capacity` | decides when to free disk space |
//! | `origin_names` | lists a remote bucket once for all targets |
//! | `pace` | how many objects jobs work on at a time |
//! | `protection` | counts objects that lack replicas |
//! | `share` | the names that a part works on |
//! | `shared_listing` | keeps the pages of such a listing |
//! | `step` | the work on one object, at its owner |
//! | `walk` | shared code of the jobs that walk over objects |
//! | `window` | keeps that many in progress |

pub(crate) mod absent;
pub(crate) mod auto_jobs;
pub(crate) mod away_limit;
pub(crate) mod batch;
pub(crate) mod capacity;
pub(crate) mod origin_names;
pub(crate) mod pace;
pub(crate) mod parts;
pub(crate) mod protection;
pub(crate) mod share;
pub(crate) mod shared_listing;
pub(crate) mod step;
pub(crate) mod walk;
pub mod window;
