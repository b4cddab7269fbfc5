use std::collections::BTreeSet;
use std::sync::Arc;

use weir_types::{BucketName, Provider, limits};

use super::*;
use crate::{Bmd, BucketProps, ClusterUuid, Me, NetInfo, NodeFlags, Replicas, Role, Smap};

const TICK: Duration = Duration::from_millis(limits::PROBE_TICK_MILLIS);

fn id(number: usize) -> NodeId {
    NodeId::new(format!("node{number:04}")).unwrap()
}

fn bucket() -> Bucket {
    Bucket::global(Provider::Ais, BucketName::new("bucket").unwrap())
}

/// The view of a gateway with ID 0. The bucket has this many replicas.
fn view(targets: usize, copies: u8) -> ClusterView {
    let node = |number, role| Node::new(id(number), role, NetInfo::new("host", 1));
    let uuid = ClusterUuid::generate([1; 11]);
    let (mut smap, mut bmd) = (Smap::new(uuid.clone(), 0, node(0, Role::Gateway)), Bmd::new(uuid));
    (1..=targets).for_each(|number| smap.put(node(number, Role::Target)));
    bmd.create(bucket(), BucketProps::inherit(&crate::ClusterConfig::default(), &bucket()), 0).unwrap();
    let mut replicas = Replicas::new((1..=targets).map(id).collect(), 1);
    replicas.protect(bmd.get(&bucket()).unwrap().bid, copies, true);
    bmd.set_replicas(Some(replicas));
    ClusterView { me: Arc::new(Me { gateway: Some(id(0)), target: None }), ..ClusterView::new(smap, bmd) }
}

fn marked(view: &ClusterView, id: &NodeId, is_offline: bool) -> ClusterView {
    let (mut view, set) = (view.clone(), if is_offline { NodeFlags::AWAY } else { NodeFlags::default() });
    Arc::make_mut(&mut view.smap).set_flags(id.as_str(), set, NodeFlags::AWAY);
    view
}

/// The step at which a target becomes unreachable, if each probe brings this evidence.
fn verdict(evidence: &[Evidence], tick: Duration) -> Option<u32> {
    let (view, mut detector, start) = (view(1, 1), Detector::default(), Instant::now());
    (0..600).find(|step| {
        for target in detector.step(&view, start + tick * *step) {
            evidence.iter().for_each(|evidence| detector.note(&target, *evidence));
        }
        !detector.unreachable().is_empty()
    })
}

#[test]
fn an_owner_without_a_lease_needs_the_recent_word_of_all_other_witnesses() {
    let check = |copies, others: &[usize], age: u32| {
        let (mut view, now) = (view(3, copies), Instant::now());
        view.me = Arc::new(Me { gateway: None, target: Some(id(1)) });
        view.note_membership(now);
        others.iter().for_each(|other| view.note_promise(&id(*other), now));
        let key = (0..99).map(|key| key.to_string()).find(|key| view.is_own(&bucket(), key)).unwrap();
        view.is_ownership_confirmed(&bucket(), &key, now + TICK * age)
    };
    assert!(check(1, &[], 0) && check(3, &[2, 3], 0));
    assert!(!check(2, &[], 0) && !check(3, &[2], 0) && !check(3, &[2, 3], 30));
    assert!(!check(1, &[], 30), "it may have been removed since");
    assert_ne!(check(2, &[2], 0), check(2, &[3], 0));
}

/// The view of one of three targets, after a change of the replica sets.
fn view_at(target: usize, change: impl FnOnce(&mut Replicas)) -> ClusterView {
    let mut view = view(3, 3);
    let mut replicas = view.bmd.replicas().unwrap().clone();
    change(&mut replicas);
    Arc::make_mut(&mut view.bmd).set_replicas(Some(replicas));
    ClusterView { me: Arc::new(Me { gateway: None, target: Some(id(target)) }), ..view }
}

#[test]
fn a_promise_delays_only_the_failover_of_its_owner_and_survives_a_restart() {
    let now = Instant::now();
    let bound_ticks = |lost: &[usize], has_restarted| {
        let view = view_at(2, |all| lost.iter().for_each(|lost| _ = all.lose(&id(*lost), 9)));
        assert_eq!(view.may_promise(&id(1), view.smap.version), !lost.contains(&1));
        assert!(!view.may_promise(&id(1), view.smap.version - 1));
        if has_restarted {
            view.inherit_promises(now)
        } else {
            view.promise(&id(1), now)
        }
        (0..99).filter(|tick| view.is_bound_by_promise(|| now + TICK * *tick)).count()
    };
    let losses = [&[][..], &[1], &[2], &[3]];
    assert_eq!(losses.map(|lost| bound_ticks(lost, false)), [0, 30, 0, 0]);
    assert_eq!(losses.map(|lost| bound_ticks(lost, true)), [0, 30, 0, 30]);
}

#[test]
fn an_owner_without_a_lease_allows_for_a_sync_that_has_ended() {
    let served = |wanted: &[usize], promised: &[usize]| {
        let (view, now) =
            (view_at(1, |all| all.want(wanted.iter().copied().map(id).collect())), Instant::now());
        view.note_membership(now);
        promised.iter().for_each(|other| view.note_promise(&id(*other), now));
        let own = (0..99).map(|key| key.to_string()).filter(|key| view.is_own(&bucket(), key));
        own.filter(|key| view.is_ownership_confirmed(&bucket(), key, now)).count()
    };
    assert_eq!((served(&[2, 3], &[2, 3]), served(&[1, 4], &[2, 3])), (0, 0));
    assert!((1..served(&[1, 2, 3], &[2, 3])).contains(&served(&[1, 4], &[2, 3, 4])));
}

#[test]
fn more_votes_let_a_target_serve_longer() {
    let seconds = |targets| {
        let view = view(targets, 1);
        let committee = view.committee(&id(1)).unwrap();
        Vec::from_iter((0..=committee.others.len()).map(|votes| committee.allows(votes).as_secs()))
    };
    assert_eq!([1, 2, 3, 4].map(seconds), [&[30][..], &[0, 3600], &[0, 30, 3600], &[0, 0, 30, 3600]]);
    assert_eq!(seconds(1000), [&[0; 8][..], &[30; 4], &[3600; 4]].concat());
    assert!(marked(&view(3, 1), &id(1), true).committee(&id(1)).is_none());
}

#[test]
fn a_removal_outwaits_its_target_whichever_joins_that_has_missed() {
    let owners = |targets| BTreeSet::from_iter((1..=targets).map(id));
    for first in [1, 2, 3, 5, 20] {
        let mut views = vec![view(first, 1)];
        for targets in first..first + 2 * limits::OWNER_SETS_MAX {
            let earlier = views.last().unwrap().moving.as_deref();
            let mut moving =
                crate::PendingMoves::begin(earlier, 1, owners(targets), owners(targets)).unwrap();
            moving.settled.get_or_insert(owners(targets));
            views.push(ClusterView { moving: Some(Arc::new(moving)), ..view(targets + 1, 1) });
            let possible = views.last().unwrap().possible_committees(&id(1));
            for cut_off in (1..=targets).map(owners) {
                let allowed = |one: &crate::membership::Committee<'_>| {
                    one.allows(one.others.iter().filter(|id| cut_off.contains(**id)).count())
                };
                let served = views.iter().map(|view| allowed(&view.committee(&id(1)).unwrap())).max();
                assert!(served <= possible.iter().map(allowed).max(), "{first} {targets} {cut_off:?}");
            }
        }
    }
}

#[test]
fn only_silence_makes_a_target_unreachable() {
    use Evidence::{Answered, Connected, Progressed, Suspected};
    assert_eq!(verdict(&[], TICK), Some(15), "a blocked port");
    assert_eq!(verdict(&[Progressed], TICK), Some(15), "only old connections work");
    assert_eq!(verdict(&[Connected], TICK), Some(30), "a frozen process");
    assert_eq!(verdict(&[Connected, Progressed], TICK), None, "a busy process");
    assert_eq!(verdict(&[Answered, Suspected], TICK), None, "a slow origin");
    assert_eq!(verdict(&[Connected], TICK * 600), Some(15), "the observer's own pauses do not count");
}

#[test]
fn a_probe_clears_the_verdict_about_an_offline_target() {
    let (view, mut detector, start) = (view(1, 1), Detector::default(), Instant::now());
    (0..20).for_each(|step| drop(detector.step(&view, start + TICK * step)));
    assert_eq!(detector.step(&marked(&view, &id(1), true), start + TICK * 20), [id(1)]);
    detector.note(&id(1), Evidence::Answered);
    assert_eq!((detector.unreachable().len(), detector.outages()[&id(1)]), (0, start + TICK * 15));
    detector.step(&view, start + TICK * 21);
    assert!(detector.outages().is_empty());
}

#[test]
fn probes_are_bounded_in_a_large_cluster() {
    for (suspects, expected) in [(0, limits::PROBED_NEIGHBORS), (200, 200)] {
        let (view, mut detector, start) = (view(200, 1), Detector::default(), Instant::now());
        let mut probed = BTreeSet::new();
        for step in 0..20 {
            (1..=suspects).for_each(|number| detector.note(&id(number), Evidence::Suspected));
            let due = detector.step(&view, start + TICK * step);
            assert!(due.len() <= limits::PROBES_PER_TICK_MAX);
            due.iter().for_each(|target| detector.note(target, Evidence::Answered));
            probed.extend(due);
        }
        assert_eq!((probed.len(), detector.unreachable().len()), (expected, 0));
    }
}

#[test]
fn requests_wait_only_for_a_failover_that_can_come() {
    let start = Instant::now();
    let (held, lost) = (Lease::forever(start), Lease::none(start));
    let waits = |view: &ClusterView, lease, age| {
        awaits_failover(view, (&bucket(), "key"), lease, |_| Some(start), start + age)
    };
    for copies in [1, 2] {
        let view = view(3, copies);
        let owner = view.owner(&bucket(), "key").unwrap().id.clone();
        assert!(!waits(&view, &held, TICK));
        view.health.update(|symptoms| symptoms.unreachable = [owner.clone()].into());
        let offline = marked(&view, &owner, true);
        assert_eq!([waits(&view, &lost, TICK), waits(&offline, &held, WAIT_MAX)], [copies > 1; 2]);
        assert_eq!([waits(&view, &held, WAIT_MAX), waits(&offline, &lost, WAIT_MAX)], [false; 2]);
    }
    assert!(
        awaits_lease(&lost, start) && !awaits_lease(&lost, start + WAIT_MAX) && !awaits_lease(&held, start)
    );
}

#[test]
fn a_write_does_not_outlast_a_mark_of_its_node() {
    let view = view(3, 2);
    let offline = marked(&view, &id(0), true);
    let back = marked(&offline, &id(0), false);
    assert!(may_write_after_wait(&view, &marked(&view, &id(1), true)));
    for (before, after) in [(&view, &offline), (&offline, &back), (&view, &back)] {
        assert!(!may_write_after_wait(before, after));
    }
}

#[test]
fn a_read_tries_a_bounded_number_of_stand_ins() {
    let view = view(9, 1);
    let ranked: Vec<_> = view.smap.owners(7, 9).into_iter().map(|node| node.id.clone()).collect();
    let next = |failed: usize, has_origin| stand_in(&view, 7, &ranked[..failed], has_origin);
    assert_eq!([next(1, true), next(2, true), next(2, false)], [&ranked[1], &id(0), &ranked[2]].map(Some));
    assert_eq!(next(FAILOVER_NODES_MAX, true), None);
    view.health.update(|symptoms| symptoms.unreachable = ranked.iter().cloned().collect());
    assert_eq!([next(1, true), next(1, false)], [Some(&id(0)), None]);
}

#[test]
fn a_read_is_resent_after_an_outage_only_if_a_retry_can_follow() {
    let (view, watch, start) = (view(1, 1), OutageWatch::default(), Instant::now());
    let look = |is_down: bool| {
        view.health.update(|symptoms| symptoms.unreachable = BTreeSet::from_iter(is_down.then(|| id(1))));
        watch.has_recovered(&view, &id(1))
    };
    assert_eq!([false, true, true, false, false].map(look), [false, false, false, true, false]);
    let (mut budget, held, late) = (RetryBudget::new(start), Lease::forever(start), start + WAIT_MAX - TICK);
    assert!(!budget.allows_resend(&held, late));
    assert!(!RetryBudget::new(late).allows_resend(&Lease::none(start), late));
    while budget.allows_resend(&held, start) {
        assert!(budget.take_retry());
    }
    assert!(!budget.take_retry());
}
