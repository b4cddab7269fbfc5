//! Brings the other targets of a name in line with its owner: after a failed change, after the owner changed, and in
//! a sync of all replicas.
//!
//! An owner that has lost the object takes it from a witness first ([`super::missing`]).
//! The owner sends its version of the object to each target, or tells the target to remove its replica. If another
//! target has a greater commit ID, the owner first gives its own object a new commit ID. So the commit IDs of a name
//! only grow, at every target.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use weir_cluster::NodeId;
use weir_store::{CommitId, CustomChange, Durability, Outcome, Record, StoreError, Terms};
use weir_types::{Bucket, CustomMeta, ObjectName, SlicesId};

use super::Beyond;
use super::owner::Others;
use super::port::Order;
use super::slices::Slices;
use crate::Rare;
use crate::change::Home;
use crate::committer::{CommitError, now_ns};
use crate::handles::Volumes;
use crate::locks::NameLocks;
use crate::mirror::Named;
use crate::relocate::What;
use crate::set::DiskSet;

/// Other targets with their records of a name.
pub(super) type There<'t> = Vec<(&'t NodeId, Option<Box<Record>>)>;

/// Creates the missing replicas and slices of a name that this target owns. `at` is another target that may
/// have the object, although it should not. Returns the number of bytes sent or taken back.
///
/// The name may also be that of a slice on `at`. The slice is then removed, unless the object needs it there.
#[inline(never)]
pub fn sync<'a>(
    volumes: &'a Volumes,
    moves: &'a NameLocks,
    (bucket, name): (&'a Bucket, &'a ObjectName),
    at: Option<&'a NodeId>,
) -> Rare<'a, Result<u64, CommitError>> {
    Box::pin(async move {
        let view = moves.view();
        let sliced =
            view.as_ref().and_then(|view| Some((view.bmd.sliced(bucket)?, SlicesId::of_name(name)?, at?)));
        let object = sliced.as_ref().map_or((bucket, name), |(bucket, (name, _), _)| (*bucket, name));
        as_owner(volumes, moves, object, async |others, set, copies| match &sliced {
            Some((_, (_, id), at)) => others.check_slice(set, copies, *id, at).await,
            None => others.repair(set, copies, at).await,
        })
        .await
    })
}

/// Brings the other targets in sync with this owner, if a former owner may have left them with a different state.
#[inline(never)]
pub fn settle_doubt<'a>(
    volumes: &'a Volumes,
    moves: &'a NameLocks,
    object: (&'a Bucket, &'a ObjectName),
) -> Rare<'a, Result<(), CommitError>> {
    Box::pin(async move {
        as_owner(volumes, moves, object, async |others, set, copies| others.settle_doubt(set, copies).await)
            .await
    })
}

/// Runs `work` with the lock of a name, the disk set and the number of copies. Does nothing in a bucket that is not
/// protected.
pub(super) async fn as_owner<T: Default>(
    volumes: &Volumes,
    moves: &NameLocks,
    (bucket, name): (&Bucket, &ObjectName),
    work: impl AsyncFnOnce(&Others<'_>, &DiskSet, usize) -> Result<T, CommitError>,
) -> Result<T, CommitError> {
    let named = Named::new(bucket, name);
    loop {
        let home = Home::reached(volumes, moves, named, What::Object).await?;
        let _turn = moves.turn(named.digest).await;
        if volumes.disks().load().version != home.set().version {
            continue;
        }
        let Some(others) = Others::of(volumes, moves, named)? else { return Ok(T::default()) };
        if others.wait_for_hand_over().await? {
            continue;
        }
        home.volume().mountpath().set_map_version(others.view.smap.version);
        return Box::pin(work(&others, home.set(), moves.copies(bucket))).await;
    }
}

impl Others<'_> {
    /// Brings the other targets in sync with this owner, if a former owner may have left them with a
    /// different state. No request may read or change the name before this call has finished.
    pub(crate) async fn settle_doubt(&self, set: &DiskSet, copies: usize) -> Result<(), CommitError> {
        if !self.name()?.may_differ(None) {
            return Ok(());
        }
        let here = self.present(set, copies).await?;
        if self.name()?.may_differ(here.map(|record| record.commit.map_version)) {
            self.bring_in_sync(set, copies).await?;
        }
        Ok(())
    }

    /// Gives the other targets this node's state of the name: the object as it is here, whole or as a stub.
    pub(crate) async fn bring_in_sync(&self, set: &DiskSet, copies: usize) -> Result<(), CommitError> {
        let (here, there) = self.compare(set, copies, None).await?;
        self.give(set, here.as_deref(), there, |_| here.as_ref()?.slices()).await.map(drop)
    }

    /// The slices of the current object. A change may make them obsolete.
    pub(crate) async fn present_slices(&self, set: &DiskSet, copies: usize) -> Option<Slices<'_>> {
        self.view.bmd.slices(self.named.bucket)?;
        self.slices_for(self.present(set, copies).await.ok()?.as_deref()?)
    }

    /// Brings each target in sync. If the object turns out to be damaged here, it is restored first. Returns the bytes
    /// sent, and those of an object that was missing here.
    async fn repair(&self, set: &DiskSet, copies: usize, at: Option<&NodeId>) -> Result<u64, CommitError> {
        let was_missing = self.is_missing(set, copies).await;
        let mut is_restored = false;
        loop {
            match self.distribute(set, copies, at).await {
                Err(CommitError::Store(error)) if error.is_damage() && !is_restored => {
                    let here = self.present(set, copies).await?.ok_or(error)?;
                    self.restore(set, copies, &here).await?;
                    is_restored = true;
                }
                Ok(sent) if was_missing => {
                    return Ok(sent + self.present(set, copies).await?.map_or(0, |here| here.size));
                }
                done => return done,
            }
        }
    }

    /// Gives each target a whole replica, a stub or a slice, as that target requires. Returns the bytes sent.
    async fn distribute(
        &self,
        set: &DiskSet,
        copies: usize,
        at: Option<&NodeId>,
    ) -> Result<u64, CommitError> {
        let (here, there) = self.compare(set, copies, at).await?;
        let Some(mut here) = here else { return self.give(set, None, there, |_| None).await };
        let (name, slices) = (self.name()?, self.slices_for(&here));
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
            here = self.restore(set, copies, &here).await?;
        } else if has_other_form {
            // A target replaces its replica only with a later commit. So turning a whole replica into a stub, or back,
            // needs a new commit ID.
            here = self.renew(set, copies).await?;
        }
        let mut bytes = 0;
        if let Some((slices, lacking)) = lacking {
            let object = self.open(set).await?;
            let mut cutter = self.volume(set)?.cutter(slices.id.scheme, &lacking.1).await?;
            for chunk in object.chunks(object.all()) {
                let bytes = object.read(chunk).await?.bytes().to_vec();
                cutter.feed(&bytes).await?;
            }
            slices.send(cutter, &lacking, self.next_turn(set)?).await?.then_some(()).ok_or_else(changed)?;
            bytes = lacking.1.len() as u64 * here.size.div_ceil(slices.id.scheme.data.into());
        }
        Ok(bytes + self.give(set, Some(&here), there, form).await?)
    }

    /// Removes the slice on target `at`, unless the current object needs it there.
    async fn check_slice(
        &self,
        set: &DiskSet,
        copies: usize,
        id: SlicesId,
        at: &NodeId,
    ) -> Result<u64, CommitError> {
        let is_needed = async || {
            let wanted = self.present(set, copies).await?.and_then(|here| self.slices_for(&here));
            Ok::<_, CommitError>(wanted.is_some_and(|wanted| wanted.id == id && wanted.holders.contains(&at)))
        };
        if is_needed().await? {
            return Ok(0);
        }
        // Repair first: afterwards, the stubs of all witnesses refer only to the wanted slices.
        let bytes = self.repair(set, copies, None).await?;
        if !is_needed().await?
            && let Some(slices) = self.slices(id)
        {
            slices.remove_at(at, self.next_turn(set)?).await?.then_some(()).ok_or_else(changed)?;
        }
        Ok(bytes)
    }

    /// Reads the name's record here and on the other targets. Afterwards no target has a greater commit ID
    /// than the object here.
    async fn compare<'t>(
        &'t self,
        set: &DiskSet,
        copies: usize,
        at: Option<&'t NodeId>,
    ) -> Result<(Option<Arc<Record>>, There<'t>), CommitError> {
        let name = self.name()?;
        let mut asked: BTreeSet<&NodeId> = match name.is_unsure() {
            true => self.view.smap.targets.keys().collect(),
            false => self.ids.iter().chain(at).collect(),
        };
        asked.retain(|id| self.view.me.target.as_ref() != Some(*id));
        let looks = join_all(asked.into_iter().map(|to| self.look(to))).await;
        let there: There<'_> = looks.into_iter().collect::<Result<_, _>>()?;
        let mut here = self.present_or_taken(set, copies, &there).await?;
        let objects = there.iter().filter_map(|(target, record)| Some((*target, record.as_deref()?)));
        if let Some((from, greatest)) = objects.max_by_key(|(_, record)| (record.commit, !record.is_stub()))
            && Some(greatest.commit) > here.as_ref().map(|record| record.commit)
        {
            here = match here {
                _ if name.is_unsure() => Some(self.take(set, copies, from, greatest).await?),
                Some(_) => Some(self.renew(set, copies).await?),
                None => None,
            };
        }
        Ok((here, there))
    }

    /// Sends the object to the targets that have another commit. `form` returns the ID of the slices for a
    /// target that gets a stub.
    async fn give(
        &self,
        set: &DiskSet,
        here: Option<&Record>,
        mut there: There<'_>,
        form: impl Fn(&NodeId) -> Option<SlicesId>,
    ) -> Result<u64, CommitError> {
        let name = self.name()?;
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
                    Order::Own { commit: record.commit, record: Arc::new(record.with_slices(form(to))) }
                }
                None => Order::Remove,
            };
            bytes += wanted.filter(|_| form(to).is_none()).map_or(0, |record| record.size);
            self.tell(to, self.next_turn(set)?, order).await?.then_some(()).ok_or_else(changed)?;
        }
        Ok(bytes)
    }

    pub(crate) fn next_turn(&self, set: &DiskSet) -> Result<CommitId, StoreError> {
        let disk = set.disks.first().ok_or(StoreError::Unavailable("no disk is in service"))?;
        Ok(disk.mountpath.next_commit())
    }

    pub(super) async fn present(
        &self,
        set: &DiskSet,
        copies: usize,
    ) -> Result<Option<Arc<Record>>, CommitError> {
        let alone = Beyond::default();
        self.named.with(self.volumes, set, copies, alone, async |all| all.present().await).await
    }

    /// Gives this node's object a new commit ID, and returns its record.
    async fn renew(&self, set: &DiskSet, copies: usize) -> Result<Arc<Record>, CommitError> {
        let same = CustomChange::Merge(CustomMeta::default());
        let part = Beyond { targets: Some(self.part()), others: None };
        let renewed = self.named.with(self.volumes, set, copies, part, async |all| {
            all.set_custom(same, Terms::default(), Durability::Durable, now_ns()).await
        });
        match renewed.await? {
            Outcome::Committed(committed) => Ok(committed.record),
            _ => Err(changed()),
        }
    }
}

pub(super) fn changed() -> CommitError {
    StoreError::Replicas("the targets of the object changed meanwhile: try again".into()).into()
}
