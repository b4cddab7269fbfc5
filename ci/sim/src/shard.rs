//! Serves the objects of a simulated process. It stands for the HTTP handlers of a node: it finds the owner, and calls
//! `weir-replicas` and the store in the same order as they do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use weir_agreement::RaftNode;
use weir_agreement::runtime;
use weir_cache::{Cache, Proof};
use weir_cluster::failover::Detector;
use weir_cluster::{ClusterView, NodeId};
use weir_replicas::admission::is_clients;
use weir_replicas::moves::{self, Around, Passed};
use weir_replicas::spread::Heat;
use weir_replicas::{Arrival, Named, ReplicaState, Target as _};
use weir_store::sim::SimDisk;
use weir_store::{Change, CommitId, CustomChange, Durability, Object, Outcome, StoreError, Terms};

use crate::content;
use crate::drives::Drive;
use crate::history::History;
use crate::ledger::Ledger;
use crate::stalls::Wait;
use crate::store::{Disks, File, Key, SYNC_MAX, Store, owner};
use crate::target::ThisTarget;
use crate::wire::{Reply, What};
use crate::world::{by_chance, has_failover};

/// Usual time limit for receiving a body.
pub(super) const BODY_MAX: Duration = Duration::from_millis(100);
/// Pause before a change begins again.
const AGAIN: Duration = Duration::from_millis(5);

/// A client's operation on an object. Each write has a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Op {
    Get,
    Put(u64),
    Delete,
    /// A change of the custom metadata.
    Tag,
}

/// The write that made the object that was read, written or removed; `None` if there is no object (404).
pub(super) type Found = Result<Option<u64>, StoreError>;

/// The answer to a client, and whether it is marked as possibly stale.
#[derive(Clone, Debug)]
pub(super) struct Told {
    pub(super) found: Found,
    pub(super) stale: bool,
}

/// One run of a process's datapath.
pub(super) struct Shard {
    pub(super) raft: RaftNode,
    pub(super) disks: Disks,
    pub(super) store: Store,
    pub(super) state: ReplicaState,
    pub(super) ledger: Ledger,
    pub(super) heat: Heat,
    pub(super) detector: Mutex<Detector>,
    pub(super) cache: Arc<Cache>,
    /// By the commit of the copy.
    pub(super) proofs: Mutex<BTreeMap<CommitId, Proof>>,
    has_kept: AtomicBool,
    open: AtomicBool,
    pub(super) stop_asked: AtomicBool,
    pub(super) history: History,
}

/// A name, under the view with which a request came.
pub(super) struct Place<'p> {
    pub(super) shard: &'p Shard,
    pub(super) view: Arc<ClusterView>,
    pub(super) key: &'p Key,
}

impl Shard {
    pub(super) fn new(raft: RaftNode, disks: Disks, (history, ledger): (History, Ledger)) -> Self {
        let state = ReplicaState::default();
        let store = disks.start(state.views.clone(), history.clone());
        if disks.are_new() {
            state.loss.mark();
        }
        if store.life > 1 {
            // The previous run of the process may have died during a change.
            state.out_of_sync.mark();
        }
        // Two checks earn a page, so owners both buy pages and share them.
        let prices = weir_types::Prices { read: 50, list: 2, write: 0 };
        let cache = Arc::new(Cache::new(runtime::now, runtime::now_ns(), usize::MAX).with_prices(prices));
        cache.pending().set_late(crate::savers::LATE);
        cache.guard().record_doubts_in(Box::new(disks.unanswered()));
        let (heat, detector, proofs, has_kept, open, stop_asked) = Default::default();
        Self {
            raft,
            disks,
            store,
            state,
            ledger,
            heat,
            detector,
            cache,
            proofs,
            has_kept,
            open,
            stop_asked,
            history,
        }
    }

    /// Accepts requests from now on.
    pub(super) fn open(&self) {
        let views = self.raft.views().expect("the cluster exists");
        self.state.views.heed(views.clone(), self.raft.lease().clone());
        self.open.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    /// Whether this run has stored an extra copy.
    pub(super) fn has_kept(&self) -> bool {
        self.has_kept.load(Ordering::Relaxed)
    }

    pub(super) fn note_kept(&self) {
        self.has_kept.store(true, Ordering::Relaxed);
    }

    pub(super) fn view(&self) -> Result<Arc<ClusterView>, StoreError> {
        self.state.views.now().ok_or(StoreError::Unavailable("the node is starting"))
    }

    /// The name under the current view, whichever target owns it.
    pub(super) fn place<'p>(&'p self, key: &'p Key) -> Result<Place<'p>, StoreError> {
        Ok(Place { shard: self, view: self.view()?, key })
    }

    /// The name under the current view. Fails unless this target owns it.
    pub(super) fn own_place<'p>(&'p self, key: &'p Key) -> Result<Place<'p>, StoreError> {
        Some(self.place(key)?).filter(Place::is_own).ok_or(StoreError::NotOwner)
    }

    /// Carries out a client's request. If another target owns the name, relays the request to it.
    pub(super) async fn request(&self, key: &Key, op: Op) -> Told {
        let relayed = async {
            let place = self.place(key)?;
            let owner = owner(&place.view, key).ok_or(StoreError::Unavailable("no target is in service"))?;
            if place.view.me.is(owner) {
                return Ok(self.serve(key, op).await);
            }
            if let Some(keeper) = place.view.me.target.as_ref().filter(|_| op == Op::Get) {
                return Box::pin(place.read_as_keeper(&owner.id, keeper)).await;
            }
            match place.ask(&owner.id, What::Request(op)).await? {
                Reply::Told(told) => Ok(told),
                _ => unreachable!("the answer to another question"),
            }
        };
        relayed.await.unwrap_or_else(|error| Told { found: Err(error), stale: false })
    }

    /// Carries out a client's request for a name that this target must own.
    pub(super) async fn serve(&self, key: &Key, op: Op) -> Told {
        let began = runtime::now();
        let found = async { Box::pin(self.own_place(key)?.serve(op)).await }.await;
        Told { found, stale: self.raft.lease().stale_since(began, runtime::now()).is_some() }
    }

    /// Copies an object of this target to the owner of the new name. Returns whether the object existed.
    pub(super) async fn copy(&self, from: &Key, to: &Key) -> Result<bool, StoreError> {
        let place = self.own_place(from)?;
        moves::own(&place).await?;
        let Some(write) = found(place.read().await)? else { return Ok(false) };
        self.request(to, Op::Put(self.history.copy_of(write))).await.found.map(|_| true)
    }
}

impl Place<'_> {
    pub(super) fn named(&self) -> Named<'_> {
        Named::new(&self.key.0, &self.key.1)
    }

    pub(super) fn is_own(&self) -> bool {
        self.view.is_own(&self.key.0, self.key.1.as_str())
    }

    /// Whether the cluster map has changed since the request came.
    pub(super) fn is_outdated(&self) -> bool {
        self.shard.view().is_ok_and(|now| now.smap.version != self.view.smap.version)
    }

    async fn serve(&self, op: Op) -> Found {
        let mut was_here = false;
        let done = if op == Op::Get {
            let pass = async |holder: &NodeId| match self.ask(holder, What::Read).await {
                Ok(Reply::Read(write)) => Ok(write.map_or(Passed::NotHeld, Passed::Answered)),
                Ok(_) => unreachable!("the answer to another question"),
                Err(error) => Ok(Passed::Unknown(error)),
            };
            match moves::ask_around(self, pass).await? {
                Around::Answered(write) => return Ok(Some(write)),
                around => was_here = matches!(around, Around::Here),
            }
            self.read().await
        } else {
            moves::own(self).await?;
            Box::pin(self.write(op)).await
        };
        match found(done)? {
            None if was_here || moves::may_have_left(&self.view, &*self.shard.view()?, self.named()) => {
                Err(StoreError::Unavailable("it may have moved away"))
            }
            done => Ok(done),
        }
    }

    /// Opens the object or its stub.
    pub(super) async fn open(&self) -> Result<Object<SimDisk>, StoreError> {
        let opened = self.open_here().await;
        let commit = opened.as_ref().map(|object| object.record().commit);
        match weir_replicas::confirm(&ThisTarget::of(self.shard), &self.view, self.named(), commit).await? {
            true => opened,
            false => self.open_here().await,
        }
    }

    pub(super) async fn open_here(&self) -> Result<Object<SimDisk>, StoreError> {
        runtime::sleep(by_chance(SYNC_MAX)).await;
        self.hold_error(self.shard.store.watch.wait(Wait::Read, Drive::Data.read()).await).await?;
        self.shard.store.volume.open(&self.key.0, &self.key.1).await
    }

    /// Reads the object, and returns the write that made it.
    pub(super) async fn read(&self) -> Result<u64, StoreError> {
        let mut object = self.open().await?;
        if object.record().is_stub() {
            weir_replicas::restore(&ThisTarget::of(self.shard), self.named(), object.record().commit).await?;
            object = self.open_here().await?;
        }
        let write = content::write_of(object.record());
        assert_eq!(content::read_all(&object).await?, content::bytes_of(write), "the bytes of another write");
        Ok(write)
    }

    /// Carries out a client's change. Returns the write that it added, changed or removed.
    pub(super) async fn write(&self, op: Op) -> Result<u64, StoreError> {
        let ((bucket, name), terms, durability) = (self.key.clone(), Terms::default(), Durability::Durable);
        let change = match op {
            Op::Put(write) => {
                runtime::sleep(by_chance(BODY_MAX)).await;
                let mut prepared = self.prepare(content::bytes_of(write)).await?;
                prepared.sent_early = crate::early::sent(&self.view, self.named(), write);
                crate::store::put((bucket, name), prepared, content::attrs_of(write))
            }
            Op::Tag => {
                let change = CustomChange::Merge(Default::default());
                Change::SetCustom { bucket, name, change, terms, durability }
            }
            Op::Delete => Change::Delete { bucket, name, terms, durability },
            Op::Get => unreachable!("a read changes nothing"),
        };
        match self.change(ThisTarget { shard: self.shard, op: Some(op) }, change, None).await? {
            Outcome::Committed(new) => Ok(content::write_of(&new.record)),
            Outcome::Deleted(old) => Ok(old.map_or(0, |old| content::write_of(&old))),
            _ => unreachable!("the outcome of another change"),
        }
    }

    /// Changes the name: at its one disk, or with all its replicas.
    pub(super) async fn change(
        &self,
        target: ThisTarget<'_>,
        change: Change<File>,
        arrival: Option<&Arrival>,
    ) -> Result<Outcome<File>, StoreError> {
        let is_copy = self.key.0.is_remote();
        if has_failover() && arrival.is_none() && is_clients(&change) && !is_copy {
            self.shard.wait_for_lease().await?;
        }
        match self.commit(target, change, arrival).await {
            Err(error) if is_copy && error.is_stall() => {
                self.shard.cache.doubt_copy(self.named().digest);
                Err(error)
            }
            done => self.hold_error(done).await,
        }
    }

    async fn commit(
        &self,
        target: ThisTarget<'_>,
        mut change: Change<File>,
        arrival: Option<&Arrival>,
    ) -> Result<Outcome<File>, StoreError> {
        if arrival.is_none() {
            moves::refuse_outdated(&self.view, &*self.shard.view()?, self.named())?;
        }
        let (named, mut has_copies) = (self.named(), arrival.is_some());
        loop {
            let done = match self.shard.state.views.spread(named.bucket) {
                (1, false) if !has_copies => self.shard.store.commit(change, None, runtime::now_ns()).await?,
                _ => {
                    Box::pin(weir_replicas::change(
                        &target,
                        named,
                        &target.site(named).await?,
                        change,
                        arrival,
                    ))
                    .await?
                }
            };
            change = match done {
                Outcome::HasCopies(back) => {
                    has_copies = true;
                    *back
                }
                Outcome::Misplaced(back) => {
                    runtime::sleep(AGAIN).await;
                    *back
                }
                done => return Ok(done),
            };
        }
    }
}

/// Turns "does not exist" into `None`.
pub(super) fn found<T>(looked: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match looked {
        Err(error) if error.is_not_found() => Ok(None),
        looked => looked.map(Some),
    }
}
