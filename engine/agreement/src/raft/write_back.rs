//! How commands change the rules for write-back, and the internal buckets with their pending changes.

use std::sync::Arc;

use weir_cluster::{Bmd, ClusterView, WriteBack, WriteBackChange, WriteBackEdit, WriteBacks};
use weir_types::Bucket;

use super::command::{Command, Refused};
use super::migrate::is_positional;
use super::owners::owners;

/// Applies a change of a rule. A bucket has its internal one from its first rule to the end of its last.
pub(super) fn apply(view: &mut ClusterView, change: &WriteBackChange, index: u64) -> Result<(), Refused> {
    let WriteBackChange { bucket, prefix, edit } = change;
    let created_ns = view.bmd.expect(bucket)?.created_ns;
    view.bmd.takes_objects(bucket)?;
    let mut rules = WriteBacks::clone(&view.write_back);
    let is_tagged = !is_positional(view);
    rules.apply(change, index, is_tagged)?;
    let (before, after) = (view.write_back.at(bucket, prefix), rules.at(bucket, prefix));
    let Some(entries) = before.or(after).map(|rule| rule.entries.clone()) else { return Ok(()) };
    let (active, is_new) = (owners(&view.smap), before.is_none() && is_tagged);
    let may_fail_over =
        is_new && view.moving.is_none() && view.bmd.replicas().is_some_and(|all| all.follows_online(&active));
    if before.is_some() != after.is_some() && !view.has_same_owners(&active) && !may_fail_over {
        let why =
            "a target is offline, or objects are on the move: try again when `weir cluster wait` has ended";
        return Err(Refused::Invalid(why.into()));
    }
    let mut bmd = Bmd::clone(&view.bmd);
    match edit {
        WriteBackEdit::Set { replicas, .. } if bmd.get(&entries).is_some() => {
            bmd.set_props(&entries, WriteBack::props(*replicas))?;
        }
        WriteBackEdit::Set { .. } if bmd.removing().contains(&entries) => {
            return Err(Refused::Invalid(format!(
                "the last write-back of {bucket} has just ended: try again shortly"
            )));
        }
        WriteBackEdit::Set { replicas, .. } => {
            bmd.create(entries, WriteBack::props(*replicas), created_ns)?
        }
        WriteBackEdit::ReportLoss => {
            Arc::make_mut(&mut view.smap).version += 1;
            rules.distrust(bucket, view.smap.version, index);
        }
        _ if rules.rules(bucket).is_empty() => {
            bmd.begin_removal(&entries)?;
            bmd.destroy(&entries)?;
        }
        _ => {}
    }
    for rule in rules.rules_mut(bucket).iter_mut().filter(|rule| is_new && rule.prefix == *prefix) {
        rule.is_mirrored = view.smap.targets.len() == 1;
    }
    (view.bmd, view.write_back) = (Arc::new(bmd), Arc::new(rules));
    Ok(())
}

/// Refuses to remove a bucket that may have pending changes.
pub(super) fn expect_none(view: &ClusterView, bucket: &Bucket) -> Result<(), Refused> {
    match view.write_back.rules(bucket).first() {
        Some(rule) => Err(Refused::Invalid(format!(
            "{bucket} may have changes that its origin lacks: run `weir cache unset {} --write-back` first",
            weir_types::Keys::uri_of(bucket, &rule.prefix)
        ))),
        None => Ok(()),
    }
}

/// What a command says about the data of a target.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    None,
    /// One disk is gone, and the others have every mirrored object.
    OneDisk,
    Any,
}

impl Damage {
    /// Call this before the command is applied.
    pub(super) fn of(view: Option<&ClusterView>, command: &Command) -> Self {
        match (view.filter(|view| !is_positional(view)), command) {
            (Some(_), Command::LoseReplicas { has_lost_data: true, has_mirrors: true, .. }) => Self::OneDisk,
            (Some(_), Command::LoseReplicas { has_lost_data: true, .. }) => Self::Any,
            (Some(view), Command::RemoveNode { node }) if view.smap.targets.contains_key(node) => Self::Any,
            _ => Self::None,
        }
    }
}

/// Call this after each command. `before` is the earlier state of the buckets and their replicas.
pub(super) fn follow(view: &mut ClusterView, before: &Arc<Bmd>, damage: Damage) {
    if view.write_back.is_empty() || Arc::ptr_eq(&view.bmd, before) && damage == Damage::None {
        return;
    }
    Arc::make_mut(&mut view.write_back).keep_only(|bucket| view.bmd.get(bucket).is_some());
    if !is_positional(view) {
        mirror_on_single_target(view);
    }
    let Some(replicas) = view.bmd.replicas() else { return };
    let has_new_owners = before.replicas().is_none_or(|before| before.changed() != replicas.changed());
    // A target that had lost data already changes no owner when it loses more.
    let version = if has_new_owners { replicas.changed() } else { view.smap.version + 1 };
    let unsure = view.bmd.iter().filter(|(_, info)| replicas.may_be_unsure(info.bid));
    for bucket in unsure
        .filter(|_| has_new_owners || damage != Damage::None)
        .filter_map(|(entries, _)| entries.entries_of())
    {
        if damage != Damage::OneDisk || !view.write_back.rules(&bucket).iter().all(|rule| rule.is_mirrored) {
            Arc::make_mut(&mut view.write_back).distrust(&bucket, version, view.index);
            if !has_new_owners {
                Arc::make_mut(&mut view.smap).version = version;
            }
        }
    }
}

/// A target without a peer keeps its entries on two disks.
pub(super) fn mirror_on_single_target(view: &mut ClusterView) {
    let is_single = view.smap.active_targets().nth(1).is_none();
    for (entries, info) in view.bmd.clone().iter() {
        let Some(bucket) = entries.entries_of() else { continue };
        if info.props.mirror.enabled != is_single {
            let mut props = info.props.clone();
            (props.mirror.enabled, props.mirror.copies) = (is_single, 2);
            Arc::make_mut(&mut view.bmd).set_props(entries, props).expect("the bucket exists");
        }
        for rule in Arc::make_mut(&mut view.write_back).rules_mut(&bucket) {
            rule.is_mirrored &= view.smap.targets.len() == 1;
        }
    }
}
