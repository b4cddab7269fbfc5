//! Copying and renaming buckets over several targets, while some of their processes are killed.

use serde_json::{Value, json};

use crate::nodes;
use crate::nodes::{Answer, Cluster, content, until};

const OBJECTS: usize = 60;

fn post(cluster: &Cluster, from: &str, to: &str, verb: &str, value: &Value) -> Answer {
    let line = format!("POST /v1/buckets/{from}?provider=ais&bck_to=ais%2F%40%23%2F{to}%2F");
    cluster.of(0, &line, &[], json!({"action": verb, "value": value}).to_string().as_bytes())
}

/// Waits for a job and returns its final status. It asks any node that answers.
fn ended(cluster: &Cluster, through: usize, id: &str) -> Value {
    let body = json!({"ID": id}).to_string();
    until("the job ends", || {
        let answer = cluster.ask(through, "GET /v1/cluster?what=status", &[], body.as_bytes())?;
        let status: Value = serde_json::from_slice(&answer.body).ok()?;
        (status["end_time"].as_u64()? != 0).then_some(status)
    })
}

/// Objects and bytes of a job, summed over all targets.
fn totals(cluster: &Cluster, id: &str) -> (u64, u64) {
    let body = json!({"ID": id}).to_string();
    let answer = cluster.of(0, "GET /v1/cluster?what=qryxstats", &[], body.as_bytes());
    let snaps: Value = serde_json::from_slice(&answer.body).unwrap();
    let of = |field: &str| -> u64 {
        let all = snaps.as_object().unwrap().values().flat_map(|snaps| snaps.as_array().unwrap());
        all.map(|snap| snap["stats"][field].as_str().unwrap().parse::<u64>().unwrap()).sum()
    };
    (of("loc-objs"), of("loc-bytes"))
}

fn body(i: usize) -> Vec<u8> {
    // Mostly small objects, and some that are larger than a buffer.
    content(i as u64, if i % 20 == 7 { 700_000 + i } else { 100 + i })
}

fn fill(cluster: &Cluster, bucket: &str) -> u64 {
    let put = |i: usize| {
        let fields = ["x-amz-meta-k: v", "Content-Type: text/x"];
        let put = cluster.of(i % 3, &format!("PUT /s3/{bucket}/d/{i}"), &fields, &body(i));
        assert_eq!(put.status, 200, "{put:?}");
        body(i).len() as u64
    };
    (0..OBJECTS).map(put).sum()
}

fn check(cluster: &Cluster, bucket: &str, prefix: &str) {
    for i in 0..OBJECTS {
        let got = cluster.of(i % 3, &format!("GET /s3/{bucket}/{prefix}d/{i}"), &[], b"");
        assert!(got.status == 200 && got.body == body(i), "{i}: {got:?}");
        assert_eq!((got.field("x-amz-meta-k"), got.field("content-type")), (Some("v"), Some("text/x")));
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_bucket_is_copied_over_targets_and_again() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), 1, 2, false);
    cluster.create(0, "src");
    let bytes = fill(&cluster, "src");
    let id = post(&cluster, "src", "dst", "copy-bck", &json!({"prepend": "new/"})).text();
    let status = ended(&cluster, 0, &id);
    assert_eq!((&status["err"], &status["kind"]), (&json!(""), &json!("copy-bck")), "{status}");
    assert_eq!(totals(&cluster, &id), (OBJECTS as u64, bytes));
    check(&cluster, "dst", "new/");
    // A copy with the same content stays unchanged. A copy with other content is replaced.
    let changed = cluster.of(0, "PUT /s3/dst/new/d/3", &[], b"other");
    assert_eq!(changed.status, 200, "{changed:?}");
    let id = post(&cluster, "src", "dst", "copy-bck", &json!({"prepend": "new/"})).text();
    assert_eq!(ended(&cluster, 0, &id)["err"], "");
    assert_eq!(totals(&cluster, &id), (OBJECTS as u64, bytes));
    check(&cluster, "dst", "new/");
    let (_, list, _) = weir(&cluster, &["ls", "ais://dst", "--props", "name,version", "--json"]);
    let list: Value = serde_json::from_str(&list).unwrap();
    for entry in list.as_array().unwrap() {
        let times_written = if entry["name"] == "new/d/3" { "3" } else { "1" };
        assert_eq!(entry["version"], times_written, "{entry}");
    }
}

/// Runs a client command. Returns its exit status, its standard output and its standard error. The test quotes the last
/// in its failure messages.
fn weir(cluster: &Cluster, args: &[&str]) -> (i32, String, String) {
    let output = nodes::weir_at(cluster.nodes[0].port).args(args).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn jobs_are_shown_and_waited_for() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 2, false);
    cluster.create(0, "src");
    // With replicas, the failover below would stop the rename.
    cluster.create(0, "dst");
    fill(&cluster, "src");
    let id = post(&cluster, "src", "dst", "copy-bck", &Value::Null).text();
    let (status, out, error) = weir(&cluster, &["wait", &id]);
    assert_eq!(status, 0, "{error}");
    assert!(
        out.starts_with(&format!("copy-bck {id}: {OBJECTS} objects")) && out.ends_with(": done\n"),
        "{out}"
    );
    let (_, out, _) = weir(&cluster, &["show", "job", &id]);
    assert!(out.contains("ais://src -> ais://dst") && out.matches("done").count() == 2, "{out}");
    let (_, out, _) = weir(&cluster, &["show", "job", "copy-bucket", "--all", "--json"]);
    let jobs: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((&jobs[0]["id"], &jobs[0]["objects"]), (&json!(id), &json!(OBJECTS)));
    assert!(weir(&cluster, &["show", "job"]).1.contains("no job runs"));
    let (status, _, error) = weir(&cluster, &["show", "job", "nothing"]);
    assert!(status == 1 && error.contains("not found"), "{error}");
    assert_eq!(weir(&cluster, &["wait", "nothing"]).0, 1);
    // This job cannot end while a target is away.
    cluster.nodes[2].kill();
    let id = post(&cluster, "src", "never", "move-bck", &Value::Null).text();
    let (_, out, _) = weir(&cluster, &["wait", &id, "--timeout", "0"]);
    assert_eq!(out, "");
    let (status, _, error) = weir(&cluster, &["wait", &id, "--timeout", "0"]);
    assert!(status == 1 && error.contains("it goes on"), "{error}");
    let stop = json!({"action": "stop", "value": {"ID": id, "Kind": ""}}).to_string();
    until("the job says why it waits", || {
        let shown = weir(&cluster, &["show", "job", &id]).1;
        shown.contains("runs; waits for t[").then_some(())
    });
    // A job that is stopped ends without the target.
    assert_eq!(cluster.of(0, "PUT /v1/cluster", &[], stop.as_bytes()).status, 200);
    let (status, _, error) = weir(&cluster, &["wait", &id]);
    assert!(status == 1 && error.contains("user abort"), "{error}");
    assert!(weir(&cluster, &["show", "job", "--all"]).1.contains("aborted"));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_rename_goes_on_when_a_target_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 2, false);
    cluster.create(0, "old");
    fill(&cluster, "old");
    // One target is away when the job starts. Its part of the job waits for its return, and so do the copies whose new
    // names it owns.
    cluster.nodes[2].kill();
    let begun = post(&cluster, "old", "new", "move-bck", &Value::Null);
    assert_eq!(begun.status, 200, "{begun:?}");
    let id = begun.text();
    until("a write is refused", || {
        let put = cluster.ask(0, "PUT /s3/old/late", &[], b"x")?;
        (put.status == 503).then_some(())
    });
    cluster.nodes[2].start();
    let status = ended(&cluster, 0, &id);
    assert_eq!((&status["err"], &status["aborted"]), (&json!(""), &json!(false)), "{status}");
    check(&cluster, "new", "");
    until("the old name is gone", || {
        (cluster.ask(0, "HEAD /v1/buckets/old?provider=ais", &[], b"")?.status == 404).then_some(())
    });
    until("the old name is free", || {
        let made = cluster.ask(0, "POST /v1/buckets/old?provider=ais", &[], br#"{"action":"create-bck"}"#)?;
        (made.status == 200).then_some(())
    });
    assert_eq!(cluster.of(1, "GET /s3/old/d/1", &[], b"").status, 404);
}

/// Checks the calls that concern all targets, on a filled bucket and an empty one.
fn whole_buckets_work(cluster: &Cluster, bucket: &str, empty: &str) {
    let (status, out, error) = weir(cluster, &["summary", &format!("ais://{bucket}")]);
    assert!(status == 0 && out.contains(&format!(" {OBJECTS} ")), "{out} {error}");
    let keys: String = (0..OBJECTS / 2).map(|i| format!("<Object><Key>d/{i}</Key></Object>")).collect();
    let deleted = cluster.of(
        0,
        &format!("POST /s3/{bucket}?delete"),
        &[],
        format!("<Delete>{keys}</Delete>").as_bytes(),
    );
    assert_eq!(deleted.text().matches("<Deleted>").count(), OBJECTS / 2, "{}", deleted.text());
    let order = br#"{"action":"delete-listrange","value":{"template":"d/"}}"#;
    let id = cluster.of(0, &format!("DELETE /v1/buckets/{bucket}?provider=ais"), &[], order).text();
    assert_eq!((&ended(cluster, 0, &id)["err"], totals(cluster, &id).0), (&json!(""), OBJECTS as u64 / 2));
    assert_eq!(cluster.of(0, &format!("DELETE /s3/{empty}"), &[], b"").status, 204);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_protected_bucket_is_renamed_and_does_without_a_lost_target() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 3, false);
    let protected = json!({"ec": {"enabled": true, "objsize_limit": -1, "parity_slices": 1}});
    for bucket in ["old", "empty"] {
        let order = json!({"action": "create-bck", "value": protected}).to_string();
        let made = cluster.of(0, &format!("POST /v1/buckets/{bucket}?provider=ais"), &[], order.as_bytes());
        assert_eq!(made.status, 200, "{}", made.text());
    }
    fill(&cluster, "old");
    let (status, out, error) = weir(&cluster, &["mv", "ais://old", "ais://new"]);
    assert!(status == 0 && out.contains(&format!("{OBJECTS} objects")), "{out} {error}");
    assert_eq!(cluster.of(0, "HEAD /s3/old", &[], b"").status, 404);
    cluster.nodes[3].kill();
    // The nodes learn of the new owners one by one. A node lists the bucket only if it knows them.
    for node in cluster.running() {
        until("its names have new owners", || {
            (cluster.of(node, "GET /s3/new", &[], b"").status == 200).then_some(())
        });
    }
    check(&cluster, "new", "");
    whole_buckets_work(&cluster, "new", "empty");
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn nothing_waits_for_a_target_that_is_switched_off_in_maintenance() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 3, false);
    ["data", "empty"].iter().for_each(|bucket| cluster.create(0, bucket));
    fill(&cluster, "data");
    let (map, port) = (cluster.agreed(None), cluster.nodes[3].port.to_string());
    let mut targets = map["tmap"].as_object().unwrap().iter();
    let (id, _) = targets.find(|(_, target)| target["public_net"]["daemon_port"] == port).unwrap();
    let rest = json!({"action": "start-maintenance", "value": {"sid": id}}).to_string();
    let rebalance = cluster.of(0, "PUT /v1/cluster", &[], rest.as_bytes()).text();
    assert_eq!(ended(&cluster, 0, &rebalance)["err"], "");
    cluster.nodes[3].kill();
    until("it is marked away", || weir(&cluster, &["show", "job", "--all"]).0.eq(&0).then_some(()));
    whole_buckets_work(&cluster, "data", "empty");
    // The cluster goes on changing: the target has no objects for a further rebalance.
    let (id, _) = map["tmap"].as_object().unwrap().iter().find(|(other, _)| *other != id).unwrap();
    let rest = json!({"action": "start-maintenance", "value": {"sid": id}}).to_string();
    let rebalance = cluster.of(0, "PUT /v1/cluster", &[], rest.as_bytes()).text();
    assert_eq!(ended(&cluster, 0, &rebalance)["err"], "");
}
