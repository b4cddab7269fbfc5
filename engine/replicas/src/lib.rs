//! The protocols between targets: the replicas and slices of protected objects (docs/decisions/0044-replicas.md), and
//! the moves of other objects to new owners (docs/decisions/0025-rebalance.md).
//!
//! This crate has no socket, thread or clock of its own. It reaches them through [`Target`] and [`moves::Mover`], which
//! the node and the simulation implement. So the simulation tests the code that ships.
//!
//! | file | its part |
//! |---|---|
//! | `change` | the steps of a change, as a table and as code. **Begin here** |
//! | `owner` | gives a change to the other targets |
//! | `early` | uses bytes that the other targets got while the owner received them |
//! | `arrivals` | carries out the owner's changes at the other targets, in the owner's order |
//! | `admission` | the committer's last check of a change: lease, owner and replica plan |
//! | `read` | decides whether the owner may show what it has read |
//! | `sync` | brings the other targets in line with the owner |
//! | `restore` | gives the owner the bytes of an object that is damaged there, or only a stub |
//! | `missing` | gives the owner an object whose file it has lost |
//! | `full` | lets deletions free a target that has left the replica sets for lack of space |
//! | `slices` | places, joins and removes the slices of large objects |
//! | `uploads` | replicates open multipart uploads |
//! | `port`, `peers` | the messages between targets, and their retries |
//! | `moves` | takes an unprotected object over from its former owner |
//! | `spread` | lets other nodes keep the blocks of hot objects |

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![allow(async_fn_in_trait, reason = "a disk belongs to one thread: its futures need not be Send")]

pub mod admission;
mod arrivals;
mod change;
mod dirty;
mod early;
mod full;
mod injected;
mod locks;
mod missing;
pub mod moves;
mod owner;
mod peers;
mod port;
mod read;
mod restore;
mod slices;
pub mod spread;
mod state;
mod sync;
mod target;
pub mod uploads;

pub use arrivals::{Arrival, Received};
pub use change::change;
pub use dirty::{Changing, OutOfSync};
pub use early::Receivers;
pub use injected::{Bug, inject};
pub use locks::{NameGuard, NameLocks};
pub use peers::AT_REPLICA;
pub use port::{Answer, Message, Order, Undelivered, Verdict};
pub use read::confirm;
pub use restore::restore;
pub use state::{ReplicaState, Views};
pub use sync::sync;
pub use target::{Named, Site, Target};
