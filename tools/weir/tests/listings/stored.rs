//! Listings of buckets with `metadata_ttl`.

use serde_json::json;

use super::world::{BUCKET, NO_RECURSION, World, inner, names};
use crate::nodes::until;

const FLAT: &str = "list-type=2";

/// Fails unless every node lists the origin's objects, by both APIs, with and without a delimiter.
fn expect_current(world: &World, after: &str) {
    let all = world.origin.state().all();
    let mut top = all.clone();
    for (name, size) in &mut top {
        if let Some(at) = name.find('/') {
            (*name, *size) = (name[..=at].to_owned(), 0);
        }
    }
    top.dedup();
    for node in world.nodes() {
        assert_eq!(world.s3(node, "list-type=2&delimiter=/"), top, "{after}, n{node}");
        assert_eq!(world.s3(node, FLAT), all, "{after}, n{node}");
        assert_eq!(world.ais(node, json!({ "pagesize": 3 })), all, "{after}, n{node}");
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn many_clients_of_all_nodes_cost_the_origin_one_listing() {
    let world = World::start(2);
    (0..2500).for_each(|i| drop(world.origin.state().put(&format!("d{}/{i:04}", i % 3), b"x")));
    let all = world.origin.state().all();
    world.set_ttl("1h");
    std::thread::scope(|scope| {
        for client in 0..32 {
            let (world, all, node, size) = (&world, &all, client % 3, 1000 - 7 * client);
            scope.spawn(move || {
                let listed = match client % 4 {
                    0 => world.ais(node, json!({ "pagesize": size })),
                    1 => world.s3(node, &format!("max-keys={size}")),
                    _ => world.s3(node, &format!("{FLAT}&max-keys={size}")),
                };
                assert!(listed == *all, "client {client}");
            });
        }
    });
    assert_eq!(world.origin.state().lists, 3);
    // Other prefixes and delimiters follow from the flat listing.
    assert_eq!(names(&world.s3(1, "delimiter=/&max-keys=1")), ["d0/", "d1/", "d2/"]);
    assert_eq!(names(&world.ais(2, json!({ "flags": NO_RECURSION }))), ["d0/", "d1/", "d2/"]);
    assert_eq!(names(&world.s3(0, "list-type=2&prefix=d1/000&start-after=d1/0001")), ["d1/0004", "d1/0007"]);
    assert_eq!(world.origin.state().lists, 3);
    // A write outdates the one page that has its name.
    world.ok(0, "PUT /s3/b/d1/0001", b"new");
    assert!(world.s3(1, FLAT) == world.origin.state().all());
    assert_eq!(world.origin.state().lists, 4);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn writes_through_the_cluster_show_at_once() {
    let mut world = World::start(2);
    ["a", "d/1", "d/2", "e/1", "e/2", "z"].iter().for_each(|name| drop(world.origin.state().put(name, b"x")));
    world.cluster.create(0, "local");
    world.ok(0, "PUT /s3/local/copied/by-job", b"12345");
    world.set_ttl("1h");
    expect_current(&world, "the start");
    for node in world.nodes() {
        for line in [format!("PUT /s3/b/new{node}/o"), "PUT /s3/b/a".into(), format!("DELETE /s3/b/d/{node}")]
        {
            world.ok(node, &line, &b"content"[..if line.starts_with("PUT") { 2 + node } else { 0 }]);
            expect_current(&world, &line);
        }
    }
    let upload = inner(&world.ok(1, "POST /s3/b/parts?uploads", b"").text(), "UploadId");
    let part = world.ok(2, &format!("PUT /s3/b/parts?uploadId={upload}&partNumber=1"), b"part");
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.field("etag").unwrap());
    let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    world.ok(0, &format!("POST /s3/b/parts?uploadId={upload}"), parts.as_bytes());
    expect_current(&world, "an upload");
    assert_eq!(world.cluster.of(1, "PUT /s3/b/copy", &["x-amz-copy-source: b/z"], b"").status, 200);
    expect_current(&world, "a copy");
    let crc = crate::nodes::base64(&crate::nodes::crc32(MANY).to_be_bytes());
    assert_eq!(
        world.cluster.of(2, "POST /s3/b?delete", &[&format!("x-amz-checksum-crc32: {crc}")], MANY).status,
        200
    );
    expect_current(&world, "a deletion of many");
    world.job("POST /v1/buckets/local?provider=ais&bck_to=aws/@%23/b/", "copy-bck", json!({}));
    expect_current(&world, "a job that copies");
    // The job must list the origin, because the stored listing lacks this name.
    world.origin.state().put("e/unseen", b"x");
    assert_eq!(world.job(&format!("DELETE {BUCKET}"), "delete-listrange", json!({ "template": "e/" })), 3);
    expect_current(&world, "a job that deletes");
    assert_eq!(names(&world.s3(0, "delimiter=/")), ["a", "copied/", "copy", "new0/", "new2/", "parts"]);

    // Whichever target stores the listing: the other one dies with writes that it has not reported.
    for target in [1, 2] {
        (0..8).for_each(|i| drop(world.ok(0, &format!("PUT /s3/b/last{target}{i}"), b"x")));
        world.cluster.nodes[target].kill();
        if target == 1 {
            expect_current(&world, "a target's death");
            (0..8).for_each(|i| drop(world.cluster.of(0, &format!("PUT /s3/b/meanwhile{i}"), &[], b"x")));
        }
        world.cluster.nodes[target].start();
        world.cluster.agreed(None);
        expect_current(&world, "a target's restart");
    }
}

const MANY: &[u8] = b"<Delete><Object><Key>z</Key></Object><Object><Key>new1/o</Key></Object></Delete>";

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_listing_expires_even_while_its_origin_is_down() {
    let world = World::start(2);
    ["a", "d/1", "d/2"].iter().for_each(|name| world.cached(name, b"x"));
    world.set_ttl("1h");
    world.s3(0, FLAT);
    world.origin.state().put("behind", b"x");
    assert_eq!(names(&world.s3(1, FLAT)), ["a", "d/1", "d/2"]);
    world.set_ttl("1s");
    until("the change shows", || (world.s3(2, FLAT).len() == 4).then_some(()));

    // The node learns the bucket's region.
    world.ok(1, "HEAD /s3/b", b"");
    world.origin.state().refusal = Some(500);
    assert_eq!(until("the listing expires", || world.s3_with(0, FLAT, &[]).err()), 503);
    world.nodes().iter().for_each(|node| assert_eq!(world.s3_with(*node, FLAT, &[]), Err(503)));
    world.ok(1, "HEAD /s3/b", b"");
    world.ok(1, "GET /s3/b?location", b"");
    assert_eq!(world.get("d/2").text(), "x");

    // An origin that withdraws the right to list is not down.
    world.origin.state().refusal = Some(403);
    world.nodes().iter().for_each(|node| assert_eq!(world.s3_with(*node, FLAT, &[]), Err(403)));

    // Evicting the bucket's copies drops its listing too.
    world.origin.state().refusal = None;
    world.set_ttl("1h");
    world.s3(0, FLAT);
    world.origin.state().remove("behind");
    world.ok(0, &format!("DELETE {BUCKET}&keep_bck_md=true"), br#"{"action":"evict-remote-bck"}"#);
    expect_current(&world, "an eviction");
}
