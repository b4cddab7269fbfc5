//! The kinds of data that came with the fourth release: pending write-back, immutable prefixes, and the default TTL.

use serde_json::{Value, json};

use super::answers::Recorded;
use super::record::{change, text};
use super::world::{ALONE, NODES, World};
use crate::nodes::output_of;
use crate::origin::Fault;

pub(super) const DEFAULT_TTL: &str = "2h0m";
/// The cached objects of the archive. Under a TTL, a restarted node would revalidate them at an origin that has lost them.
const IMMUTABLE: [(&str, &str); 3] =
    [("s3://remote", ""), ("s3://ruled", "partial"), ("s3://ruled", "pinned/old")];
/// The pending objects with their sizes. The last one had an earlier version, which is pending too.
const PENDING: [(&str, usize); 4] = [("empty", 0), ("small", 900), ("weights", 3 << 20), ("latest", 70_000)];
/// An object at the origin whose deletion is pending.
const DELETED: &str = "deleted";
/// The standalone node and one node of the cluster. They share the origin, so each has a prefix.
const ENTRIES: [usize; 2] = [ALONE, 1];

fn key(node: usize, name: &str) -> String {
    format!("run-{}/{name}", NODES[node])
}

/// Makes the origin refuse all changes, so that they stay pending.
pub(super) fn block_origin(world: &World) {
    for kind in ["PUT", "DELETE"] {
        world.origin.fail(kind, &vec![Fault::Refuse(403, "AccessDenied"); 100_000]);
    }
}

pub(super) fn store(world: &World) {
    for node in ENTRIES {
        output_of(world.client(node).args(["cache", "default", DEFAULT_TTL]));
        for (bucket, prefix) in IMMUTABLE {
            let rule = json!({"bucket": bucket, "prefix": prefix, "immutable": true});
            change(world, node, "PUT /v1/cache", &[], rule.to_string().as_bytes());
        }
        let rule = json!({"bucket": "s3://later", "prefix": key(node, ""), "write_back": true});
        change(world, node, "PUT /v1/cache", &[], rule.to_string().as_bytes());
        world.origin.put(&key(node, DELETED), b"old");
    }
    block_origin(world);
    for node in ENTRIES {
        for (name, len) in [("latest", 10)].into_iter().chain(PENDING) {
            let line = format!("PUT /later/{}", key(node, name));
            change(world, node, &line, &["x-amz-meta-step: 7"], &text(name, len));
        }
        change(world, node, &format!("DELETE /later/{}", key(node, DELETED)), &[], b"");
    }
}

/// Requests for that data.
pub(super) fn ask_for_all(world: &World) -> Vec<Recorded> {
    let of_node = |node| {
        let names = PENDING.map(|(name, _)| name).into_iter().chain([DELETED]);
        names.map(move |name| Recorded::new(world, node, &format!("GET /later/{}", key(node, name)), ""))
    };
    ENTRIES.into_iter().flat_map(of_node).collect()
}

/// Checks that every pending change reaches the origin.
pub(super) fn check(world: &World) {
    for node in ENTRIES {
        let shown = world.of(node, "GET /v1/cache/pending?bucket=s3://later", &[], b"");
        let shown: Value = serde_json::from_slice(&shown.body).unwrap();
        assert_eq!(shown["write_back"][0]["pending"]["changes"], PENDING.len() + 2, "{shown}");
        assert_eq!(world.origin.object(&key(node, "latest")), None);
        world.origin.put(&key(node, DELETED), b"old");
    }
    world.origin.heal();
    for node in ENTRIES {
        output_of(world.client(node).args(["flush", &format!("s3://later/{}", key(node, ""))]));
        for (name, len) in PENDING {
            let arrived = world.origin.object(&key(node, name)).unwrap();
            assert!(arrived.body == text(name, len) && arrived.headers["x-amz-meta-step"] == "7", "{name}");
        }
        assert_eq!(world.origin.object(&key(node, DELETED)), None);
    }
}

/// A restore counts as a possible loss, which the operator must accept. The changes stay pending.
pub(super) fn resume_after_restore(world: &World) {
    block_origin(world);
    for node in ENTRIES {
        let flush = world.client(node).args(["flush", "s3://later"]).output().unwrap();
        let message = String::from_utf8_lossy(&flush.stderr);
        assert!(!flush.status.success() && message.contains("may be lost"), "{message}");
        change(
            world,
            node,
            "POST /v1/cache/pending",
            &[],
            br#"{"bucket": "s3://later", "action": "resume", "accepts_loss": true}"#,
        );
    }
}
