//! While the owner of a remote object is away, every other node reads and writes the object at its origin.

use std::path::Path;

use serde_json::{Value, json};

use super::{ok, origin_for, tar};
use crate::archive_rig::{follow, members, redirected, whole};
use crate::nodes::{Answer, Cluster, During, Node, ask, content, free_ports, repeat, until};
use crate::origin::FaultOrigin;

const OBJECTS: usize = 12;

fn body(object: usize, version: u64) -> Vec<u8> {
    content((object as u64) << 8 | version, if object.is_multiple_of(4) { 300_000 } else { 1000 + object })
}

/// Sends a request, and follows a redirect.
fn through(port: u16, line: &str, fields: &[&str], body: &[u8]) -> Answer {
    redirected(ask(port, line, fields, body).unwrap(), line, fields, body)
}

/// Puts objects and shards of a version at the origin.
fn fill(origin: &FaultOrigin, dir: &Path, version: u64) {
    for object in 0..OBJECTS {
        origin.put(&format!("o{object}"), &body(object, version));
        origin.put(&format!("s{object}.tar"), &tar(dir, "member", &body(object, version)));
    }
}

/// Reads the object in every way through a node. Each request is sent once.
#[track_caller]
fn reads(port: u16, object: usize, version: u64) {
    let expected = body(object, version);
    let length = expected.len().to_string();
    for path in [format!("/s3/remote/o{object}"), format!("/v1/objects/remote/o{object}?provider=aws")] {
        let all = through(port, &format!("GET {path}"), &[], b"");
        assert!(all.status == 200 && all.body == expected, "{path}: {}", all.head);
        let range = through(port, &format!("GET {path}"), &["Range: bytes=10-99"], b"");
        assert!(range.status == 206 && range.body == expected[10..100], "{path}: {}", range.head);
        let head = through(port, &format!("HEAD {path}"), &[], b"");
        assert_eq!((head.status, head.field("content-length")), (200, Some(length.as_str())), "{path}");
    }
}

/// Reads objects and members of shards in one batch.
#[track_caller]
fn batch(port: u16, dir: &Path, objects: &[usize], shards: &[usize], version: u64) {
    let plain = objects.iter().map(|object| json!({"objname": format!("o{object}")}));
    let packed = shards.iter().map(|shard| json!({"objname": format!("s{shard}.tar"), "archpath": "member"}));
    let request = json!({"in": plain.chain(packed).collect::<Vec<_>>(), "strm": true}).to_string();
    let answer = through(port, "GET /v1/ml/moss/remote?provider=aws", &[], request.as_bytes());
    assert_eq!(answer.status, 200, "{}", answer.text());
    let got = members(&whole(&answer).unwrap(), ".tar", dir).into_iter().map(|(_, bytes)| bytes);
    assert!(got.eq(objects.iter().chain(shards).map(|object| body(*object, version))));
}

/// A gateway and three targets that have cached version 1 of all objects.
struct World {
    cluster: Cluster,
    origin: FaultOrigin,
    dir: tempfile::TempDir,
}

impl World {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let origin = origin_for(dir.path());
        fill(&origin, dir.path(), 1);
        let cluster = Cluster::start(dir.path(), 1, 3, false);
        crate::nodes::set_default_ttl(cluster.nodes[0].port);
        (0..OBJECTS).for_each(|object| drop(ok(&cluster, &format!("GET /s3/remote/o{object}"), &[], b"")));
        Self { cluster, origin, dir }
    }

    fn owner(&self, name: &str) -> usize {
        let answer = self.cluster.of(0, &format!("DELETE /v1/objects/remote/{name}?provider=aws"), &[], b"");
        let port = crate::archive_rig::address(answer.field("location").unwrap()).0;
        self.cluster.nodes.iter().position(|node| node.port == port).unwrap()
    }

    /// The target that owns the first object, and the numbers of its objects.
    fn victim(&self) -> (usize, Vec<usize>) {
        let victim = self.owner("o0");
        (victim, (0..OBJECTS).filter(|object| self.owner(&format!("o{object}")) == victim).collect())
    }

    fn port(&self, node: usize) -> u16 {
        self.cluster.nodes[node].port
    }

    fn wait_until_one_is_away(&self) {
        until("the target is marked away", || {
            let map: Value =
                serde_json::from_slice(&self.cluster.ask(0, "GET /v1/daemon?what=smap", &[], b"")?.body)
                    .ok()?;
            map["tmap"].as_object()?.values().any(|target| !target["silent_since"].is_null()).then_some(())
        });
    }

    fn objects(&self, node: usize) -> usize {
        fn count(dir: &Path) -> usize {
            let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
            let of = |path: std::path::PathBuf| match path.is_dir() {
                true => count(&path),
                false => usize::from(path.to_string_lossy().contains("%ob")),
            };
            entries.map(of).sum()
        }
        let disk = self.dir.path().join(format!("n{node}/mp1"));
        count(&disk) + crate::eviction::extents::in_file(&disk.join("%wk/extents.0")).len()
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn objects_of_a_killed_owner_are_read_but_not_kept() {
    let mut world = World::start();
    let (victim, lost) = world.victim();
    let shards: Vec<_> =
        (0..OBJECTS).filter(|shard| world.owner(&format!("s{shard}.tar")) == victim).collect();
    let absent = (0..).map(|i| format!("absent{i}")).find(|name| world.owner(name) == victim).unwrap();
    let others: Vec<_> = (1..4).filter(|node| *node != victim).collect();
    world.cluster.create(0, "local");
    let copies: Vec<_> = others.iter().map(|node| world.cluster.name_of("local", *node)).collect();
    world.cluster.create(0, "front");
    let backend =
        json!({"action": "set-bprops", "value": {"backend_bck": {"name": "remote", "provider": "aws"}}});
    ok(&world.cluster, "PATCH /v1/buckets/front?provider=ais", &[], backend.to_string().as_bytes());
    world.cluster.nodes[victim].kill();

    // The first round begins before the owner is marked away. The second shows that no node has kept a copy.
    for version in [1, 2] {
        fill(&world.origin, world.dir.path(), version);
        for port in [0].iter().chain(&others).map(|node| world.port(*node)) {
            lost.iter().for_each(|object| reads(port, *object, version));
            assert_eq!(through(port, &format!("GET /s3/remote/{absent}"), &[], b"").status, 404);
            batch(port, world.dir.path(), &lost, &shards, version);
            for shard in shards.iter().take(2) {
                let line = format!("GET /v1/objects/remote/s{shard}.tar?provider=aws&archpath=member");
                assert!(through(port, &line, &[], b"").body == body(*shard, version));
            }
        }
        for copy in &copies {
            let s3 = format!("PUT /s3/local/{copy}");
            let ais =
                format!("PUT /v1/objects/remote/o0?provider=aws&object_to=ais%2F%40%23%2Flocal%2F{copy}");
            for (line, fields) in [(s3, &["x-amz-copy-source: remote/o0"][..]), (ais, &[])] {
                ok(&world.cluster, &line, fields, b"");
                assert!(
                    ok(&world.cluster, &format!("GET /s3/local/{copy}"), &[], b"").body == body(0, version)
                );
                ok(&world.cluster, &format!("DELETE /s3/local/{copy}"), &[], b"");
            }
        }
        world.wait_until_one_is_away();
    }
    assert_eq!(world.origin.changes(), 0);
    assert!(
        others.iter().map(|node| world.objects(*node)).sum::<usize>() <= OBJECTS - lost.len() + copies.len()
    );
    // An `ais://` bucket that stands for the remote one has the same owners and stand-ins.
    for line in ["GET /s3/front/o0", "GET /v1/objects/front/o0?provider=ais"] {
        assert!(ok(&world.cluster, line, &[], b"").body == body(0, 2), "{line}");
    }
    let items: Vec<_> = (0..OBJECTS).map(|object| json!({"objname": format!("o{object}")})).collect();
    let request = json!({"in": items, "strm": true}).to_string();
    let all = ok(&world.cluster, "GET /v1/ml/moss/front?provider=ais", &[], request.as_bytes());
    assert_eq!(members(&whole(&all).unwrap(), ".tar", world.dir.path()).len(), OBJECTS);

    // Only the owner knows whether it has a copy.
    let is_cached = "HEAD /v1/objects/remote/o0?provider=aws&presence=2";
    assert_eq!(world.cluster.of(0, is_cached, &[], b"").status, 503);

    let props = json!({"action": "set-bprops", "value": {"features": "Disable-Cold-GET"}}).to_string();
    ok(&world.cluster, "PATCH /v1/buckets/remote?provider=aws", &[], props.as_bytes());
    for line in ["GET /s3/remote/o0", "GET /v1/objects/remote/o0?provider=aws"] {
        assert_eq!(world.cluster.of(0, line, &[], b"").status, 503, "{line}");
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn reads_that_wait_for_a_frozen_owner_go_to_a_stand_in() {
    let world = World::start();
    let (victim, lost) = world.victim();
    let other = world.port(victim % 3 + 1);
    world.cluster.nodes[victim].signal("STOP");
    std::thread::scope(|scope| {
        scope.spawn(|| batch(other, world.dir.path(), &lost, &[], 1));
        for port in [world.port(0), other] {
            scope
                .spawn(move || assert!(ask(port, "GET /s3/remote/o0", &[], b"").unwrap().body == body(0, 1)));
        }
    });
    world.wait_until_one_is_away();
    (0..OBJECTS).for_each(|object| reads(world.port(0), object, 1));

    // The owner returns with its cached copies.
    world.cluster.nodes[victim].signal("CONT");
    world.cluster.agreed(None);
    // The map shows it a moment before it serves. A HEAD fetches no bytes, so this wait cannot refill its cache.
    until("the owner answers instead of the origin", || {
        let before = world.origin.count("HEAD");
        let status = ask(world.port(0), "HEAD /s3/remote/o0", &[], b"")?.status;
        (status == 200 && world.origin.count("HEAD") == before).then_some(())
    });
    let asked = world.origin.count("GET") + world.origin.count("RANGE");
    reads(world.port(0), 0, 1);
    assert_eq!(world.origin.count("GET") + world.origin.count("RANGE"), asked);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn an_owner_that_returns_serves_no_immutable_object_that_was_written_without_it() {
    let mut world = World::start();
    let victim = world.owner("o0");
    let of_victim = |directory: &str, count| {
        let names = (0..).map(|number| format!("{directory}/{number}"));
        Vec::from_iter(names.filter(|name| world.owner(name) == victim).take(count))
    };
    let (written, untouched) = (of_victim("out", 6), of_victim("data", 1).remove(0));
    let mut set = crate::nodes::weir_at(world.port(0));
    crate::nodes::output_of(set.args(["cache", "set", "s3://remote", "--immutable"]));
    for name in written.iter().chain([&untouched]) {
        world.origin.put(name, b"old");
        ok(&world.cluster, &format!("GET /s3/remote/{name}"), &[], b"");
        // The client has the object before the disk, and the next lookup waits for it.
        ok(&world.cluster, &format!("HEAD /s3/remote/{name}"), &[], b"");
    }
    world.cluster.nodes[victim].kill();

    let s3 = |at: usize| format!("/s3/remote/{}", written[at]);
    let ais = |at: usize| format!("/v1/objects/remote/{}?provider=aws", written[at]);
    let large = content(1, 700_001);
    let bodies = [Some(&b"new"[..]), Some(&large), Some(b""), None, None, None];
    for (path, body) in [s3(0), s3(1), ais(2), s3(3), ais(4)].into_iter().zip(bodies) {
        let method = if body.is_some() { "PUT" } else { "DELETE" };
        if path.starts_with("/v1") {
            // Until then, the gateway may redirect to the owner.
            world.wait_until_one_is_away();
        }
        // The dying process may still accept the first write, which then gets 503 and must be retried.
        let line = format!("{method} {path}");
        let send = || Some(follow(&world.cluster, &line, &[], body.unwrap_or_default()));
        let answer = repeat(During::Change, &line, send);
        assert!(answer.status < 300, "{line}: {}", answer.text());
    }
    let many = format!("<Delete><Object><Key>{}</Key></Object></Delete>", written[5]);
    assert!(ok(&world.cluster, "POST /s3/remote?delete", &[], many.as_bytes()).text().contains("<Deleted>"));

    world.cluster.nodes[victim].start();
    world.cluster.agreed(None);
    for (at, body) in bodies.into_iter().enumerate() {
        let read = world.cluster.of(victim, &format!("GET {}", s3(at)), &[], b"");
        assert!((read.status == 200).then_some(&read.body[..]) == body, "{at}: {}", read.head);
        assert!(world.origin.object(&written[at]).map(|object| object.body).as_deref() == body, "{at}");
    }
    let asked = || world.origin.count("HEAD") + world.origin.count("GET");
    let before = asked();
    assert_eq!(world.cluster.of(victim, &format!("GET /s3/remote/{untouched}"), &[], b"").body, b"old");
    assert_eq!(asked(), before, "other directories stay immutable");
}

/// Each host is a gateway and a target. The first one leads, so the others must serve without a leader.
#[test]
#[ignore = "slow: cargo xtask test"]
fn two_of_three_hosts_serve_every_object() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin_for(dir.path());
    fill(&origin, dir.path(), 1);
    let (first, secret) = (free_ports(9), dir.path().join("secret"));
    std::fs::write(&secret, "the secret of this cluster\n").unwrap();
    let seeds = [first + 3, first + 4, first + 5];
    let host = |i: u16| {
        let mut host = Node::new(
            dir.path(),
            &format!("n{i}"),
            "both",
            [0, 3, 6].map(|at| first + at + i),
            &seeds,
            &secret,
        );
        host.also("mp1");
        host.start();
        host
    };
    let mut hosts = [0, 1, 2].map(host);
    for host in &hosts {
        until("all hosts vote and are ready", || {
            ask(host.port, "GET /metrics", &[], b"")
                .filter(|figures| figures.text().contains("weir_raft_voters 3"))?;
            ask(host.port, "GET /v1/health?prr=true", &[], b"").filter(|ready| ready.status == 200)
        });
    }
    // Half of the objects are cached.
    (0..OBJECTS / 2).for_each(|object| reads(hosts[1].port, object, 1));
    hosts[0].kill();
    for host in &hosts[1..] {
        (0..OBJECTS).for_each(|object| reads(host.port, object, 1));
    }
    let all: Vec<_> = (0..OBJECTS).collect();
    batch(hosts[1].port, dir.path(), &all, &all, 1);
}
