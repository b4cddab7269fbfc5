//! The kinds of data that came with the second release: replicas, slices, indexes of shards, users and quotas.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::answers::Recorded;
use super::record::{change, text};
use super::world::{ALONE, World};
use crate::signed::Key;

/// The protected buckets, with their `ec.objsize_limit`: one has whole replicas, the other one slices.
pub(crate) const PROTECTED: [(&str, i64); 2] = [("replicas", -1), ("slices", 0)];
/// Enough objects that each target owns some. The larger ones are cut into slices.
pub(crate) const OBJECTS: usize = 16;
/// A shard has an index on disk from 8 MiB on.
const MEMBERS: [(&str, usize); 3] = [("first.txt", 10), ("large.txt", 9 << 20), ("last.txt", 1000)];

fn object(number: usize) -> Vec<u8> {
    text(&format!("object {number}"), number * 40_001)
}

/// The access key of the user `ann`.
pub(crate) fn key() -> Key {
    Key { id: "KEY-OF-ANN".into(), secret: "the secret of a user".into() }
}

/// Stores the data. `scratch` is a directory outside the nodes.
pub(crate) fn store(world: &World, scratch: &Path) {
    for (bucket, limit) in PROTECTED {
        let ec =
            json!({"enabled": true, "objsize_limit": limit, "data_slices": 3, "parity_slices": 2 + limit});
        let create = json!({"action": "create-bck", "value": {"ec": ec}}).to_string();
        change(
            world,
            1,
            &format!("POST /v1/buckets/{bucket}?provider=ais&dont_head_remote_bck=true"),
            &[],
            create.as_bytes(),
        );
        (0..OBJECTS).for_each(|n| change(world, 1, &format!("PUT /{bucket}/o{n}"), &[], &object(n)));
    }
    for (name, len) in MEMBERS {
        std::fs::write(scratch.join(name), text(name, len)).unwrap();
    }
    let mut tar = Command::new("tar");
    tar.args(["--create", "--owner=root:0", "--group=root:0"]).args(MEMBERS.map(|(name, _)| name));
    change(world, ALONE, "PUT /data/shard.tar", &[], &tar.current_dir(scratch).output().unwrap().stdout);
    for (line, body) in [
        ("POST /v1/users/ann", json!({"rights": [{"allow": ["read"], "on": "ais://copied"}]})),
        ("POST /v1/keys", json!({"user": "ann", "id": key().id, "secret": key().secret})),
        ("PUT /v1/quotas", json!({"bucket": "ais://copied", "objects": 3})),
        ("PUT /v1/rates", json!({"user": "ann", "requests": 500})),
    ] {
        let answer = world.of(ALONE, line, &[], body.to_string().as_bytes());
        assert!(answer.status < 300, "{line}: {}", answer.text());
    }
}

/// Requests for that data.
pub(crate) fn ask_for_all(world: &World) -> Vec<Recorded> {
    let members = MEMBERS.map(|(name, _)| format!("GET /v1/objects/data/shard.tar?archpath={name}"));
    let alone = members.into_iter().chain(["GET /v1/users".into(), "GET /v1/rates".into()]);
    let protected = PROTECTED.into_iter().flat_map(|(bucket, _)| {
        let whole = [format!("HEAD /v1/buckets/{bucket}?provider=ais"), format!("GET /{bucket}?list-type=2")];
        (0..OBJECTS).map(move |n| format!("GET /{bucket}/o{n}")).chain(whole)
    });
    let lines = alone.map(|line| (ALONE, line)).chain(protected.map(|line| (2, line)));
    lines.map(|(node, line)| Recorded::new(world, node, &line, "")).collect()
}

/// Checks that the user's key and the quota hold, and that the stored replicas and slices stand in for a dead target.
pub(crate) fn check(world: &mut World) {
    let as_ann = |line: &str| world.ask_with(&key(), ALONE, line, &[], b"").unwrap().status;
    assert_eq!([as_ann("GET /copied/block"), as_ann("GET /data/block")], [200, 403]);
    crate::nodes::until("the quota holds", || {
        world.of(ALONE, "PUT /copied/more", &[], b"x").text().contains("quota").then_some(())
    });
    world.kill_last();
    for (bucket, _) in PROTECTED {
        for n in 0..OBJECTS {
            assert!(world.of(1, &format!("GET /{bucket}/o{n}"), &[], b"").body == object(n), "{bucket}/o{n}");
        }
    }
}
