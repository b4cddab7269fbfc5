//! A write at an origin never takes its bytes from an outdated cached copy.

use serde_json::json;

use super::{job, ok, origin_for, tar};
use crate::archive_rig::members;
use crate::nodes::{Cluster, until};
use crate::origin::{Fault, FaultOrigin};

/// Number of objects of a job. With two targets, most runs have sources and results at both.
const NAMES: usize = 8;

struct World {
    cluster: Cluster,
    origin: FaultOrigin,
    dir: tempfile::TempDir,
}

impl World {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let origin = origin_for(dir.path());
        let cluster = Cluster::start(dir.path(), 1, 2, false);
        ok(&cluster, "HEAD /s3/remote", &[], b"");
        crate::nodes::set_default_ttl(cluster.nodes[0].port);
        Self { cluster, origin, dir }
    }

    /// Has the cluster cache `old`, and then replaces the object at the origin.
    fn outdate(&self, name: &str, old: &[u8], new: &[u8]) {
        self.origin.put(name, old);
        assert_eq!(ok(&self.cluster, &format!("GET /s3/remote/{name}"), &[], b"").body, old);
        let cached = format!("HEAD /v1/objects/remote/{name}?provider=aws&presence=2");
        let is_cached = || crate::archive_rig::follow(&self.cluster, &cached, &[], b"").status == 200;
        until("the object is cached", || is_cached().then_some(()));
        self.origin.put(name, new);
    }

    /// A name with this prefix that has the same owner as `other`, or another one.
    fn name(&self, prefix: &str, other: &str, same_owner: bool) -> String {
        let owner = |name: &str| {
            let redirect =
                self.cluster.of(0, &format!("GET /v1/objects/remote/{name}?provider=aws"), &[], b"");
            crate::archive_rig::address(redirect.field("location").unwrap()).0
        };
        (0..)
            .map(|i| format!("{prefix}{i}"))
            .find(|name| (owner(name) == owner(other)) == same_owner)
            .unwrap()
    }

    fn at_origin(&self, name: &str) -> Vec<u8> {
        self.origin.object(name).unwrap_or_else(|| panic!("{name} is not at the origin")).body
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn copies_have_the_origins_content() {
    let world = World::start();
    let cluster = &world.cluster;
    let s3 = |from: &str, to: &str| {
        let fields = [&format!("x-amz-copy-source: remote/{from}"), "x-amz-metadata-directive: REPLACE"];
        ok(cluster, &format!("PUT /s3/remote/{to}"), &fields, b"");
    };
    let in_parts = |from: &str, to: &str| {
        let between = |text: String, tag: &str| {
            let rest = text.split_once(&format!("<{tag}>")).unwrap().1;
            rest.split_once('<').unwrap().0.to_owned()
        };
        let id = between(ok(cluster, &format!("POST /s3/remote/{to}?uploads"), &[], b"").text(), "UploadId");
        let fields = [&format!("x-amz-copy-source: remote/{from}"), "x-amz-copy-source-range: bytes=0-2"];
        let part = ok(cluster, &format!("PUT /s3/remote/{to}?partNumber=1&uploadId={id}"), &fields, b"");
        let part =
            format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", between(part.text(), "ETag"));
        let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        ok(cluster, &format!("POST /s3/remote/{to}?uploadId={id}"), &[], parts.as_bytes());
    };
    let ais = |from: &str, to: &str| {
        let to = format!("aws%2F%40%23%2Fremote%2F{to}");
        ok(cluster, &format!("PUT /v1/objects/remote/{from}?provider=aws&object_to={to}"), &[], b"");
    };
    let ways = [("s3", &s3 as &dyn Fn(&str, &str)), ("parts", &in_parts), ("ais", &ais)];
    for (way, copy) in ways {
        for same_owner in [true, false] {
            let from = format!("{way}-{same_owner}");
            let to = world.name(&format!("{from}-to"), &from, same_owner);
            world.outdate(&from, b"old", b"new");
            copy(&from, &to);
            assert_eq!(world.at_origin(&to), b"new", "{from}");
        }
    }
    world.outdate("itself", b"old", b"new");
    s3("itself", "itself");
    assert_eq!(world.at_origin("itself"), b"new");

    // An object that was deleted at the origin does not come back.
    world.outdate("gone", b"old", b"new");
    world.origin.remove("gone");
    assert_eq!(cluster.of(0, "PUT /s3/remote/back", &["x-amz-copy-source: remote/gone"], b"").status, 404);
    assert_eq!(world.origin.object("back"), None);

    // A copy that stays in the cluster does not depend on the origin.
    cluster.create(0, "local");
    world.outdate("kept", b"old", b"new");
    let asked = world.origin.count("GET") + world.origin.count("HEAD");
    ok(cluster, "PUT /s3/local/o", &["x-amz-copy-source: remote/kept"], b"");
    assert_eq!(world.origin.count("GET") + world.origin.count("HEAD"), asked);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn jobs_write_the_origins_content() {
    let world = World::start();
    let (cluster, dir) = (&world.cluster, world.dir.path());
    let remote = json!({"name": "remote", "provider": "aws"});
    let outdate_all = |round: &str| -> Vec<String> {
        let names: Vec<String> = (0..NAMES).map(|i| format!("{round}{i}.tar")).collect();
        for (i, name) in names.iter().enumerate() {
            world.outdate(name, &tar(dir, &format!("{i}.x"), b"old"), &tar(dir, &format!("{i}.x"), b"new"));
        }
        names
    };

    let names = outdate_all("c");
    let copy =
        json!({"action": "copy-listrange", "value": {"objnames": names, "tobck": remote, "prepend": "to-"}});
    // The first checks meet an origin that fails for longer than one request tries.
    world.origin.fail("GET", &[Fault::Refuse(500, "InternalError"); 5 * NAMES]);
    for _ in 0..2 {
        job(cluster, "POST /v1/buckets/remote?provider=aws", &copy);
        for name in &names {
            assert!(world.at_origin(&format!("to-{name}")) == world.at_origin(name), "{name}");
            // The cached copy of the result must not make the next job skip this object.
            world.origin.put(&format!("to-{name}"), b"replaced");
        }
    }
    // The origin copies an object that a check has evicted, so faults may be left.
    world.origin.heal();

    let names = outdate_all("a");
    let archive = json!({"action": "archive", "value": {"archname": "all.tar", "objnames": names}});
    job(cluster, "PUT /v1/buckets/remote?provider=aws", &archive);
    let expected: Vec<_> = names.iter().map(|name| (name.clone(), world.at_origin(name))).collect();
    assert!(members(&world.at_origin("all.tar"), ".tar", dir) == expected);

    outdate_all("s");
    let sort = json!({"input_bck": remote, "input_format": {"template": format!("s{{0..{}}}.tar", NAMES - 1)},
        "output_format": "sorted-%d", "output_shard_size": "1MB"});
    job(cluster, "POST /v1/sort", &sort);
    let expected: Vec<_> = (0..NAMES).map(|i| (format!("{i}.x"), b"new".to_vec())).collect();
    assert_eq!(members(&world.at_origin("sorted-0.tar"), ".tar", dir), expected);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_partial_object_is_checked_and_takes_no_metadata() {
    let world = World::start();
    let cluster = &world.cluster;
    world.origin.put_as("large", &vec![1; 6 << 20], "old");
    ok(cluster, "GET /s3/remote/large", &["Range: bytes=0-9"], b"");
    let patch = "PATCH /v1/objects/remote/large?provider=aws";
    assert_eq!(crate::archive_rig::follow(cluster, patch, &[], br#"{"value":{"k":"v"}}"#).status, 404);
    world.origin.put("large", b"new");
    ok(cluster, "PUT /s3/remote/copy", &["x-amz-copy-source: remote/large"], b"");
    assert_eq!(world.at_origin("copy"), b"new");
}
