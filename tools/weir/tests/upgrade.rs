//! A rolling upgrade: the test upgrades the nodes of the previous release one by one while clients read and write. Then it
//! downgrades them. Everything that the older version stored stays readable. `cargo xtask upgrade` builds the older
//! program.

mod pending;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::Value;

use crate::nodes;
use crate::nodes::{Answer, Cluster, During, WAIT_MAX, WEIR, ask, content, repeat};

/// Objects of the older version, as name and size. Some names must be escaped on disk, and some sizes need a sidecar
/// for their block checksums.
const OBJECTS: [(&str, usize); 7] = [
    ("empty", 0),
    ("small", 1000),
    ("in/a/directory", 70_000),
    ("in", 5),
    ("twice//slashed", 6),
    ("large", 3 << 20),
    ("larger", 20 << 20),
];

/// Stops the clients at the end of the test, and also if an assertion fails.
struct Stop<'s>(&'s AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Repeats a request, as clients do, while nodes restart.
fn steadily(port: u16, line: &str, fields: &[&str], body: &[u8]) -> Answer {
    repeat(During::Kill, line, || ask(port, line, fields, body))
}

/// Stores objects and reads them, until it is told to stop. Returns the number of objects.
fn load(ports: &[u16], stored: &Mutex<BTreeMap<String, u64>>, next: &AtomicU64, stop: &AtomicBool) -> u64 {
    let mut written = 0;
    while !stop.load(Ordering::Relaxed) {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        let (name, port) = (format!("load/{seed}"), ports[seed as usize % ports.len()]);
        let put = steadily(port, &format!("PUT /data/{name}"), &[], &content(seed, 10_000));
        assert_eq!(put.status, 200, "{name}: {}", put.text());
        stored.lock().unwrap().insert(name, seed);
        let (name, seed) = {
            let stored = stored.lock().unwrap();
            let (name, seed) = stored.iter().nth(seed as usize * 7 % stored.len()).unwrap();
            (name.clone(), *seed)
        };
        let read = steadily(port, &format!("GET /data/{name}"), &[], b"");
        assert!(
            read.status == 200 && read.body == content(seed, 10_000),
            "{name} of {port}: {}",
            read.status
        );
        if seed.is_multiple_of(16) {
            let (name, bytes) = (format!("/protected/{seed}"), content(seed, 3 << 20));
            assert_eq!(steadily(port, &format!("PUT {name}"), &[], &bytes).status, 200, "{name}");
            assert!(steadily(port, &format!("GET {name}"), &[], b"").body == bytes, "{name}");
        }
        written += 1;
    }
    written
}

/// Stops a node, and restarts it with `program`. Waits until all nodes agree again.
fn replace(cluster: &mut Cluster, node: usize, program: &Path) {
    let running = &mut cluster.nodes[node];
    running.signal("TERM");
    running.ended();
    running.program = program.to_owned();
    running.start();
    cluster.agreed(None);
}

/// Replaces all nodes in the order that the guide gives: targets, gateways, and the leader last.
fn replace_all(cluster: &mut Cluster, program: &Path) {
    let gateways = cluster.gateways;
    (gateways..cluster.nodes.len()).for_each(|target| replace(cluster, target, program));
    let map = cluster.agreed(None);
    let leader = map["proxy_si"]["public_net"]["daemon_port"].as_str().unwrap().parse::<u16>().unwrap();
    let leads = |i: &usize| cluster.nodes[*i].port == leader;
    let (last, others): (Vec<usize>, Vec<usize>) = (0..gateways).partition(leads);
    others.into_iter().chain(last).for_each(|gateway| replace(cluster, gateway, program));
}

#[test]
#[ignore = "needs an older program: cargo xtask upgrade"]
fn a_cluster_is_upgraded_and_goes_back_under_load() {
    let old = PathBuf::from(std::env::var_os("WEIR_OLD").expect("WEIR_OLD: the path of an older program"));
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("weir.toml"), "intra_tls = \"required\"\n").unwrap();
    let mut cluster = Cluster::prepare(dir.path(), 3, 3, false, &["mp2"]);
    cluster.nodes.iter_mut().for_each(|node| node.program.clone_from(&old));
    cluster.nodes.iter_mut().for_each(nodes::Node::start);
    cluster.agreed(None);
    cluster.create(0, "data");
    let kinds = [
        ("copied", r#"{"mirror":{"enabled":true,"copies":2}}"#),
        ("hasty", r#"{"durability":"relaxed"}"#),
        ("protected", r#"{"ec":{"enabled":true,"objsize_limit":-1,"parity_slices":1}}"#),
    ];
    for (bucket, props) in kinds {
        cluster.create(0, bucket);
        let action = format!(r#"{{"action":"set-bprops","value":{props}}}"#);
        let set = cluster.of(0, &format!("PATCH /v1/buckets/{bucket}?provider=ais"), &[], action.as_bytes());
        assert_eq!(set.status, 200, "{}", set.text());
    }
    let fields = ["Content-Type: text/x-old", "x-amz-meta-from: the older version"];
    for bucket in ["data", "copied", "hasty"] {
        for (name, bytes) in OBJECTS {
            let line = format!("PUT /{bucket}/{name}");
            assert_eq!(cluster.of(1, &line, &fields, &content(bytes as u64, bytes)).status, 200, "{line}");
        }
    }
    // An upload that the older version begins and another one completes.
    let begun = cluster.of(0, "POST /data/parts?uploads", &[], b"").text();
    let upload = begun.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap().to_owned();
    let part = |cluster: &Cluster, number: u64, bytes: usize| {
        let line = format!("PUT /data/parts?partNumber={number}&uploadId={upload}");
        let put = cluster.of(2, &line, &[], &content(number, bytes));
        format!("<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>", put.field("etag").unwrap())
    };
    let first = part(&cluster, 1, 5 << 20);

    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let (stored, next, stop) = (Mutex::default(), AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let stop_clients = Stop(&stop);
        let clients: Vec<_> = (0..2).map(|_| scope.spawn(|| load(&ports, &stored, &next, &stop))).collect();
        let looks_the_same = |cluster: &Cluster| {
            for bucket in ["data", "copied", "hasty"] {
                for (i, (name, bytes)) in OBJECTS.iter().enumerate() {
                    let got = steadily(ports[i % ports.len()], &format!("GET /{bucket}/{name}"), &[], b"");
                    assert!(
                        got.status == 200 && got.body == content(*bytes as u64, *bytes),
                        "{bucket}/{name}"
                    );
                    assert_eq!(got.field("content-type"), Some("text/x-old"));
                    assert_eq!(got.field("x-amz-meta-from"), Some("the older version"));
                }
                let line = format!("HEAD /v1/buckets/{bucket}?provider=ais");
                let props = steadily(cluster.nodes[0].port, &line, &[], b"");
                let props: Value = serde_json::from_str(props.field("ais-bucket-props").unwrap()).unwrap();
                assert_eq!(props["mirror"]["enabled"], bucket == "copied", "{bucket}");
            }
        };
        replace_all(&mut cluster, Path::new(WEIR));
        looks_the_same(&cluster);
        let parts = first + &part(&cluster, 2, 100);
        let complete = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let line = format!("POST /data/parts?uploadId={upload}");
        assert_eq!(cluster.of(0, &line, &[], complete.as_bytes()).status, 200);
        replace_all(&mut cluster, &old);
        looks_the_same(&cluster);
        let whole = steadily(ports[0], "GET /data/parts", &[], b"");
        assert!(whole.body == [content(1, 5 << 20), content(2, 100)].concat());
        drop(stop_clients);
        let written: u64 = clients.into_iter().map(|client| client.join().unwrap()).sum();
        assert!(written > 0, "no load in {WAIT_MAX:?}");
    });
    for (name, seed) in stored.into_inner().unwrap() {
        let read = steadily(ports[seed as usize % ports.len()], &format!("GET /data/{name}"), &[], b"");
        assert!(read.status == 200 && read.body == content(seed, 10_000), "{name} is lost: {}", read.status);
    }
}
