//! The owner of a protected name while it holds the name's lock. It gives each change to the other targets before it
//! commits the change.

use std::cell::Cell;
use std::sync::Arc;

use futures_util::future::join_all;
use weir_cluster::{ClusterView, NodeId};
use weir_store::{
    AmongTargets, Change, CombinedChange, CommitId, Copies, CopyHolder, Holder, Outcome, Record, Replicate,
    StoreError, Volume,
};
use weir_types::{Bucket, SlicesId};

use crate::early::sent_to;
use crate::injected::{Bug, injected};
use crate::peers::{Peers, all_told};
use crate::target::File;
use crate::{Named, Order, Site, Target};

/// A protected name that this target owns and has locked.
pub(crate) struct Owner<'o, T: Target> {
    pub(crate) peers: Peers<'o, T>,
    site: &'o Site<T::Holder>,
    /// The disk that the name belongs to.
    pub(crate) volume: &'o Volume<T::Disk>,
    /// The targets that must have each change.
    pub(crate) others: Vec<NodeId>,
    /// The last commit ID or number of a message that this owner has chosen.
    last_turn: Cell<CommitId>,
    /// The change that other targets may have, although this node has not committed it.
    told: Cell<Option<CommitId>>,
    /// The slices that were sent for that change.
    cut: Cell<Option<SlicesId>>,
    /// The change that all other targets have confirmed.
    confirmed: Cell<Option<CommitId>>,
}

/// Runs `work` as the owner of a name, with the name's lock. Does nothing in a bucket that is not protected.
pub(crate) async fn locked<T: Target, R: Default>(
    target: &T,
    named: Named<'_>,
    work: impl AsyncFnOnce(&Owner<'_, T>) -> Result<R, T::Error>,
) -> Result<R, T::Error> {
    loop {
        let site = target.site(named).await?;
        let _lock = target.lock(named).await?;
        if target.disk_set() != site.set {
            continue;
        }
        let view = target.state().views.now().ok_or(StoreError::Unavailable("the node is starting"))?;
        let Some(peers) = Peers::of_owner(target, view, named)? else { return Ok(R::default()) };
        if !peers.wait_for_hand_over().await? {
            return Box::pin(work(&Owner::new(peers, &site)?)).await;
        }
    }
}

/// Like [`locked`], for a reader. Begins again if a new replica plan has interrupted `work`, which then fails or
/// returns `false`.
pub(crate) async fn locked_until_done<T: Target>(
    target: &T,
    named: Named<'_>,
    work: impl AsyncFn(&Owner<'_, T>) -> Result<bool, T::Error>,
) -> Result<(), T::Error> {
    let is_interrupted = async |owner: &Owner<'_, T>| match work(owner).await {
        Err(_) if owner.peers.is_outdated() => Ok(true),
        done => done.map(|is_done| !is_done),
    };
    while locked(target, named, &is_interrupted).await? {}
    Ok(())
}

/// The length of the queue, if the bucket answers a PUT before the other targets have it. A sync must find every
/// acknowledged change, so no PUT is delayed while a sync is due.
pub(crate) fn replicas_after(view: &ClusterView, bucket: &Bucket) -> Option<usize> {
    let most = view.bmd.get(bucket)?.props.replicas_after()?;
    view.bmd.replicas()?.is_settled().then_some(most)
}

impl<'o, T: Target> Owner<'o, T> {
    pub(crate) fn new(peers: Peers<'o, T>, site: &'o Site<T::Holder>) -> Result<Self, StoreError> {
        let (name, volume) = (peers.name()?, site.volume()?);
        let others: Vec<NodeId> = name.others().into_iter().cloned().collect();
        assert!(peers.target.state().locks.is_locked(peers.named.digest), "an owner without the lock");
        assert!(name.owner().is_some_and(|id| peers.is_me(id)), "another target owns the name");
        assert!(!others.iter().any(|id| peers.is_me(id)), "the owner counts as its own replica");
        volume.mountpath().set_map_version(peers.view.smap.version);
        let (last_turn, told, cut, confirmed) = Default::default();
        Ok(Self { peers, site, volume, others, last_turn, told, cut, confirmed })
    }

    /// The `targets` of a combined change: only the replica plan. The store chooses the commit ID later.
    pub(crate) fn part(&self) -> AmongTargets {
        AmongTargets { plan: self.peers.plan, given: None }
    }

    /// The copies on this target, for a change that no other target is told of.
    pub(crate) fn alone(&self) -> Copies<'_, T::Holder> {
        self.site.copies(self.peers.named, Some(self.part()))
    }

    /// The disks of the name, for a change that the other targets make first.
    pub(crate) fn replicating(&self) -> Site<Replicating<'_, T>> {
        let Site { ref holders, wanted, anywhere, set } = *self.site;
        let holders = holders.iter().map(|holder| Replicating { holder, owner: self }).collect();
        Site { holders, wanted, anywhere, set }
    }

    /// The record of the object on this target.
    pub(crate) async fn present(&self) -> Result<Option<Arc<Record>>, T::Error> {
        self.alone().present().await
    }

    /// A new commit ID, or the number of the next message. It is greater than those of all former owners, because
    /// owners change only with the map's version.
    pub(crate) fn next_turn(&self) -> CommitId {
        let turn = self.volume.mountpath().next_commit();
        assert!(turn > self.last_turn.replace(turn), "commit IDs do not grow");
        assert!(turn.map_version >= self.peers.view.smap.version, "a commit ID of an older map");
        turn
    }

    /// The change that all other targets have confirmed.
    pub(crate) fn confirmed(&self) -> Option<CommitId> {
        self.confirmed.get()
    }

    /// Tells the other targets to make a change. Returns `false` if the replica plan has changed meanwhile.
    async fn replicate(&self, change: Replicate<'_, File<T>>, record: Record) -> Result<bool, StoreError> {
        let (turn, record) = (record.commit, Arc::new(record));
        let slices = self.slices_for(&record);
        assert_eq!(self.told.replace(Some(turn)), None, "a second change under one lock");
        if let (Replicate::Put(object), Some(slices)) = (&change, &slices) {
            self.cut.set(Some(slices.id));
            if !Box::pin(slices.store(object, turn)).await? {
                return Ok(false);
            }
        }
        let order = match change {
            Replicate::Put(prepared) => Order::Put {
                parts: self.volume.part_sizes(prepared).await?,
                content: prepared.bytes(),
                crc32c: prepared.crc32c,
                record,
            },
            Replicate::SetCustom(over) => Order::SetCustom { over, record },
            Replicate::Remove => Order::Remove,
        };
        let tell = async |to: &NodeId| {
            let mut order = order.clone();
            if let (Order::Put { record, .. }, Some(slices)) = (&mut order, &slices) {
                *record = Arc::new(record.with_slices(slices.stub_at(to)));
                assert!(!record.is_stub() || record.slices() == self.cut.get(), "a stub without its slices");
            }
            if let (Replicate::Put(object), Order::Put { record, .. }) = (&change, &order)
                && let Some(sent) = sent_to(object, to, None).filter(|_| !record.is_stub())
                && let Some(told) = self.peers.tell_to_keep(to, record.clone(), sent).await?
            {
                return Ok(told);
            }
            self.peers.tell(to, turn, order).await
        };
        let others = self.others.iter().filter(|_| !injected(Bug::AnsweredAlone));
        let is_everywhere = all_told(join_all(others.map(&tell)).await)?;
        self.confirmed.set(is_everywhere.then_some(turn));
        Ok(is_everywhere)
    }

    /// Undoes a failed change on the other targets, and removes its slices. Returns whether the cleanup is complete.
    pub(crate) async fn take_back(&self) -> bool {
        let Some(commit) = self.told.get() else { return true };
        let Named { bucket, name, digest } = self.peers.named;
        self.peers.target.state().undone.note(digest, commit);
        if let Err(error) = self.bring_in_sync().await {
            tracing::debug!(%bucket, %name, "other targets may have a change that was given up: {error}");
            return false;
        }
        let Some(slices) = self.cut.get().and_then(|id| self.slices(id)) else { return true };
        match self.present().await {
            // A change can fail after it was committed here. The committed object then needs its slices, so keep them.
            Ok(here) => here.is_some_and(|here| slices.are_of(&here)) || slices.discard().await,
            Err(_) => false,
        }
    }
}

/// A disk of the owner. The store calls [`CopyHolder::replicate`] before it changes the first disk.
pub(crate) struct Replicating<'r, T: Target> {
    holder: &'r T::Holder,
    owner: &'r Owner<'r, T>,
}

impl<T: Target> Holder<T::Disk> for Replicating<'_, T> {
    type Error = T::Error;

    fn volume(&self) -> &Volume<T::Disk> {
        self.holder.volume()
    }

    async fn change(&self, change: Change<File<T>>) -> Result<Outcome<File<T>>, T::Error> {
        self.holder.change(change).await
    }

    fn refusal(error: &T::Error) -> Option<&StoreError> {
        T::Holder::refusal(error)
    }
}

impl<T: Target> CopyHolder<T::Disk> for Replicating<'_, T> {
    async fn change_together(
        &self,
        change: Change<File<T>>,
        combined: CombinedChange,
        now_ns: u64,
    ) -> Result<Outcome<File<T>>, T::Error> {
        self.holder.change_together(change, combined, now_ns).await
    }

    fn is_refusal(error: &T::Error) -> bool {
        T::Holder::is_refusal(error)
    }

    async fn replicate(&self, change: Replicate<'_, File<T>>, record: Record) -> Result<bool, T::Error> {
        Ok(self.owner.replicate(change, record).await?)
    }
}
