//! Users of a cluster of real processes. Their keys sign S3 and AIS requests, and allow only as much as their rights.
//! Once a key is withdrawn at one node, every node refuses it.

mod guards;

use std::process::Output;

use serde_json::Value;

use crate::nodes::{Answer, Cluster, During, Node, ask, repeat, until, weir_command};
use crate::signed::Key;

impl Key {
    fn ask(&self, cluster: &Cluster, node: usize, line: &str, body: &[u8]) -> Answer {
        let (method, target) = line.split_once(' ').unwrap();
        let headers = self.headers(method, target, &[]);
        let headers: Vec<&str> = headers.iter().map(String::as_str).collect();
        ask(cluster.nodes[node].port, line, &headers, body).unwrap()
    }

    /// The status of the same request at every node.
    fn statuses(&self, cluster: &Cluster, line: &str) -> Vec<u16> {
        let body: &[u8] = if line.starts_with("PUT") { b"x" } else { b"" };
        (0..cluster.nodes.len()).map(|node| self.ask(cluster, node, line, body).status).collect()
    }
}

/// Runs a command against one node, as the operator.
fn run(cluster: &Cluster, node: usize, arguments: &str) -> Output {
    let bearer = cluster.bearer.as_deref().and_then(|line| line.rsplit_once(' ')).unwrap().1;
    let endpoint = format!("http://127.0.0.1:{}", cluster.nodes[node].port);
    let mut command = weir_command();
    command.args(arguments.split(' ')).args(["--json", "--endpoint", &endpoint, "--token", bearer]);
    command.output().unwrap()
}

fn weir(cluster: &Cluster, node: usize, arguments: &str) -> Value {
    let output = run(cluster, node, arguments);
    assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn key(made: &Value) -> Key {
    let text = |field: &str| made[field].as_str().unwrap().to_owned();
    Key { id: text("id"), secret: text("secret") }
}

/// Follows the redirect of a gateway to a target, without a credential.
fn followed(cluster: &Cluster, answer: Answer, method: &str, body: &[u8]) -> Answer {
    let Some(to) = answer.field("location") else { return answer };
    let (port, path) = to.strip_prefix("http://127.0.0.1:").unwrap().split_once('/').unwrap();
    let port = port.parse().unwrap();
    assert!(cluster.nodes.iter().any(|node| node.port == port));
    ask(port, &format!("{method} /{path}"), &[], body).unwrap()
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_key_reaches_as_far_as_its_user_and_is_withdrawn_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 1, 2, true);
    let all = |status| vec![status; 3];
    for bucket in ["data", "other"] {
        cluster.create(0, bucket);
    }
    weir(&cluster, 0, "user add ann --read ais://data --write ais://data/ann/");
    let ann = key(&weir(&cluster, 1, "key create ann --days 90"));
    let narrow = key(&weir(&cluster, 2, "key create ann --read ais://data/ann/"));

    // S3, at every node.
    assert_eq!(ann.statuses(&cluster, "PUT /data/ann/x"), all(200));
    assert_eq!(ann.statuses(&cluster, "GET /data/ann/x"), all(200));
    assert_eq!(ann.statuses(&cluster, "GET /data/ann/x"), all(200), "from the caches");
    assert_eq!(ann.statuses(&cluster, "PUT /data/bob/x"), all(403));
    assert_eq!(ann.statuses(&cluster, "DELETE /data/bob/x"), all(403));
    assert_eq!(ann.statuses(&cluster, "GET /other/x"), all(403));
    assert_eq!(ann.statuses(&cluster, "GET /data"), all(200));
    assert_eq!(narrow.statuses(&cluster, "GET /data"), all(403));
    assert_eq!(narrow.statuses(&cluster, "GET /data?prefix=ann%2F"), all(200));
    assert_eq!(narrow.statuses(&cluster, "PUT /data/ann/x"), all(403));
    let buckets = ann.ask(&cluster, 1, "GET /", b"").text();
    assert!(buckets.contains("<Name>data</Name>") && !buckets.contains("other"), "{buckets}");
    assert_eq!(ann.statuses(&cluster, "GET /v1/users"), all(403));

    // AIS: a gateway redirects, and its redirect carries the rights of the key.
    for (method, name, expected) in
        [("GET", "ann/x", 200), ("PUT", "ann/y", 200), ("PUT", "bob/y", 403), ("GET", "bob/none", 404)]
    {
        let line = format!("{method} /v1/objects/data/{name}?provider=ais");
        let answer = followed(&cluster, ann.ask(&cluster, 0, &line, b"y"), method, b"y");
        assert_eq!(answer.status, expected, "{line}: {}", answer.text());
    }

    // A token for the user has the same rights, until they change.
    let key_file = dir.path().join("n0/node/token.key");
    let issued =
        weir_command().args(["token", "--user", "ann", "--key-file"]).arg(key_file).output().unwrap();
    let token = String::from_utf8(issued.stdout).unwrap().trim().to_owned();
    let with_token = |cluster: &Cluster, line: &str| -> Vec<u16> {
        let header = format!("Authorization: Bearer {token}");
        cluster.nodes.iter().map(|node| ask(node.port, line, &[&header], b"").unwrap().status).collect()
    };
    assert_eq!(with_token(&cluster, "HEAD /v1/buckets/data?provider=ais"), all(200));
    assert_eq!(with_token(&cluster, "HEAD /v1/buckets/other?provider=ais"), all(403));
    weir(&cluster, 1, "user set ann --read ais://other --write ais://data");
    assert_eq!(with_token(&cluster, "HEAD /v1/buckets/other?provider=ais"), all(200));
    assert_eq!(ann.statuses(&cluster, "GET /data/ann/x"), all(403));
    assert_eq!(ann.statuses(&cluster, "PUT /data/bob/x"), all(200));
    for typed in [&format!("\"{token}\""), &token[..token.len() - 3], "a.b.c"] {
        let output = run(&cluster, 2, &format!("token revoke {typed}"));
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains("no token of this cluster"), "{text}");
    }
    weir(&cluster, 2, &format!("token revoke {token}"));
    weir(&cluster, 2, &format!("token revoke {token}"));
    assert_eq!(with_token(&cluster, "HEAD /v1/buckets/data?provider=ais"), all(401));

    // Rotation: both keys work until the first one ends.
    let second = key(&weir(&cluster, 0, &format!("key rotate {}", ann.id)));
    assert_eq!(
        (ann.statuses(&cluster, "PUT /data/a"), second.statuses(&cluster, "PUT /data/a")),
        (all(200), all(200))
    );
    let third = key(&weir(&cluster, 0, &format!("key rotate {} --keep 0", second.id)));
    assert_eq!(
        (second.statuses(&cluster, "PUT /data/a"), third.statuses(&cluster, "PUT /data/a")),
        (all(403), all(200))
    );

    // A key that is withdrawn at one node is refused by all. A restart of all nodes changes the state of no key.
    weir(&cluster, 2, &format!("key rm {}", ann.id));
    assert_eq!(ann.statuses(&cluster, "PUT /data/a"), all(403));
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.agreed(None);
    assert_eq!(
        (ann.statuses(&cluster, "PUT /data/a"), third.statuses(&cluster, "PUT /data/a")),
        (all(403), all(200))
    );
    let listed = weir(&cluster, 1, "key ls ann");
    let ended =
        |id: &str| listed.as_array().unwrap().iter().find(|key| key["id"] == id).unwrap()["ended"].clone();
    assert_eq!((ended(&second.id), ended(&third.id)), (true.into(), false.into()), "{listed}");
    assert!(!listed.to_string().contains(&third.secret));
    weir(&cluster, 1, "user rm ann");
    assert_eq!(third.statuses(&cluster, "PUT /data/a"), all(403));

    for (wrong, words) in [
        ("user set ann --read *", "does not exist"),
        ("key create ann", "does not exist"),
        ("key rm NONE", "does not exist"),
        ("user add a/b", "user name"),
    ] {
        let output = run(&cluster, 0, wrong);
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains(words), "{wrong}: {text}");
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn quotas_and_rates_hold_at_all_nodes_and_the_log_tells_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path(), 1, 2, true);
    cluster.create(0, "small");
    weir(&cluster, 0, "user add ann --admin");
    weir(&cluster, 0, "user add bob --read ais://small");
    let [ann, bob] = ["ann", "bob"].map(|user| key(&weir(&cluster, 0, &format!("key create {user}"))));
    let put = |node: usize, name: &str, bytes: usize| {
        ann.ask(&cluster, node, &format!("PUT /small/{name}"), &vec![7; bytes])
    };
    (0..4).for_each(|i| assert_eq!(put(i % 3, &format!("old{i}"), 1000).status, 200));

    // Every node knows the usage on all targets, including objects that were written before the quota was set.
    weir(&cluster, 0, "quota set ais://small --bytes 10000 --objects 20");
    let used = |node: usize| weir(&cluster, node, "quota ls")[0]["used_bytes"].as_u64().unwrap();
    let settles_at = |bytes: u64| {
        until("all nodes know the usage", || (0..3).all(|node| used(node) == bytes).then_some(()));
    };
    settles_at(4000);
    assert_eq!(put(0, "new", 5000).status, 200);
    settles_at(9000);
    for node in 0..3 {
        let refused = put(node, "more", 1001);
        assert!(
            refused.status == 403 && refused.text().contains("<Code>QuotaExceeded</Code>"),
            "{refused:?}"
        );
    }
    let line = "PUT /v1/objects/small/more?provider=ais";
    let refused = followed(&cluster, ann.ask(&cluster, 0, line, &[7; 1001]), "PUT", &[7; 1001]);
    assert!(refused.status == 403 && refused.text().contains("quota"), "{refused:?}");
    assert_eq!(ann.ask(&cluster, 2, "DELETE /small/new", b"").status, 204);
    settles_at(4000);
    assert_eq!(put(1, "more", 1001).status, 200);

    // Bob is slowed down, and nobody else.
    weir(&cluster, 1, "rate set bob --requests 1");
    let slowed = until("bob is too fast", || {
        let answer = bob.ask(&cluster, 1, "GET /small/old0", b"");
        (answer.status != 200).then_some(answer)
    });
    assert!(slowed.status == 503 && slowed.text().contains("<Code>SlowDown</Code>"), "{slowed:?}");
    assert!(slowed.field("retry-after").unwrap().parse::<u32>().unwrap() > 0);
    let slowed = until("bob is too fast", || {
        let answer = bob.ask(&cluster, 1, "GET /v1/objects/small/old0?provider=ais", b"");
        (answer.status == 429).then_some(answer)
    });
    assert!(slowed.field("retry-after").is_some(), "{slowed:?}");
    assert_eq!(ann.statuses(&cluster, "GET /small/old0"), [200; 3]);
    weir(&cluster, 1, "rate rm bob");
    assert_eq!((0..9).map(|_| bob.ask(&cluster, 1, "GET /small/old0", b"").status).max(), Some(200));

    // The log has one line for each change, at the node that answered.
    let lines = |wanted: &dyn Fn(&Value) -> bool| -> Vec<usize> {
        cluster.nodes.iter().map(|node| node.audited().iter().filter(|line| wanted(line)).count()).collect()
    };
    let has = |line: &Value, user: &str, path: &str, status: u64| {
        line["user"] == user && line["path"] == path && line["status"] == status
    };
    // Each node writes its log at its own time, so wait for the last of these lines at each.
    until("the lines are written", || {
        let is_written = lines(&|line| has(line, "ann", "/small/more", 403))[0] > 0
            && lines(&|line| has(line, "ann", "/small/more", 200)) == [0, 1, 0]
            && lines(&|line| has(line, "ann", "/small/new", 204))[2] > 0;
        is_written.then_some(())
    });
    assert_eq!(lines(&|line| has(line, "ann", "/small/more", 403)), [1; 3]);
    assert_eq!(lines(&|line| has(line, "ann", "/small/new", 204) && line["key"] == *ann.id), [0, 0, 1]);
    assert_eq!(lines(&|line| has(line, "operator", "/v1/users/ann", 200)), [1, 0, 0]);
    assert_eq!(lines(&|line| line["status"] == 307), [0; 3]);
    let refused_here = |line: &Value| has(line, "ann", "/v1/objects/small/more", 403);
    assert_eq!(lines(&refused_here).iter().sum::<usize>(), 1, "by its target");
    for secret in [ann.secret.as_str(), bob.secret.as_str(), "Bearer", "Signature"] {
        assert_eq!(lines(&|line| line.to_string().contains(secret)), [0; 3]);
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_target_that_is_away_counts_for_quotas_under_a_new_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), 3, 3, true);
    let map = cluster.agreed(None);
    weir(&cluster, 0, "create ais://plain");
    weir(&cluster, 0, "create ais://safe");
    // As `ais start ec-encode` sends it: the scheme is JSON inside a string.
    let encode =
        br#"{"action":"ec-encode","value":"{\"data_slices\":1,\"parity_slices\":1,\"enabled\":true}"}"#;
    let job = cluster.of(0, "POST /v1/buckets/safe?provider=ais", &[], encode);
    assert_eq!(job.status, 200, "{}", job.text());
    weir(&cluster, 0, &format!("job wait {}", job.text()));
    let put = |cluster: &Cluster, line: &str| {
        assert_eq!(repeat(During::Calm, line, || cluster.ask(0, line, &[], b"x")).status, 200, "{line}");
    };
    for bucket in ["plain", "safe"] {
        (0..40).for_each(|i| put(&cluster, &format!("PUT /{bucket}/{i}")));
        weir(&cluster, 0, &format!("quota set ais://{bucket} --objects 100"));
    }
    let settles_at = |cluster: &Cluster, objects: [u64; 2]| {
        let knows = |node| {
            let quotas = weir(cluster, node, "quota ls");
            [0, 1].iter().all(|i| quotas[i]["used_objects"] == objects[*i])
        };
        until("all nodes know the usage", || cluster.running().all(knows).then_some(()));
    };
    settles_at(&cluster, [40, 40]);
    cluster.nodes[5].kill();
    let leader = map["proxy_si"]["daemon_id"].as_str().unwrap();
    let next = map["pmap"].as_object().unwrap().keys().find(|id| *id != leader).unwrap();
    until("another leader", || {
        run(&cluster, 0, &format!("cluster set-primary {next}")).status.success().then_some(())
    });
    // Nodes keep their last usage totals for a while. Write one more object, so that only totals from the new leader
    // can match.
    let mut names = 40..;
    until("a name of a target that is present", || {
        let line = format!("PUT /plain/{}", names.next()?);
        (cluster.of(0, &line, &[], b"x").status == 200).then_some(())
    });
    settles_at(&cluster, [41, 40]);
}
