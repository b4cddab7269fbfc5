//! Places, joins and removes the slices of large protected objects: a model of the datapath that follows the steps of
//! docs/decisions/0054-slices.md. A slice is its number and the write from which it was cut.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use weir_agreement::runtime::{Bug, injected};
use weir_cluster::{ClusterView, NodeId};
use weir_types::{Scheme, SlicesId};

use crate::replicas::name;
use crate::shard::{Later, Shard};
use crate::store::{Form, Key, Object};

/// The write number that results from joining slices of different writes. No client's write has this number.
const GARBAGE: u64 = u64::MAX;

/// The slices of one write.
pub(super) struct Slices {
    /// The name under which each target stores its slice.
    pub(super) key: Key,
    pub(super) id: SlicesId,
    /// The targets that must hold one slice each.
    pub(super) holders: Vec<NodeId>,
    /// The target that needs the whole object.
    next_owner: Option<NodeId>,
}

/// Slices to make: their targets and their numbers.
type Lacking<'s> = Vec<(&'s NodeId, usize)>;

pub(super) fn id_of(object: Object, scheme: Scheme) -> SlicesId {
    SlicesId { content: if injected(Bug::SlicesMixed) { 0 } else { object.write.into() }, scheme }
}

/// The object and the ID of a slice. `None` if `key` names no slice.
pub(super) fn object_of(view: &ClusterView, key: &Key) -> Option<(Key, SlicesId)> {
    let bucket = view.bmd.sliced(&key.0)?;
    SlicesId::of_name(&key.1).map(|(name, id)| ((bucket.clone(), name), id))
}

impl Slices {
    /// The slices that an object must have. `None` if it must have whole replicas instead.
    pub(super) fn wanted(view: &ClusterView, key: &Key, object: Object) -> Option<Self> {
        let scheme = view.bmd.get(&key.0)?.props.scheme(object.size())?;
        Self::of(view, key, id_of(object, scheme)).filter(|slices| !slices.holders.is_empty())
    }

    pub(super) fn of(view: &ClusterView, key: &Key, id: SlicesId) -> Option<Self> {
        let name = name(view, key).ok()?;
        let holders = name.slice_holders(id.scheme).unwrap_or_default().into_iter().cloned().collect();
        let key = (view.bmd.slices(&key.0)?.clone(), id.name(&key.1)?);
        Some(Self { key, id, holders, next_owner: name.next_owner().cloned() })
    }

    /// The form in which a target keeps its replica of the object.
    pub(super) fn form_at(&self, target: &NodeId) -> Form {
        if self.next_owner.as_ref() == Some(target) { Form::Whole } else { Form::Stub(self.id.scheme) }
    }
}

impl Shard {
    /// Cuts slices from a whole object, and stores them at their targets.
    pub(super) async fn cut(
        &self,
        view: &Arc<ClusterView>,
        slices: &Slices,
        object: Object,
        lacking: Lacking<'_>,
    ) -> Result<(), Later> {
        assert!(lacking.is_empty() || object.form == Form::Whole, "{object:?} lacks bytes");
        let commit = self.next_commit(view).await;
        let send = |(to, number)| {
            let slice = Object { commit, form: Form::Slice(number), ..object };
            self.send(view, &slices.key, to, commit, Some(slice))
        };
        join_all(lacking.into_iter().map(send)).await.into_iter().collect()
    }

    /// Finds the holders that lack a slice, and the numbers of the missing slices.
    pub(super) async fn lacking<'s>(
        &self,
        view: &Arc<ClusterView>,
        slices: &'s Slices,
    ) -> Result<Lacking<'s>, Later> {
        let (mut targets, mut numbers) = (Vec::new(), Vec::from_iter(0..slices.holders.len()));
        let seen = join_all(slices.holders.iter().map(|to| self.look(view, &slices.key, to))).await;
        for (place, (holder, slice)) in slices.holders.iter().zip(seen).enumerate() {
            let form = slice?.map(|slice| slice.form);
            let fits = |number: &usize| {
                form == Some(Form::Slice(*number)) && (*number == place || !injected(Bug::SlicesInOrder))
            };
            match numbers.iter().position(fits) {
                Some(at) => _ = numbers.remove(at),
                None => targets.push(holder),
            }
        }
        Ok(targets.into_iter().zip(numbers).collect())
    }

    /// Makes a stub whole: from a whole replica, or from slices on any targets.
    pub(super) async fn restore(
        &self,
        view: &Arc<ClusterView>,
        key: &Key,
        stub: Object,
    ) -> Result<Object, Later> {
        let whole = Object { form: Form::Whole, ..stub };
        let replicas =
            join_all(name(view, key)?.others().into_iter().map(|to| self.look(view, key, to))).await;
        if replicas
            .into_iter()
            .flatten()
            .flatten()
            .any(|had| (had.write, had.form) == (whole.write, whole.form))
        {
            return self.renew(view, key, whole).await;
        }
        let Form::Stub(scheme) = stub.form else { return Err("it is no stub".into()) };
        let slices = Slices::of(view, key, id_of(stub, scheme)).ok_or("the bucket has no slices")?;
        let seen = join_all(view.smap.targets.keys().map(|to| self.look(view, &slices.key, to))).await;
        let found: BTreeMap<_, _> =
            seen.into_iter().flatten().flatten().map(|slice| (slice.form, slice.write)).collect();
        if found.len() < scheme.data.into() {
            return Err(format!("only the slices {found:?} are left"));
        }
        let is_right = found.values().take(scheme.data.into()).all(|write| *write == stub.write);
        self.renew(view, key, Object { write: if is_right { stub.write } else { GARBAGE }, ..whole }).await
    }

    /// Tries once to remove all slices.
    pub(super) async fn discard(&self, view: &Arc<ClusterView>, slices: &Slices) -> Result<(), Later> {
        let turn = self.next_commit(view).await;
        join_all(slices.holders.iter().map(|to| self.send(view, &slices.key, to, turn, None)))
            .await
            .into_iter()
            .collect()
    }
}
