//! The shard's reactor: one io_uring for sockets and timers, one per disk, registered buffers, tasks, and a
//! mailbox between cores. Where the host refuses io_uring, epoll and threads run the same operations.
//!
//! Everything here belongs to one thread. The exceptions are [`Fd`], [`Sender`]/[`Mailbox`] and the wakers,
//! which may move between threads. An operation takes everything that the kernel will touch: its buffer, its
//! descriptors and its path. It returns them when the kernel has completed it.
//!
//! Dropping the future of an operation at any point parks the operation. The table of operations keeps its
//! buffer and descriptors until the completion arrives. Meanwhile no memory is reused, and no descriptor
//! number refers to another file.
//!
//! Only this crate of the workspace may contain `unsafe`. It knows no objects, buckets or requests.
//!
//! These commands check what ordinary tests cannot:
//! * every injected bug, which the tests must find:
//!   `tests/injected.sh`. For one bug (`buffer_at_drop` or `fd_at_drop`):
//!   `RUSTFLAGS='--cfg injected="buffer_at_drop"' cargo test -p weir-ring --test all cancel::`
//! * every interleaving of the sleeping flag:
//!   `RUSTFLAGS='--cfg loom' cargo test -p weir-ring --release --test loom_mailbox`
//! * AddressSanitizer:
//!   `RUSTFLAGS=-Zsanitizer=address cargo +nightly test -p weir-ring --target x86_64-unknown-linux-gnu`

mod backend;
mod buf;
mod bulk;
mod config;
mod core;
mod current;
mod disk;
mod doorbell;
mod error;
mod fd;
mod handle;
mod mailbox;
mod memory;
mod op;
mod pool;
mod reactor;
#[doc(hidden)]
pub mod sleeping;
mod socket;
mod stall;
mod stats;
pub mod sys;
mod task;
mod time;
mod timers;
mod transfer;

#[cfg(test)]
#[path = "../../../ci/skip.rs"]
mod skip;

pub use backend::{IoBackend, fallback_reason};
pub use buf::{Buf, SendBuf};
pub use bulk::BulkTurn;
pub use config::ReactorConfig;
pub use disk::{DiskRing, OpenHow};
pub use error::{Elapsed, RingError, SendError, TasksFull};
pub use fd::Fd;
pub use handle::{Handle, Yield};
pub use mailbox::{Mailbox, Sender, mailbox};
pub use op::Operation;
pub use pool::{BufPool, Extra, Take};
pub use reactor::Reactor;
pub use socket::ZeroCopy;
pub use stall::{Stall, StallCause};
pub use stats::ReactorStats;
pub use time::{Sleep, Watch};
