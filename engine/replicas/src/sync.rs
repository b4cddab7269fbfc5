//! Brings the other targets of a name in line with its owner: after a failed change, after the owner changed, and in
//! a sync of all replicas.
//!
//! An owner that has lost the object takes it from a witness first ([`crate::missing`]).
//! The owner sends its version of the object to each target, or tells the target to remove its replica. If another
//! target has a greater commit ID, the owner first gives its own object a new commit ID. So the commit IDs of a name
//! only grow, at every target.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use weir_cluster::NodeId;
use weir_store::{CommitId, CustomChange, Durability, Outcome, Record, StoreError, Terms};
use weir_types::{CustomMeta, SlicesId};

use crate::injected::{Bug, injected};
use crate::owner::{Owner, locked};
use crate::slices::Slices;
use crate::target::is_damage;
use crate::{Named, Order, Target};

/// Other targets with their records of a name.
pub(crate) type There<'t> = Vec<(&'t NodeId, Option<Box<Record>>)>;

/// Creates the missing replicas and slices of a name that this target owns. `at` is another target that may
/// have the object, although it should not. Returns the number of bytes sent or taken back.
///
/// The name may also be that of a slice on `at`. The slice is then removed, unless the object needs it there.
pub async fn sync<T: Target>(target: &T, named: Named<'_>, at: Option<&NodeId>) -> Result<u64, T::Error> {
    let view = target.state().views.now();
    let slice = || Some((view.as_ref()?.bmd.sliced(named.bucket)?, SlicesId::of_name(named.name)?, at?));
    match slice() {
        Some(_) if injected(Bug::StraySliceKept) => Ok(0),
        Some((bucket, (name, id), at)) => {
            locked(target, Named::new(bucket, &name), async |owner| owner.check_slice(id, at).await).await
        }
        None if at.is_some() && injected(Bug::RemovalForgotten) => Ok(0),
        None => locked(target, named, async |owner| owner.repair(at).await).await,
    }
}

impl<T: Target> Owner<'_, T> {
    /// Brings the other targets in sync with this owner, if a former owner may have left them with a
    /// different state. No request may read or change the name before this call has returned `true`. `false` means
    /// that the replica plan has changed meanwhile, and the caller must begin again.
    pub(crate) async fn settle_doubt(&self) -> Result<bool, T::Error> {
        if !self.peers.name()?.may_differ(None) || injected(Bug::LeftStateShown) {
            return Ok(true);
        }
        let here = self.present().await?;
        if !self.peers.name()?.may_differ(here.map(|record| record.commit.map_version)) {
            return Ok(true);
        }
        self.insist_on_sync().await
    }

    /// Like [`Self::bring_in_sync`], for a client's request: waits until each target answers or fails over. Returns
    /// `false` if the replica plan has changed meanwhile.
    pub(crate) async fn insist_on_sync(&self) -> Result<bool, T::Error> {
        if self.bring_in_sync().await.is_ok() {
            return Ok(true);
        }
        for to in &self.others {
            if self.peers.insist(to, CommitId::default(), &Order::Look).await?.is_none() {
                return Ok(false);
            }
        }
        if self.peers.is_outdated() {
            return Ok(false);
        }
        self.bring_in_sync().await.map(|()| true)
    }

    /// Gives the other targets this node's state of the name: the object as it is here, whole or as a stub.
    pub(crate) async fn bring_in_sync(&self) -> Result<(), T::Error> {
        let (here, there) = self.compare(None).await?;
        self.give(here.as_deref(), there, |_| here.as_ref()?.slices()).await.map(drop)
    }

    /// The slices of the current object. A change may make them obsolete.
    pub(crate) async fn present_slices(&self) -> Option<Slices<'_, T>> {
        self.peers.view.bmd.slices(self.peers.named.bucket)?;
        self.slices_for(self.present().await.ok()?.as_deref()?)
    }

    /// Brings each target in sync. If the object turns out to be damaged here, it is restored first. Returns the bytes
    /// sent, and those of an object that was missing here.
    async fn repair(&self, at: Option<&NodeId>) -> Result<u64, T::Error> {
        let was_missing = self.is_missing().await;
        let mut is_restored = false;
        loop {
            match self.distribute(at).await {
                Err(error) if is_damage::<T>(&error) && !is_restored => {
                    let here = self.present().await?.ok_or(error)?;
                    self.restore(&here).await?;
                    is_restored = true;
                }
                Ok(sent) if was_missing => {
                    return Ok(sent + self.present().await?.map_or(0, |here| here.size));
                }
                done => return done,
            }
        }
    }

    /// Gives each target a whole replica, a stub or a slice, as that target requires. Returns the bytes sent.
    async fn distribute(&self, at: Option<&NodeId>) -> Result<u64, T::Error> {
        let (here, there) = self.compare(at).await?;
        let Some(mut here) = here else { return self.give(None, there, |_| None).await };
        let (name, slices) = (self.peers.name()?, self.slices_for(&here));
        let form = |target: &NodeId| slices.as_ref()?.stub_at(target);
        let lacking = match &slices {
            Some(slices) => {
                Some((slices, slices.lacking().await?)).filter(|(_, lacking)| !lacking.0.is_empty())
            }
            None => None,
        };
        let replicas = || there.iter().filter(|(to, _)| name.is_wanted_at(to.as_str()));
        let is_current = |record: &Record| record.commit == here.commit;
        let has_other_form = replicas()
            .any(|(to, had)| had.as_ref().is_some_and(|had| is_current(had) && had.slices() != form(to)));
        let sends_whole = replicas().any(|(to, had)| {
            form(to).is_none() && (has_other_form || !had.as_deref().is_some_and(is_current))
        });
        // A temporary owner keeps its stub if it can. So a short absence of the usual owner moves no bytes.
        let needs_bytes = sends_whole || lacking.is_some();
        if here.slices().is_some_and(|id| needs_bytes || name.owner().and_then(form) != Some(id)) {
            here = self.restore(&here).await?;
        } else if has_other_form {
            // A target replaces its replica only with a later commit. So turning a whole replica into a stub, or back,
            // needs a new commit ID.
            here = self.renew().await?;
        }
        let mut bytes = 0;
        if let Some((slices, lacking)) = lacking {
            assert!(!here.is_stub(), "a stub has no bytes for slices");
            let object = self.open().await?;
            let mut cutter = self.volume.cutter(slices.id.scheme, &lacking.1).await?;
            for chunk in object.chunks(object.all()) {
                let bytes = object.read(chunk).await?.bytes().to_vec();
                cutter.feed(&bytes).await?;
            }
            slices.send(cutter, &lacking, self.next_turn()).await?.then_some(()).ok_or_else(changed)?;
            bytes = lacking.1.len() as u64 * here.size.div_ceil(slices.id.scheme.data.into());
        }
        Ok(bytes + self.give(Some(&here), there, form).await?)
    }

    /// Removes the slice on target `at`, unless the current object needs it there.
    async fn check_slice(&self, id: SlicesId, at: &NodeId) -> Result<u64, T::Error> {
        let is_needed = async || {
            let wanted = self.present().await?.and_then(|here| self.slices_for(&here));
            Ok::<_, T::Error>(wanted.is_some_and(|wanted| wanted.id == id && wanted.holders.contains(&at)))
        };
        if is_needed().await? {
            return Ok(0);
        }
        // Repair first: afterwards, the stubs of all witnesses refer only to the wanted slices.
        let bytes = if injected(Bug::LastCopyRemoved) { 0 } else { self.repair(None).await? };
        if !is_needed().await?
            && let Some(slices) = self.slices(id)
        {
            slices.remove_at(at, self.next_turn()).await?.then_some(()).ok_or_else(changed)?;
        }
        Ok(bytes)
    }

    /// Reads the name's record here and on the other targets. Afterwards no target has a greater commit ID
    /// than the object here.
    async fn compare<'t>(
        &'t self,
        at: Option<&'t NodeId>,
    ) -> Result<(Option<Arc<Record>>, There<'t>), T::Error> {
        let name = self.peers.name()?;
        let mut asked: BTreeSet<&NodeId> = match name.is_unsure() {
            true => self.peers.view.smap.targets.keys().collect(),
            false => self.others.iter().chain(at).collect(),
        };
        asked.retain(|id| !self.peers.is_me(id));
        let looks = join_all(asked.into_iter().map(|to| self.peers.look(to))).await;
        let there: There<'_> = looks.into_iter().collect::<Result<_, _>>()?;
        let mut here = self.present_or_taken(&there).await?;
        let objects = there.iter().filter_map(|(target, record)| Some((*target, record.as_deref()?)));
        if let Some((from, greatest)) = objects.max_by_key(|(_, record)| (record.commit, !record.is_stub()))
            && Some(greatest.commit) > here.as_ref().map(|record| record.commit)
        {
            here = match here {
                _ if name.is_unsure() => Some(self.take(from, greatest).await?),
                Some(_) => Some(self.renew().await?),
                None => None,
            };
        }
        Ok((here, there))
    }

    /// Sends the object to the targets that have another commit. `form` returns the ID of the slices for a
    /// target that gets a stub.
    async fn give(
        &self,
        here: Option<&Record>,
        mut there: There<'_>,
        form: impl Fn(&NodeId) -> Option<SlicesId>,
    ) -> Result<u64, T::Error> {
        let name = self.peers.name()?;
        // Remove unwanted replicas last, after the wanted targets have the object.
        there.sort_by_key(|(to, _)| !name.is_wanted_at(to.as_str()));
        let mut bytes = 0;
        for (to, had) in there {
            let wanted = here.filter(|_| name.is_wanted_at(to.as_str()));
            if had.map(|record| record.commit) == wanted.map(|record| record.commit) {
                continue;
            }
            let order = match wanted {
                Some(record) => {
                    assert!(
                        !record.is_stub() || form(to).is_some(),
                        "a stub has no bytes for a whole replica"
                    );
                    Order::Own { commit: record.commit, record: Arc::new(record.with_slices(form(to))) }
                }
                None => Order::Remove,
            };
            bytes += wanted.filter(|_| form(to).is_none()).map_or(0, |record| record.size);
            self.peers.tell(to, self.next_turn(), order).await?.then_some(()).ok_or_else(changed)?;
        }
        Ok(bytes)
    }

    /// Gives this node's object a new commit ID, and returns its record.
    async fn renew(&self) -> Result<Arc<Record>, T::Error> {
        let same = CustomChange::Merge(CustomMeta::default());
        match self
            .alone()
            .set_custom(same, Terms::default(), Durability::Durable, self.peers.target.now_ns())
            .await?
        {
            Outcome::Committed(committed) => Ok(committed.record),
            _ => Err(changed().into()),
        }
    }
}

pub(crate) fn changed() -> StoreError {
    StoreError::Replicas("the targets of the object changed meanwhile: try again".into())
}
