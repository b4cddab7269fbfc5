//! Serves the objects of protected buckets: a model of the datapath that follows the steps of
//! docs/decisions/0044-replicas.md.

use std::sync::Arc;

use futures_util::future::join_all;
use weir_cluster::{ClusterView, NodeId, Protected};
use weir_store::CommitId;

use super::shard::{Answer, BODY_MAX, Found, Later, Op, SYNC_MAX, Shard, What, by_chance};
use super::store::{Key, Object, digest, is_own, owner};
use crate::raft::command::Command;
use crate::runtime::{self, Bug, injected};

/// A change of a replica.
#[derive(Clone, Debug)]
pub(super) struct Replicate {
    /// The owner of the name.
    from: NodeId,
    /// The position of this message among all changes of the name. For a new object it is the object's commit ID.
    turn: CommitId,
    /// The object from now on.
    object: Option<Object>,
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
    fn own_view(&self, key: &Key) -> Result<Arc<ClusterView>, Later> {
        let view = self.view()?;
        is_own(&view, key).then_some(view).ok_or_else(|| "another target may own the name".into())
    }

    async fn read_protected(&self, key: &Key) -> Found {
        if self.may_differ(&*self.own_view(key)?, key) {
            self.sync(key, None).await?;
        }
        runtime::sleep(by_chance(SYNC_MAX)).await;
        let found = self.disks.object(key);
        // Another target may have taken over the name since, and may have changed it.
        if self.may_differ(&*self.own_view(key)?, key) {
            return Err("the owners changed meanwhile".into());
        }
        Ok(found.map(|object| object.write))
    }

    fn may_differ(&self, view: &ClusterView, key: &Key) -> bool {
        let version = self.disks.object(key).map(|object| object.commit.map_version);
        name(view, key).is_ok_and(|name| name.may_differ(version)) && !injected(Bug::LeftStateShown)
    }

    /// Changes an object: first at the other targets, then here. Returns the previous write.
    async fn change_protected(&self, key: &Key, write: Option<u64>) -> Found {
        let turn = self.taking.lock().entry(key.clone()).or_default().clone();
        let _turn = turn.lock().await;
        let view = self.own_view(key)?;
        if !self.raft.lease().holds(runtime::now()) {
            return Err("no lease".into());
        }
        if self.may_differ(&view, key) {
            self.bring_in_sync(&view, key, None).await?;
        }
        let present = self.disks.object(key);
        if write.is_none() && present.is_none() {
            self.own_view(key)?;
            return Ok(None);
        }
        let commit = self.next_commit(&view).await;
        self.ledger.begins(key, commit, write);
        let object = write.map(|write| Object { commit, write, written_ns: runtime::now_ns() });
        let others = if injected(Bug::AnsweredAlone) { Vec::new() } else { name(&view, key)?.others() };
        let sent = join_all(others.into_iter().map(|to| self.send(&view, key, to, commit, object))).await;
        let sent = sent.into_iter().collect::<Result<Vec<()>, Later>>();
        let done = match sent {
            Ok(_) => self.change_here(&view, key, commit, object).await,
            Err(later) => Err(later),
        };
        if let Err(later) = done {
            // Other targets may have the change already, so try to restore this target's state there. The
            // client must retry in any case.
            let _ = self.bring_in_sync(&view, key, None).await;
            return Err(later);
        }
        Ok(present.map(|object| object.write))
    }

    async fn next_commit(&self, view: &ClusterView) -> CommitId {
        let mut count = self.committer.lock().await;
        *count += 1;
        CommitId { map_version: view.smap.version, sequence: self.life << 40 | *count }
    }

    /// Changes the owner's object. Fails if the object's targets have changed since `view`, or if the lease
    /// has expired.
    async fn change_here(
        &self,
        view: &ClusterView,
        key: &Key,
        turn: CommitId,
        object: Option<Object>,
    ) -> Result<(), Later> {
        let _committer = self.committer.lock().await;
        let now = self.own_view(key)?;
        let plan = |view: &ClusterView| view.bmd.replicas().map(|replicas| replicas.plan);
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
        self.turns.lock().insert(key.clone(), turn);
    }

    async fn send(
        &self,
        view: &Arc<ClusterView>,
        key: &Key,
        to: &NodeId,
        turn: CommitId,
        object: Option<Object>,
    ) -> Result<(), Later> {
        let from = view.me.target.clone().ok_or("this process is no target")?;
        self.ask(view, to, key, What::Replicate(Replicate { from, turn, object })).await.map(drop)
    }

    /// Changes a replica for the owner of the name. A message that was overtaken by a later one changes nothing.
    pub(super) async fn replicate(
        self: &Arc<Self>,
        view: &ClusterView,
        key: &Key,
        Replicate { from, turn, object }: Replicate,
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
        let last = present.max(self.turns.lock().get(key).copied());
        let is_owner = owner(view, key).is_some_and(|owner| owner.id == from);
        if (!is_owner || last > Some(turn)) && !injected(Bug::FormerOwnerObeyed) {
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

    /// Brings the replicas of a name in sync.
    pub(super) async fn sync(&self, key: &Key, at: Option<&NodeId>) -> Result<(), Later> {
        let turn = self.taking.lock().entry(key.clone()).or_default().clone();
        let _turn = turn.lock().await;
        if injected(Bug::RemovalForgotten) && at.is_some() {
            return Ok(());
        }
        self.bring_in_sync(&self.own_view(key)?.clone(), key, at).await
    }

    /// Gives the other targets this target's state of the name. The caller holds the name's lock.
    async fn bring_in_sync(&self, view: &ClusterView, key: &Key, at: Option<&NodeId>) -> Result<(), Later> {
        let view = &Arc::new(view.clone());
        let (name, me) = (name(view, key)?, view.me.target.as_ref());
        let mut asked = name.others();
        asked.extend(at);
        if name.is_unsure() {
            asked = view.smap.targets.keys().collect();
        }
        asked.sort();
        asked.dedup();
        asked.retain(|id| Some(*id) != me);
        let looks = join_all(asked.iter().map(|to| self.ask(view, to, key, What::Look))).await;
        let mut there = Vec::new();
        for (to, look) in asked.into_iter().zip(looks) {
            let Answer::Held(object) = look? else {
                return Err("another answer than the one to the question".into());
            };
            there.push((to, object));
        }
        let mut here = self.disks.object(key);
        let best = there.iter().filter_map(|(_, object)| *object).max_by_key(|object| object.commit);
        if name.is_unsure() && best.map(|best| best.commit) > here.map(|here| here.commit) {
            let turn = self.next_commit(view).await;
            self.change_here(view, key, turn, best).await?;
            here = best;
        }
        // Unwanted replicas go last.
        there.sort_by_key(|(to, _)| name.is_wanted_at(to.as_str()) == injected(Bug::LastCopyRemoved));
        for (to, object) in there {
            let wanted = here.filter(|_| name.is_wanted_at(to.as_str()));
            if object.map(|object| object.commit) != wanted.map(|wanted| wanted.commit) {
                let turn = self.next_commit(view).await;
                self.send(view, key, to, turn, wanted).await?;
            }
        }
        Ok(())
    }

    /// Call this before the target takes requests. If its disks are new, the names that it owned in protected
    /// buckets go to targets that have the objects.
    pub(super) async fn report_loss(&self) {
        let Some(node) = self.raft.published().me().target.clone() else { return };
        while self.disks.are_new() && !injected(Bug::LossUnreported) {
            let loss = Command::LoseReplicas { node: node.clone(), has_lost_data: true };
            if self.raft.propose(loss).await.is_ok() {
                return;
            }
            runtime::sleep(SYNC_MAX).await;
        }
    }
}

fn name<'v>(view: &'v ClusterView, key: &Key) -> Result<Protected<'v>, Later> {
    view.bmd.protected(&key.0, digest(key)).ok_or_else(|| "the bucket is not protected any more".into())
}
