//! Work over many objects or many targets: jobs, listings, counts, budgets, and the removal of buckets.
//!
//! | module | its part |
//! |---|---|
//! | `core` | the state that all of these share, and the operations on buckets |
//! | `answer` | sends requests to other nodes, and answers theirs |
//! | `links` | probes targets that do not respond, and routes around a broken link |
//! | `turns`, `overdue` | keep one user, or one hanging origin, from delaying the others |
//! | `scheduler` | starts and ends this target's parts of jobs |
//! | `kinds`, `dsort` | the work of each kind of job |
//! | `runner` | the means that all kinds share: progress, names, steps on objects, and pace |
//! | `expiry_clock` | the time for deletions by age, which ignores steps of the wall clock |
//! | `gather` | asks all targets, and combines their answers |
//! | `shared_rounds` | lets concurrent requests share those calls |
//! | `listings` | the stored listings and the inventories of remote buckets |
//! | `write_back` | takes pending changes to their origins, in order |
//! | `etl` | starts and stops this target's transformers |
//! | `removal` | deletes the data of removed buckets |
//! | `budgets` | shares quotas and request rates among the processes |
//! | `node_actions` | maintenance, decommissioning and shutdown of nodes |
//!
//! This crate knows no API and opens no sockets. It uses its node through [`weir_work::Backend`], and web servers through
//! [`Web`].

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod answer;
mod budgets;
mod bypasses;
mod core;
mod dsort;
mod etl;
mod expiry_clock;
mod gather;
mod kinds;
mod links;
mod listings;
mod marks;
#[cfg(any(test, feature = "memory"))]
#[allow(missing_docs, reason = "only tests use it")]
pub mod memory;
pub mod node_actions;
mod origin_lookups;
mod overdue;
mod removal;
mod runner;
mod scheduler;
mod shared_rounds;
mod turns;
mod write_back;

pub use self::core::{Core, Web};
pub use answer::PeerService;
pub use dsort::of_sort;
pub use expiry_clock::ExpiryClock;
pub use gather::{Merge, count_by_pages, may_hold, union};
pub use kinds::resilver;
pub use links::Links;
pub use listings::{Copies, Description, Held, keeper};
pub use overdue::Overdue;
pub use runner::away_limit::{Absence, is_excused};
pub use runner::parts::{Parts, Progress};
pub use runner::rebalances::begin_rebalance;
pub use runner::shared_listing::is_question;
pub use runner::walk::{AGAIN, is_there};
pub use runner::window;
pub use turns::{Caller, Stage, Turns};
pub use write_back::{Discard, PendingLimits};
