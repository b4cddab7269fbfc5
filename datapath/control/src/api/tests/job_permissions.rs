//! A running job stops when its caller loses a permission, and only then.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::json;
use weir_agreement::Command;
use weir_auth::{Credentials, Gate, Secret, SharedDirectory, token_digest};
use weir_cluster::UsersChange;
use weir_jobs::memory::ais;
use weir_types::{Access, Rule};

use super::{Node, action, block_on};

/// The method and action of each kind of job.
const KINDS: [(&str, &str); 3] = [("DELETE", "delete-listrange"), ("POST", "copy-bck"), ("POST", "move-bck")];

/// The token of a user. By the node's clock it has long expired, which must not stop a job.
fn token(node: &Node, user: &str) -> String {
    node.gate.issue(user, Access(0), 3600, 1_000_000).unwrap()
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

fn until(is_done: impl Fn() -> bool) {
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
