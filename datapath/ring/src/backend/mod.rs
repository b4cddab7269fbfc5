//! A queue of operations and of their completions. It is an io_uring where the host allows one. Elsewhere epoll serves
//! the sockets and a pool of threads serves each disk, with the same results as io_uring.

mod epoll;
mod probe;
mod request;
mod select;
mod syscalls;
mod thread_budget;
mod threads;
mod uring;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use request::{FileOp, Request, SocketOp};
pub use select::{IoBackend, fallback_reason};

use crate::RingError;
use crate::doorbell::Doorbell;
use epoll::Poller;
use threads::ThreadPool;
use uring::Uring;

/// The content of a completion, in the terms of io_uring.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    pub(crate) user_data: u64,
    pub(crate) result: i32,
    pub(crate) flags: u32,
}

pub(crate) struct Ring {
    backend: Backend,
    /// Number of operations whose last completion has not been reaped.
    in_flight: usize,
    pub(crate) submitted: u64,
    pub(crate) completed: u64,
}

#[expect(clippy::large_enum_variant, reason = "a box would slow down the usual variant")]
enum Backend {
    Uring(Uring),
    Epoll(Box<Poller>),
    Threads(ThreadPool),
}

impl Ring {
    /// A ring for [`SocketOp`]s. If it is an io_uring, the caller must keep a read of the bell in flight.
    pub(crate) fn for_sockets(entries: u32, bell: &Doorbell) -> Result<Ring, RingError> {
        Ok(Ring::new(match select::uring(entries)? {
            Some(uring) => Backend::Uring(uring),
            None => Backend::Epoll(Box::new(Poller::new(bell)?)),
        }))
    }

    /// A ring for [`FileOp`]s. Its completions wake the reactor through `bell`.
    pub(crate) fn for_disk(entries: u32, bell: &Arc<Doorbell>) -> Result<Ring, RingError> {
        let Some(mut uring) = select::uring(entries)? else {
            return Ok(Ring::new(Backend::Threads(ThreadPool::new(bell))));
        };
        uring
            .register_bell(bell.fd())
            .map_err(|error| RingError::from_setup("IORING_REGISTER_EVENTFD", error))?;
        Ok(Ring::new(Backend::Uring(uring)))
    }

    fn new(backend: Backend) -> Ring {
        Ring { backend, in_flight: 0, submitted: 0, completed: 0 }
    }

    pub(crate) fn uring(&self) -> Option<&Uring> {
        if let Backend::Uring(uring) = &self.backend { Some(uring) } else { None }
    }

    pub(crate) fn uring_mut(&mut self) -> Option<&mut Uring> {
        if let Backend::Uring(uring) = &mut self.backend { Some(uring) } else { None }
    }

    /// Queues an operation. The next `exchange` submits it.
    ///
    /// # Safety
    /// The memory and the descriptors that the request names must stay valid until `exchange` has returned its last
    /// completion. Until then, no code may access the memory in a way that conflicts with the operation.
    pub(crate) unsafe fn push(&mut self, request: Request, user_data: u64) {
        match (&mut self.backend, request) {
            // SAFETY: the caller's guarantee is the one that each backend requires.
            (Backend::Uring(uring), _) => unsafe { uring.push(request.entry().user_data(user_data)) },
            // SAFETY: as above.
            (Backend::Epoll(poller), Request::Socket(op)) => unsafe { poller.push(op, user_data) },
            // SAFETY: as above.
            (Backend::Threads(pool), Request::File(op) | Request::Offloaded(op)) => unsafe {
                pool.push(op, user_data)
            },
            // A blocking call cannot be interrupted, and ends by itself.
            (Backend::Threads(_), Request::Socket(SocketOp::Cancel { .. })) => return,
            _ => unreachable!("{request:?} on the wrong kind of ring"),
        }
        self.in_flight += 1;
        self.submitted += 1;
    }

    /// Submits the queued operations, and moves all completions to `events`. It does not wait.
    pub(crate) fn exchange(&mut self, events: &mut Vec<Event>) {
        let before = events.len();
        match &mut self.backend {
            Backend::Uring(uring) if self.in_flight > 0 => {
                uring.flush();
                uring.reap(events);
            }
            Backend::Epoll(poller) => poller.exchange(events),
            Backend::Threads(pool) if self.in_flight > 0 => pool.exchange(events),
            _ => return,
        }
        let taken = &events[before..];
        self.completed += taken.len() as u64;
        let last = taken.iter().filter(|event| !io_uring::cqueue::more(event.flags)).count();
        assert!(last <= self.in_flight, "{last} completions of {} entries in flight", self.in_flight);
        self.in_flight -= last;
    }

    /// Whether `exchange` has work, as far as that is known without a system call.
    pub(crate) fn has_events(&mut self) -> bool {
        self.in_flight > 0
            && match &mut self.backend {
                Backend::Uring(uring) => uring.has_events(),
                Backend::Epoll(poller) => poller.has_events(),
                Backend::Threads(pool) => pool.has_events(),
            }
    }

    /// Whether a disk's ring has work that will not ring the bell, so that the reactor must stay awake.
    pub(crate) fn prevents_sleep(&mut self) -> bool {
        match &mut self.backend {
            Backend::Uring(uring) => self.in_flight > 0 && (uring.unsubmitted() || uring.surely_has_events()),
            _ => self.has_events(),
        }
    }

    /// Sleeps until `exchange` has work, at most for `timeout`.
    pub(crate) fn wait(&mut self, timeout: Duration) {
        match &mut self.backend {
            Backend::Uring(uring) => uring.wait(timeout),
            Backend::Epoll(poller) => poller.wait(timeout),
            // Only a reactor that shuts down waits for a disk's ring, in short steps.
            Backend::Threads(_) => std::thread::sleep(timeout),
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight
    }
}
