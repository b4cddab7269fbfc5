//! The keys that renames have moved objects to, so that a mount can go on reading an open file.
//!
//! The owner of the old key keeps them in memory. After a restart, only the records of directory renames remain.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// The memory for the moves at one owner, in bytes: about 40,000 of them. The oldest ones go first.
const BYTES_MAX: usize = 4 << 20;
/// The memory of a move besides its key, in bytes.
const MOVE_BYTES: usize = 40;

#[derive(Default)]
struct Table {
    /// The digest of the old key, and the new key.
    moves: VecDeque<(u64, Box<str>)>,
    bytes: usize,
}

/// The recent moves at one target.
#[derive(Default)]
pub struct MovedKeys(Mutex<Table>);

impl MovedKeys {
    /// Records that the object with this key digest has moved to a key of the same bucket.
    pub fn record(&self, from: u64, to: &str) {
        let table = &mut *self.0.lock();
        table.moves.push_front((from, to.into()));
        table.bytes += MOVE_BYTES + to.len();
        while let Some((_, key)) = table.moves.pop_back_if(|_| table.bytes > BYTES_MAX) {
            table.bytes -= MOVE_BYTES + key.len();
        }
    }

    /// The destinations of the latest moves from a key, the latest first.
    pub fn destinations(&self, from: u64, most: usize) -> Vec<String> {
        let table = self.0.lock();
        table.moves.iter().filter(|(of, _)| *of == from).take(most).map(|(_, to)| to.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_forgets_its_oldest_moves() {
        let moved = MovedKeys::default();
        moved.record(0, "first");
        (0..100_000).for_each(|step| moved.record(1 + step % 2, &step.to_string()));
        assert_eq!([0, 1].map(|key| moved.destinations(key, 2)), [&[][..], &["99998", "99996"]]);
    }
}
