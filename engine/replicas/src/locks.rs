//! Locks on names: only one task at a time changes a name on several disks, or moves it. A task holds a
//! [`NameGuard`] meanwhile.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use futures_channel::oneshot;
use parking_lot::Mutex;

/// Per-name locks for all moves and combined changes in this process. Clones share them.
#[derive(Clone, Default)]
pub struct NameLocks(Arc<[Stripe; STRIPES]>);

/// The locked names of one stripe by their digests, each with the tasks that wait for it.
type Stripe = Mutex<HashMap<u64, Vec<oneshot::Sender<()>>>>;
/// Names are spread over this many mutexes, so that threads which change different names rarely meet.
const STRIPES: usize = 32;

/// The lock on a name, or a place in the queue for it.
pub struct NameGuard<'m> {
    locks: &'m NameLocks,
    name: u64,
    /// Set while this guard still waits for the lock.
    called: Option<oneshot::Receiver<()>>,
}

impl NameLocks {
    /// Waits for the lock on the name with this digest.
    pub async fn lock(&self, name: u64) -> NameGuard<'_> {
        let called = match self.stripe(name).lock().entry(name) {
            Entry::Vacant(free) => {
                free.insert(Vec::new());
                None
            }
            Entry::Occupied(mut taken) => {
                let (tell, called) = oneshot::channel();
                taken.get_mut().push(tell);
                Some(called)
            }
        };
        let mut guard = NameGuard { locks: self, name, called };
        if let Some(called) = &mut guard.called {
            // The task that releases the lock wakes the next one.
            let _ = called.await;
        }
        guard.called = None;
        guard
    }

    pub(crate) fn is_locked(&self, name: u64) -> bool {
        self.stripe(name).lock().contains_key(&name)
    }

    fn stripe(&self, name: u64) -> &Stripe {
        &self.0[(name % STRIPES as u64) as usize]
    }
}

impl Drop for NameGuard<'_> {
    fn drop(&mut self) {
        let holds = match &mut self.called {
            None => true,
            Some(called) => {
                called.close();
                matches!(called.try_recv(), Ok(Some(())))
            }
        };
        if !holds {
            return;
        }
        let mut names = self.locks.stripe(self.name).lock();
        let Some(waiting) = names.get_mut(&self.name) else { return };
        while !waiting.is_empty() {
            if waiting.remove(0).send(()).is_ok() {
                return;
            }
        }
        names.remove(&self.name);
    }
}
