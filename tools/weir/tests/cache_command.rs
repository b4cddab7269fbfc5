//! `weir cache` against real processes: the rules, the sizes of pins, and the figures beside the origin's own count.

use std::fs;
use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};

use crate::nodes::{Cluster, Node, content, until, weir_at};
use crate::prefetch::origin::Origin;

const MIB: usize = 1 << 20;

/// A gateway and two targets that demand tokens, in front of an origin.
fn start(dir: &Path, origin: &Origin) -> Cluster {
    let mut cluster = Cluster::prepare(dir, 1, 2, true, &[]);
    let section = format!(
        "[[origins]]\nprovider = \"s3\"\nendpoint = \"http://127.0.0.1:{}\"\naccess_key = \"a\"\nsecret_key = \"b\"\n",
        origin.port
    );
    for node in 0..3 {
        let file = dir.join(format!("n{node}/weir.toml"));
        fs::write(&file, fs::read_to_string(&file).unwrap() + &section).unwrap();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.agreed(None);
    // The room for pins must not depend on how full the disk of the host is.
    weir(&cluster, "config set space.out_of_space=100 space.highwm=99 space.lowwm=98");
    cluster
}

fn run(cluster: &Cluster, node: usize, token: Option<&str>, line: &str) -> Output {
    let operator = cluster.bearer.as_deref().and_then(|line| line.rsplit(' ').next());
    weir_at(cluster.nodes[node].port)
        .args(line.split(' '))
        .env("WEIR_TOKEN", token.or(operator).unwrap())
        .output()
        .unwrap()
}

/// The output of a command that succeeded, followed by its notes.
fn said(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

fn weir(cluster: &Cluster, line: &str) -> String {
    said(run(cluster, 0, None, line))
}

#[track_caller]
fn refused(output: Output, words: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains(words), "{words}: {output:?}");
}

fn shown(cluster: &Cluster, node: usize, token: Option<&str>) -> Value {
    let output = run(cluster, node, token, "cache --json");
    assert!(output.status.success(), "{output:?}");
    let mut shown: Value = serde_json::from_slice(&output.stdout).unwrap();
    // A pin has this figure only once its targets have counted.
    for bucket in shown["buckets"].as_array_mut().unwrap() {
        for rule in bucket["rules"].as_array_mut().unwrap() {
            rule.as_object_mut().unwrap().remove("cached_bytes");
        }
    }
    shown
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn rules_are_checked_and_outlive_their_bucket_and_a_restart() {
    let (dir, origin) = (tempfile::tempdir().unwrap(), Origin::start());
    (0..2500).for_each(|i| origin.put(&format!("train/{i:04}"), vec![0; 100], "e"));
    origin.put("val/0", vec![0; 700], "e");
    let mut cluster = start(dir.path(), &origin);
    let refuses = |line: &str, words: &str| refused(run(&cluster, 0, None, line), words);

    // Nobody has used the bucket yet.
    let pinned = weir(&cluster, "cache set s3://b/train/ --pin");
    assert!(
        pinned.contains("pin (244.1 KiB)") && pinned.contains("weir prefetch -r s3://b/train/"),
        "{pinned}"
    );
    assert_eq!(origin.counts().lists, 3);
    refuses("cache set s3://b --pin --budget 50000", "exceeds its budget of 48.83 KiB");
    assert_eq!(origin.counts().lists, 4, "the first page is enough");
    refuses("cache set s3://b --budget 200000", "the pins of s3://b have 244.14 KiB");
    refuses(
        "cache set s3://b/val/ --pin --size 9000T",
        "it has 8.79 PiB or more, other pins have 244.14 KiB",
    );
    refuses("cache set s3://b/train/0 --no-cache", "needs no-pin too");
    refuses("cache set s3://b/val/ --max-age 5", "expected one as in 30s");
    refuses("cache set s3://b/val/ --metadata-ttl 5s", "whole bucket");
    refuses("cache unset s3://b/val/", "s3://b/val/ has no such rule");
    weir(&cluster, "create ais://own");
    refuses("cache set ais://own --max-age 1s", "ais://own has no origin");
    refuses("cache ais://own", "ais://own has no origin");
    weir(&cluster, "config set space.cleanupwm=1 space.lowwm=1");
    refuses(
        "cache set s3://b/val/ --pin",
        "it has 700 B or more, other pins have 244.14 KiB, and the targets have space for 0 B",
    );
    // A change that pins nothing more needs no room.
    assert!(weir(&cluster, "cache set s3://b/train/0* --pin").contains("s3://b/train/0* "));
    refuses("cache unset s3://b/train/0", "is called train/0*");
    weir(&cluster, "cache unset s3://b/train/0*");
    let named = weir(&cluster, "cache set s3://b/train/0001 --pin --immutable");
    assert!(named.contains("train/0001/ ") && named.contains("(only this key)"), "{named}");
    assert!(named.contains("pin (100 B), immutable") && !named.contains("warning"), "{named}");
    weir(&cluster, "cache unset s3://b/train/0001");
    refuses("cache set s3://b/*.json --max-age 0", "patterns are not supported");
    weir(&cluster, "bucket props set ais://own backend_bck=s3://b");
    weir(&cluster, "cache set ais://own --budget 1G --metadata-ttl 1m");

    // Ann administers the bucket, Bob reads and writes it, and Eve reads one prefix.
    weir(&cluster, "user add ann --allow admin=s3://b");
    weir(&cluster, "user add bob --read s3://b --write s3://b");
    weir(&cluster, "user add eve --read s3://b/val/");
    let key = dir.path().join("n0/node/token.key");
    let token = |user| weir(&cluster, &format!("token --key-file {} --user {user}", key.display()));
    let [ann, bob, eve] = ["ann", "bob", "eve"].map(|user| token(user).lines().next().unwrap().to_owned());
    said(run(&cluster, 1, Some(&ann), "cache set s3://b/val/tmp/ --no-cache --max-age 90s"));
    for (token, line) in [
        (&ann, "cache set s3://other --no-pin"),
        (&bob, "cache unset ais://own/train/"),
        (&bob, "cache set s3://b/val/ --max-age 1s"),
        (&eve, "cache s3://other"),
    ] {
        refused(run(&cluster, 0, Some(token), line), "access denied");
    }
    let rules = json!([
        { "prefix": "", "budget": 1 << 30 },
        { "prefix": "train/", "pin": true, "pinned_bytes": 250_000 },
        { "prefix": "val/tmp/", "no_cache": true, "max_age": "1m30s" },
    ]);
    let of_eve = json!([{ "bucket": "s3://b", "metadata_ttl": "1m", "rules": [rules[2]] }]);
    assert_eq!(shown(&cluster, 0, Some(&eve))["buckets"], of_eve);
    assert_eq!(shown(&cluster, 0, Some(&bob))["buckets"][0]["rules"], rules);

    weir(&cluster, "bucket props set ais://own backend_bck=none");
    let evict = br#"{"action":"evict-remote-bck"}"#;
    assert_eq!(cluster.of(0, "DELETE /v1/buckets/b?provider=aws", &[], evict).status, 200);
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.agreed(None);
    for node in 0..3 {
        until("the node has the rules", || {
            (shown(&cluster, node, None)["buckets"][0]["rules"] == rules).then_some(())
        });
    }
    assert!(weir(&cluster, "cache s3://b").contains("budget 1.0 GiB, metadata-ttl 1m"));
    weir(&cluster, "cache unset s3://b");
    weir(&cluster, "cache unset s3://b/train/ --pin");
    assert!(weir(&cluster, "cache unset s3://b/val/tmp/").contains("s3://b has no cache rules"));
}

/// The sum of a metric of the bucket over all nodes.
fn metric(cluster: &Cluster, name: &str) -> u64 {
    let start = format!("weir_cache_{name}{{bucket=\"s3://b\"}} ");
    let of_node = |node| {
        let text = cluster.of(node, "GET /metrics", &[], b"").text();
        text.lines().find_map(|line| line.strip_prefix(&start)?.parse::<u64>().ok())
    };
    cluster.running().filter_map(of_node).sum()
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_figures_are_those_of_the_origin_and_the_same_everywhere() {
    let (dir, origin) = (tempfile::tempdir().unwrap(), Origin::start());
    let sizes = [0, 1, 1000, 70_000, 300_000, MIB, 3 * MIB + 5];
    sizes.iter().for_each(|size| origin.put(&format!("o{size}"), content(1, *size), "e"));
    origin.put("large", content(2, 40 * MIB), "e");
    let mut cluster = start(dir.path(), &origin);
    assert!(weir(&cluster, "cache").contains("no remote bucket"));
    weir(&cluster, "ls s3://b");
    let figures = |cluster: &Cluster| shown(cluster, 0, None)["buckets"][0].clone();
    let requests = || {
        let all = origin.counts();
        all.lists + all.heads + all.gets
    };
    let (before, asked) = (figures(&cluster), requests());
    assert_eq!(before["hit_rate"], Value::Null, "{before}");

    // One cold pass, and three warm ones. The last is served from memory where the object is small.
    let whole: usize = sizes.iter().sum();
    for pass in 0..4 {
        for size in sizes {
            assert_eq!(cluster.of(pass % 3, &format!("GET /s3/b/o{size}"), &[], b"").body.len(), size);
        }
        until("all are cached", || (figures(&cluster)["cached_objects"] == sizes.len()).then_some(()));
    }
    assert_eq!(figures(&cluster)["hit_rate"], 0.75);
    weir(&cluster, "ls s3://b");
    for _ in 0..2 {
        assert_eq!(
            cluster.of(0, "GET /s3/b/large", &["Range: bytes=9000000-9010239"], b"").body.len(),
            10240
        );
        until("a block is cached", || (figures(&cluster)["partial_objects"] == 1).then_some(()));
    }
    let head = weir(&cluster, "head s3://b/large");
    assert!(head.contains("cached     10.0 KiB of 40.0 MiB"), "{head}");

    let now = figures(&cluster);
    let grown = now["origin_requests"].as_u64().unwrap() - before["origin_requests"].as_u64().unwrap();
    assert_eq!(grown, (requests() - asked) as u64, "{now}");
    // The warm passes without the empty object, the second range, and the HEAD.
    assert_eq!(now["hit_requests"], 3 * (sizes.len() - 1) + 2, "{now}");
    assert_eq!(now["origin_lists"], origin.counts().lists, "{now}");
    let [reads, lists] = ["origin_reads", "origin_lists"].map(|name| now[name].as_f64().unwrap());
    assert!(
        (now["fees"]["spent_usd"].as_f64().unwrap() - reads * 4e-7 - lists * 5e-6).abs() < 1e-12,
        "{now}"
    );
    assert!(weir(&cluster, "cache").contains("for revalidation"));
    let live = serde_json::from_str::<Value>(&weir(&cluster, "top --json")).unwrap()["cache"][0].clone();
    for (field, name, expected) in [
        ("cached_objects", "objects", sizes.len()),
        ("partial_objects", "partial_objects", 1),
        ("cached_bytes", "bytes", whole + 10240),
        ("hit_bytes", "hit_bytes_total", 3 * whole + 10240),
        ("missed_bytes", "missed_bytes_total", whole + 10240),
        ("origin_bytes", "origin_bytes_total", whole + 10240),
    ] {
        let all = [now[field].as_u64(), live[field].as_u64(), Some(metric(&cluster, name))];
        assert_eq!(all, [Some(expected as u64); 3], "{field}");
    }
    for line in ["cache", "top --once"] {
        let text = weir(&cluster, line);
        assert!(text.contains("hit rate") && text.contains("75.0 %"), "{text}");
    }

    // Each byte and each object is either still cached or counted as evicted.
    weir(&cluster, "cache set s3://b --budget 2K");
    let evicted = until("the bucket keeps its budget", || {
        let now = figures(&cluster);
        let sum =
            |fields: &[&str]| fields.iter().map(|field| now[field].as_u64().unwrap() as usize).sum::<usize>();
        let all = (sum(&["cached_bytes", "evicted_bytes"]), sum(&["cached_objects", "evicted_objects"]));
        (sum(&["cached_bytes"]) <= 2048 && all == (whole + 10240, sizes.len() + 1))
            .then(|| sum(&["evicted_bytes"]))
    });
    assert!(metric(&cluster, "evicted_bytes_total") >= evicted as u64);

    cluster.nodes[2].kill();
    let text = weir(&cluster, "cache");
    assert!(text.contains("does not respond: the figures lack its share"), "{text}");
}
