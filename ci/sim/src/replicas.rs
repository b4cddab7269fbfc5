//! Serves the objects of protected buckets: a model of the datapath that follows the steps of
//! docs/decisions/0044-replicas.md.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use parking_lot::Mutex;
use weir_agreement::Command;
use weir_agreement::runtime::{self, Bug, injected};
use weir_cluster::{ClusterView, NodeId, Protected};
use weir_store::CommitId;

use crate::shard::{Answer, BODY_MAX, Found, Later, Op, SYNC_MAX, Shard, What, by_chance};
use crate::slices::{Slices, object_of};
use crate::store::{Form, Key, Object, digest, is_own, owner};

/// A change of a replica or a slice.
#[derive(Clone, Debug)]
pub(super) struct Replicate {
    /// The owner of the name.
    from: NodeId,
    /// The replica plan by which the owner chose the receiver.
    plan: Option<u64>,
    /// The position of this message among all changes of the name. For a new object it is the object's commit ID.
    turn: CommitId,
    /// The object from now on.
    object: Option<Object>,
}

/// The in-memory state of protected names, for one run of a process.
#[derive(Default)]
pub(super) struct Replicating {
    /// The last change of each name.
    turns: Mutex<BTreeMap<Key, CommitId>>,
    /// Number of times that a change may have reached only some of an object's replicas.
    unfinished: AtomicU64,
}

impl Replicating {
    fn mark(&self) {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
    }

    /// The answer to [`weir_work::Backend::out_of_sync`].
    pub(super) fn out_of_sync(&self) -> Option<u64> {
        Some(self.unfinished.load(Ordering::Relaxed)).filter(|marks| *marks > 0)
    }
}

impl Shard {
    /// Carries out a client's operation on a protected object of this target.
    pub(super) async fn protected(&self, key: &Key, op: Op) -> Found {
        match op {
            Op::Get => self.read_protected(key).await,
            Op::Put(write) => {
                runtime::sleep(by_chance(BODY_MAX)).await;
                self.change_protected(key, Some(write)).await.map(|_| Some(write))
            }
            Op::Delete => self.change_protected(key, None).await,
        }
    }

    /// The current view, if this target owns the name by it.
    pub(super) fn own_view(&self, key: &Key) -> Result<Arc<ClusterView>, Later> {
        if self.disks.are_new() && !injected(Bug::LossUnreported) {
            return Err("the cluster does not know yet that this target has lost its objects".into());
        }
        let view = self.view()?;
        is_own(&view, key).then_some(view).ok_or_else(|| "another target may own the name".into())
    }

    /// The view under which this target may change the name.
    pub(super) fn view_to_change(&self, key: &Key) -> Result<Arc<ClusterView>, Later> {
        let view = self.own_view(key)?;
        (!view.bmd.is_handing_over() || injected(Bug::HandOverSkipped))
            .then_some(view)
            .ok_or_else(|| "a former owner may still read".into())
    }

    /// Takes the lock of a name.
    pub(super) async fn lock(&self, key: &Key) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = self.taking.lock().entry(key.clone()).or_default().clone();
        lock.lock_owned().await
    }

    async fn read_protected(&self, key: &Key) -> Found {
        let stub = || self.disks.object(key).filter(|object| object.form != Form::Whole);
        let mut view = self.own_view(key)?;
        if self.may_differ(&view, key) || stub().is_some() {
            let _lock = self.lock(key).await;
            view = self.view_to_change(key)?;
            self.settle_doubt(&view, key).await?;
            if let Some(stub) = stub() {
                self.restore(&view, key, stub).await?;
            }
        }
        runtime::sleep(by_chance(SYNC_MAX)).await;
        let found = self.disks.object(key);
        // Another target may have taken over the name since, and may have changed it.
        if plan(&*self.own_view(key)?) != plan(&view) || stub().is_some() {
            return Err("the owners changed meanwhile".into());
        }
        Ok(found.map(|object| object.write))
    }

    fn may_differ(&self, view: &ClusterView, key: &Key) -> bool {
        let version = self.disks.object(key).map(|object| object.commit.map_version);
        name(view, key).is_ok_and(|name| name.may_differ(version)) && !injected(Bug::LeftStateShown)
    }

    async fn settle_doubt(&self, view: &Arc<ClusterView>, key: &Key) -> Result<(), Later> {
        if self.may_differ(view, key) { self.bring_in_sync(view, key).await } else { Ok(()) }
    }

    /// Changes an object: first at the other targets, then here. Returns the previous write.
    async fn change_protected(&self, key: &Key, write: Option<u64>) -> Found {
        let _lock = self.lock(key).await;
        let view = self.view_to_change(key)?;
        if !self.raft.lease().holds(runtime::now()) {
            return Err("no lease".into());
        }
        self.settle_doubt(&view, key).await?;
        let present = self.disks.object(key);
        if write.is_none() && present.is_none() {
            self.own_view(key)?;
            return Ok(None);
        }
        let commit = self.next_commit(&view).await;
        self.ledger.begins(key, commit, write);
        let object = write.map(|write| Object::new(commit, write));
        let slices = |object: Option<Object>| Slices::wanted(&view, key, object?);
        let (old, new) = (slices(present), slices(object));
        if let Err(later) = self.change_everywhere(&view, key, commit, object, new.as_ref()).await {
            // Other targets may have the change already, so try to restore this target's state there. The
            // client must retry in any case.
            let take_back = async {
                self.bring_in_sync(&view, key).await?;
                let Some(new) = &new else { return Ok(()) };
                self.discard(&view, new).await
            };
            if take_back.await.is_err() {
                self.replicating.mark();
            }
            return Err(later);
        }
        if let Some(old) = old.filter(|old| new.is_none_or(|new| new.key != old.key))
            && self.discard(&view, &old).await.is_err()
        {
            self.replicating.mark();
        }
        Ok(present.map(|object| object.write))
    }

    async fn change_everywhere(
        &self,
        view: &Arc<ClusterView>,
        key: &Key,
        commit: CommitId,
        object: Option<Object>,
        slices: Option<&Slices>,
    ) -> Result<(), Later> {
        if let Some((slices, object)) = slices.zip(object) {
            self.cut(view, slices, object, slices.holders.iter().zip(0..).collect()).await?;
        }
        let others = if injected(Bug::AnsweredAlone) { Vec::new() } else { name(view, key)?.others() };
        let send = |to| {
            let form = slices.map_or(Form::Whole, |slices| slices.form_at(to));
            self.send(view, key, to, commit, object.map(|object| Object { form, ..object }))
        };
        join_all(others.into_iter().map(send)).await.into_iter().collect::<Result<(), Later>>()?;
        self.change_here(view, key, commit, object).await
    }

    pub(super) async fn next_commit(&self, view: &ClusterView) -> CommitId {
        let mut count = self.committer.lock().await;
        *count += 1;
        CommitId { map_version: view.smap.version, sequence: self.life << 40 | *count }
    }

    /// Changes the owner's object. Fails if the object's targets have changed since `view`, or if the lease
    /// has expired.
    pub(super) async fn change_here(
        &self,
        view: &ClusterView,
        key: &Key,
        turn: CommitId,
        object: Option<Object>,
    ) -> Result<(), Later> {
        let _committer = self.committer.lock().await;
        let now = self.own_view(key)?;
        if plan(&now) != plan(view) || !self.raft.lease().holds(runtime::now()) {
            return Err("the targets of the object changed meanwhile".into());
        }
        runtime::sleep(by_chance(SYNC_MAX)).await;
        self.set(key, turn, object);
        Ok(())
    }

    fn set(&self, key: &Key, turn: CommitId, object: Option<Object>) {
        match object {
            Some(object) => self.disks.put(key, object),
            None => self.disks.remove(key),
        }
        self.replicating.turns.lock().insert(key.clone(), turn);
    }

    /// Has another target change its replica or its slice.
    pub(super) async fn send(
        &self,
        view: &Arc<ClusterView>,
        key: &Key,
        to: &NodeId,
        turn: CommitId,
        object: Option<Object>,
    ) -> Result<(), Later> {
        let from = view.me.target.clone().ok_or("this process is no target")?;
        self.ask(view, to, key, What::Replicate(Replicate { from, plan: plan(view), turn, object }))
            .await
            .map(drop)
    }

    /// The replica or slice of another target.
    pub(super) async fn look(
        &self,
        view: &Arc<ClusterView>,
        key: &Key,
        to: &NodeId,
    ) -> Result<Option<Object>, Later> {
        match self.ask(view, to, key, What::Look).await? {
            Answer::Held(object) => Ok(object),
            Answer::Told(_) => Err("another answer than the one to the question".into()),
        }
    }

    /// Changes a replica for the owner of the name. A message that was overtaken by a later one changes nothing.
    pub(super) async fn replicate(
        self: &Arc<Self>,
        view: &ClusterView,
        key: &Key,
        Replicate { from, plan: sent_by, turn, object }: Replicate,
    ) -> Result<(), Later> {
        if injected(Bug::ConfirmedUnsynced) {
            let (shard, key) = (self.clone(), key.clone());
            runtime::spawn(async move {
                runtime::sleep(SYNC_MAX * 100).await;
                shard.set(&key, turn, object);
            });
            return Ok(());
        }
        let _committer = self.committer.lock().await;
        let present = self.disks.object(key).map(|object| object.commit);
        let last = present.max(self.replicating.turns.lock().get(key).copied());
        let is_late = last > Some(turn) || object.is_some_and(|object| present > Some(object.commit));
        let name = object_of(view, key).map_or_else(|| key.clone(), |(name, _)| name);
        let is_owner = owner(view, &name).is_some_and(|owner| owner.id == from);
        let is_owner = is_owner && plan(&*self.view()?) == sent_by;
        if (!is_owner || is_late) && !injected(Bug::FormerOwnerObeyed) {
            return Err("the name has another owner, or was changed since".into());
        }
        runtime::sleep(by_chance(SYNC_MAX)).await;
        self.set(key, turn, object);
        Ok(())
    }

    /// This target's replica, when all changes that have begun are done.
    pub(super) async fn replica(&self, key: &Key) -> Option<Object> {
        self.settle().await;
        self.disks.object(key)
    }

    /// Call this before the target takes requests. If its disks are new, the names that it owned in protected
    /// buckets go to targets that have the objects.
    pub(super) async fn report_loss(&self) {
        let Some(node) = self.raft.published().me().target.clone() else { return };
        if self.life > 1 {
            // The previous run of the process may have died during a change, so ask for a sync.
            self.replicating.mark();
        }
        while self.disks.are_new() && !injected(Bug::LossUnreported) {
            let loss = Command::LoseReplicas { node: node.clone(), has_lost_data: true };
            if self.raft.propose(loss).await.is_ok() {
                return self.disks.note_known();
            }
            runtime::sleep(SYNC_MAX).await;
        }
    }
}

fn plan(view: &ClusterView) -> Option<u64> {
    view.bmd.replicas().map(|replicas| replicas.plan)
}

pub(super) fn name<'v>(view: &'v ClusterView, key: &Key) -> Result<Protected<'v>, Later> {
    view.bmd.protected(&key.0, digest(key)).ok_or_else(|| "the bucket is not protected any more".into())
}
