//! Notices stalled and full disks, and releases the requests that wait for them. Decision 102 has the reasons.
//!
//! | file | its part |
//! |---|---|
//! | `watch` | the requests that wait for one disk, and the verdicts that they read |
//! | `monitor` | the thread that judges all disks by [`weir_store::StallDetector`], and reports their symptoms |
//! | `probe` | tests a suspect disk, on threads that may hang |
//! | `space` | when a disk counts as full |
//! | `failover` | holds the error of a protected key until a retry will reach other targets |

mod failover;
mod monitor;
mod probe;
mod space;
mod watch;

pub use failover::{after_error, after_refusal};
pub use monitor::Monitor;
pub use watch::{DiskWatch, Wait};
