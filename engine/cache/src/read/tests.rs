use weir_cluster::{DefaultTtl, Fault, Me, NodeFlags};

use weir_types::{ObjectName, RangeSpec};

use super::*;
use crate::testing::{Rig, pass, record};

fn fresh_copy(rig: &Rig) -> Record {
    rig.cache.term_began(rig.name(0));
    let mut copy = record(1);
    pass(1.0);
    version::stamp(&mut copy.custom, rig.cache.now());
    pass(1.0);
    copy
}

fn proof(rig: &Rig, key: usize, copy: &Record) -> Option<Proof> {
    judge(&rig.cache, rig.name(key), Demand { came: rig.cache.now(), want: Want::Usual }, copy).ok()
}

#[test]
fn a_report_of_a_stand_in_ends_the_trust_in_earlier_copies() {
    let rig = Rig::new();
    rig.cache.doubt_copy(rig.name(2).digest);
    let copy = fresh_copy(&rig);
    let trusted = |copy| [0, 1, 2].map(|key| proof(&rig, key, copy).is_some());
    rig.cache.doubt_copy(rig.name(0).digest);
    assert_eq!(trusted(&copy), [false, true, true]);
    let kept = proof(&rig, 1, &copy).unwrap();
    rig.cache.doubt_all_copies();
    assert!(!kept.is_renewable(&rig.cache, rig.name(1)));
    assert_eq!(trusted(&copy), [false; 3]);
    assert_eq!(trusted(&fresh_copy(&rig)), [true; 3]);
}

#[test]
fn an_owner_that_is_marked_unreachable_revalidates_each_read() {
    let mut rig = Rig::new().with_targets(1);
    let id = rig.view.smap.targets.keys().next().unwrap().clone();
    rig.view.me = Arc::new(Me { gateway: None, target: Some(id.clone()) });
    assert!(proof(&rig, 0, &fresh_copy(&rig)).is_some());
    for flag in [NodeFlags::AWAY, Fault::Unreachable.flag()] {
        Arc::make_mut(&mut rig.view.smap).set_flags(id.as_str(), flag, NodeFlags::default());
    }
    assert!(proof(&rig, 0, &fresh_copy(&rig)).is_none());
}

#[test]
fn an_owner_without_a_lease_serves_no_copy_without_the_origin() {
    for ttl in [None, Some(Duration::from_secs(60)), Some(weir_cluster::IMMUTABLE)] {
        let (mut rig, now) = (Rig::new(), crate::testing::now());
        Arc::make_mut(&mut rig.view.cache).set_default_ttl(DefaultTtl::chosen(ttl));
        rig.lease = weir_cluster::Lease::none(now);
        rig.lease.extend(now, now + Duration::from_secs(3));
        let copy = fresh_copy(&rig);
        assert!(proof(&rig, 0, &copy).is_some());
        pass(1.0);
        let came = rig.cache.now();
        let due = judge(&rig.cache, rig.name(0), Demand { came, want: Want::Usual }, &copy).err();
        assert_eq!(due.map(|due| due.need), Some(Need { unasked: came, in_outage: came }));
    }
}

#[test]
fn a_returning_owner_serves_no_mutable_copy_before_the_reports() {
    for ttl in [None, Some(Duration::from_secs(60)), Some(weir_cluster::IMMUTABLE)] {
        let (mut rig, now) = (Rig::new(), crate::testing::now);
        Arc::make_mut(&mut rig.view.cache).set_default_ttl(DefaultTtl::chosen(ttl));
        rig.lease = weir_cluster::Lease::none(now());
        let copy = fresh_copy(&rig);
        rig.lease.extend(now(), now() + Duration::from_secs(9));
        pass(0.1);
        assert_eq!(proof(&rig, 0, &copy).is_some(), ttl == Some(weir_cluster::IMMUTABLE));
        rig.cache.doubt_copy(rig.name(1).digest);
        pass(1.5);
        assert!(ttl.is_some() || proof(&rig, 0, &copy).is_some() && proof(&rig, 1, &copy).is_none());
    }
}

#[test]
fn a_local_error_is_no_outage_of_the_origin() {
    for (error, expected) in [(FlightError::NoSpace, false), (FlightError::Origin("cut".into()), true)] {
        let rig = Rig::new();
        let (cache, name) = (&rig.cache, rig.name(0));
        Question::begin(cache, name, Arc::default()).answered(cache, name, None, &Err(error));
        assert_eq!(cache.outages.is_down(name, cache.now()), expected);
    }
}

#[test]
fn a_range_at_an_end_is_an_opening_unless_it_asks_for_the_whole_object() {
    use RangeSpec::{From, Last};
    const MIB: u64 = 1 << 20;
    let check = |size, age, range, asks: bool| {
        let rig = Rig::new();
        let copy = Record { size, ..fresh_copy(&rig) };
        pass(age);
        let demand = Demand { came: rig.cache.now(), want: Want::of_range(Some(range)) };
        assert_eq!(judge(&rig.cache, rig.name(0), demand, &copy).is_err(), asks, "{size} {age} {range:?}");
    };
    for range in [From(0, Some(0)), From(0, Some(16_383)), From(0, None), Last(8)] {
        check(18 * MIB, 1.0, range, true);
        check(MIB, 1.0, range, false);
        check(MIB, 55.0, range, true);
    }
    check(18 * MIB, 1.0, From(0, Some(18 * MIB - 2)), true);
    for range in [From(0, Some(18 * MIB - 1)), From(0, Some(u64::MAX)), From(1, Some(9)), From(1, None)] {
        check(18 * MIB, 55.0, range, false);
    }
}

#[test]
fn each_read_revalidates_a_pointer_file() {
    let mut rig = Rig::new();
    let pointers =
        ["zarr.json", "a/b/.zarray", "t/_delta_log/_last_checkpoint", "t/metadata/version-hint.text"];
    let others = ["my-zarr.json", "zarr.json/0", "a.zarray", "t/_last_checkpoint.crc"];
    for ttl in [Some(Duration::from_secs(60)), None] {
        Arc::make_mut(&mut rig.view.cache).set_default_ttl(DefaultTtl::chosen(ttl));
        for key in pointers.into_iter().chain(others) {
            rig.names[0].0 = ObjectName::new(key).unwrap();
            assert_eq!(proof(&rig, 0, &fresh_copy(&rig)).is_none(), pointers.contains(&key), "{key}");
        }
    }
}

#[test]
fn a_clients_listing_revalidates_the_version_that_it_shows_unless_a_sign_or_a_term_follows() {
    let mut rig = Rig::new();
    let copy = fresh_copy(&rig);
    let list = |rig: &Rig, asked| {
        let kind = rig.bucket.origin_kind().unwrap();
        let marks = [(0, "e"), (1, "e"), (2, "other")].map(|(key, etag)| {
            let digest = rig.name(key).digest;
            (digest, version::mark(kind, digest, copy.size, Some(etag), None))
        });
        rig.cache.note_listed(&marks, asked);
        pass(1.0);
    };
    let trusted = |rig: &Rig| [0, 1, 2].map(|key| proof(rig, key, &copy).is_some());
    pass(100.0);
    list(&rig, rig.cache.now() + SECOND / 2);
    assert_eq!(trusted(&rig), [false; 3]);
    list(&rig, rig.cache.now());
    assert_eq!(trusted(&rig), [true, true, false]);
    rig.cache.doubt_copy(rig.name(1).digest);
    pass(57.0);
    assert_eq!(trusted(&rig), [true, false, false]);
    pass(3.0);
    assert_eq!(trusted(&rig), [false; 3]);
    list(&rig, rig.cache.now());
    Arc::make_mut(&mut rig.view.smap).version += 1;
    rig.cache.notice_term(&rig.view, &rig.lease);
    assert_eq!(trusted(&rig), [false; 3]);
    list(&rig, rig.cache.now());
    assert_eq!(trusted(&rig), [true, true, false]);
}

/// Whether a read of this kind asks the origin about a copy of this age, and whether it fails without an answer.
fn asks(rig: &Rig, name: Name<'_>, want: Want, age: f64) -> (bool, bool) {
    let copy = fresh_copy(rig);
    pass(age - 1.0);
    let due = judge(&rig.cache, name, Demand { came: rig.cache.now(), want }, &copy).err();
    (due.is_some(), due.is_some_and(|due| due.needs_origin()))
}

#[test]
fn by_default_the_origin_confirms_each_read_that_names_no_version() {
    let mut rig = Rig::new();
    Arc::make_mut(&mut rig.view.cache).set_default_ttl(DefaultTtl::default());
    for want in [Want::Usual, Want::Edge { whole_up_to: 0 }, Want::Opening, Want::Suspicious] {
        assert_eq!(asks(&rig, rig.name(0), want, 1.0), (true, true), "{want:?}");
    }
    let of_version = |version| Name { version: Some(version), ..rig.name(0) };
    assert_eq!(asks(&rig, rig.name(0), Want::Pinned, 1e6), (false, false));
    assert_eq!(asks(&rig, of_version("v1"), Want::Opening, 1e6), (false, false));
    assert_eq!(asks(&rig, of_version(weir_types::NULL_VERSION), Want::Usual, 1.0), (true, true));
    assert_eq!(asks(&rig, rig.name(0), Want::Redirected, 1.0), (false, false));
    assert_eq!(asks(&rig, rig.name(0), Want::Redirected, 6.0), (true, true));
}

#[test]
fn a_pinned_read_outlasts_a_term_but_not_a_sign_and_spares_no_other_reader() {
    let mut rig = Rig::new();
    let copy = fresh_copy(&rig);
    Arc::make_mut(&mut rig.view.smap).version += 1;
    let pinned =
        || judge(&rig.cache, rig.name(0), Demand { came: rig.cache.now(), want: Want::Pinned }, &copy);
    assert!(!pinned().unwrap().holds(&rig.cache, rig.name(0)));
    rig.cache.doubt_copy(rig.name(0).digest);
    assert!(pinned().is_err());
}

#[test]
fn an_outage_never_extends_a_ttl() {
    let rig = Rig::new();
    assert_eq!(asks(&rig, rig.name(0), Want::Suspicious, 59.0), (true, false));
    assert_eq!(asks(&rig, rig.name(0), Want::Usual, 61.0), (true, true));
}
