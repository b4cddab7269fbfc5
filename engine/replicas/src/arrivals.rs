//! Keeps the changes that this target receives from the owners of protected names in order.
//!
//! The owner numbers the changes of a name. If the owner gets no answer, it goes on with a later change. The
//! earlier change may then still be in progress here, because its body may arrive slowly. So this target
//! remembers the last number of each name with a change in progress, and refuses earlier ones. This keeps a
//! deleted object from coming back.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_store::{AmongTargets, CommitId, StoreError};

use super::plan_of;
use crate::locks::NameLocks;

/// The changes in progress, by the digest of their name. Clones share them.
#[derive(Clone, Default)]
pub struct Arrivals(Arc<Mutex<HashMap<u64, InProgress>>>);

#[derive(Default)]
struct InProgress {
    count: usize,
    /// The number of the latest change that was carried out.
    last: Option<CommitId>,
}

/// A change that the owner of a name has sent to this target, from its arrival to its answer.
pub struct Arrival {
    all: Arrivals,
    digest: u64,
    plan: u64,
    turn: CommitId,
}

impl Arrivals {
    /// Registers a change that has arrived. `turn` is the number of the change. `plan` is the number of the
    /// replica plan under which the owner chose this target.
    pub fn note(&self, digest: u64, plan: u64, turn: CommitId) -> Arrival {
        self.0.lock().entry(digest).or_default().count += 1;
        Arrival { all: self.clone(), digest, plan, turn }
    }
}

impl Arrival {
    /// Call this while holding the name's lock, before making the change. Fails if a later change was already
    /// made, or if the sender may no longer own the name.
    pub(crate) fn begin(&self, moves: &NameLocks) -> Result<(), StoreError> {
        if moves.view().and_then(|view| plan_of(&view)) != Some(self.plan) {
            return Err(StoreError::NotOwner);
        }
        match self.is_in_order() {
            true => Ok(()),
            false => Err(StoreError::Replicas("a later change of the name was made here".into())),
        }
    }

    /// Whether no later change of the name was made while this one was in progress. If so, records this
    /// change as the latest.
    fn is_in_order(&self) -> bool {
        let mut all = self.all.0.lock();
        let name = all.entry(self.digest).or_default();
        let is_last = name.last <= Some(self.turn);
        if is_last {
            name.last = Some(self.turn);
        }
        is_last
    }

    /// The `targets` of the combined change: the replica plan, and the commit ID that the owner has chosen.
    pub(crate) fn part(&self) -> AmongTargets {
        AmongTargets { plan: self.plan, given: Some(self.turn) }
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        let Some(name) = all.get_mut(&self.digest) else { return };
        name.count -= 1;
        if name.count == 0 {
            all.remove(&self.digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overtaken_change_is_refused_and_nothing_is_kept_after_the_last() {
        let all = Arrivals::default();
        let note = |name, sequence| all.note(name, 1, CommitId { map_version: 2, sequence });
        let (slow, other) = (note(7, 1), note(8, 1));
        assert!(note(7, 2).is_in_order());
        assert!(!slow.is_in_order() && other.is_in_order());
        // The owner sends a change again if it missed the answer.
        assert!(note(7, 2).is_in_order());
        drop((slow, other));
        assert!(all.0.lock().is_empty());
    }
}
