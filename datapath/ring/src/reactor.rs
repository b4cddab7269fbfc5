//! A reactor. The same thread creates, runs and ends it.

use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use weir_types::limits::TEARDOWN_SECONDS_MAX;

use crate::core::Core;
use crate::handle::Handle;
use crate::{ReactorConfig, RingError, current, mailbox, sys};

/// How long a reactor that shuts down waits for a busy ring before it checks all rings again.
const TEARDOWN_STEP: Duration = Duration::from_millis(2);

/// The reactor of a thread. It cannot move to another thread, because the kernel binds the rings to the
/// thread that submits.
///
/// Dropping the reactor drops its tasks and cancels operations that wait for peers. It then waits until the
/// kernel has released every buffer.
pub struct Reactor {
    core: Rc<Core>,
}

impl Reactor {
    /// Pins this thread if the configuration asks for it, reserves the buffers, and creates the socket ring.
    pub fn new(config: &ReactorConfig) -> Result<Self, RingError> {
        if let Some(cpu) = config.cpu {
            sys::pin_to_cpu(cpu).map_err(|source| RingError::Pin { cpu, source })?;
        }
        Ok(Reactor { core: Rc::new(Core::new(config)?) })
    }

    /// The handle that starts operations and tasks.
    pub fn handle(&self) -> Handle {
        Handle::new(self.core.clone())
    }

    /// Runs `future` and all tasks until `future` is ready. Remaining tasks and operations continue in the
    /// next call.
    ///
    /// # Panics
    /// If `future` panics, or if this reactor already runs.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        let core = &self.core;
        let _running = Running::new(core);
        let _entered = current::enter(core.clone());
        let waker = core.root_waker();
        let mut context = Context::from_waker(&waker);
        let mut future = pin!(future);
        waker.wake_by_ref();
        loop {
            core.begin_turn();
            if core.take_root_ready()
                && let Poll::Ready(output) = future.as_mut().poll(&mut context)
            {
                return output;
            }
            core.run_ready();
            mailbox::end_turn();
            core.exchange();
            if core.is_idle() {
                core.wait();
            }
        }
    }
}

/// Marks a core as running until it is dropped.
struct Running<'c>(&'c Core);

impl<'c> Running<'c> {
    fn new(core: &'c Core) -> Self {
        assert!(!core.running.replace(true), "this reactor runs already");
        Running(core)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.set(false);
        mailbox::end_turn();
    }
}

impl Drop for Reactor {
    fn drop(&mut self) {
        let core = &self.core;
        let _entered = current::enter(core.clone());
        core.closed.set(true);
        core.drop_tasks();
        drop(core.panic_hook.take());
        core.stalls.end();
        core.doorbell.close();
        core.cancel_all();
        let started = Instant::now();
        loop {
            core.exchange();
            let mut rings = core.rings.borrow_mut();
            let Some(busy) = rings.iter_mut().find(|ring| ring.in_flight() > 0) else { return };
            if started.elapsed() > Duration::from_secs(TEARDOWN_SECONDS_MAX) {
                // A disk does not answer. The kernel may still use the buffers, so they, the rings and the
                // descriptors are never released.
                std::mem::forget(core.clone());
                return;
            }
            busy.wait(TEARDOWN_STEP);
        }
    }
}

impl fmt::Debug for Reactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reactor").field("stats", &self.core.stats()).finish()
    }
}
