//! Partial objects in listings, summaries and the jobs that list the cluster's objects.

use serde_json::{Value, json};

use super::world::{BUCKET, CACHED_ONLY, World, names, number};
use crate::nodes::{content, until};

const SIZE: usize = 12 << 20;
const NOT_CACHED: u64 = 1 << 9;
const PARTIAL: u64 = 1 << 14;

fn flags(world: &World, name: &str) -> u64 {
    let (entries, _) = world.ais_page(0, json!({ "prefix": name }), &[]).unwrap();
    number(&entries[0]["flags"])
}

/// Reads a MiB of an object, which makes it partial.
fn touch(world: &World, name: &str) -> Vec<u8> {
    let answer = world.cluster.of(0, &format!("GET /s3/b/{name}"), &["Range: bytes=9000000-10048575"], b"");
    assert_eq!(answer.status, 206);
    until("the object is partial", || (flags(world, name) == PARTIAL).then_some(answer.body.clone()))
}

fn summary(world: &World) -> Value {
    let ask = |id: &str| {
        let message = json!({ "action": "summary-bck", "value": { "uuid": id, "cached": false } });
        world.ok(0, &format!("GET {BUCKET}"), message.to_string().as_bytes())
    };
    let id = ask("").text();
    let done = until("the summary ends", || Some(ask(&id)).filter(|answer| answer.status == 200));
    serde_json::from_slice::<Value>(&done.body).unwrap()[0].clone()
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_partial_object_is_not_cached_and_can_be_evicted() {
    let world = World::start(2);
    let (post, delete) = (format!("POST {BUCKET}"), format!("DELETE {BUCKET}"));
    for name in ["p1", "p2"] {
        world.origin.state().put(name, &content(1, SIZE));
        touch(&world, name);
    }
    world.cached("whole", b"abc");
    assert_eq!(world.ls(), ["partial p1", "partial p2", "here whole"]);
    let (first, _) = world.ais_page(1, json!({ "flags": CACHED_ONLY, "pagesize": 1 }), &[]).unwrap();
    assert_eq!(first[0]["name"], "whole", "no empty page comes first");
    assert_eq!(names(&world.ais(2, json!({ "flags": NOT_CACHED }))), ["p1", "p2"]);
    let counted = until("the blocks count", || {
        Some(summary(&world)).filter(|counted| number(&counted["TotalSize"]["size_on_disk"]) > 2 << 20)
    });
    let objects = ["obj_count_present", "obj_count_remote"].map(|which| number(&counted["ObjCount"][which]));
    assert_eq!((objects, number(&counted["TotalSize"]["size_all_present_objs"])), ([1, 2], 3));

    let gets = world.origin.state().gets;
    for value in [json!({}), json!({ "latest-ver": true }), json!({ "latest-ver": true, "dry_run": true })] {
        assert_eq!(
            world.job(&format!("{post}&bck_to=ais/@%23/to/"), "copy-bck", value.clone()),
            1,
            "{value}"
        );
    }
    assert_eq!(world.origin.state().gets, gets);

    // A listing drops a partial object that has changed, like a whole one.
    world.origin.state().put("p1", &content(2, SIZE));
    world.s3(0, "list-type=2");
    assert_eq!(touch(&world, "p1"), content(2, SIZE)[9_000_000..][..1 << 20]);

    for selection in ["p", "p{1..2}", ""] {
        let count = world.job(&delete, "evict-listrange", json!({ "template": selection }));
        assert_eq!(count, if selection.is_empty() { 3 } else { 2 });
        assert_eq!(["p1", "p2"].map(|name| flags(&world, name)), [0, 0], "{selection}");
        ["p1", "p2"].iter().for_each(|name| drop(touch(&world, name)));
    }
    assert_eq!(world.job(&post, "prefetch-listrange", json!({ "objnames": ["p1"] })), 1);
    assert_eq!(world.job(&post, "prefetch-listrange", json!({ "template": "p", "latest-ver": true })), 1);
    assert_eq!(world.ls(), ["here p1", "here p2", "origin whole"]);

    // A rebalance migrates a partial object.
    world.origin.state().put("p3", &content(3, SIZE));
    touch(&world, "p3");
    let redirect = world.cluster.of(0, "GET /v1/objects/b/p3?provider=aws", &[], b"");
    let map = world.cluster.agreed(None);
    let owns = |target: &&Value| {
        let port = target["public_net"]["daemon_port"].as_str().unwrap();
        redirect.field("location").unwrap().contains(&format!(":{port}/"))
    };
    let owner = map["tmap"].as_object().unwrap().values().find(owns).unwrap();
    let leave = json!({ "action": "start-maintenance", "value": { "sid": owner["daemon_id"] } });
    world.ok(0, "PUT /v1/cluster", leave.to_string().as_bytes());
    let running = || world.ok(0, "GET /v1/cluster?what=running_all", b"{}").text();
    until("the rebalance has ended", || (!running().contains("rebalance")).then_some(()));
    assert_eq!(flags(&world, "p3"), PARTIAL);
}
