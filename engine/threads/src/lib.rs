//! Decides on which CPUs each thread of a node runs, and starts the threads there.
//!
//! A new thread inherits the CPUs of the thread that starts it. So a thread that a pinned one starts would share that
//! one's core, unless it takes its own [`Place`]. [`spawn`] sees to that.

mod plan;
#[cfg(test)]
mod tests;
mod topology;

use std::io;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};
use std::thread::{self, JoinHandle};

use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;

pub use plan::{Plan, TooFewCores, Wishes};
pub use topology::Topology;

/// The plan of this process. Without one, all threads run anywhere.
static PLAN: RwLock<Option<Arc<Plan>>> = RwLock::new(None);

/// Makes `plan` the plan for all threads that start from here on.
pub fn adopt(plan: Plan) {
    *PLAN.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(plan));
}

fn adopted() -> Option<Arc<Plan>> {
    PLAN.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// The kind of a thread, which decides where it runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Place {
    /// The shard with this index: one CPU.
    Shard(usize),
    /// The thread that keeps the node in its cluster: a core of its own.
    Control,
    /// A thread that works for one disk: the service CPUs of the disk's NUMA node, if that is known.
    Disk(Option<usize>),
    /// The origin thread with this index: the service CPUs of the NUMA node of the shard with the same index.
    Origin(usize),
    /// Any other thread: all service CPUs.
    Service,
}

impl Place {
    /// The place of the threads that work for the disk with this directory.
    pub fn of_disk(dir: &Path) -> Self {
        Self::Disk(topology::node_of_dir(dir))
    }

    /// The CPUs of this place; none if threads may run anywhere.
    pub fn cpus(self) -> Vec<usize> {
        adopted().map_or_else(Vec::new, |plan| plan.cpus(self))
    }

    /// Moves the calling thread here. This is for the threads that a library starts.
    pub fn enter(self) {
        let cpus = self.cpus();
        if cpus.is_empty() {
            return;
        }
        let mut set = CpuSet::new();
        let moved = cpus.iter().try_for_each(|cpu| set.set(*cpu));
        if let Err(error) = moved.and_then(|()| sched_setaffinity(Pid::from_raw(0), &set)) {
            tracing::warn!(
                "a thread cannot use the CPUs {cpus:?} ({error}): restart the node if its CPUs have changed"
            );
        }
    }
}

/// The stack of each thread, in bytes. Without optimisation, each arm of a router reserves its own stack space for its
/// future, and the total can exceed the default of 2 MiB. Untouched pages cost no memory.
pub const STACK_BYTES: usize = 8 << 20;

/// Starts a thread at its place.
#[allow(clippy::disallowed_methods)]
pub fn spawn<T: Send + 'static>(
    name: impl Into<String>,
    place: Place,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    thread::Builder::new().name(name.into()).stack_size(STACK_BYTES).spawn(move || {
        place.enter();
        work()
    })
}

/// The shard that is pinned to this CPU, or to another CPU of the same core. It takes a lock: keep the answer.
pub fn shard_on(cpu: usize) -> Option<usize> {
    adopted()?.shard_on(cpu)
}

/// The number of CPUs that the process may keep busy, whichever thread asks.
pub fn cores() -> usize {
    adopted().map_or_else(|| thread::available_parallelism().map_or(1, usize::from), |plan| plan.cores())
}
