//! Decides how many requests are in flight at the origins.
//!
//! | file | job |
//! |---|---|
//! | `budget.rs` | the node's connections and memory, and who may take how much of them |
//! | `waiting.rs` | keeps a hanging origin from using up that budget |
//! | `window.rs` | finds the number of requests beyond which more only wait |
//! | `gate.rs` | a window that the tasks of several shards share |
//! | `usual.rs` | the usual speed of an origin, which shows the reads that are worth sending again |
//!
//! [Decision 70](../../../../docs/decisions/0070-requests-in-flight.md) has the reasons.

mod budget;
mod gate;
mod usual;
mod waiting;
mod window;

pub use budget::Memory;
pub(crate) use budget::{Budget, Rank, Sharer};
pub(crate) use gate::Gates;
pub use gate::{Gate, Traffic, Turn};
pub(crate) use usual::{LATE_MIN, Usual};
pub(crate) use waiting::{SILENCE_MAX, Waiter, Waiting};
pub(crate) use window::{Round, Window};
