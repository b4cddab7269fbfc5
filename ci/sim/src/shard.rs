//! Serves the objects of a simulated process: a model of the datapath that follows the steps of
//! docs/decisions/0025-rebalance.md.
//!
//! The real cluster view decides who owns a name and which targets may hold its object. The real lease
//! decides whether this process may change objects. The model leaves out bytes, connections, and targets with
//! several disks: an object is the number of the write that made it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use weir_agreement::RaftNode;
use weir_agreement::runtime::{self, Bug, injected};
use weir_cluster::{ClusterView, NodeId};
use weir_jobs::memory::Memory;
use weir_store::{CommitId, StoreError};
use weir_types::limits::CATCH_UP_SECONDS_MAX;

use crate::history::History;
use crate::ledger::Ledger;
use crate::net::{Listener, carry};
use crate::replicas::{Replicate, Replicating};
use crate::store::{Disks, Key, Object, digest, is_own, owner};
use crate::world::World;

/// How long a target may take to answer another one.
const PATIENCE: Duration = Duration::from_secs(4);
/// How often a read asks the holders for a missing object.
const LOOKS: usize = 2;
/// Pause between two checks of the log index by a process that is behind.
const CATCH_UP_TICK: Duration = Duration::from_millis(5);
/// Usual time limit for receiving a body.
pub(super) const BODY_MAX: Duration = Duration::from_millis(100);
/// Usual time limit for a sync.
pub(super) const SYNC_MAX: Duration = Duration::from_millis(3);

/// A client's operation on an object. Each write has a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Op {
    Get,
    Put(u64),
    Delete,
}

/// Why a request failed with 503: a retry may succeed.
pub(super) type Later = String;
/// The write that made the object that was read, written or removed; `None` if there is no object (404).
pub(super) type Found = Result<Option<u64>, Later>;

/// The answer to a client, and whether it is marked as possibly stale.
#[derive(Clone, Debug)]
pub(super) struct Told {
    pub(super) found: Found,
    pub(super) stale: bool,
}

/// A request from one process to another.
pub(super) struct Question {
    pub(super) key: Key,
    /// The log index that the sender has applied.
    index: u64,
    /// Version of the sender's cluster map.
    version: u64,
    what: What,
}

pub(super) enum What {
    /// A client's request, relayed to the owner.
    Request(Op),
    /// A client's read, sent to a target that may hold the object.
    Read,
    /// Asks a holder for its object, to take it over.
    Take,
    /// The owner has stored the object: the holder deletes its copy if it has this commit.
    Release(CommitId),
    /// Asks for the replica of a protected object.
    Look,
    /// To a target of a protected object: change the replica.
    Replicate(Replicate),
}

pub(super) enum Answer {
    Told(Told),
    Held(Option<Object>),
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Put(u64),
    Move(Object),
    Delete,
    /// Deletes the copy with this commit ID. The number is the map version by which another target owns the name.
    Release(CommitId, u64),
}

/// One run of a process's datapath.
pub(super) struct Shard {
    pub(super) raft: RaftNode,
    pub(super) disks: Disks,
    pub(super) life: u64,
    /// The lock that puts all changes in one order, as the real committer does. It holds the last sequence
    /// number of a commit ID.
    pub(super) committer: tokio::sync::Mutex<u64>,
    /// Locks by name: only one task takes over the object of a name, or changes a protected one.
    pub(super) taking: Mutex<BTreeMap<Key, Arc<tokio::sync::Mutex<()>>>>,
    pub(super) replicating: Replicating,
    pub(super) ledger: Ledger,
    open: AtomicBool,
    pub(super) stop_asked: AtomicBool,
    pub(super) history: History,
    /// Handles the operations that do not concern objects.
    pub(super) memory: Memory,
}

impl Shard {
    pub(super) fn new(raft: RaftNode, disks: Disks, (history, ledger): (History, Ledger)) -> Self {
        let life = disks.begin_life();
        Self {
            raft,
            disks,
            life,
            committer: Default::default(),
            taking: Default::default(),
            replicating: Default::default(),
            ledger,
            open: AtomicBool::new(false),
            stop_asked: AtomicBool::new(false),
            history,
            memory: Memory::default(),
        }
    }

    /// Accepts requests from now on.
    pub(super) fn open(&self) {
        self.open.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    pub(super) fn view(&self) -> Result<Arc<ClusterView>, Later> {
        self.raft.view().map_err(|e| e.to_string())
    }

    /// Carries out a client's request. If another target owns the name, relays the request to it.
    pub(super) async fn request(&self, key: &Key, op: Op) -> Told {
        self.passed_on(key, op).await.unwrap_or_else(|later| self.told(Err(later)))
    }

    async fn passed_on(&self, key: &Key, op: Op) -> Result<Told, Later> {
        let view = self.view()?;
        let owner = owner(&view, key).ok_or("no target is in service")?;
        if view.me.is(owner) {
            return Ok(self.told(self.here(&view, key, op).await));
        }
        match self.ask(&view, &owner.id, key, What::Request(op)).await? {
            Answer::Told(told) => Ok(told),
            Answer::Held(_) => Err("another answer than the one to the question".into()),
        }
    }

    fn told(&self, found: Found) -> Told {
        Told { found, stale: !self.raft.lease().holds(runtime::now()) }
    }

    /// Carries out an operation on an object that this target owns, under the view with which the request
    /// came.
    async fn here(&self, view: &Arc<ClusterView>, key: &Key, op: Op) -> Found {
        if view.bmd.protected(&key.0, digest(key)).is_some() {
            return self.protected(key, op).await;
        }
        let done = match op {
            Op::Get => self.read(view, key).await?,
            Op::Put(write) => {
                self.own(view, key).await?;
                runtime::sleep(by_chance(BODY_MAX)).await;
                Some(self.change(view, key, Change::Put(write)).await?)
            }
            Op::Delete => {
                self.own(view, key).await?;
                match self.change(view, key, Change::Delete).await {
                    Err(Failed::NotThere) => None,
                    removed => Some(removed?),
                }
            }
        };
        let is_outdated = self.view()?.smap.version != view.smap.version;
        match done {
            None if is_outdated => Err("what is not here may have moved away".into()),
            done => Ok(done),
        }
    }

    async fn read(&self, view: &Arc<ClusterView>, key: &Key) -> Found {
        let mut was_here = false;
        for _ in 0..LOOKS {
            let holders = view.holders_of(digest(key));
            if holders.is_empty() || injected(Bug::MissKept) {
                break;
            }
            was_here = self.disks.object(key).is_some();
            if was_here {
                break;
            }
            let mut unknown = None;
            for holder in holders {
                match self.ask(view, holder, key, What::Read).await {
                    Ok(Answer::Held(Some(object))) => return Ok(Some(object.write)),
                    Ok(_) => {}
                    Err(later) => unknown = Some(later),
                }
            }
            match unknown {
                Some(later) if !injected(Bug::AwayIsEmpty) => return Err(later),
                _ => {}
            }
        }
        runtime::sleep(by_chance(SYNC_MAX)).await;
        match self.disks.object(key) {
            // This target may have deleted its copy because another target owned the name for a while and
            // took the object.
            None if was_here => Err("it was here".into()),
            found => Ok(found.map(|object| object.write)),
        }
    }

    /// Call this before a client's change: every other holder must give up the object.
    async fn own(&self, view: &Arc<ClusterView>, key: &Key) -> Result<(), Later> {
        if injected(Bug::MovesAnything) {
            return Ok(());
        }
        self.gather(view, key).await
    }

    /// Moves the object here from all targets that may hold it.
    pub(super) async fn gather(&self, view: &Arc<ClusterView>, key: &Key) -> Result<(), Later> {
        let holders = view.holders_of(digest(key));
        if holders.is_empty() {
            return Ok(());
        }
        let _lock = self.lock(key).await;
        for holder in holders {
            let is_away = view.smap.targets.get(holder).is_none_or(|node| !node.is_here());
            if is_away && injected(Bug::AwayIsEmpty) {
                continue;
            }
            self.take(view, key, holder).await?;
        }
        Ok(())
    }

    /// Takes the object over from one holder. The object is stored durably here before the holder deletes it.
    async fn take(&self, view: &Arc<ClusterView>, key: &Key, holder: &NodeId) -> Result<(), Later> {
        let Answer::Held(Some(held)) = self.ask(view, holder, key, What::Take).await? else { return Ok(()) };
        if self.disks.object(key).is_some() {
            // A deletion for another owner may still be in progress here.
            self.settle().await;
        }
        let here = self.disks.object(key).filter(|_| !injected(Bug::MovesAnything));
        if here.is_none_or(|here| here.commit < held.commit) {
            runtime::sleep(by_chance(BODY_MAX)).await;
            match self.change(view, key, Change::Move(held)).await {
                Ok(_) | Err(Failed::Outdated) => {}
                Err(Failed::Later(later)) => return Err(later),
                Err(Failed::NotThere) => return Err("a move was refused".into()),
            }
        }
        if injected(Bug::MovedIsKept) {
            return Ok(());
        }
        self.ask(view, holder, key, What::Release(held.commit)).await.map(drop)
    }

    /// Changes a name. Fails if the owners have changed since the view by which the holders were asked.
    async fn change(&self, view: &Arc<ClusterView>, key: &Key, change: Change) -> Result<u64, Failed> {
        let now = self.view()?;
        if matches!(change, Change::Move(_)) && now.smap.version != view.smap.version {
            return Err(StoreError::NotOwner.into());
        }
        if is_own(view, key) && now.owners_changed_since(view.smap.version) {
            return Err(StoreError::NotOwner.into());
        }
        self.commit(key, change).await
    }

    /// Removes an object for a job.
    pub(super) async fn remove(&self, key: &Key) -> Result<(), Failed> {
        self.commit(key, Change::Delete).await.map(drop)
    }

    /// Copies an object of this target to the owner of the new name. Returns whether the object existed.
    pub(super) async fn copy(&self, from: &Key, to: &Key) -> Result<bool, Later> {
        if !is_own(&*self.view()?, from) {
            return Err("the name belongs to another target".into());
        }
        let Some(object) = self.disks.object(from) else { return Ok(false) };
        let copy = Op::Put(self.history.copy_of(object.write));
        self.request(to, copy).await.found.map(|_| true)
    }

    /// Commits changes one after the other. Each is checked against the view and the lease that are current
    /// at its turn. Returns the write that was added or removed.
    async fn commit(&self, key: &Key, change: Change) -> Result<u64, Failed> {
        let mut turn = self.committer.lock().await;
        let view = self.view()?;
        if let Change::Release(_, version) = change {
            // If the owners have changed, this copy may be the one that must stay.
            if is_own(&view, key) || view.owners_changed_since(version) {
                return Err(StoreError::NotOwner.into());
            }
        } else {
            if !self.raft.lease().holds(runtime::now()) {
                return Err(StoreError::NoLease.into());
            }
            if !is_own(&view, key) {
                return Err(StoreError::NotOwner.into());
            }
        }
        if matches!(change, Change::Put(_) | Change::Move(_)) && view.bmd.takes_objects(&key.0).is_err() {
            return Err(Failed::Later("the bucket takes no objects".into()));
        }
        // The real committer rejects such a change, and the change restarts with all targets of the name.
        if !matches!(change, Change::Move(_)) && view.bmd.is_protected(&key.0) {
            return Err(Failed::Later("the bucket became protected meanwhile".into()));
        }
        let present = self.disks.object(key);
        match (change, present) {
            (Change::Delete | Change::Release(..), None) => return Err(Failed::NotThere),
            (Change::Release(commit, _), Some(present)) if present.commit != commit => {
                return Err(Failed::Later("another commit is there".into()));
            }
            (Change::Move(moved), Some(present))
                if present.commit >= moved.commit && !injected(Bug::MovesAnything) =>
            {
                return Err(Failed::Outdated);
            }
            _ => {}
        }
        // A change has no effect before its sync: if the process dies here, the change is lost.
        runtime::sleep(by_chance(SYNC_MAX)).await;
        *turn += 1;
        let commit = CommitId { map_version: view.smap.version, sequence: self.life << 40 | *turn };
        Ok(match change {
            Change::Put(write) => {
                self.disks.put(key, Object::new(commit, write));
                self.history.committed(key, Some((write, commit)));
                write
            }
            Change::Move(object) => {
                self.disks.put(key, object);
                self.history.moved(key, Some((object.write, object.commit)));
                object.write
            }
            Change::Delete => {
                self.disks.remove(key);
                self.history.committed(key, None);
                present.map_or(0, |object| object.write)
            }
            Change::Release(..) => {
                self.disks.remove(key);
                self.history.moved(key, None);
                present.map_or(0, |object| object.write)
            }
        })
    }

    /// Waits for all changes that began earlier.
    pub(super) async fn settle(&self) {
        drop(self.committer.lock().await);
    }

    pub(super) async fn ask(
        &self,
        view: &Arc<ClusterView>,
        to: &NodeId,
        key: &Key,
        what: What,
    ) -> Result<Answer, Later> {
        let node = view.smap.targets.get(to).filter(|node| node.is_here());
        let node = node.ok_or_else(|| format!("{to} has not been heard of"))?;
        let question = Question { key: key.clone(), index: view.index, version: view.smap.version, what };
        let (to, endpoint) = (to.clone(), node.intra_control.authority());
        // A connection ends with the process at its other end.
        let run = World::here().and_then(|world| world.net.run_at(&endpoint));
        let answered = carry(&endpoint, move |there: Listener| {
            let is_connected = run == Some(there.shard.life);
            let answer = there.shard.answer(to, question);
            async move { if is_connected { answer.await } else { Err("the connection broke".into()) } }
        });
        let Some(answered) = answered else { return Err("there is no simulation".into()) };
        match runtime::timeout(PATIENCE, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => Err(format!("{} does not answer", node.id)),
        }
    }

    /// Answers another process.
    fn answer(self: Arc<Self>, to: NodeId, question: Question) -> BoxFuture<'static, Result<Answer, Later>> {
        async move {
            if !self.is_open() || self.raft.published().me().target.as_ref() != Some(&to) {
                return Err("it takes no requests".into());
            }
            self.reach(question.index).await?;
            let (key, view) = (&question.key, self.view()?);
            let held = match question.what {
                What::Request(_) if !is_own(&view, key) => return Err("one of the two is behind".into()),
                What::Request(op) => {
                    let found = self.here(&view, key, op).await;
                    return Ok(Answer::Told(self.told(found)));
                }
                What::Read => self.disks.object(key),
                What::Look => return Ok(Answer::Held(self.replica(key).await)),
                What::Replicate(replicate) => {
                    return self.replicate(&view, key, replicate).await.map(|()| Answer::Held(None));
                }
                What::Take | What::Release(_) if is_own(&view, key) => {
                    return Err("the asker knows an earlier map".into());
                }
                What::Take => {
                    // Changes that began while this target owned the name must end first. Later ones are
                    // refused.
                    self.settle().await;
                    self.disks.object(key)
                }
                What::Release(commit) => {
                    self.settle().await;
                    match self.change(&view, key, Change::Release(commit, question.version)).await {
                        Ok(_) | Err(Failed::NotThere) => return Ok(Answer::Held(None)),
                        Err(Failed::Later(later)) => return Err(later),
                        Err(Failed::Outdated) => return Err("a removal was refused".into()),
                    }
                }
            };
            if held.is_none() && question.version < self.view()?.smap.version {
                // The object may be at an owner that the sender does not know yet.
                return Err("the asker is behind".into());
            }
            Ok(Answer::Held(held))
        }
        .boxed()
    }

    async fn reach(&self, index: u64) -> Result<(), Later> {
        let begun = runtime::now();
        while self.view()?.index < index {
            if runtime::since(begun) > Duration::from_secs(CATCH_UP_SECONDS_MAX) {
                return Err("it is behind".into());
            }
            runtime::sleep(CATCH_UP_TICK).await;
        }
        Ok(())
    }
}

/// Why a change failed.
pub(super) enum Failed {
    NotThere,
    /// The object here is as new as the one to move here, or newer.
    Outdated,
    Later(Later),
}

impl From<StoreError> for Failed {
    fn from(error: StoreError) -> Self {
        Self::Later(error.to_string())
    }
}

impl From<Later> for Failed {
    fn from(later: Later) -> Self {
        Self::Later(later)
    }
}

impl From<Failed> for Later {
    fn from(failed: Failed) -> Self {
        match failed {
            Failed::Later(later) => later,
            Failed::NotThere => "it is not there".into(),
            Failed::Outdated => "it is outdated".into(),
        }
    }
}

/// A random time up to `max`, and occasionally up to 30 times as long.
pub(super) fn by_chance(max: Duration) -> Duration {
    World::here().map_or(Duration::ZERO, |world| {
        let max = if world.chance(30) { max * 30 } else { max };
        Duration::from_nanos(world.below(u64::try_from(max.as_nanos()).unwrap_or(1)))
    })
}
