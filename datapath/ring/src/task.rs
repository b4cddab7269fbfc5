//! Tasks of a reactor and their wakers.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use slab::Slab;

use crate::current;
use crate::doorbell::Doorbell;

/// The slot number of the future given to `block_on`.
pub(crate) const ROOT: usize = usize::MAX;

pub(crate) type TaskFuture = Pin<Box<dyn Future<Output = ()>>>;

/// Identifies the task that a waker wakes. Any thread may hold this value, long after the task has ended.
#[derive(Debug)]
pub(crate) struct TaskRef {
    reactor: Arc<Doorbell>,
    pub(crate) slot: usize,
    /// True while the task is in a queue, and forever once it has ended.
    queued: AtomicBool,
}

impl TaskRef {
    pub(crate) fn new(reactor: Arc<Doorbell>, slot: usize) -> Arc<TaskRef> {
        Arc::new(TaskRef { reactor, slot, queued: AtomicBool::new(false) })
    }

    /// Marks the task as queued. Returns false if it already was.
    pub(crate) fn enqueue(&self) -> bool {
        !self.queued.swap(true, Ordering::AcqRel)
    }

    /// Marks the task as not queued, just before it is polled. Wake-ups from here on queue it again.
    pub(crate) fn dequeue(&self) {
        // This must be a swap and not a store. The swap reads the last waker's write, and so sees everything
        // that the waking thread did before that write.
        self.queued.swap(false, Ordering::AcqRel);
    }

    /// Marks the task as ended. Wake-ups have no effect from here on.
    pub(crate) fn retire(&self) {
        self.queued.store(true, Ordering::Release);
    }
}

impl Wake for TaskRef {
    fn wake(self: Arc<Self>) {
        if self.enqueue() {
            push(self);
        }
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.enqueue() {
            push(self.clone());
        }
    }
}

/// Puts a task into the ready queue if its reactor runs on this thread. Otherwise uses the reactor's queue
/// for other threads.
fn push(task: Arc<TaskRef>) {
    let elsewhere = current::with(|core| match core {
        Some(core) if Arc::ptr_eq(&core.doorbell, &task.reactor) => {
            core.push_ready(task);
            None
        }
        _ => Some(task),
    });
    if let Some(task) = elsewhere {
        let reactor = task.reactor.clone();
        reactor.send(task);
    }
}

/// A task in its slot.
pub(crate) struct Task {
    /// `None` while the task is being polled.
    pub(crate) future: Option<TaskFuture>,
    pub(crate) identity: Arc<TaskRef>,
    pub(crate) waker: Waker,
}

/// All tasks of a reactor except the root.
pub(crate) struct Tasks {
    pub(crate) slots: Slab<Task>,
    pub(crate) max: usize,
}

impl Tasks {
    pub(crate) fn new(max: usize) -> Tasks {
        Tasks { slots: Slab::new(), max }
    }

    /// Adds a task; `None` if there are too many.
    pub(crate) fn insert(&mut self, reactor: &Arc<Doorbell>, future: TaskFuture) -> Option<Arc<TaskRef>> {
        if self.slots.len() >= self.max {
            return None;
        }
        let entry = self.slots.vacant_entry();
        let identity = TaskRef::new(reactor.clone(), entry.key());
        entry.insert(Task {
            future: Some(future),
            waker: Waker::from(identity.clone()),
            identity: identity.clone(),
        });
        Some(identity)
    }

    /// Takes the future of a woken task for a poll. `None` if the task has ended; its slot may belong to a
    /// new one.
    pub(crate) fn take(&mut self, woken: &Arc<TaskRef>) -> Option<(TaskFuture, Waker)> {
        let task = self.slots.get_mut(woken.slot)?;
        if !Arc::ptr_eq(&task.identity, woken) {
            return None;
        }
        Some((task.future.take()?, task.waker.clone()))
    }
}

/// The tasks to poll, in the order in which they were woken. Each task is in the queue at most once, so the
/// number of tasks bounds it.
pub(crate) type Ready = VecDeque<Arc<TaskRef>>;
