//! Brings the other targets of a protected name in line with its owner: a model of `weir_disks::replicas::sync`.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use weir_agreement::runtime::{Bug, injected};
use weir_cluster::{ClusterView, NodeId};
use weir_types::SlicesId;

use crate::replicas::name;
use crate::shard::{Later, Shard};
use crate::slices::{Slices, object_of};
use crate::store::{Form, Key, Object};

/// Other targets with their replicas of a name.
type There<'t> = Vec<(&'t NodeId, Option<Object>)>;

impl Shard {
    /// Creates the missing replicas and slices of a name. `at` is another target that may have the object,
    /// although it should not. If `key` names a slice on `at`, removes that slice unless it is needed there.
    pub(super) async fn sync(&self, key: &Key, at: Option<&NodeId>) -> Result<(), Later> {
        let sliced = object_of(&*self.view()?, key).zip(at);
        let key = sliced.as_ref().map_or(key, |((object, _), _)| object);
        let _lock = self.lock(key).await;
        let view = self.view_to_change(key)?;
        match &sliced {
            Some(_) if injected(Bug::StraySliceKept) => Ok(()),
            Some(((_, id), at)) => self.check_slice(&view, key, *id, at).await,
            None if injected(Bug::RemovalForgotten) && at.is_some() => Ok(()),
            None => self.repair(&view, key, at).await,
        }
    }

    /// Gives the other targets this target's state of the name. The caller holds the name's lock.
    pub(super) async fn bring_in_sync(&self, view: &Arc<ClusterView>, key: &Key) -> Result<(), Later> {
        let (here, there) = self.compare(view, key, None).await?;
        self.give(view, key, here, there, |_| here.map_or(Form::Whole, |here| here.form)).await
    }

    async fn repair(&self, view: &Arc<ClusterView>, key: &Key, at: Option<&NodeId>) -> Result<(), Later> {
        let (here, there) = self.compare(view, key, at).await?;
        let Some(mut here) = here else { return self.give(view, key, None, there, |_| Form::Whole).await };
        let (name, slices) = (name(view, key)?, Slices::wanted(view, key, here));
        let form = |target: &NodeId| slices.as_ref().map_or(Form::Whole, |slices| slices.form_at(target));
        let lacking = match &slices {
            Some(slices) => self.lacking(view, slices).await?,
            None => Vec::new(),
        };
        let replicas = || there.iter().filter(|(to, _)| name.is_wanted_at(to.as_str()));
        let current = |had: &Option<Object>| had.filter(|had| had.commit == here.commit);
        let has_other_form = replicas().any(|(to, had)| current(had).is_some_and(|had| had.form != form(to)));
        let sends_whole =
            replicas().any(|(to, had)| form(to) == Form::Whole && (has_other_form || current(had).is_none()));
        let keeps_stub = !sends_whole && lacking.is_empty() && name.owner().map(form) == Some(here.form);
        if here.form != Form::Whole && !keeps_stub {
            here = self.restore(view, key, here).await?;
        } else if has_other_form {
            here = self.renew(view, key, here).await?;
        }
        if let Some(slices) = &slices {
            self.cut(view, slices, here, lacking).await?;
        }
        self.give(view, key, Some(here), there, form).await
    }

    /// Removes the slice on target `at`, unless the current object needs it there.
    async fn check_slice(
        &self,
        view: &Arc<ClusterView>,
        key: &Key,
        id: SlicesId,
        at: &NodeId,
    ) -> Result<(), Later> {
        let is_needed = || {
            let wanted = self.disks.object(key).and_then(|here| Slices::wanted(view, key, here));
            wanted.is_some_and(|wanted| wanted.id == id && wanted.holders.contains(at))
        };
        if !is_needed() && !injected(Bug::LastCopyRemoved) {
            self.repair(view, key, None).await?;
        }
        match Slices::of(view, key, id).filter(|_| !is_needed()) {
            Some(slices) => self.send(view, &slices.key, at, self.next_commit(view).await, None).await,
            None => Ok(()),
        }
    }

    /// Reads the name's replica here and on the other targets. Afterwards no target has a greater commit ID than the
    /// object here.
    async fn compare<'t>(
        &self,
        view: &'t Arc<ClusterView>,
        key: &Key,
        at: Option<&'t NodeId>,
    ) -> Result<(Option<Object>, There<'t>), Later> {
        let name = name(view, key)?;
        let mut asked: BTreeSet<&NodeId> = match name.is_unsure() {
            true => view.smap.targets.keys().collect(),
            false => name.others().into_iter().chain(at).collect(),
        };
        asked.retain(|id| view.me.target.as_ref() != Some(*id));
        let looks = join_all(asked.iter().map(|to| self.look(view, key, to))).await;
        let there: There<'_> =
            asked.into_iter().zip(looks.into_iter().collect::<Result<Vec<_>, _>>()?).collect();
        let mut here = self.disks.object(key);
        let greatest =
            there.iter().filter_map(|(_, had)| *had).max_by_key(|had| (had.commit, had.form == Form::Whole));
        if greatest.map(|greatest| greatest.commit) > here.map(|here| here.commit) {
            if name.is_unsure() {
                self.change_here(view, key, self.next_commit(view).await, greatest).await?;
                here = greatest;
            } else if let Some(own) = here {
                here = Some(self.renew(view, key, own).await?);
            }
        }
        Ok((here, there))
    }

    /// Sends the object to the targets that have another commit. Unwanted replicas are removed last.
    async fn give(
        &self,
        view: &Arc<ClusterView>,
        key: &Key,
        here: Option<Object>,
        mut there: There<'_>,
        form: impl Fn(&NodeId) -> Form,
    ) -> Result<(), Later> {
        let name = name(view, key)?;
        there.sort_by_key(|(to, _)| !name.is_wanted_at(to.as_str()));
        for (to, had) in there {
            let wanted = here.filter(|_| name.is_wanted_at(to.as_str()));
            if had.map(|had| had.commit) != wanted.map(|wanted| wanted.commit) {
                assert!(
                    wanted.is_none_or(|here| [Form::Whole, form(to)].contains(&here.form)),
                    "{wanted:?} lacks bytes"
                );
                let wanted = wanted.map(|wanted| Object { form: form(to), ..wanted });
                self.send(view, key, to, self.next_commit(view).await, wanted).await?;
            }
        }
        Ok(())
    }

    /// Stores an object at this target alone, under a new commit ID.
    pub(super) async fn renew(&self, view: &ClusterView, key: &Key, object: Object) -> Result<Object, Later> {
        let object = Object { commit: self.next_commit(view).await, ..object };
        self.change_here(view, key, object.commit, Some(object)).await.map(|()| object)
    }
}
