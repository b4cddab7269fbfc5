//! Tests of copying and renaming buckets through the AIS API.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use weir_cluster::{NetInfo, Node as MapNode, NodeId, Role};
use weir_types::Bucket;

use super::ais_jobs::{by_id, create, wait};
use super::memory::{ais, aws};
use super::{Node, action};
use crate::Command;

/// Requests a copy. Returns the status, and the job's ID or the error.
fn post(node: &Node, from: &str, to: &str, verb: &str, value: &str) -> (u16, String) {
    let to = if to.is_empty() { String::new() } else { format!("&bck_to=ais%2F%40%23%2F{to}%2F") };
    node.get(&format!("POST /v1/buckets/{from}{to}"), &action(verb, value))
}

/// Copies objects, and returns the job's final snapshot.
fn copied(node: &Node, from: &str, to: &str, verb: &str, value: &str) -> Value {
    let (status, id) = post(node, from, to, verb, value);
    assert_eq!(status, 200, "{id}");
    assert_eq!((&wait(node, &id)["err"], &wait(node, &id)["aborted"]), (&json!(""), &json!(false)));
    let snaps = node.json("GET /v1/cluster?what=qryxstats", &by_id(&id));
    snaps[node.handle.identity().target.as_str()][0].clone()
}

fn exists(node: &Node, name: &str) -> bool {
    node.get(&format!("HEAD /v1/buckets/{name}?provider=ais"), "").0 == 200
}

fn filled(node: &Node, bucket: &Bucket, names: &[&str]) {
    names.iter().for_each(|name| node.memory.put(bucket, name, 10));
}

#[test]
fn a_bucket_is_copied() {
    let node = Node::start();
    create(&node, "a");
    node.ok("PATCH /v1/buckets/a?provider=ais", &action("set-bprops", r#"{"checksum":{"type":"md5"}}"#));
    filled(&node, &ais("a"), &["p/1.old", "p/2.old", "p/d/3.old", "q"]);
    let dry = copied(&node, "a?provider=ais", "b", "copy-bck", r#"{"dry_run":true}"#);
    assert_eq!((&dry["stats"]["loc-objs"], exists(&node, "b")), (&json!("4"), false));
    // The destination is created with the properties of the source.
    let value = r#"{"prefix":"p/","prepend":"new-","ext":{"old":"txt"},"non-recurs":true,"num-workers":10}"#;
    let snap = copied(&node, "a?provider=ais", "b", "copy-bck", value);
    assert_eq!(node.memory.names(&ais("b")), ["new-p/1.txt", "new-p/2.txt"]);
    assert_eq!((&snap["kind"], &snap["stats"]["loc-bytes"]), (&json!("copy-bck"), &json!("20")));
    assert_eq!((&snap["src-bck"]["name"], &snap["dst-bck"]["name"]), (&json!("a"), &json!("b")));
    assert_eq!(snap["glob.id"], json!((10 << 10).to_string()));
    let head = node.ask("HEAD /v1/buckets/b?provider=ais", "");
    assert!(head.headers.iter().any(|(_, value)| value.contains(r#""type":"md5""#)), "{:?}", head.headers);
    assert_eq!(copied(&node, "a?provider=ais", "b", "copy-bck", "null")["stats"]["loc-objs"], "4");
    assert_eq!(node.memory.names(&ais("b")).len(), 6);
    for (from, to, value, status) in [
        ("a?provider=ais", "a", "null", 400),
        ("a?provider=ais", "", "null", 400),
        ("none?provider=ais", "b", "null", 404),
        ("a?provider=ais", "b", r#"{"synchronize":true,"prepend":"x"}"#, 400),
    ] {
        let (got, text) = post(&node, from, to, "copy-bck", value);
        assert_eq!(got, status, "{from} {to} {value}: {text}");
    }
}

#[test]
fn objects_are_copied_by_name_and_number() {
    let node = Node::start();
    create(&node, "a");
    filled(&node, &ais("a"), &["x", "y", "s-08", "s-09", "s-11"]);
    let to = r#""tobck":{"name":"b","provider":"ais","namespace":null}"#;
    let some = format!(r#"{{{to},"objnames":["x","never"],"prepend":"n-"}}"#);
    let snap = copied(&node, "a?provider=ais", "", "copy-listrange", &some);
    assert_eq!((&snap["kind"], &snap["stats"]["loc-objs"]), (&json!("copy-listrange"), &json!("1")));
    copied(&node, "a?provider=ais", "", "copy-listrange", &format!(r#"{{{to},"template":"s-{{08..10}}"}}"#));
    assert_eq!(node.memory.names(&ais("b")), ["n-x", "s-08", "s-09"]);
    // In AIS a job of this kind idles before it ends, so it is still shown as running for a while.
    let running =
        node.json("GET /v1/cluster?what=running_all", r#"{"kind":"copy-objects","show_active":true}"#);
    assert_eq!(running.as_array().unwrap().len(), 2, "{running}");
}

#[test]
fn of_a_remote_bucket_goes_what_is_asked_for() {
    let node = Node::start();
    node.memory.at_origin(&aws("far"), &["1", "2", "3"]);
    filled(&node, &aws("far"), &["1"]);
    copied(&node, "far?provider=aws", "b", "copy-bck", "null");
    assert_eq!(node.memory.names(&ais("b")), ["1"], "what is here");
    // A shard would fetch missing objects from the origin. This backend leaves them out, which is no error.
    let snap = copied(&node, "far?provider=aws&presence=0", "c", "copy-bck", "null");
    assert_eq!((node.memory.names(&ais("c")), &snap["stats"]["loc-objs"]), (vec!["1".into()], &json!("1")));
    let dry = copied(&node, "far?provider=aws&presence=0", "c", "copy-bck", r#"{"dry_run":true}"#);
    assert_eq!(dry["stats"]["loc-objs"], "3");
    assert_eq!(post(&node, "far?provider=aws", "b", "move-bck", "null").0, 400);
}

#[test]
fn a_destination_loses_what_the_source_does_not_have() {
    let node = Node::start();
    ["a", "b"].iter().for_each(|name| create(&node, name));
    let names: Vec<String> = (0..2500).map(|i| format!("p/{i:04}")).collect();
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    filled(&node, &ais("a"), &all[500..2100]);
    filled(&node, &ais("b"), &[&all[..], &["other"]].concat());
    copied(&node, "a?provider=ais", "b", "copy-bck", r#"{"prefix":"p/","synchronize":true}"#);
    let left = node.memory.names(&ais("b"));
    assert_eq!((left.len(), left[0].as_str(), left[1].as_str()), (1601, "other", "p/0500"));
    // For a remote source, the origin's listing decides which objects exist. Cached copies do not count.
    node.memory.at_origin(&aws("far"), &["p/0600", "p/0700"]);
    copied(&node, "far?provider=aws", "b", "copy-bck", r#"{"prefix":"p/","synchronize":true}"#);
    assert_eq!(node.memory.names(&ais("b")), ["other", "p/0600", "p/0700"]);
    let named = r#"{"tobck":{"name":"b","provider":"ais"},"objnames":["other","p/0600"],"synchronize":true}"#;
    for from in ["far?provider=aws", "a?provider=ais"] {
        filled(&node, &ais("b"), &["other"]);
        copied(&node, from, "", "copy-listrange", named);
        assert_eq!(node.memory.names(&ais("b")), ["p/0600", "p/0700"], "{from}");
    }
}

#[test]
fn cached_objects_are_brought_up_to_date() {
    let node = Node::start();
    node.memory.at_origin(&aws("far"), &["old", "new"]);
    let far = aws("far");
    let update = |presence: &str, value: &str| {
        let from = format!("far?provider=aws{presence}&bck_to=aws%2F%40%23%2Ffar%2F");
        copied(&node, &from, "", "copy-bck", value)["stats"]["loc-objs"].clone()
    };
    // The cache gets outdated objects: the origin lacks `gone`, and has another version of `old`.
    filled(&node, &far, &["gone", "old"]);
    assert_eq!(update("", r#"{"latest-ver":true}"#), "1");
    assert_eq!(node.memory.names(&far), ["gone", "old"]);
    assert_eq!(update("", r#"{"synchronize":true}"#), "0");
    assert_eq!(node.memory.names(&far), ["old"]);
    assert_eq!(update("&presence=0", r#"{"latest-ver":true}"#), "1");
    assert_eq!(node.memory.names(&far), ["new", "old"]);
}

#[test]
fn objects_are_copied_into_a_remote_bucket() {
    let node = Node::start();
    create(&node, "a");
    filled(&node, &ais("a"), &["1", "2"]);
    let to = |name: &str| format!("a?provider=ais&bck_to=aws%2F%40%23%2F{name}%2F");
    assert_eq!(post(&node, &to("none"), "", "copy-bck", "null").0, 404);
    node.memory.at_origin(&aws("far"), &[]);
    copied(&node, &to("far"), "", "copy-bck", "null");
    assert_eq!(node.memory.names(&aws("far")), ["1", "2"]);
}

#[test]
fn a_bucket_is_renamed() {
    let node = Node::start();
    create(&node, "a");
    filled(&node, &ais("a"), &["1", "2"]);
    let snap = copied(&node, "a?provider=ais", "b", "move-bck", "null");
    assert_eq!((&snap["kind"], &snap["stats"]["loc-objs"]), (&json!("move-bck"), &json!("2")));
    assert_eq!(node.memory.names(&ais("b")), ["1", "2"]);
    assert!(!exists(&node, "a") && exists(&node, "b"));
    // The old name becomes free once the data under it is deleted.
    let begun = std::time::Instant::now();
    while node.get("POST /v1/buckets/a?provider=ais", &action("create-bck", "null")).0 != 200 {
        assert!(begun.elapsed().as_secs() < 30);
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    assert!(node.memory.names(&ais("a")).is_empty());
    assert_eq!(post(&node, "a?provider=ais", "b", "move-bck", "null").0, 409);
    assert_eq!(post(&node, "a?provider=ais", "a", "move-bck", "null").0, 400);
}

#[test]
fn a_rename_that_is_stopped_or_cut_off_loses_nothing() {
    let node = Node::start();
    create(&node, "a");
    filled(&node, &ais("a"), &["1", "2"]);
    node.memory.busy.store(true, Ordering::Relaxed);
    let (_, id) = post(&node, "a?provider=ais", "b", "move-bck", "null");
    // While the rename runs, the bucket cannot be destroyed.
    assert_eq!(node.get("DELETE /v1/buckets/a?provider=ais", &action("destroy-bck", "null")).0, 503);
    assert_eq!(post(&node, "a?provider=ais", "c", "move-bck", "null").0, 503);
    let node = node.restarted();
    node.ok("PUT /v1/cluster", &action("stop", &json!({"ID": id, "Kind": ""}).to_string()));
    assert_eq!(wait(&node, &id)["aborted"], true);
    assert_eq!(node.memory.names(&ais("a")), ["1", "2"]);
    node.ok("DELETE /v1/buckets/b?provider=ais", &action("destroy-bck", "null"));
    // This rename continues after a restart, and completes.
    let (status, id) = post(&node, "a?provider=ais", "b", "move-bck", "null");
    assert_eq!(status, 200, "{id}");
    let node = node.restarted();
    assert!(exists(&node, "a"), "it goes at the end");
    node.memory.busy.store(false, Ordering::Relaxed);
    assert_eq!(wait(&node, &id)["err"], "");
    assert_eq!(node.memory.names(&ais("b")), ["1", "2"]);
    assert!(!exists(&node, "a"));
}

#[test]
fn a_copy_says_when_a_target_joined_meanwhile() {
    let node = Node::start();
    create(&node, "a");
    filled(&node, &ais("a"), &["1", "2"]);
    node.memory.busy.store(true, Ordering::Relaxed);
    let value = r#"{"tobck":{"name":"b","provider":"ais"},"objnames":["1","2"]}"#;
    let (status, id) = post(&node, "a?provider=ais", "", "copy-listrange", value);
    assert_eq!(status, 200, "{id}");
    let new = MapNode::new(NodeId::new("t9t9t9t9").unwrap(), Role::Target, NetInfo::new("127.0.0.1", 9));
    super::block_on(node.handle.propose(Command::PutNode(Box::new(new)))).unwrap();
    node.memory.busy.store(false, Ordering::Relaxed);
    assert!(wait(&node, &id)["err"].as_str().unwrap().contains("joined meanwhile"));
}
