//! Tests of copying and renaming buckets through the AIS API.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weir_jobs::memory::{ais, aws};
use weir_types::{Access, Bucket};

use super::ais_jobs::{by_id, create, wait};
use super::{Node, action};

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
fn a_copy_has_objects_in_progress_for_each_disk() {
    for (disks, size, width) in [(1, 10, 32), (3, 10, 96), (3, 1 << 30, 24)] {
        let node = Node::start();
        node.memory.disks.store(disks, Ordering::Relaxed);
        create(&node, "a");
        (0..1100).for_each(|n| node.memory.put(&ais("a"), &format!("o{n}"), size));
        let hold = node.memory.hold.blocking_write();
        let (_, id) = post(&node, "a?provider=ais", "b", "copy-bck", "null");
        let (begun, copies) = (Instant::now(), || node.memory.copies.load(Ordering::Relaxed));
        // The job lists the second page while it waits for the objects of the first.
        while copies() < width || node.memory.list_calls.load(Ordering::Relaxed) < 2 {
            assert!(begun.elapsed() < Duration::from_secs(180), "{} of {width} copies have begun", copies());
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(copies(), width);
        drop(hold);
        assert_eq!((&wait(&node, &id)["err"], copies()), (&json!(""), 1100));
    }
}

#[test]
fn objects_are_copied_by_name_and_number() {
    let node = Node::start();
    create(&node, "a");
    filled(&node, &ais("a"), &["x", "y", "s-08", "s-09", "s-11"]);
    let to = r#""tobck":{"name":"b","provider":"ais","namespace":null}"#;
    let some = format!(r#"{{{to},"objnames":["x"],"prepend":"n-"}}"#);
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
    // A shard would fetch missing objects from the origin. This backend leaves them out, which AIS counts as success.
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
        assert!(begun.elapsed() < Duration::from_secs(180), "the old name stays in use");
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

/// Runs a job on selected objects to its end. Returns its error, and the names that it left out.
fn gaps(node: &Node, from: &str, verb: &str, mut value: Value) -> (String, Vec<String>) {
    value["tobck"] = json!({"name": "b", "provider": "ais"});
    let (status, id) = post(node, from, "", verb, &value.to_string());
    assert_eq!(status, 200, "{id}");
    let status = wait(node, &id);
    let first = status["left_out"]["first"].as_array().cloned().unwrap_or_default();
    assert_eq!(status["left_out"]["count"].as_u64().unwrap_or(0), first.len() as u64, "{status}");
    let mut names: Vec<String> = first.iter().map(|gap| gap["name"].as_str().unwrap().to_owned()).collect();
    names.sort();
    (status["err"].as_str().unwrap().to_owned(), names)
}

#[test]
fn input_that_is_left_out_is_named_and_counted() {
    let node = Node::start();
    create(&node, "a");
    filled(&node, &ais("a"), &["s1", "s3"]);
    node.memory.at_origin(&aws("far"), &["s1", "s3"]);
    let (copy, prefetch) = (("a?provider=ais", "copy-listrange"), ("far?provider=aws", "prefetch-listrange"));
    let dry_remote = ("far?provider=aws", "copy-listrange");
    let long = "n".repeat(1023);
    for ((from, verb), value, is_error, names) in [
        (copy, json!({"objnames": ["s1", "s3"]}), false, &[][..]),
        (copy, json!({"objnames": ["gone1", "s1", "gone2"]}), true, &["gone1", "gone2"]),
        (copy, json!({"objnames": ["s1", "../x", ""]}), true, &["", "../x"]),
        (copy, json!({"objnames": ["s1", "s2"], "dry_run": true}), true, &["s2"]),
        (copy, json!({"objnames": ["s1"], "prepend": long}), true, &["s1"]),
        (copy, json!({"template": "s{1..4}"}), false, &["s2", "s4"]),
        (copy, json!({"objnames": ["s1", "s2"], "synchronize": true}), false, &[]),
        (dry_remote, json!({"objnames": ["s1", "s2"], "dry_run": true}), true, &["s2"]),
        (prefetch, json!({"objnames": ["s1", "s2"]}), true, &["s2"]),
        (prefetch, json!({"template": "s{1..3}"}), false, &["s2"]),
    ] {
        let (error, got) = gaps(&node, from, verb, value.clone());
        assert_eq!(got, names, "{verb} {value}");
        assert_eq!(
            error.starts_with(&format!("left out {} input", names.len())),
            is_error,
            "{value}: {error}"
        );
        assert_eq!(error.is_empty(), !is_error, "{value}: {error}");
    }
}

#[test]
fn a_listing_alone_deletes_nothing() {
    let node = Node::start();
    let far = aws("far");
    create(&node, "b");
    node.memory.at_origin(&far, &["kept"]);
    node.memory.lists_nothing.store(true, Ordering::Relaxed);
    let sync = |to: &str| {
        let (_, id) =
            post(&node, &format!("far?provider=aws&bck_to={to}"), "", "copy-bck", r#"{"synchronize":true}"#);
        wait(&node, &id)["err"].as_str().unwrap().to_owned()
    };
    let both = [(ais("b"), "ais%2F%40%23%2Fb%2F"), (far.clone(), "aws%2F%40%23%2Ffar%2F")];
    for (bucket, to) in &both {
        filled(&node, bucket, &["gone", "kept"]);
        assert_eq!(
            (sync(to), node.memory.names(bucket)),
            (String::new(), vec!["kept".to_owned()]),
            "{bucket}"
        );
    }
    // The origin answers for a missing bucket as for an empty one.
    node.memory.lose_at_origin(&far);
    for (bucket, to) in &both {
        assert!(sync(to).contains("does not exist"), "{bucket}");
    }
    let named = json!({"objnames": ["kept"], "synchronize": true});
    assert!(gaps(&node, "far?provider=aws", "copy-listrange", named).0.contains("does not exist"));
    both.iter().for_each(|(bucket, _)| assert_eq!(node.memory.names(bucket), ["kept"], "{bucket}"));
}

#[test]
fn the_copy_of_a_read_only_bucket_takes_objects() {
    let node = Node::start();
    create(&node, "a");
    let props = r#"{"access":"ro","checksum":{"type":"md5"},"durability":"relaxed"}"#;
    node.ok("PATCH /v1/buckets/a?provider=ais", &action("set-bprops", props));
    copied(&node, "a?provider=ais", "b", "copy-bck", "null");
    let props = |name: &str| node.handle.view().bmd.get(&ais(name)).unwrap().props.clone();
    assert_eq!(props("b"), weir_cluster::BucketProps { access: Access::ALL, ..props("a") });
    let (status, text) = post(&node, "a?provider=ais", "c", "move-bck", "null");
    assert!(status == 403 && text.contains("allow writes") && !exists(&node, "c"), "{status} {text}");
}

#[test]
fn a_list_of_names_that_is_too_long_is_refused_with_advice() {
    let node = Node::start();
    create(&node, "a");
    let names: Vec<String> = (0..1100).map(|i| format!("{i:01000}")).collect();
    let value = json!({"tobck": {"name": "b", "provider": "ais"}, "objnames": names});
    let (status, text) = post(&node, "a?provider=ais", "", "copy-listrange", &value.to_string());
    assert!(status == 400 && text.contains("divide the list") && !exists(&node, "b"), "{status} {text}");
}
