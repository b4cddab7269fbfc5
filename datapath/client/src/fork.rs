//! State that is safe across `fork`. A child inherits its parent's sockets, and the locks that other threads held, but not
//! those threads. So shared state is atomic, claims expire, and sockets and locks belong to one process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;

/// A value of which each process has its own.
#[derive(Default)]
pub struct PerProcess<T>(ArcSwap<(u32, Arc<T>)>);

impl<T: Default> PerProcess<T> {
    /// The value of this process. It starts as the default.
    pub fn get(&self) -> Arc<T> {
        self.of(std::process::id())
    }

    fn of(&self, process: u32) -> Arc<T> {
        loop {
            let known = self.0.load();
            if known.0 == process {
                return known.1.clone();
            }
            if known.0 != 0 {
                // The destructor of the parent's value could wait for a thread that does not exist here.
                std::mem::forget(known.1.clone());
            }
            self.0.compare_and_swap(&known, Arc::new((process, Arc::default())));
        }
    }
}

/// The time at which a recurring task is due.
pub(crate) struct Timer {
    start: Instant,
    due_ms: AtomicU64,
}

impl Default for Timer {
    fn default() -> Self {
        Self::after(Duration::ZERO)
    }
}

impl Timer {
    pub(crate) fn after(delay: Duration) -> Self {
        Self { start: Instant::now(), due_ms: AtomicU64::new(delay.as_millis() as u64) }
    }

    pub(crate) fn set(&self, delay: Duration) {
        self.due_ms.store((self.start.elapsed() + delay).as_millis() as u64, Relaxed);
    }

    /// Whether the task is due. If so, the caller runs it, and it is due again after `period`.
    pub(crate) fn claim(&self, period: Duration) -> bool {
        let now_ms = self.start.elapsed().as_millis() as u64;
        let next = |due_ms| (due_ms <= now_ms).then_some(now_ms + period.as_millis() as u64);
        self.due_ms.fetch_update(Relaxed, Relaxed, next).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[test]
    fn a_child_has_neither_the_value_nor_the_lock_of_its_parent() {
        let value = PerProcess::<Mutex<u8>>::default();
        let parent = value.of(1);
        let mut held = parent.lock().unwrap();
        *held = 7;
        assert!(Arc::ptr_eq(&parent, &value.of(1)));
        assert_eq!(*value.of(2).try_lock().unwrap(), 0);
    }
}
