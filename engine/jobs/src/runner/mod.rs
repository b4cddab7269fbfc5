//! The means that all kinds of jobs share: progress, names, steps on objects, and pace.
//!
//! | file | its part |
//! |---|---|
//! | `parts` | the parts that run here, and their progress |
//! | `away_limit` | how long a part waits for a target that is away |
//! | `batch` | one request to the owner of many objects |
//! | `origin_names` | lists a remote bucket once for all targets |
//! | `pace` | how many objects jobs work on at a time |
//! | `protection` | counts objects that lack replicas |
//! | `rebalances` | begins a rebalance |
//! | `transform` | the step that transforms an object |
//! | `share` | the names that a part works on |
//! | `shared_listing` | keeps the pages of such a listing |
//! | `step` | the work on one object, at its owner |
//! | `walk` | shared code of the jobs that walk over objects |
//! | `window` | keeps that many in progress |

pub(crate) mod away_limit;
pub(crate) mod batch;
pub(crate) mod origin_names;
pub(crate) mod pace;
pub(crate) mod parts;
pub(crate) mod protection;
pub(crate) mod rebalances;
pub(crate) mod share;
pub(crate) mod shared_listing;
pub(crate) mod step;
pub(crate) mod transform;
pub(crate) mod walk;
pub mod window;
