//! An `ais://` bucket that stands for a remote bucket.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use weir_types::{ChecksumKind, checksum};

use super::world::{Copy, World};
use crate::nodes::{Answer, ask, content};

fn set(world: &World, backend: &Value) -> Answer {
    let order = json!({ "action": "set-bprops", "value": { "backend_bck": backend } }).to_string();
    ask(world.port, "PATCH /v1/buckets/front?provider=ais", &[], order.as_bytes()).unwrap()
}

fn remote() -> Value {
    json!({ "name": "remote", "provider": "aws" })
}

/// The requests for an object of the bucket in both APIs.
const OBJECTS: [(&str, &str); 2] = [("/s3/front/", ""), ("/v1/objects/front/", "?provider=ais")];

#[test]
fn an_ais_bucket_can_stand_for_a_remote_one() {
    let mut world = World::start();
    let ok = |world: &World, line: &str, body: &[u8]| {
        let answer = ask(world.port, line, &[], body).unwrap();
        assert!((200..300).contains(&answer.status), "{line}: {answer:?}");
        answer
    };
    // This origin has a bucket of every name, which would keep the S3 requests.
    ok(
        &world,
        "POST /v1/buckets/front?provider=ais&dont_head_remote_bck=true",
        br#"{"action":"create-bck"}"#,
    );
    ok(&world, "PUT /s3/front/own", b"x");
    let refused = set(&world, &remote());
    assert!(refused.status == 400 && refused.text().contains("expected an empty bucket"), "{refused:?}");
    ok(&world, "DELETE /s3/front/own", b"");
    assert_eq!(set(&world, &remote()).status, 200);

    for (i, (path, query)) in OBJECTS.into_iter().enumerate() {
        let (name, old, new) = (format!("d/{i}"), content(1, 70_000), content(2, 300_000));
        world.origin.put(&name, &old);
        let line = |method: &str| format!("{method} {path}{name}{query}");
        let gets = world.origin.count("GET");
        assert!((0..3).all(|_| ok(&world, &line("GET"), b"").body == old), "{name}");
        // The node caches one copy, whichever of the two bucket names a client uses.
        assert_eq!((world.origin.count("GET") - gets, world.copy(&name)), (1, Copy::Current), "{name}");
        ok(&world, &line("PUT"), &new);
        assert!(world.origin.object(&name).unwrap().body == new, "{name}");
        world.reads_as_the_origin(&name);
        ok(&world, &line("DELETE"), b"");
        assert_eq!(world.origin.object(&name), None);
    }

    // Listings, and deletions of many objects.
    ["a", "b"].iter().for_each(|name| world.origin.put(name, b"x"));
    let listed = ok(&world, "GET /s3/front?list-type=2", b"").text();
    assert!(listed.contains("<Key>a</Key>") && listed.contains("<Key>b</Key>"), "{listed}");
    let list = br#"{"action":"list","value":{"props":"name,size"}}"#;
    let listed = ok(&world, "GET /v1/buckets/front?provider=ais", list).text();
    assert!(listed.contains(r#""a""#) && listed.contains(r#""b""#), "{listed}");
    let order = b"<Delete><Object><Key>a</Key></Object></Delete>";
    let md5 = format!("Content-MD5: {}", STANDARD.encode(checksum::of(ChecksumKind::Md5, order).value));
    assert_eq!(ask(world.port, "POST /s3/front?delete", &[&md5], order).unwrap().status, 200);
    assert_eq!((world.origin.object("a"), world.origin.object("b").is_some()), (None, true));

    world.restart();
    assert_eq!(ok(&world, "GET /s3/front/b", b"").body, b"x");

    // It is an empty bucket again.
    assert_eq!(set(&world, &json!({ "name": "", "provider": "" })).status, 200);
    assert_eq!(ask(world.port, "GET /s3/front/b", &[], b"").unwrap().status, 404);
    ok(&world, "PUT /s3/front/own", b"x");
    assert_eq!(world.origin.object("own"), None);
    ok(&world, "DELETE /s3/front/own", b"");
    // Deleting the `ais://` bucket deletes nothing at the origin.
    assert_eq!(set(&world, &remote()).status, 200);
    assert_eq!(ask(world.port, "DELETE /s3/front", &[], b"").unwrap().status, 501);
    ok(&world, "DELETE /v1/buckets/front?provider=ais", br#"{"action":"destroy-bck"}"#);
    assert!(world.origin.object("b").is_some());
}
