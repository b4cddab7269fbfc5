use std::collections::BTreeSet;

use weir_cluster::{JobId, JobOrder, PendingMoves};
use weir_types::limits::MIGRATION_KEYS_MAX;

use super::*;
use crate::testing::{Rig, pass, record};
use crate::{Demand, WriteThrough};

fn id(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

/// The only active target. These targets have owned all keys before it, one after the other.
fn after(owners: &[&str]) -> Rig {
    let mut rig = Rig::new().with_targets(1);
    let all = BTreeSet::from_iter(owners.iter().map(|owner| id(owner)));
    for owner in owners {
        let moving = PendingMoves::begin(rig.view.moving.as_deref(), 7, [id(owner)].into(), all.clone());
        rig.view.moving = moving.map(Arc::new);
    }
    Arc::make_mut(&mut rig.view.me).target = Some(id("target00"));
    rig
}

fn stamped(at: u64) -> Record {
    let mut copy = record(1);
    version::stamp(&mut copy.custom, at);
    copy
}

fn accepts(rig: &Rig, copy: &mut Record) -> bool {
    let question = Question::begin(&rig.cache, rig.name(0), Arc::default());
    trust::accept(&rig.cache, rig.name(0), &question, &id("holder01"), copy)
}

fn see(rig: &Rig, said: Result<Record, FlightError>) {
    let (cache, name) = (&rig.cache, rig.name(0));
    Question::begin(cache, name, Arc::default()).answered(cache, name, None, &said.map(Arc::new));
}

#[test]
fn a_copy_keeps_its_stamp_only_if_no_owner_can_know_of_another_version() {
    let check = |event: &str, expected: bool, happen: fn(&mut Rig)| {
        let mut rig = after(&["holder01"]);
        happen(&mut rig);
        assert_eq!(accepts(&rig, &mut stamped(5)), expected, "{event}");
    };
    check("nothing", true, |_| {});
    check("the same version", true, |rig| see(rig, Ok(record(1))));
    check("another key", true, |rig| invalidate(&rig.cache, rig.name(1)));
    check("another version", false, |rig| see(rig, Ok(record(2))));
    check("two versions", false, |rig| [2, 1].into_iter().for_each(|size| see(rig, Ok(record(size)))));
    check("a deletion", false, |rig| see(rig, Err(FlightError::NotFound)));
    check("a write", false, |rig| drop(WriteThrough::begin(&rig.cache, rig.name(0), crate::Client::Cluster)));
    check("an eviction", false, |rig| invalidate(&rig.cache, rig.name(0)));
    check("a listing", false, |rig| rig.cache.note_outdated(rig.name(0).digest));
    check("an owner in between", false, |rig| *rig = after(&["holder01", "holder02"]));
    check("a stray copy", false, |rig| *rig = after(&["holder02"]));
    check("a restart", false, |rig| {
        let (job, order) = (JobId::new("g1").unwrap(), JobOrder::Rebalance { version: 7 });
        Arc::make_mut(&mut rig.view.jobs).start(job, order, rig.cache.started() - 1, vec![id("holder01")]);
    });
    check("too many keys", false, |rig| {
        for digest in 0..MIGRATION_KEYS_MAX as u64 {
            note_seen(&rig.cache, Name { digest, ..rig.name(0) }, None);
        }
    });
}

#[test]
fn a_sign_at_the_holder_travels_with_the_copy() {
    let (holder, owner) = (Rig::new(), after(&["holder01"]));
    let digest = holder.name(0).digest;
    let named = weir_replicas::Named { bucket: &holder.bucket, name: holder.name(0).name, digest };
    let offer = || offered(&holder.cache, &holder.view, named, &stamped(5));
    assert!(accepts(&owner, &mut offer()));
    holder.cache.note_outdated(digest);
    assert!(!accepts(&owner, &mut offer()));
}

#[test]
fn a_fast_clock_at_the_holder_spares_no_revalidation() {
    let rig = after(&["holder01"]);
    let mut copy = stamped(rig.cache.now() + SECOND);
    assert!(accepts(&rig, &mut copy));
    pass(2.0);
    let demand = Demand { came: rig.cache.now(), ..Demand::default() };
    assert!(read::judge(&rig.cache, rig.name(0), demand, &copy).is_err());
}

#[test]
fn a_holder_keeps_its_share_of_a_budget_until_its_objects_have_migrated() {
    let mut rig = after(&["target00"]).with_targets(2);
    assert_eq!(rig.view.budget_shares(), 1);
    rig.view.moving = None;
    assert_eq!(rig.view.budget_shares(), 2);
}

#[test]
fn only_an_owner_asks_previous_owners() {
    let rig = after(&["holder01"]);
    assert_eq!(sources(rig.name(0)), [&id("holder01")]);
    assert!(sources(Name { stands_in: true, ..rig.name(0) }).is_empty());
}
