//! The idle connections of one process.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit};

use crate::Node;
use crate::wire::Wire;

/// A connection that was idle for longer is closed. Nodes and load balancers would end it by themselves.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// Idle connections to all nodes together. They also take at most half of the process's descriptors.
const WIRES_MAX: u64 = 2048;

type Idle = VecDeque<(Node, Box<Wire>, Instant)>;

pub(crate) struct Pool {
    /// The oldest is first.
    idle: Mutex<Idle>,
    capacity: usize,
    process: u32,
}

impl Default for Pool {
    fn default() -> Self {
        let capacity =
            getrlimit(Resource::Nofile).current.map_or(WIRES_MAX, |files| WIRES_MAX.min(files / 2));
        Self { idle: Mutex::default(), capacity: capacity as usize, process: std::process::id() }
    }
}

impl Pool {
    /// Whether this is the pool of a parent process.
    pub(crate) fn is_inherited(&self) -> bool {
        self.process != std::process::id()
    }

    pub(crate) fn take(&self, node: &Node) -> Option<Box<Wire>> {
        let mut idle = self.swept();
        let at = idle.iter().rposition(|(other, ..)| other == node)?;
        idle.remove(at).map(|(_, wire, _)| wire)
    }

    pub(crate) fn put(&self, node: Node, mut wire: Box<Wire>) {
        // The watch refers to the client, which owns this pool.
        wire.wait_at_most(Duration::ZERO, Box::new(|_| Ok(())));
        if !self.is_inherited() {
            self.swept().push_back((node, wire, Instant::now()));
        }
    }

    pub(crate) fn close(&self, node: &Node) {
        self.swept().retain(|(other, ..)| other != node);
    }

    /// Closes the connections that are too old or too many, and returns the others.
    pub(crate) fn swept(&self) -> MutexGuard<'_, Idle> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        while idle.len() > self.capacity || idle.front().is_some_and(|(.., since)| since.elapsed() > IDLE_MAX)
        {
            idle.pop_front();
        }
        idle
    }
}
