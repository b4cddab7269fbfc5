//! Has the latest release store data, and makes an archive of its directories and answers.

use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::answers::Recorded;
use super::world::{ALONE, NODES, World, configure};
use super::{fifth, fourth, second, sixth, third};
use crate::nodes::until;

/// Bytes that stand for themselves in the path of a signed request.
const PATH: AsciiSet = NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Names and sizes. Some names must be escaped on disk, and some sizes need a sidecar for their block checksums.
const OBJECTS: [(&str, usize); 19] = [
    ("empty", 0),
    ("one byte", 1),
    ("block", 4096),
    ("largest in the journal", 65_536),
    ("larger", 65_537),
    ("in/a/directory", 300_001),
    ("in", 5),
    ("large", 3 << 20),
    ("with checksums beside it", 9 << 20),
    ("twice//slashed", 10),
    ("../up/./and/..", 11),
    ("a/directory/", 0),
    ("Ähre/🌾 größer", 12),
    ("a+b&c=d?e#f%20g%2Fh", 13),
    ("\"quoted\" <'tag'>\\", 14),
    ("%ob/@ais/#x/%mu", 15),
    (".weir/identity", 16),
    ("replaced", 17),
    ("changed", 18),
];

/// Buckets of each cluster: the name, the properties at creation, and the properties that are set after the objects are
/// stored.
fn buckets() -> [(&'static str, Value, Value); 5] {
    let none = || json!({});
    [
        // With one copy, the last changes are only in a journal.
        ("data", json!({"ec": {"enabled": false}, "mirror": {"enabled": false}}), none()),
        ("copied", json!({"mirror": {"enabled": true, "copies": 2}}), none()),
        ("hasty", json!({"durability": "relaxed", "etag": "fast", "checksum": {"type": "md5"}}), none()),
        (
            "read-only",
            json!({"checksum": {"type": "sha256"}}),
            json!({"access": "ro", "extra": {"custom": "a note"}}),
        ),
        ("settings", json!({"lru": {"enabled": true}, "write_policy": {"data": "delayed"}}), none()),
    ]
}

/// Settings of the cluster.
fn cluster_settings() -> Value {
    json!({"space": {"cleanupwm": 60, "lowwm": 70, "highwm": 89, "out_of_space": 97},
        "lru": {"dont_evict_time": "3h"}, "fshc": {"test_files": 5}})
}

/// Content of an object: lines that compress well. Each has the object's name and a rounded line number.
pub(crate) fn text(name: &str, len: usize) -> Vec<u8> {
    let (mut text, mut line) = (String::new(), 0);
    while text.len() < len {
        text += &format!("{name}, line {line}\n").repeat(100);
        line += 100;
    }
    text.as_bytes()[..len].to_vec()
}

/// An upload or appends that the older version began and this one completes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Begun {
    node: usize,
    upload: String,
    parts: String,
    /// The handle of the last append.
    handle: String,
}

impl Begun {
    fn new(world: &World, node: usize) -> Self {
        let begun = world.of(node, "POST /data/upload?uploads", &["content-type: text/x-parts"], b"").text();
        let upload =
            begun.split(['<', '>']).skip_while(|part| *part != "UploadId").nth(1).unwrap().to_owned();
        let parts = [(1, 5 << 20), (2, 100)].map(|(number, len)| {
            let line = format!("PUT /data/upload?partNumber={number}&uploadId={upload}");
            let put = world.of(node, &line, &[], &text("part", len));
            format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
                put.field("etag").unwrap()
            )
        });
        let append = |handle: &str| {
            let line = format!("PUT /v1/objects/data/appended?provider=ais&append_type=append{handle}");
            world.of(node, &line, &[], b"twice ").field("ais-append-handle").unwrap().to_owned()
        };
        // Only a single node takes appends without a redirect.
        let handle = if node == ALONE {
            append(&format!("&append_handle={}", encoded(&append(""))))
        } else {
            String::new()
        };
        Self { node, upload, parts: parts.concat(), handle }
    }

    /// Completes the upload, and flushes the appends.
    pub(crate) fn complete(&self, world: &World) {
        let Self { node, upload, parts, handle } = self;
        let order = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let line = format!("POST /data/upload?uploadId={upload}");
        let completed = world.of(*node, &line, &[], order.as_bytes());
        assert_eq!(completed.status, 200, "{}", completed.text());
        let whole = world.of(*node, "GET /data/upload", &[], b"");
        assert_eq!(whole.field("content-type"), Some("text/x-parts"));
        assert!(whole.body == [text("part", 5 << 20), text("part", 100)].concat(), "{}", whole.head);
        if !handle.is_empty() {
            let line = "PUT /v1/objects/data/appended?provider=ais&append_type=flush&append_handle=";
            assert_eq!(world.of(*node, &format!("{line}{}", encoded(handle)), &[], b"").status, 200);
            assert_eq!(world.of(*node, "GET /data/appended", &[], b"").text(), "twice twice ");
        }
    }
}

fn encoded(name: &str) -> String {
    utf8_percent_encode(name, &PATH).to_string()
}

/// Sends a change that must succeed.
pub(crate) fn change(world: &World, node: usize, line: &str, fields: &[&str], body: &[u8]) {
    let answer = world.of(node, line, fields, body);
    assert!([200, 204].contains(&answer.status), "{node}: {line}: {}", answer.text());
}

/// Stores everything through one node.
fn store(world: &World, node: usize) -> Begun {
    let ais = |method: &str, bucket: &str, action: &Value| {
        // The origin of these tests has a bucket of every name.
        let line = format!("{method} /v1/buckets/{bucket}?provider=ais&dont_head_remote_bck=true");
        change(world, node, &line, &[], action.to_string().as_bytes());
    };
    let put = |bucket: &str, name: &str, fields: &[&str], body: &[u8]| {
        change(world, node, &format!("PUT /{bucket}/{}", encoded(name)), fields, body);
    };
    for (bucket, first, then) in buckets() {
        ais("POST", bucket, &json!({"action": "create-bck", "value": first}));
        let all = if bucket == "data" { OBJECTS.len() } else { 7 };
        for (name, len) in OBJECTS.iter().take(all) {
            put(bucket, name, &["content-type: text/x-old"], &text(name, *len));
        }
        if then != json!({}) {
            ais("PATCH", bucket, &json!({"action": "set-bprops", "value": then}));
        }
    }
    // Components, and whole names, of the greatest length.
    put("data", &"long".repeat(70), &[], b"a component");
    put("data", &"name/".repeat(204), &[], b"a name");
    let content = text("described", 1000);
    let digest = base64::engine::general_purpose::STANDARD.encode(Sha256::digest(&content));
    let fields = [
        "content-type: text/plain; charset=utf-8",
        "content-encoding: identity",
        "content-language: de-CH",
        "content-disposition: attachment; filename=\"x y.txt\"",
        "cache-control: max-age=60",
        "expires: Wed, 21 Oct 2065 07:28:00 GMT",
        "x-amz-meta-colour: dark green",
        "x-amz-meta-empty: ",
        "x-amz-tagging: kind=test&two%20words=yes%26no",
        &format!("x-amz-checksum-sha256: {digest}"),
    ];
    put("data", "described", &fields, &content);
    put("data", "replaced", &["x-amz-meta-version: 2"], &text("the second version", 70_000));
    let line = "PUT /data/changed?tagging";
    let tags = "<Tagging><TagSet><Tag><Key>later</Key><Value>yes</Value></Tag></TagSet></Tagging>";
    change(world, node, line, &[], tags.as_bytes());
    for name in ["cached", "in/a/cached directory"] {
        world.origin.put(name, &text(name, 70_000));
        assert_eq!(world.of(node, &format!("GET /remote/{}", encoded(name)), &[], b"").status, 200);
    }
    change(
        world,
        node,
        "PUT /v1/cluster",
        &[],
        json!({"action": "set-config", "value": cluster_settings()}).to_string().as_bytes(),
    );
    Begun::new(world, node)
}

/// Makes small changes that are acknowledged, but are still only in the journals when the nodes are killed.
fn hurry(world: &World) {
    let late = |i: usize, node: usize| {
        change(
            world,
            node,
            &format!("PUT /data/late/{i}"),
            &["x-amz-meta-late: yes"],
            &text("late", i * 500),
        );
    };
    for node in [ALONE, 1] {
        late(12, node);
        change(world, node, "DELETE /data/late/12", &[], b"");
        change(world, node, "DELETE /data/in/a/directory", &[], b"");
        change(world, node, "PUT /data/block", &[], b"replaced late");
    }
    // Send all at once, because write-back starts a moment after the last change.
    std::thread::scope(|scope| (0..24).for_each(|i| drop(scope.spawn(move || late(i / 2, i % 2)))));
}

/// Whether the standalone node and the cluster each have an object from [`hurry`] that is still only in a journal.
fn pending(dir: &Path) -> bool {
    let has = |node: &str, i: usize| {
        let at = |disk: &str| dir.join(node).join(disk).join(format!("@ais/data/%ob/late/{i}")).exists();
        at("disks/0") || at("disks/1")
    };
    let filed = |nodes: &[&str]| (0..12).filter(|i| nodes.iter().any(|node| has(node, *i))).count();
    filed(&NODES[..1]) < 12 && filed(&NODES[1..]) < 12
}

/// Requests for everything that `store` and `hurry` have stored.
fn ask_for_all(world: &World, node: usize) -> Vec<Recorded> {
    let ask = |line: &str, body: &str| Recorded::new(world, node, line, body);
    let mut all = vec![
        ask("GET /", ""),
        ask("GET /v1/buckets?provider=ais", r#"{"action": "list"}"#),
        ask("GET /v1/daemon?what=cluster_config", ""),
        ask("GET /data?uploads", ""),
        ask("GET /data/late/12", ""),
        ask("GET /data/in/a/directory", ""),
    ];
    let remote = ("remote", "aws", 1);
    for (bucket, provider, flags) in buckets().map(|(name, ..)| (name, "ais", 0)).into_iter().chain([remote])
    {
        let props = "name,size,checksum,atime,version,copies,status,location";
        let order =
            json!({"action": "list", "value": {"props": props, "flags": flags.to_string()}}).to_string();
        let listed =
            world.of(node, &format!("GET /v1/buckets/{bucket}?provider={provider}"), &[], order.as_bytes());
        let listed: Value = serde_json::from_slice(&listed.body).unwrap();
        let names: Vec<&str> =
            listed["entries"].as_array().unwrap().iter().map(|e| e["name"].as_str().unwrap()).collect();
        assert!(names.len() >= 2, "{bucket}: {listed}");
        all.push(ask(&format!("HEAD /v1/buckets/{bucket}?provider={provider}"), ""));
        all.push(ask(&format!("GET /v1/buckets/{bucket}?provider={provider}"), &order));
        if provider == "ais" {
            all.push(ask(&format!("GET /{bucket}?list-type=2&encoding-type=url"), ""));
        }
        for name in names.iter().map(|name| encoded(name)) {
            all.push(ask(&format!("GET /{bucket}/{name}"), ""));
            if bucket == "data" {
                all.push(ask(&format!("GET /{bucket}/{name}?tagging"), ""));
            }
            if node == ALONE {
                all.push(ask(&format!("HEAD /v1/objects/{bucket}/{name}?provider={provider}"), ""));
            }
        }
    }
    all
}

#[test]
#[ignore = "makes an archive with an older program: cargo xtask upgrade --record REVISION"]
fn record() {
    let given =
        |name: &str| PathBuf::from(std::env::var_os(name).unwrap_or_else(|| panic!("{name} is not set")));
    let (program, archive) = (given("WEIR_OLD"), given("WEIR_ARCHIVE"));
    let (dir, kept) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    configure(dir.path(), &NODES);
    let mut world = World::start(dir.path(), &program);
    let begun = [store(&world, ALONE), store(&world, 1)];
    second::store(&world, tempfile::tempdir().unwrap().path());
    fifth::set_rule(&world);
    fourth::store(&world);
    fifth::store(&world);
    sixth::store(&world);
    // This takes the backups, which must have the rules of the other steps.
    third::store(&world);
    until("the footers have all extents", || third::files::has_all_footers(dir.path()).then_some(()));
    hurry(&world);
    world.stop("KILL");
    assert!(pending(dir.path()), "all changes were in their files already: try again");
    // Copy the files before the restart, because recovery changes them.
    let mut copy = Command::new("cp");
    copy.args(["--archive", "--sparse=always"]).arg(dir.path().join(".")).arg(kept.path());
    assert!(copy.status().unwrap().success());

    world.restart();
    let mut answers: Vec<Recorded> =
        [ALONE, 2].into_iter().flat_map(|node| ask_for_all(&world, node)).collect();
    let later = [second::ask_for_all, third::ask_for_all, fourth::ask_for_all, fifth::ask_for_all];
    answers.extend(later.into_iter().flat_map(|ask| ask(&world)));
    std::fs::write(kept.path().join("answers.json"), serde_json::to_vec_pretty(&answers).unwrap()).unwrap();
    std::fs::write(kept.path().join("begun.json"), serde_json::to_vec(&begun).unwrap()).unwrap();
    let mut tar = Command::new("tar");
    tar.args([
        "--create",
        "--use-compress-program=gzip -9",
        "--format=posix",
        "--sparse",
        "--hole-detection=raw",
    ]);
    tar.args(["--xattrs", "--xattrs-include=user.*", "--sort=name", "--owner=root:0", "--group=root:0"]);
    // This file counts only in the same boot, so the test would depend on the host.
    tar.arg("--exclude=extents.recent-*");
    tar.arg("--file").arg(archive).arg("--directory").arg(kept.path()).arg(".");
    assert!(tar.status().unwrap().success());
}
