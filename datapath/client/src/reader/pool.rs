//! Reuses the memory of received items, because faulting in fresh pages costs as much as decrypting into them.
//!
//! Each item has its own allocation, so a program that keeps one label does not keep its whole batch.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Mutex;

use crate::{Error, Result};

/// The allocator reuses smaller buffers by itself.
const POOLED_BYTES_MIN: usize = 4 << 10;
/// Unused memory that a process keeps, in bytes.
const IDLE_BYTES_MAX: usize = 256 << 20;

/// No thread waits for this lock, so a child that inherits it locked only loses the reuse.
static POOL: Mutex<Pool> = Mutex::new(Pool::new());

/// Unused allocations by their size.
struct Pool {
    idle: BTreeMap<usize, Vec<Vec<u8>>>,
    bytes: usize,
}

impl Pool {
    const fn new() -> Self {
        Self { idle: BTreeMap::new(), bytes: 0 }
    }

    /// Takes an allocation of up to twice `size`. A miss frees as much as the caller will allocate, so that unused
    /// sizes do not add to the peak memory.
    fn take(&mut self, size: usize) -> Option<Vec<u8>> {
        if let Some(memory) = self.idle.range_mut(size..size * 2).find_map(|(_, idle)| idle.pop()) {
            self.bytes -= memory.len();
            return Some(memory);
        }
        let kept = self.bytes.saturating_sub(size);
        while self.bytes > kept {
            self.bytes -= self.idle.values_mut().find_map(Vec::pop)?.len();
        }
        None
    }

    fn put(&mut self, memory: Vec<u8>) {
        if self.bytes + memory.len() <= IDLE_BYTES_MAX {
            self.bytes += memory.len();
            self.idle.entry(memory.len()).or_default().push(memory);
        }
    }
}

/// Memory of the caller, into which an item is received without a copy.
pub trait Room: DerefMut<Target = [u8]> + Any + Send + Sync {}

/// Returns room for items of these sizes, as far as the caller wants to provide it.
pub type Allocate = fn(&[u64]) -> Vec<Option<Box<dyn Room>>>;

/// The bytes of one item.
#[derive(Default)]
pub struct Buffer {
    memory: Vec<u8>,
    len: usize,
    /// It takes the place of `memory`.
    room: Option<Box<dyn Room>>,
}

impl Buffer {
    /// The caller's room, if the bytes are in it.
    pub fn take_room(&mut self) -> Option<Box<dyn Room>> {
        self.room.take()
    }

    /// A buffer in `room` if that has this length, and otherwise a new one.
    pub(super) fn within(room: &mut Option<Box<dyn Room>>, len: u64) -> Result<Self> {
        match room.take_if(|room| room.len() as u64 == len) {
            None => Self::new(len),
            room => Ok(Self { memory: Vec::new(), len: 0, room }),
        }
    }

    /// A buffer with arbitrary content. Fails if the host lacks the memory.
    pub(super) fn new(len: u64) -> Result<Self> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        if !is_pooled(len) {
            // `vec!` gets zeroed pages without touching them, but aborts the process if it fails.
            let trial = std::hint::black_box(&mut Vec::<u8>::new()).try_reserve_exact(len);
            trial.map_err(|_| {
                Error::Config(format!("{len} bytes do not fit into memory; read them in ranges"))
            })?;
            return Ok(Self { memory: vec![0; len], len, room: None });
        }
        let size = len.next_multiple_of(len.next_power_of_two() / 16);
        let used = POOL.try_lock().ok().and_then(|mut pool| pool.take(size));
        Ok(Self { memory: used.unwrap_or_else(|| vec![0; size]), len, room: None })
    }
}

fn is_pooled(len: usize) -> bool {
    (POOLED_BYTES_MIN..=IDLE_BYTES_MAX).contains(&len)
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if is_pooled(self.len)
            && let Ok(mut pool) = POOL.try_lock()
        {
            pool.put(std::mem::take(&mut self.memory));
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.room.as_ref().map_or(&self.memory[..self.len], |room| room)
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.room.as_mut().map_or(&mut self.memory[..self.len], |room| room)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hit_reuses_and_a_miss_frees() {
        let mut pool = Pool::new();
        (0..5).for_each(|_| pool.put(vec![7; 100]));
        assert_eq!(pool.take(60), Some(vec![7; 100]));
        assert_eq!((pool.take(250), pool.bytes), (None, 100));
        pool.put(vec![0; IDLE_BYTES_MAX]);
        assert_eq!(pool.bytes, 100);
    }

    #[test]
    fn an_absurd_length_does_not_abort() {
        assert!(Buffer::new(1 << 60).is_err());
    }
}
