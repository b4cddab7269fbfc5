//! Listings that ask the origin, and what they do to the cluster's copies.

use serde_json::json;

use super::world::{CACHED, CACHED_ONLY, DIFF, NO_RECURSION, World, names, number};
use crate::nodes::until;

fn cached(world: &World, prefix: &str) -> Vec<String> {
    let listing = world.ais(0, json!({ "prefix": prefix, "flags": CACHED_ONLY }));
    names(&listing).iter().map(|name| name[prefix.len()..].to_owned()).collect()
}

#[test]
fn a_copy_that_a_listing_shows_to_be_old_is_not_served_again() {
    let world = World::start(2);
    type List = fn(&World, &str) -> super::world::Listing;
    let ways: [List; 5] = [
        |world, dir| world.s3(0, &format!("list-type=2&prefix={dir}")),
        |world, dir| world.s3(1, &format!("prefix={dir}&delimiter=/&max-keys=2")),
        |world, dir| world.ais(2, json!({ "prefix": dir, "pagesize": 1 })),
        |world, dir| world.ais(0, json!({ "prefix": dir, "flags": NO_RECURSION })),
        |world, dir| {
            world.set_ttl("1h");
            world.s3(0, &format!("list-type=2&prefix={dir}"))
        },
    ];
    world.cached("elsewhere", b"old");
    world.origin.state().remove("elsewhere");
    for (way, list) in ways.into_iter().enumerate() {
        let dir = format!("{way}/");
        let at = |name: &str| format!("{dir}{name}");
        ["a-gone", "current", "m-gone", "rewritten", "shorter", "z-gone"]
            .iter()
            .for_each(|name| world.cached(&at(name), b"old"));
        let mut origin = world.origin.state();
        ["a-gone", "m-gone", "z-gone"].iter().for_each(|name| origin.remove(&at(name)));
        origin.put(&at("rewritten"), b"new");
        origin.put(&at("shorter"), b"n");
        drop(origin);
        for _ in 0..2 {
            let compared = world.entries(1, json!({ "prefix": dir, "flags": DIFF, "pagesize": 2 })).unwrap();
            let differ = compared.iter().filter(|entry| number(&entry["flags"]) != CACHED);
            assert_eq!(differ.count(), 5, "a comparison reports, and drops nothing");
        }
        assert_eq!(list(&world, &dir), [(at("current"), 3), (at("rewritten"), 3), (at("shorter"), 1)]);
        assert_eq!(cached(&world, &dir), ["current"], "{way}");
        assert_eq!([world.get(&at("rewritten")).text(), world.get(&at("shorter")).text()], ["new", "n"]);
        assert_eq!(world.get(&at("z-gone")).status, 404);
        let heads = world.origin.state().heads;
        list(&world, &dir);
        assert_eq!(world.origin.state().heads, heads, "current copies cost no request");
    }
    assert_eq!(world.get("elsewhere").text(), "old", "no listing has covered it");
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn etags_of_another_form_do_not_empty_the_cache() {
    let world = World::start(1);
    let all: Vec<String> = (10..40).map(|i| i.to_string()).collect();
    all.iter().for_each(|name| world.cached(name, b"old"));
    world.origin.state().listed_etag_prefix = "other-";
    world.origin.state().put("11", b"longer");
    let heads = world.origin.state().heads;
    world.s3(0, "list-type=2");
    assert_eq!(cached(&world, ""), [&all[..1], &all[2..]].concat());
    assert!(world.origin.state().heads - heads <= 4);
    // With ETags that can be compared, a few requests prove that many copies are old.
    world.origin.state().listed_etag_prefix = "";
    all[5..].iter().for_each(|name| drop(world.origin.state().put(name, b"new")));
    let heads = world.origin.state().heads;
    world.s3(0, "list-type=2");
    assert_eq!(cached(&world, ""), ["10", "12", "13", "14"]);
    assert!(world.origin.state().heads - heads <= 4);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_listing_leaves_open_what_an_absent_target_has() {
    let mut world = World::start(2);
    let all: Vec<String> = (10..40).map(|i| i.to_string()).collect();
    all.iter().for_each(|name| world.cached(name, b"old"));
    let is_lost = |name: &str| {
        let answer = world.cluster.of(0, &format!("GET /v1/objects/b/{name}?provider=aws"), &[], b"");
        answer.field("location").unwrap().contains(&format!(":{}/", world.cluster.nodes[2].port))
    };
    let expected: Vec<String> =
        all.iter().map(|name| format!("{} {name}", if is_lost(name) { "unknown" } else { "here" })).collect();
    // A suspended process neither answers nor refuses, like a host without power.
    world.cluster.nodes[2].signal("STOP");
    assert_eq!(world.ls(), expected);
    world.cluster.nodes[2].kill();
    for node in world.nodes() {
        assert_eq!(names(&world.s3(node, "list-type=2&max-keys=7")), all);
        assert_eq!(names(&world.ais(node, json!({ "pagesize": 7 }))), all);
        for flags in [CACHED_ONLY, DIFF] {
            assert_eq!(world.entries(node, json!({ "flags": flags })), Err(503), "it would look complete");
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_listing_revalidates_the_cached_objects_in_it() {
    let world = World::start(2);
    let all: Vec<String> = (10..22).map(|i| format!("dir/{i}")).collect();
    all.iter().for_each(|name| world.cached(name, b"old"));
    world.ok(0, "PUT /v1/cache", br#"{"bucket": "s3://b", "max_age": "8s"}"#);
    // The objects expire before each try. A try on a loaded machine may outlast the TTL.
    until("no read after a listing needs the origin", || {
        std::thread::sleep(std::time::Duration::from_secs(8));
        world.s3(0, "list-type=2&prefix=dir/&delimiter=/&max-keys=5");
        let heads = world.origin.state().heads;
        all.iter().for_each(|name| assert_eq!(world.get(name).text(), "old"));
        (world.origin.state().heads == heads).then_some(())
    });
}
