//! The owner's side of a change: the other targets must have it before the owner commits it.
//!
//! A target that does not answer holds the change up until the cluster has marked it away. Then the replica plan
//! changes, and the change begins again with other targets. So the loss of a target fails no request.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use weir_cluster::{ClusterView, NodeId, Protected};
use weir_store::{AmongTargets, CommitId, Prepared, Record, Replicate, SlicedRange, StoreError, Volume};
use weir_types::{SlicesId, limits};

use super::plan_of;
use super::port::{Answer, Letter, Order, Undelivered};
use crate::committer::CommitError;
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::mirror::Named;
use crate::mirror::delayed::QueueSlot;
use crate::set::DiskSet;
use crate::uring::{RingDisk, RingFile};

/// Pause before a message is sent again.
const AGAIN: Duration = Duration::from_millis(50);

/// The other targets of a name that this node owns. A task must hold the name's lock while it uses this value.
pub(crate) struct Others<'o> {
    pub(super) volumes: &'o Volumes,
    pub(super) moves: &'o NameLocks,
    pub(super) named: Named<'o>,
    pub(super) view: Arc<ClusterView>,
    plan: u64,
    /// The targets that must have each change.
    pub(super) ids: Vec<NodeId>,
    /// The change that other targets may have, although this node has not committed it.
    told: Cell<Option<CommitId>>,
    /// The slices that were sent for that change.
    cut: Cell<Option<SlicesId>>,
}

impl<'o> Others<'o> {
    /// Returns `None` if the bucket is not protected. Fails if another target owns the name.
    pub(crate) fn of(
        volumes: &'o Volumes,
        moves: &'o NameLocks,
        named: Named<'o>,
    ) -> Result<Option<Self>, StoreError> {
        let Some(view) = moves.view() else { return Ok(None) };
        let Some(name) = view.bmd.protected(named.bucket, named.digest) else { return Ok(None) };
        if !view.is_own_digest(named.bucket, named.digest) {
            return Err(StoreError::NotOwner);
        }
        moves.replicas.refuse_after_loss()?;
        let ids = name.others().into_iter().cloned().collect();
        let plan = plan_of(&view).unwrap_or(0);
        Ok(Some(Self { volumes, moves, named, view, plan, ids, told: Cell::new(None), cut: Cell::new(None) }))
    }

    /// Waits while a former owner may still answer reads of the name. Returns `true` if it had to wait. In that case
    /// `self` is out of date.
    pub(crate) async fn wait_for_hand_over(&self) -> Result<bool, StoreError> {
        if !self.view.bmd.is_handing_over() {
            return Ok(false);
        }
        let handle = self.volumes.handle();
        let give_up = handle.now() + Duration::from_secs(limits::REPLICA_SECONDS_MAX);
        while self.moves.view().is_some_and(|view| view.bmd.is_handing_over()) {
            if handle.now() >= give_up {
                return Err(StoreError::Replicas(
                    "not every node knows the new owners yet: try again".into(),
                ));
            }
            handle.sleep(AGAIN / 5).await;
        }
        Ok(true)
    }

    /// Returns an `Others` for messages about the name `named`, under the same view and replica plan.
    pub(super) fn about<'n>(&'n self, named: Named<'n>) -> Others<'n> {
        let Self { volumes, moves, plan, .. } = *self;
        Others {
            volumes,
            moves,
            named,
            view: self.view.clone(),
            plan,
            ids: Vec::new(),
            told: Cell::new(None),
            cut: Cell::new(None),
        }
    }

    /// Reserves a place in the queue for delayed copies, if the bucket answers a PUT before the other targets
    /// have it. A sync must find every acknowledged change, so no PUT is delayed while a sync is due.
    pub(crate) fn room_after(&self) -> Option<QueueSlot> {
        let most = self.view.bmd.get(self.named.bucket)?.props.replicas_after()?;
        self.view.bmd.replicas()?.is_settled().then(|| self.moves.later.room(most))?
    }

    /// The `targets` of the combined change: only the replica plan. This node, the owner, chooses the commit ID later.
    pub(crate) fn part(&self) -> AmongTargets {
        AmongTargets { plan: self.plan, given: None }
    }

    /// Undoes a failed change on the other targets, and removes its slices. Returns whether the cleanup is complete.
    pub(crate) async fn take_back(&self, set: &DiskSet, copies: usize) -> bool {
        let Some(commit) = self.told.get() else { return true };
        self.moves.replicas.undone.note(self.named.digest, commit);
        if let Err(error) = self.bring_in_sync(set, copies).await {
            let Named { bucket, name, .. } = self.named;
            tracing::debug!(%bucket, %name, "other targets may have a change that was given up: {error}");
            return false;
        }
        let Some(slices) = self.cut.get().and_then(|id| self.slices(id)) else { return true };
        match self.present(set, copies).await {
            // A change can fail after it was committed here. The committed object then needs its slices, so keep them.
            Ok(here) => here.is_some_and(|here| slices.are_of(&here)) || slices.discard(set).await,
            Err(_) => false,
        }
    }

    pub(super) fn name(&self) -> Result<Protected<'_>, StoreError> {
        let name = self.view.bmd.protected(self.named.bucket, self.named.digest);
        name.ok_or(StoreError::Bug("a protected bucket is not protected in the same view"))
    }

    /// Tells the other targets to make a change. Returns `false` if the replica plan has changed meanwhile.
    pub(crate) async fn replicate(
        &self,
        volume: &Volume<RingDisk>,
        change: Replicate<'_, RingFile>,
        record: Record,
    ) -> Result<bool, CommitError> {
        let (turn, record) = (record.commit, Arc::new(record));
        let slices = self.slices_for(&record);
        self.told.set(Some(turn));
        if let (Replicate::Put(object), Some(slices)) = (&change, &slices) {
            self.cut.set(Some(slices.id));
            if !Box::pin(slices.store(volume, object, turn)).await? {
                return Ok(false);
            }
        }
        let order = match change {
            Replicate::Put(prepared) => Order::Put {
                parts: volume.part_sizes(prepared).await?,
                content: prepared.bytes(),
                crc32c: prepared.crc32c,
                record,
            },
            Replicate::SetCustom(over) => Order::SetCustom { over, record },
            Replicate::Remove => Order::Remove,
        };
        let order_for = |to| {
            let mut order = order.clone();
            if let (Order::Put { record, .. }, Some(slices)) = (&mut order, &slices) {
                *record = Arc::new(record.with_slices(slices.stub_at(to)));
            }
            order
        };
        Ok(all_told(join_all(self.ids.iter().map(|to| self.tell(to, turn, order_for(to)))).await)?)
    }

    /// The record of the object at another target.
    pub(super) async fn look<'t>(
        &self,
        to: &'t NodeId,
    ) -> Result<(&'t NodeId, Option<Box<Record>>), StoreError> {
        match self.send(to, CommitId::default(), Order::Look).await {
            Ok(Answer::Record(found)) => Ok((to, found)),
            Ok(_) => Err(failed(to, "its answer does not match the request")),
            Err(why) => Err(undelivered(to, why)),
        }
    }

    /// Copies the object of another target to a work file.
    pub(super) async fn fetch(&self, from: &NodeId) -> Result<(Prepared<RingFile>, Record), StoreError> {
        match self.send(from, CommitId::default(), Order::Fetch).await {
            Ok(Answer::Fetched(Some(fetched))) => Ok(*fetched),
            Ok(_) => Err(failed(from, "it lacks the object")),
            Err(why) => Err(undelivered(from, why)),
        }
    }

    /// Reads a range from the replica or the slice of another target. The range must fit into memory.
    pub(super) async fn read(
        &self,
        from: &NodeId,
        range: SlicedRange,
    ) -> Result<(Record, Vec<u8>), StoreError> {
        match self.send(from, CommitId::default(), Order::Read(range)).await {
            Ok(Answer::Bytes(Some(read))) => Ok(*read),
            Ok(_) => Err(failed(from, "it lacks the object")),
            Err(why) => Err(undelivered(from, why)),
        }
    }

    /// Tells one target to make a change, and retries while the target does not answer. Returns `false` if the replica
    /// plan has changed meanwhile.
    pub(super) async fn tell(&self, to: &NodeId, turn: CommitId, order: Order) -> Result<bool, StoreError> {
        let mut answer = self.insist(to, turn, &order).await?;
        if let (Some(Answer::Differs), Order::SetCustom { over, record }) = (&answer, order) {
            // The target lacks the version whose metadata changes, so send it the whole replica.
            answer = self.insist(to, turn, &Order::Own { commit: over, record }).await?;
        }
        match answer {
            Some(Answer::Done) => Ok(true),
            Some(_) => Err(failed(to, "its answer does not match the request")),
            None => Ok(false),
        }
    }

    /// Repeats a message until the target answers. Returns `None` if the replica plan has changed meanwhile.
    pub(super) async fn insist(
        &self,
        to: &NodeId,
        turn: CommitId,
        order: &Order,
    ) -> Result<Option<Answer>, StoreError> {
        let handle = self.volumes.handle();
        let give_up = handle.now() + Duration::from_secs(limits::REPLICA_SECONDS_MAX);
        loop {
            let why = match self.send(to, turn, order.clone()).await {
                Ok(answer) => return Ok(Some(answer)),
                Err(Undelivered::Later(why)) => why,
                Err(why) => return Err(undelivered(to, why)),
            };
            if self.moves.view().and_then(|view| plan_of(&view)) != Some(self.plan) {
                return Ok(None);
            }
            if handle.now() >= give_up {
                return Err(failed(to, &why));
            }
            handle.sleep(AGAIN).await;
        }
    }

    /// Sends one message.
    pub(super) async fn send(
        &self,
        to: &NodeId,
        turn: CommitId,
        order: Order,
    ) -> Result<Answer, Undelivered> {
        let later = |why: &str| Undelivered::Later(why.to_owned());
        let port = self.moves.replicas.port.get().ok_or_else(|| later("this node is starting"))?;
        let letter = Letter {
            view: self.view.clone(),
            to: to.clone(),
            bucket: self.named.bucket.clone(),
            name: self.named.name.clone(),
            plan: self.plan,
            turn,
            order,
        };
        port.send(letter).await.map_err(|_| later("too many messages to other targets are in flight"))?
    }
}

/// Whether all targets have made a change. Returns `false` if the replica plan has changed, even if a target failed.
pub(super) fn all_told(told: Vec<Result<bool, StoreError>>) -> Result<bool, StoreError> {
    if told.iter().any(|told| matches!(told, Ok(false))) {
        return Ok(false);
    }
    told.into_iter().find(Result::is_err).unwrap_or(Ok(true))
}

fn undelivered(to: &NodeId, why: Undelivered) -> StoreError {
    match why {
        Undelivered::Later(why) | Undelivered::Never(why) => failed(to, &why),
        Undelivered::Damaged(error) => error,
    }
}

fn failed(to: &NodeId, why: &str) -> StoreError {
    StoreError::Replicas(format!("t[{to}] did not make the change: {why}"))
}
