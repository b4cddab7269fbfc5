//! Jobs that download remote objects to a cluster, with real processes and an origin that counts its requests.

pub(crate) mod cluster;
pub(crate) mod origin;

use cluster::Cluster;
use origin::{Counts, Origin};
use serde_json::{Value, json};

use crate::nodes;
use crate::nodes::{content, until};

const BUCKET: &str = "POST /v1/buckets/b?provider=aws";
const PREFETCH: &str = "prefetch-listrange";

fn body(i: usize) -> Vec<u8> {
    content(i as u64, 1000 + i % 7)
}

/// An origin with this many objects in two directories.
fn origin(count: usize) -> Origin {
    let origin = Origin::start();
    (0..count).for_each(|i| origin.put(&name(i), body(i), &format!("e{i}")));
    origin
}

fn name(i: usize) -> String {
    format!("{}/{i:05}", if i.is_multiple_of(2) { "even" } else { "odd" })
}

/// The difference between two counts.
fn since(origin: &Origin, before: Counts) -> Counts {
    let now = origin.counts();
    Counts {
        lists: now.lists - before.lists,
        heads: now.heads - before.heads,
        gets: now.gets - before.gets,
        ranges: now.ranges - before.ranges,
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_bucket_is_listed_once_for_all_targets() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin(4500);
    let cluster = Cluster::start(dir.path(), 3, origin.port);
    cluster.ok("HEAD /v1/buckets/b?provider=aws", &Value::Null);
    let run = |value: Value| {
        let before = origin.counts();
        let id = cluster.begin(BUCKET, PREFETCH, &value);
        let error = cluster.ended(&id);
        (since(&origin, before), cluster.progress(&id).0, error)
    };
    // A missing object is an error in a list of names, but not in a template.
    let (counts, objects, error) = run(json!({"objnames": [name(0), name(1), "missing"]}));
    assert_eq!((counts.gets, counts.lists, counts.heads, objects), (3, 0, 0, 2));
    assert!(error == r#"left out 1 input: "missing": it does not exist at its origin"#, "{error}");
    let (counts, objects, error) = run(json!({"template": "odd/{00001..00019}"}));
    assert_eq!((counts.gets, objects, error.as_str()), (18, 9, ""));
    // Prefetch the remaining objects of one directory, and then the rest of the bucket.
    let (counts, objects, error) = run(json!({"template": "odd/"}));
    assert_eq!((counts, objects), (Counts { lists: 3, gets: 2240, ..Counts::default() }, 2240), "{error}");
    let (counts, objects, error) = run(json!({}));
    assert_eq!((counts, objects), (Counts { lists: 5, gets: 2249, ..Counts::default() }, 2249), "{error}");
    // A further prefetch downloads nothing. Then one object changes at the origin, and `latest-ver`
    // downloads only that one.
    assert_eq!(run(json!({})).0, Counts { lists: 5, ..Counts::default() });
    origin.put(&name(7), b"new".to_vec(), "new");
    let (counts, objects, error) = run(json!({"latest-ver": true}));
    assert_eq!((counts, objects), (Counts { lists: 5, gets: 1, ..Counts::default() }, 1), "{error}");
    let before = origin.counts();
    for i in [0, 1, 7, 4499] {
        let expected = if i == 7 { b"new".to_vec() } else { body(i) };
        let got = nodes::ask(cluster.nodes[0].port, &format!("GET /s3/b/{}", name(i)), &[], b"").unwrap();
        assert!(got.status == 200 && got.body == expected, "{}: {}", name(i), got.head);
    }
    assert_eq!(origin.counts(), Counts { heads: before.heads + 4, ..before }, "every object is here");
    // A client cannot send the internal query by which targets ask for names.
    let line = "GET /v1/daemon?what=qryxstats";
    assert_eq!(nodes::ask(cluster.nodes[1].port, line, &[], b"\0names").unwrap().status, 400);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_prefetch_sends_more_requests_once_the_first_are_answered_and_clients_pass_its_queue() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin(1000);
    let cluster = Cluster::start(dir.path(), 1, origin.port);
    cluster.ok("HEAD /v1/buckets/b?provider=aws", &Value::Null);
    let arrive = |gets: usize| until("the requests arrive", || (origin.counts().gets >= gets).then_some(()));
    origin.serve_only(Some(0));
    let id = cluster.begin(BUCKET, PREFETCH, &json!({}));
    arrive(32);
    origin.serve_only(Some(32));
    arrive(32 + 128);
    let port = cluster.nodes[0].port;
    std::thread::scope(|scope| {
        // These names are the next ones of the job.
        for i in [340, 342, 344] {
            let read = move || nodes::ask(port, &format!("GET /s3/b/{}", name(i)), &[], b"").unwrap();
            scope.spawn(move || assert!(read().body == body(i)));
        }
        arrive(32 + 128 + 3);
        origin.serve_only(None);
    });
    assert_eq!(cluster.ended(&id), "");
    assert!(cluster.progress(&id).0 >= 997);
}

/// The job writes such an object past the page cache, where reads must be aligned.
#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_client_shares_the_prefetch_of_a_large_object() {
    let dir = tempfile::tempdir().unwrap();
    let (origin, bytes) = (Origin::start(), content(3, (8 << 20) + 123));
    origin.put("large", bytes.clone(), "e");
    let cluster = Cluster::start(dir.path(), 1, origin.port);
    cluster.ok("HEAD /v1/buckets/b?provider=aws", &Value::Null);
    origin.serve_only(Some(0));
    let id = cluster.begin(BUCKET, PREFETCH, &json!({}));
    until("the download has begun", || (origin.counts().gets == 1).then_some(()));
    let port = cluster.nodes[1].port;
    let rest = || nodes::ask(port, "GET /s3/b/large", &["Range: bytes=12345-"], b"").unwrap().body;
    std::thread::scope(|scope| {
        let client = scope.spawn(rest);
        origin.serve_only(None);
        assert!(client.join().unwrap() == bytes[12_345..]);
    });
    assert_eq!((cluster.ended(&id), origin.counts().gets), (String::new(), 1));
    assert!(rest() == bytes[12_345..]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_target_that_is_killed_goes_on_after_its_return() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin(2500);
    let mut cluster = Cluster::start(dir.path(), 2, origin.port);
    for killed in [1, 2] {
        cluster.ok("HEAD /v1/buckets/b?provider=aws", &Value::Null);
        let before = origin.counts().gets;
        origin.serve_only(Some(before + 300));
        let id = cluster.begin(BUCKET, PREFETCH, &json!({}));
        until("the origin has answered", || (origin.counts().gets > before + 300).then_some(()));
        cluster.nodes[killed].kill();
        origin.serve_only(None);
        cluster.nodes[killed].start();
        assert_eq!(cluster.ended(&id), "");
        let before = origin.counts().gets;
        let again = cluster.begin(BUCKET, PREFETCH, &json!({}));
        assert_eq!(
            (cluster.ended(&again), origin.counts().gets),
            (String::new(), before),
            "every object is here"
        );
        let got = nodes::ask(cluster.nodes[0].port, &format!("GET /s3/b/{}", name(9)), &[], b"").unwrap();
        assert!(got.status == 200 && got.body == body(9), "{}", got.head);
        let evicted = json!({"action": "evict-remote-bck"});
        cluster.ok("DELETE /v1/buckets/b?provider=aws", &evicted);
    }
}

/// Runs a client command. Returns its exit status, and its standard output and error as one text.
fn weir(cluster: &Cluster, args: &[&str]) -> (i32, String) {
    let output = nodes::weir_at(cluster.nodes[0].port).args(args).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn commands_say_which_input_they_left_out() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin(10);
    let cluster = Cluster::start(dir.path(), 2, origin.port);
    let template = "s3://b/even/{00000..00003}";
    for (args, status, words) in [
        (&["prefetch", template][..], 1, "left out 2 inputs"),
        (&["prefetch", template, "--allow-gaps"], 0, r#""even/00003""#),
        (&["cp", template, "ais://some"], 1, r#""even/00001""#),
        (&["cp", template, "ais://some", "--allow-gaps", "--json"], 0, r#""left_out""#),
        (&["cp", "s3://b", "ais://cached", "--cached"], 0, "copied 2 objects"),
        (&["cp", "s3://b", "s3://b", "--latest"], 0, "copied"),
        (&["cp", "s3://b", "ais://still", "--cached"], 0, "copied 2 objects"),
    ] {
        let (got, text) = weir(&cluster, args);
        assert!(got == status && text.contains(words), "{args:?}: {got} {text}");
    }
    let id = cluster.begin(BUCKET, PREFETCH, &json!({"objnames": ["gone"]}));
    assert_eq!((weir(&cluster, &["wait", &id]).0, weir(&cluster, &["wait", &id, "--allow-gaps"]).0), (1, 0));
    let (status, text) = weir(&cluster, &["cp", "s3://b", "ais://all"]);
    assert!(status == 0 && text.starts_with("copied 10 objects") && !text.contains("left out"), "{text}");
}

/// One target comes back from maintenance, so it has no part. Another one enters maintenance and is switched off.
#[test]
#[ignore = "slow: cargo xtask test"]
fn jobs_are_complete_although_the_owners_change() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin(400);
    let mut cluster = Cluster::start(dir.path(), 3, origin.port);
    cluster.ok("HEAD /v1/buckets/b?provider=aws", &Value::Null);
    let act = |action: &str, node: usize| {
        let map: Value = serde_json::from_str(&cluster.ok("GET /v1/daemon?what=smap", &Value::Null)).unwrap();
        let port = cluster.nodes[node].port.to_string();
        let mut targets = map["tmap"].as_object().unwrap().iter();
        let (id, _) = targets.find(|(_, target)| target["public_net"]["daemon_port"] == port).unwrap();
        cluster.begin("PUT /v1/cluster", action, &json!({ "sid": id }))
    };
    assert_eq!(cluster.ended(&act("start-maintenance", 1)), "");
    origin.serve_only(Some(40));
    let prefetch = cluster.begin(BUCKET, PREFETCH, &json!({"template": "odd/"}));
    let to = "POST /v1/buckets/b?provider=aws&bck_to=ais%2F%40%23%2Fcopy%2F&presence=0";
    let copy = cluster.begin(to, "copy-bck", &json!({"prefix": "even/"}));
    until("the origin has answered", || (origin.counts().gets > 40).then_some(()));
    act("stop-maintenance", 1);
    assert_eq!(cluster.ended(&act("start-maintenance", 2)), "");
    cluster.nodes[2].kill();
    origin.serve_only(None);
    assert_eq!([cluster.ended(&prefetch), cluster.ended(&copy)], ["", ""]);
    assert_eq!(cluster.progress(&copy).0, 200);
    let before = origin.counts().gets;
    for i in 0..400usize {
        let bucket = if i.is_multiple_of(2) { "copy" } else { "b" };
        let got =
            nodes::ask(cluster.nodes[0].port, &format!("GET /s3/{bucket}/{}", name(i)), &[], b"").unwrap();
        assert!(got.body == body(i), "{}: {}", name(i), got.head);
    }
    assert_eq!(origin.counts().gets, before, "every object is here");
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_bucket_that_is_not_cached_is_copied_with_one_listing() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin(2500);
    let cluster = Cluster::start(dir.path(), 2, origin.port);
    let to = "POST /v1/buckets/b?provider=aws&bck_to=ais%2F%40%23%2Fcopy%2F&presence=0";
    let id = cluster.begin(to, "copy-bck", &json!({"prefix": "even/"}));
    assert_eq!((cluster.ended(&id), cluster.progress(&id).0), (String::new(), 1250));
    assert_eq!(origin.counts(), Counts { lists: 2, gets: 1250, heads: 0, ranges: 0 });
    let got = nodes::ask(cluster.nodes[0].port, "GET /s3/copy/even/02498", &[], b"").unwrap();
    assert!(got.body == body(2498), "{}", got.head);
}
