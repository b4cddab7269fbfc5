//! Sorts whose input is not what it should be: the status and `weir dsort` name whatever is left out.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::{begin, ended, errors, spec};
use crate::archive_rig::{Members, follow, members, put, run};
use crate::nodes::{Cluster, SharedCluster, weir_at};

/// Runs `weir`. Returns its exit status and all its output.
fn weir(cluster: &Cluster, line: &str) -> (Option<i32>, String) {
    let output = weir_at(cluster.nodes[0].port).args(line.split(' ')).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Sorts `from` into the one shard `out/new-0.tar`, and checks the exit status and parts of the output.
fn check(cluster: &Cluster, from: &str, flags: &str, status: i32, parts: &[&str]) {
    let line = format!("dsort ais://in/{from} ais://out/new-{{0..0}}.tar --size 1MB {flags}");
    let (got, text) = weir(cluster, line.trim_end());
    assert!(got == Some(status) && parts.iter().all(|part| text.contains(part)), "{line}: {got:?} {text}");
}

fn new_shard(cluster: &Cluster, dir: &Path) -> Vec<String> {
    let shard: Members =
        members(&follow(cluster, "GET /v1/objects/out/new-0.tar", &[], b"").body, ".tar", dir);
    shard.iter().map(|(name, content)| format!("{name}={}", String::from_utf8_lossy(content))).collect()
}

/// Runs a script in an empty directory, and stores the file `s` that it makes under `name`.
fn store(cluster: &Cluster, dir: &Path, name: &str, script: &str) {
    let within = tempfile::tempdir_in(dir).unwrap();
    run("sh", &["-ec", script], within.path());
    put(cluster, &format!("in/{name}"), &fs::read(within.path().join("s")).unwrap());
}

fn started() -> SharedCluster {
    let cluster = SharedCluster::with_targets(2);
    cluster.create(0, "in");
    cluster
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn shards_that_are_left_out_are_named_and_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, cluster) = (dir.path(), started());
    store(&cluster, dir, "d/shard-0.tar", "printf A > a.txt; tar -cf s a.txt");
    let missing = ["1 samples went into 1 shards", "left out 30 inputs", "does not exist", "and 20 more"];
    check(&cluster, "d/shard-{0..30}.tar", "", 1, &missing);
    check(&cluster, "d/shard-{0..1}.tar", "--allow-gaps", 0, &["d/shard-1.tar"]);
    check(&cluster, "d/shard-{0..1}.tar", "--missing-shards warn", 0, &["d/shard-1.tar"]);
    check(
        &cluster,
        "d/shard-{0..1}.tar",
        "--missing-shards abort",
        1,
        &["d/shard-1.tar", "is abort", "--missing-shards warn"],
    );
    check(&cluster, "d/shard-{0..1}.tar", "--duplicated-records ignore", 1, &["d/shard-1.tar"]);
    check(&cluster, "typo/", "", 1, &["typo/", "no object has this prefix"]);
    put(&cluster, "in/d/shard-0", b"a note");
    check(&cluster, "d/", "", 1, &["left out 1 input", "\"d/shard-0\"", "not that of a shard"]);

    // With `ignore`, AIS's clients see neither a warning nor an error. The job's status still has the gap.
    let more =
        json!({"input_format": {"template": "d/shard-{0..2}"}, "Config": {"missing_shards": "ignore"}});
    let id = begin(&cluster, &spec(".tar", more));
    let done = ended(&cluster, &id);
    assert!(errors(&done) == "[][]" && done.iter().all(|target| target["Metrics"]["warnings"] == json!([])));
    let status = cluster.of(0, "GET /v1/cluster?what=status", &[], json!({"id": id}).to_string().as_bytes());
    let status: Value = serde_json::from_slice(&status.body).unwrap();
    assert_eq!((&status["err"], &status["left_out"]["count"]), (&json!(""), &json!(2)));

    // A listed name gets no extension, so the note does not stand for the shard beside it.
    let done = ended(&cluster, &begin(&cluster, &spec(".tar", json!({"input_format": {"template": "d/"}}))));
    assert_eq!(done[0]["left_out"]["other_formats"]["first"][0]["name"], "d/shard-0");
    assert_eq!(done.iter().find_map(|target| target["plan"]["first"][0]["samples"].as_u64()), Some(1));

    // A bucket that is read-only can be sorted into a new one.
    assert_eq!(weir(&cluster, "bucket props set ais://in access=ro").0, Some(0));
    let (status, text) = weir(&cluster, "dsort ais://in/d/shard-{0..0}.tar ais://fresh/new-{0..0}.tar");
    assert_eq!(status, Some(0), "{text}");
    assert_eq!(follow(&cluster, "GET /v1/objects/fresh/new-0.tar?archpath=a.txt", &[], b"").body, b"A");
    // The shared cluster must be able to remove the bucket.
    assert_eq!(weir(&cluster, "bucket props set ais://in access=su").0, Some(0));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn members_are_kept_or_named() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, cluster) = (dir.path(), started());
    let files = "printf 7 > 0.cls; ln 0.cls 1.cls; ln -s 0.cls 2.cls";
    for (name, pack) in [("tar", "tar -cf s"), ("tgz", "tar -czf s"), ("zip", "zip -qy s.zip")] {
        let script = format!("{files}; {pack} 0.cls 1.cls 2.cls; test -e s || mv s.zip s");
        store(&cluster, dir, &format!("links.{name}"), &script);
        let link = format!("links.{name}/2.cls");
        check(
            &cluster,
            &format!("links.{name}"),
            "--by .cls:int",
            1,
            &["left out 1 input", &link, "symbolic link"],
        );
        assert_eq!(new_shard(&cluster, dir), ["0.cls=7", "1.cls=7"], "{name}");
    }

    store(
        &cluster,
        dir,
        "twice.tar",
        "printf old > a.txt; tar -cf s a.txt; printf new > a.txt; tar -rf s a.txt",
    );
    check(&cluster, "twice.tar", "", 1, &["twice.tar/a.txt", "a later member has the same name"]);
    assert_eq!(new_shard(&cluster, dir), ["a.txt=new"]);
    check(&cluster, "twice.tar", "--duplicated-records ignore", 0, &[]);

    // Readers would take these two files for one sample.
    store(&cluster, dir, "same-0.tar", "printf A > 0.jpg; tar -cf s 0.jpg");
    store(&cluster, dir, "same-1.tar", "printf B > 0.png; tar -cf s 0.png");
    check(&cluster, "same-", "--duplicated-records abort", 1, &["new-0.tar/0", "is abort"]);
    assert_eq!(new_shard(&cluster, dir), ["a.txt=new"], "the sort fails before it writes");
    check(&cluster, "same-", "", 1, &["new-0.tar/0", "cannot tell them apart"]);

    // The archive's own checksum shows that the member was damaged before the upload.
    store(
        &cluster,
        dir,
        "bad.zip",
        "printf good > a.txt; zip -q0 s.zip a.txt; LC_ALL=C sed s/good/evil/ s.zip > s",
    );
    check(&cluster, "bad.zip", "--allow-gaps", 1, &["bad.zip", "up to 1 of 1 new shards are missing"]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn records_are_kept_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, cluster) = (dir.path(), started());
    let record = |key: u8, value: &[u8]| [b"\x82\xa7__key__\xa1", &[key][..], b"\xa1f", value].concat();
    let [first, second, third] = [record(b'a', b"\x01"), record(b'b', b"\x02"), record(b'a', b"\x03")];
    put(&cluster, "in/keys.msgpack", &[&first[..], &second, &third].concat());
    let (status, text) =
        weir(&cluster, "dsort ais://in/keys.msgpack ais://in/tf-{0..0}.tfrecords --size 1MB");
    assert!(status == Some(0) && text.contains("3 samples") && text.contains("keys.msgpack/a"), "{text}");
    check(&cluster, "tf-", "--allow-gaps", 0, &["new-0.tar/a"]);
    assert_eq!(new_shard(&cluster, dir), ["a.f=1", "a.f=3", "b.f=2"]);
    check(&cluster, "tf-", "--duplicated-records abort", 1, &["tf-0.tfrecords/a", "is abort"]);

    put(&cluster, "in/lines.msgpack", &record(b'a', b"\x92\xa3x\ny\xa1z"));
    check(&cluster, "lines.msgpack", "--allow-gaps", 1, &["the field \"f\" cannot be converted"]);
    store(&cluster, dir, "key.tar", "touch a.__key__; tar -cf s a.__key__");
    let (status, text) = weir(&cluster, "dsort ais://in/key.tar ais://out/new-{0..0}.msgpack");
    assert!(status == Some(1) && text.contains("the field \"__key__\" twice"), "{text}");
}
