//! Owners and holders of protected names, through losses, returns and syncs.

use super::*;

fn set(targets: &[usize]) -> BTreeSet<NodeId> {
    targets.iter().map(|n| id(*n)).collect()
}

fn id(n: usize) -> NodeId {
    NodeId::new(format!("target{n:02}")).unwrap()
}

fn names<'r>(replicas: &'r Replicas, of: impl Fn(Protected<'r>) -> bool + 'r) -> Vec<u64> {
    (0..200).map(hrw::mix).filter(|digest| of(replicas.of(1, *digest).unwrap())).collect()
}

#[test]
fn names_of_a_lost_target_belong_to_the_next_until_a_sync_has_ended() {
    let mut replicas = Replicas::new(set(&[1, 2, 3, 4]), 5);
    replicas.protect(1, 2, true);
    assert!(replicas.is_settled());
    let before = replicas.clone();
    let lost = names(&before, |name| name.owner() == Some(&id(1)));
    assert!(lost.len() > 20);
    replicas.want(set(&[2, 3, 4]));
    assert!(replicas.lose(&id(1), 6) && !replicas.lose(&id(1), 7));
    for digest in &lost {
        let (was, now) = (before.of(1, *digest).unwrap(), replicas.of(1, *digest).unwrap());
        assert_eq!(now.owner(), was.others().first().copied(), "the one that has every change");
        assert_eq!(now.others().len(), 1, "a change still reaches two targets");
        assert!(!now.others().contains(&&id(1)));
    }
    let is_back = |back: bool| move |target: &NodeId| *target == id(1) && !back;
    assert!(replicas.waits_for_return(is_back(false)) && !replicas.waits_for_return(is_back(true)));
    // Target 1 returns. It receives changes, but owns no names until a sync ends.
    replicas.want(set(&[1, 2, 3, 4]));
    assert!(names(&replicas, |name| name.owner() == Some(&id(1))).is_empty());
    for digest in &lost {
        assert!(replicas.of(1, *digest).unwrap().others().contains(&&id(1)));
    }
    assert!(replicas.synced(7, 8) && !replicas.is_settled(), "changes may have been under way");
    assert!(std::mem::take(&mut replicas.is_handing_over), "a former owner may still answer reads");
    assert!(!replicas.synced(8, 9) && replicas.is_settled());
    assert_eq!(names(&replicas, |name| name.owner() == Some(&id(1))), lost);
}

#[test]
fn an_owner_that_was_lost_and_has_returned_has_not_kept_its_names() {
    let mut replicas = Replicas::new(set(&[1, 2, 3]), 5);
    replicas.protect(1, 2, true);
    let before = replicas.clone();
    let kept = |now: &Replicas| names(now, |name| name.has_kept_owner(&before.of(1, name.digest).unwrap()));
    replicas.lose(&id(1), 6);
    assert_eq!(kept(&replicas), names(&before, |name| name.owner() != Some(&id(1))));
    replicas.synced(7, 8);
    assert!(kept(&replicas).is_empty());
}

#[test]
fn the_last_one_lost_owns_a_name_until_it_is_given_up() {
    let mut replicas = Replicas::new(set(&[1, 2, 3]), 5);
    replicas.protect(1, 2, true);
    let of_both = names(&replicas, |name| !name.witnesses().contains(&&id(3)));
    for lost in [2, 1] {
        replicas.lose(&id(lost), 6);
    }
    replicas.want(set(&[3]));
    let misses = |replicas: &Replicas, absent| replicas.misses_last_replicas(|target| *target == id(absent));
    assert!(misses(&replicas, 1) && !misses(&replicas, 2));
    let name = |replicas: &Replicas| {
        let name = replicas.of(1, of_both[0]).unwrap();
        (name.owner().cloned(), name.is_unsure(), name.may_differ(Some(1)))
    };
    assert_eq!(name(&replicas), (Some(id(1)), false, false));
    replicas.give_up(&id(1), 7);
    assert_eq!(name(&replicas), (Some(id(3)), true, true));
    assert!(misses(&replicas, 2), "it has the only replicas now");
}

#[test]
fn owners_stay_while_targets_join_and_leave_in_order() {
    let mut replicas = Replicas::new(set(&[1, 2, 3]), 5);
    replicas.protect(1, 2, true);
    let owners = |replicas: &Replicas| -> Vec<NodeId> {
        (0..200).map(|d| replicas.of(1, hrw::mix(d)).unwrap().owner().unwrap().clone()).collect()
    };
    let before = owners(&replicas);
    replicas.want(set(&[2, 3, 4]));
    assert_eq!(owners(&replicas), before);
    assert!(replicas.needs("target01") && !replicas.needs("target04"));
    replicas.synced(6, 7);
    assert!(!replicas.needs("target01") && !owners(&replicas).contains(&id(1)));
}

#[test]
fn an_existing_bucket_has_one_replica_of_each_object_at_first() {
    let mut replicas = Replicas::new(set(&[1, 2, 3]), 5);
    replicas.protect(1, 3, false);
    assert!(!replicas.is_settled());
    let name = replicas.of(1, 7).unwrap();
    assert_eq!((name.witnesses().len(), name.others().len()), (1, 2));
    replicas.synced(5, 6);
    assert_eq!(replicas.of(1, 7).unwrap().witnesses().len(), 3);
    replicas.protect(1, 1, false);
    replicas.release(&set(&[1, 2, 3]));
    assert!(replicas.has(1), "its replicas are not removed yet");
    assert!(replicas.synced(6, 7));
    replicas.release(&set(&[1, 2, 3]));
    assert!(replicas.has(1), "former witnesses keep their replicas during the first sync");
    replicas.is_handing_over = false;
    assert!(!replicas.synced(7, 8));
    replicas.release(&set(&[1, 2, 3]));
    assert!(replicas.is_empty());
}

#[test]
fn a_state_of_a_former_owner_is_compared_before_it_is_shown() {
    let mut replicas = Replicas::new(set(&[1, 2, 3]), 5);
    replicas.protect(1, 3, true);
    assert!(!replicas.of(1, 7).unwrap().may_differ(None));
    let owner = replicas.of(1, 7).unwrap().owner().unwrap().clone();
    replicas.lose(&owner, 8);
    let name = replicas.of(1, 7).unwrap();
    let differs = [Some(4), Some(5), Some(7), Some(8), None].map(|version| name.may_differ(version));
    assert_eq!(differs, [false, true, true, false, true]);
}

#[test]
fn a_lost_rack_takes_no_name() {
    let all = set(&[1, 2, 3, 4, 5, 6, 7, 8, 9]);
    let mut domains = Domains::default();
    all.iter().zip(0..).for_each(|(id, n)| domains.set(id, format!("rack-{}", n % 3)));
    let mut replicas = Replicas::new(all.clone(), 5);
    replicas.want_domains(&domains);
    replicas.protect(1, 3, true);
    for digest in 0..500 {
        let name = replicas.of(1, digest).unwrap();
        assert_eq!(name.witnesses().first().copied(), name.owner());
        assert_eq!(domains.sizes(name.witnesses()), [1, 1, 1]);
        assert_eq!(domains.sizes(name.slice_holders(Scheme { data: 4, parity: 2 }).unwrap()), [2, 2, 2]);
        assert_eq!(name.slice_holders(Scheme { data: 5, parity: 2 }), None);
    }
    for id in all.iter().step_by(3) {
        replicas.lose(id, 6);
        assert!(!replicas.may_own(1, id.as_str()));
    }
    assert!(!replicas.misses_last_replicas(|_| true));
}
