//! Decides how long a connection waits for a reader that takes no bytes.
//!
//! A paused answer costs little, so it may wait for minutes. But it holds things of which a node has a limited number.
//! If a request lacks one of them, a paused answer that holds it ends early.

use std::cell::Cell;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use weir_types::limits;

use crate::ConnError;

/// Interval at which a waiting send tries again, and checks its limits.
pub(crate) const LOOK: Duration = Duration::from_secs(1);

/// A limited resource that an answer may hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scarce {
    /// Connections and file descriptors.
    Connections,
    /// The I/O buffers of a shard.
    Buffers,
    /// Open files on a disk that is being detached.
    Disks,
    /// Requests that a shard relays to other nodes.
    Relays,
    /// Threads that pack and unpack archives.
    PackingThreads,
    /// Workers of transformers.
    Transformers,
    /// Memory for large messages.
    Messages,
}

/// For each resource, the time of the last shortage that no answer has given way to.
static SHORTAGES: Mutex<[Option<Instant>; Scarce::ALL.len()]> = Mutex::new([None; Scarce::ALL.len()]);

fn shortages() -> MutexGuard<'static, [Option<Instant>; Scarce::ALL.len()]> {
    SHORTAGES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Scarce {
    const ALL: [Self; 7] = [
        Self::Connections,
        Self::Buffers,
        Self::Disks,
        Self::Relays,
        Self::PackingThreads,
        Self::Transformers,
        Self::Messages,
    ];

    /// Reports that a request lacks this resource. One paused answer that holds it ends within a second.
    pub fn note_shortage(self) {
        shortages()[self as usize] = Some(Instant::now());
    }

    fn take_shortage(self, now: Instant) -> bool {
        shortages()[self as usize].take().is_some_and(|at| now.saturating_duration_since(at) < 2 * LOOK)
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The longest times for which a reader may take no byte.
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    /// While the node lacks nothing.
    pub most: Duration,
    /// While a request lacks a resource that the answer holds.
    pub in_shortage: Duration,
}

impl Default for Pauses {
    fn default() -> Self {
        let stall = Duration::from_secs(limits::STALL_SECONDS_MAX);
        Self { most: stall, in_shortage: stall }
    }
}

/// The present pause of one connection, and its limits.
#[derive(Default)]
pub(crate) struct Patience {
    pub(crate) allowed: Cell<Pauses>,
    /// When the socket stopped taking bytes. `None` while it takes them.
    since: Cell<Option<Instant>>,
    /// One bit for each resource that the answer holds.
    held: Cell<u8>,
}

impl Patience {
    pub(crate) fn hold(&self, resource: Scarce) {
        self.held.set(self.held.get() | resource.bit());
    }

    pub(crate) fn give_back(&self, resource: Scarce) {
        self.held.set(self.held.get() & !resource.bit());
    }

    /// Notes that the answer holds nothing but its connection.
    pub(crate) fn release(&self) {
        self.held.set(Scarce::Connections.bit());
    }

    pub(crate) fn note_progress(&self) {
        self.since.set(None);
    }

    /// Notes that the socket took no byte during one [`LOOK`]. Fails if the pause is too long. `lacks_buffers` says
    /// whether a task of this shard waits for a buffer.
    pub(crate) fn check(&self, now: Instant, lacks_buffers: bool) -> Result<(), ConnError> {
        let since = self.since.get().unwrap_or(now);
        self.since.set(Some(since));
        let (paused, allowed) = (now - since + LOOK, self.allowed.get());
        let is_wanted = |resource: Scarce| match resource {
            _ if self.held.get() & resource.bit() == 0 => false,
            Scarce::Buffers => lacks_buffers,
            _ => resource.take_shortage(now),
        };
        if paused >= allowed.most || paused >= allowed.in_shortage && Scarce::ALL.into_iter().any(is_wanted) {
            return Err(ConnError::Stalled(paused));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An answer that holds `resource`, and has been paused for ten seconds.
    fn paused(resource: Scarce) -> Patience {
        let patience = Patience::default();
        let (most, in_shortage) = (limits::PAUSE_SECONDS_MAX, limits::SHORT_PAUSE_SECONDS_MAX);
        patience.allowed.set(Pauses { most: LOOK * most as u32, in_shortage: LOOK * in_shortage as u32 });
        patience.hold(resource);
        patience.since.set(Instant::now().checked_sub(10 * LOOK));
        patience
    }

    #[test]
    fn a_pause_of_ten_minutes_is_allowed_again_after_progress() {
        let (patience, mut now) = (paused(Scarce::Buffers), Instant::now());
        for _ in 0..3 {
            now += 600 * LOOK;
            assert!(patience.check(now, false).is_ok());
            patience.note_progress();
            assert!(patience.check(now, true).is_ok(), "a short pause survives a shortage");
        }
        assert!(matches!(patience.check(now + 900 * LOOK, false), Err(ConnError::Stalled(_))));
    }

    #[test]
    fn one_holder_gives_way_to_one_shortage() {
        let [first, second, other] = [Scarce::Relays, Scarce::Relays, Scarce::Buffers].map(paused);
        Scarce::Relays.note_shortage();
        let now = Instant::now();
        assert!(other.check(now, false).is_ok());
        assert!(first.check(now, false).is_err());
        assert!(second.check(now, true).is_ok());
        assert!(other.check(now, true).is_err());
        Scarce::Relays.note_shortage();
        assert!(second.check(Instant::now() + 3 * LOOK, false).is_ok(), "the shortage is over");
    }
}
