//! Locks on names: only one task at a time changes a name on several disks, or moves it. A task holds a
//! [`NameGuard`] meanwhile.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use futures_channel::oneshot;
use parking_lot::Mutex;
use weir_cluster::{ClusterView, Lease, hrw};
use weir_store::Put;
use weir_types::Bucket;

use crate::background::Crew;
use crate::blocks::BlockOrders;
use crate::mirror::Repairs;
use crate::mirror::delayed::{DelayedCopies, QueueSlot};
use crate::mirror::dirty::OutOfSync;
use crate::replicas::ReplicaState;
use crate::set::Disks;
use crate::uring::RingFile;

/// Per-name locks for all moves and combined changes in this process. Clones share them.
#[derive(Clone)]
pub struct NameLocks {
    names: Arc<[Stripe; STRIPES]>,
    pub(crate) views: Arc<OnceLock<Arc<ArcSwap<ClusterView>>>>,
    /// Repairs of copies in progress.
    pub repairs: Repairs,
    out_of_sync: OutOfSync,
    /// The queue of delayed copies, which are made after the PUT was answered.
    pub later: DelayedCopies,
    /// The state for replicating changes between targets.
    pub replicas: ReplicaState,
    /// The walkers' work on the blocks of partial objects.
    pub blocks: BlockOrders,
    pub(crate) crew: Crew,
}

/// The locked names of one stripe by their digests, each with the tasks that wait for it.
type Stripe = Mutex<HashMap<u64, Vec<oneshot::Sender<()>>>>;
/// Names are spread over this many mutexes, so that threads which change different names rarely meet.
const STRIPES: usize = 32;

/// The lock on a name, or a place in the queue for it.
pub struct NameGuard<'m> {
    moves: &'m NameLocks,
    name: u64,
    /// Set while this guard still waits for the lock.
    called: Option<oneshot::Receiver<()>>,
}

impl NameLocks {
    /// Creates the locks for a node's disks.
    pub(crate) fn new(disks: Disks) -> Self {
        let (names, views, repairs, out_of_sync, replicas) = Default::default();
        let crew = Crew::new(disks);
        let (later, blocks) = (DelayedCopies::new(crew.clone()), BlockOrders::new(crew.clone()));
        Self { names, views, repairs, out_of_sync, later, replicas, blocks, crew }
    }

    /// Waits for the lock on an upload, for moves between targets.
    pub async fn turn_of_upload(&self, id: &str) -> NameGuard<'_> {
        self.turn(hrw::digest(id.as_bytes())).await
    }

    /// Waits for the lock on taking an object from another target. A task that holds this lock may wait for
    /// the name's own lock, but not the other way round.
    pub async fn turn_to_take(&self, digest: u64) -> NameGuard<'_> {
        self.turn(hrw::mix(!digest)).await
    }

    /// Supplies the published views, which say how many copies a bucket's objects have, and the node's lease. Until
    /// this call, every object has one copy.
    pub fn heed(&self, views: Arc<ArcSwap<ClusterView>>, lease: Lease) {
        // A second call would bring the same values.
        let _ = (self.views.set(views), self.replicas.lease.set(lease));
    }

    /// Whether all copies of all objects are in sync, as far as is known.
    pub fn are_even(&self) -> bool {
        self.out_of_sync.due().is_none() && self.later.is_empty()
    }

    /// The record of copies that may be out of sync.
    pub fn out_of_sync(&self) -> &OutOfSync {
        &self.out_of_sync
    }

    /// The number of disks that an object of this bucket must be on, under the current view.
    pub fn copies(&self, bucket: &Bucket) -> usize {
        let Some(views) = self.views.get() else { return 1 };
        views.load().bmd.get(bucket).map_or(1, |info| info.props.copies())
    }

    /// Returns [`NameLocks::copies`], and whether the bucket also keeps replicas on other targets.
    pub fn spread(&self, bucket: &Bucket) -> (usize, bool) {
        let Some(views) = self.views.get() else { return (1, false) };
        let view = views.load();
        let Some(info) = view.bmd.get(bucket) else { return (1, false) };
        (info.props.copies(), view.bmd.replicas().is_some_and(|replicas| replicas.has(info.bid)))
    }

    /// Version of the current cluster map. `None` before the first view.
    pub fn map_version(&self) -> Option<u64> {
        Some(self.views.get()?.load().smap.version)
    }

    /// Reserves a place in the queue for delayed copies, if the bucket allows delayed copies and the queue has room. An
    /// object that moves here from another target gets its copies at once, because it already had copies there.
    pub fn room_after(&self, put: &Put<RingFile>, copies: usize) -> Option<QueueSlot> {
        if copies < 2 || put.attrs.moved.is_some() {
            return None;
        }
        let most = self.views.get()?.load().bmd.get(&put.bucket)?.props.copies_after()?;
        self.later.room(most)
    }

    /// Waits for the lock on the name.
    pub async fn turn(&self, name: u64) -> NameGuard<'_> {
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
        let mut turn = NameGuard { moves: self, name, called };
        if let Some(called) = &mut turn.called {
            // The task that releases the lock wakes the next one.
            let _ = called.await;
        }
        turn.called = None;
        turn
    }

    fn stripe(&self, name: u64) -> &Stripe {
        &self.names[(name % STRIPES as u64) as usize]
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
        let mut names = self.moves.stripe(self.name).lock();
        let Some(waiting) = names.get_mut(&self.name) else { return };
        while !waiting.is_empty() {
            if waiting.remove(0).send(()).is_ok() {
                return;
            }
        }
        names.remove(&self.name);
    }
}
