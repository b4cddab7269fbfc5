//! A running job stops when its caller loses a permission, and only then.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::json;
use weir_agreement::Command;
use weir_auth::{Credentials, Gate, Secret, SharedDirectory, TrustedNetwork, token_digest};
use weir_cluster::UsersChange;
use weir_jobs::memory::ais;
use weir_types::{Access, Rule};

use super::{Node, action, block_on};

/// The method and action of each kind of job.
const KINDS: [(&str, &str); 3] = [("DELETE", "delete-listrange"), ("POST", "copy-bck"), ("POST", "move-bck")];

/// The one token of a user. By the node's clock it has long expired, which must not stop a job.
fn token(node: &Node, user: &str) -> String {
    static ISSUED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    let issue = || node.gate.issue(user, Access(0), 3600, 1_000_000).unwrap();
    ISSUED.lock().entry(user.into()).or_insert_with(issue).clone()
}

fn send(node: &Node, user: &str, line: &str, body: &str) -> String {
    let (status, answer) = node.get(&format!("{line}\nAuthorization: Bearer {}", token(node, user)), body);
    assert!(status < 300, "{line}: {answer}");
    answer
}

fn change(node: &Node, change: UsersChange) {
    block_on(node.handle.propose(Command::Users(Box::new(change)))).unwrap();
}

fn set_user(node: &Node, name: &str, access: Access, now_ns: u64) {
    change(node, UsersChange::SetUser { name: name.into(), rules: vec![Rule::everywhere(access)], now_ns });
}

pub(super) fn until(is_done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < Duration::from_secs(180));
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Ann and Bob each start these jobs. `revoke` gets Ann's buckets, and must stop exactly her jobs.
fn check(kinds: &[(&str, &str)], revoke: impl Fn(&Node, &[String])) {
    let users = SharedDirectory::default();
    let gate =
        Gate::new(Credentials { access_keys: Vec::new(), token_key: Some(Secret::new("k".repeat(64))) });
    let node = Node::with_users(gate.unwrap().with_users(users.clone()), users);
    node.memory.busy.store(true, Ordering::Relaxed);
    let [of_ann, of_bob] = ["ann", "bob"].map(|user| {
        set_user(&node, user, Access::ALL, 1);
        Vec::from_iter(kinds.iter().map(|(method, verb)| {
            let name = format!("{user}-{verb:.4}");
            send(&node, user, &format!("PUT /{name}"), "");
            node.memory.put(&ais(&name), "object", 1);
            let line = format!("{method} /v1/buckets/{name}?provider=ais&bck_to=ais%2F%40%23%2F{name}2%2F");
            send(&node, user, &line, &action(verb, "{}"))
        }))
    });
    // The callers are in the state, not in the process that got the requests.
    let job = |id: &String| node.handle.view().jobs.get(id).unwrap().clone();
    assert!(of_ann.iter().all(|id| job(id).caller.is_some()));
    let sources = Vec::from_iter(kinds.iter().map(|(_, verb)| format!("ann-{verb:.4}")));
    revoke(&node, &sources);
    until(|| of_ann.iter().all(|id| !job(id).runs()));
    node.memory.busy.store(false, Ordering::Relaxed);
    until(|| of_bob.iter().all(|id| !job(id).runs()));
    for job in of_ann.iter().map(job) {
        assert!(job.stopped.as_ref().is_some_and(|why| why.contains("no longer authorized")), "{job:?}");
        assert_eq!(job.caller, None);
    }
    for job in of_bob.iter().map(job) {
        assert_eq!((&job.stopped, job.error()), (&None, None));
    }
    for name in &sources {
        assert_eq!(node.memory.names(&ais(name)), ["object"]);
        assert!(node.memory.names(&ais(&format!("{name}2"))).is_empty());
    }
}

#[test]
fn narrower_rules_stop_jobs() {
    check(&KINDS, |node, _| set_user(node, "ann", Access::READ_ONLY, 2));
}

#[test]
fn a_new_user_of_the_same_name_inherits_no_job() {
    check(&KINDS, |node, _| {
        change(node, UsersChange::RemoveUser { name: "ann".into() });
        set_user(node, "ann", Access::ALL, 2);
    });
}

#[test]
fn a_block_stops_jobs() {
    check(&KINDS, |node, _| change(node, UsersChange::SetBlocked { name: "ann".into(), is_blocked: true }));
}

#[test]
fn a_revoked_token_stops_jobs() {
    check(&KINDS, |node, _| {
        let tokens = vec![(token_digest(&token(node, "ann")), 2_000_000)];
        change(node, UsersChange::Withdraw { tokens, now: 1_000_000 });
    });
}

#[test]
fn a_later_policy_sees_the_address_of_the_first_request() {
    // A bucket takes no policy while it is being renamed.
    check(&KINDS[..2], |node, buckets| {
        let others = ["bob-dele", "bob-copy"].map(|name| (name, "NotIpAddress"));
        for (name, operator) in
            others.into_iter().chain(buckets.iter().map(|name| (name.as_str(), "IpAddress")))
        {
            let policy = json!({"Version": "2012-10-17", "Statement": [{
                "Effect": "Deny", "Principal": "*", "Action": ["s3:GetObject", "s3:DeleteObject"],
                "Resource": format!("arn:aws:s3:::{name}/obj*"),
                "Condition": {operator: {"aws:SourceIp": "127.0.0.0/8"}},
            }]});
            send(node, "bob", &format!("PUT /{name}?policy"), &policy.to_string());
        }
    });
}

#[test]
fn the_access_property_stops_jobs() {
    check(&KINDS, |node, buckets| {
        let props = action("set-bprops", &json!({"access": Access::HEAD_BUCKET.0.to_string()}).to_string());
        for name in buckets {
            send(node, "bob", &format!("PATCH /v1/buckets/{name}?provider=ais"), &props);
        }
    });
}

#[test]
fn a_restart_stops_the_jobs_that_the_configuration_no_longer_admits() {
    let gate = |key: &str, network| {
        let credentials =
            Credentials { access_keys: Vec::new(), token_key: Some(Secret::new(key.repeat(64))) };
        let network = TrustedNetwork::new(network, "lab", Some(Access::ALL)).unwrap();
        Gate::new(credentials).unwrap().with_exempt(vec![network], Vec::new(), [])
    };
    let first = || gate("k", "127.0.0.0/8");
    let bearer =
        format!("\nAuthorization: Bearer {}", first().issue("ann", Access::ALL, 60, 1_000_000).unwrap());
    for (before, after, stops) in [
        (first(), gate("k", "10.0.0.0/8"), [true, false]),
        (first(), gate("n", "127.0.0.0/24"), [false, true]),
        (Gate::anonymous_loopback_only(), first(), [true, true]),
    ] {
        let mut node = Node::with_gate(before);
        node.memory.busy.store(true, Ordering::Relaxed);
        let ids = [("of-network", ""), ("of-token", bearer.as_str())].map(|(name, header)| {
            node.ok(&format!("PUT /{name}"), "");
            node.memory.put(&ais(name), "object", 1);
            let line = format!("DELETE /v1/buckets/{name}?provider=ais{header}");
            node.get(&line, &action("delete-listrange", "{}")).1
        });
        node.gate = after;
        let node = node.restarted();
        let job = |id: &String| node.handle.view().jobs.get(id).unwrap().clone();
        until(|| ids.iter().zip(stops).all(|(id, stops)| !stops || !job(id).runs()));
        node.memory.busy.store(false, Ordering::Relaxed);
        until(|| ids.iter().all(|id| !job(id).runs()));
        assert_eq!(
            ids.map(|id| job(&id).stopped.as_ref().is_some_and(|why| why.contains("no longer admits"))),
            stops
        );
    }
}

#[test]
fn a_synchronizing_copy_stops_if_its_destination_forbids_deletes() {
    let node = Node::start();
    node.memory.busy.store(true, Ordering::Relaxed);
    node.ok("PUT /from", "");
    node.ok("PUT /dest", "");
    node.memory.put(&ais("from"), "object", 1);
    let line = "POST /v1/buckets/from?provider=ais&bck_to=ais%2F%40%23%2Fdest%2F";
    let (_, id) = node.get(line, &action("copy-bck", r#"{"synchronize":true}"#));
    let props = json!({"access": (Access::ALL.0 & !Access::DELETE_OBJECT.0).to_string()}).to_string();
    assert_eq!(node.get("PATCH /v1/buckets/dest?provider=ais", &action("set-bprops", &props)).0, 200);
    let stopped = || node.handle.view().jobs.get(&id).expect(&id).stopped.clone();
    until(|| stopped().is_some_and(|why| why.contains("access property")));
}
