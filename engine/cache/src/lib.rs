//! The rules of the cache: which copy of a remote object an owner may serve, which one it may keep, and when it asks the
//! origin. docs/decisions/0086-ages-of-copies.md has the reasons.
//!
//! This crate has no socket, thread or clock of its own. It reaches them through [`Owner`], which the node and the
//! simulation implement. So the simulation tests the code that ships.
//!
//! | file | its part |
//! |---|---|
//! | `resolve` | the state of a key: pending, deleted, whole, partial, arriving or unknown. **Begin here** |
//! | `read` | the revalidation of a cached object |
//! | `fill` | the steps of a miss: its retries, its download and its commit |
//! | `through` | the steps of a write to the origin |
//! | `order` | which requests of a change may still be sent |
//! | `bypass` | the steps of a write that cannot invalidate the owner's copy |
//! | `back` | the steps of a write that the origin gets later |
//! | `migrate` | the steps by which a cached object follows its key to a new owner |
//! | `rule` | how young the knowledge about a name must be for a request |
//! | `runs` | the TTLs of each program under `weir run` |
//! | `version` | tells the versions of an object apart |
//! | `guard` | the requests to the origin that are in progress, and which of them may leave a copy |
//! | `signs` | when the owner last saw a sign that a name has changed |
//! | `answers` | what the origin said about single names |
//! | `checks` | one request for all readers that wait for it |
//! | `spans` | pages of the origin's listing, which confirm many copies at once |
//! | `outages` | the origins that have failed a moment ago |
//! | `sizes` | the sizes that stored listings have shown to clients |
//! | `waits` | the time that hits have waited for revalidation |
//! | `listing` | stored listings |
//!
//! Blocks and extra copies need no rule of their own. Their names contain the version, so they are never outdated, and a
//! read reaches them only through a record that has passed [`read`].

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![allow(async_fn_in_trait, reason = "a disk belongs to one thread: its futures need not be Send")]

mod answers;
pub mod back;
pub mod bypass;
mod cache;
mod checks;
pub mod fill;
mod guard;
mod injected;
pub mod listing;
pub mod migrate;
mod order;
mod outages;
pub mod read;
pub mod resolve;
mod rule;
mod runs;
mod signs;
mod sizes;
pub mod spans;
mod stripes;
#[cfg(test)]
mod testing;
mod through;
pub mod version;
mod waits;
pub mod written;

pub use cache::{Cache, Moment, Name};
pub use guard::{CacheGuard, Doubts, GuardedWrite, KeepPermit};
pub use injected::{Bug, inject, injected};
pub use order::{Attempt, Client, SendPermit, Withheld, is_sender};
pub use read::{Owner, Proof, Question, Said};
pub use rule::{Demand, Want};
pub use runs::{DEFAULT_RUN, Run, Runs};
pub use through::{Answer, Next, WriteThrough};
pub use waits::WaitTally;
