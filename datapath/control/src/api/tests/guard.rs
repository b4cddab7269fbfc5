//! Tests of grants, limits, panics and shutdown.

use std::time::{Duration, Instant};

use weir_agreement::ControlError;
use weir_auth::{Credentials, Directory, Gate, Secret, SharedDirectory, TrustedNetwork};
use weir_cluster::BucketPropsPatch;
use weir_jobs::memory::{ais, aws};
use weir_types::{Access, Rule};

use super::{Node, action, block_on};

const KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn guarded() -> Node {
    let secret = Secret::new(KEY);
    Node::with_gate(Gate::new(Credentials { access_keys: Vec::new(), token_key: Some(secret) }).unwrap())
}

/// Sends a request with a token that has these rights.
fn with(node: &Node, access: Access, request: &str) -> String {
    let token = node.gate.issue("somebody", access, 3600, 1_000_000).unwrap();
    format!("{request}\nAuthorization: Bearer {token}")
}

#[test]
fn every_request_needs_its_right() {
    let node = guarded();
    node.ok(&with(&node, Access::ALL, "POST /v1/buckets/b1?provider=ais"), &action("create-bck", "null"));
    node.memory.at_origin(&aws("far"), &["a"]);
    let list = action("list", "{}");
    let promote = r#"{"action":"promote","name":"/p/f","value":{"src":"/p/f"}}"#;
    let rows: [(&str, &str, Access); 21] = [
        ("GET /v1/users", "", Access::ADMIN),
        ("GET /v1/activity", "", Access::SHOW_CLUSTER),
        ("GET /v1/activity/days", "", Access::SHOW_CLUSTER),
        ("GET /v1/activity/keys", "", Access::ADMIN),
        ("POST /v1/activity/trace", r#"{"id":1}"#, Access::ADMIN),
        ("POST /v1/objects/b1?provider=ais", promote, Access::PROMOTE),
        ("GET /v1/daemon?what=smap", "", Access::SHOW_CLUSTER),
        ("GET /v1/cluster?what=cluster_config", "", Access::SHOW_CLUSTER),
        ("GET /metrics", "", Access(Access::SHOW_CLUSTER.0 | Access::MONITOR.0)),
        ("GET /v1/daemon?what=log", "", Access::ADMIN),
        ("PUT /v1/cluster/set-config?checksum.type=md5", "", Access::ADMIN),
        ("GET /v1/buckets?provider=ais", "", Access::LIST_BUCKETS),
        ("HEAD /v1/buckets/b1?provider=ais", "", Access::HEAD_BUCKET),
        ("GET /v1/buckets/b1?provider=ais", &list, Access::LIST_OBJECTS),
        ("PATCH /v1/buckets/b1?provider=ais", r#"{"action":"set-bprops","value":{}}"#, Access::PATCH),
        ("GET /", "", Access::LIST_BUCKETS),
        ("GET /b1", "", Access::LIST_OBJECTS),
        ("HEAD /far", "", Access::HEAD_BUCKET),
        ("PUT /bkt", "", Access::CREATE_BUCKET),
        ("DELETE /bkt", "", Access::DESTROY_BUCKET),
        (
            "POST /v1/buckets/b1?provider=ais&bck_to=ais%2F%40%23%2Fb2%2F",
            r#"{"action":"move-bck"}"#,
            Access::MOVE_BUCKET,
        ),
    ];
    for (request, body, access) in rows {
        let others = Access(Access::ALL.0 & !access.0 & !Access::ADMIN.0);
        let (status, text) = node.get(&with(&node, others, request), body);
        assert_eq!(status, 403, "{request} without {access:?}: {text}");
        assert!(
            node.handle.view().bmd.get(&aws("far")).is_none()
                || [Access::CREATE_BUCKET, Access::DESTROY_BUCKET, Access::MOVE_BUCKET].contains(&access)
        );
        let (status, text) = node.get(&with(&node, access, request), body);
        assert!(status < 300, "{request} with {access:?}: {status} {text}");
    }
    // A rename needs several permissions. With all of them, it finds no source here.
    node.ok(&with(&node, Access::ALL, "POST /v1/buckets/b3?provider=ais"), &action("create-bck", "null"));
    let body = action("rename-prefix", r#"{"from":"a/","to":"b/","id":"0123456789abcdef"}"#);
    let rename = |access| node.get(&with(&node, access, "POST /v1/buckets/b3?provider=ais"), &body).0;
    let needed = [Access::GET, Access::LIST_OBJECTS, Access::PUT, Access::DELETE_OBJECT];
    assert_eq!(needed.map(|one| rename(Access(Access::ALL.0 & !one.0 & !Access::ADMIN.0))), [403; 4]);
    assert_eq!(rename(Access(needed.iter().map(|one| one.0).sum())), 404);
    // This node has no certificate, so the request cannot succeed.
    let load = |access| node.get(&with(&node, access, "PUT /v1/cluster/load-x509"), "").0;
    assert_eq!((load(Access(Access::ALL.0 & !Access::ADMIN.0)), load(Access::ADMIN)), (403, 501));
}

#[test]
fn monitoring_opens_only_the_metrics_and_logs_need_an_administrator() {
    let node = guarded();
    node.ok(&with(&node, Access::ALL, "POST /v1/buckets/b1?provider=ais"), &action("create-bck", "null"));
    let of_node =
        format!("GET /v1/reverse/daemon?what=log\nAis-Node-Id: {}", node.handle.view().smap.primary);
    for (request, expected) in [
        ("GET /metrics", [200, 200, 200]),
        ("GET /", [403, 200, 200]),
        ("GET /b1", [403, 200, 200]),
        ("GET /v1/daemon?what=bmd", [403, 200, 200]),
        ("GET /v1/activity", [403, 200, 200]),
        ("GET /v1/daemon?what=log", [403, 403, 200]),
        ("GET /v1/cluster?what=log&all=true", [403, 403, 200]),
        (&of_node, [403, 403, 200]),
    ] {
        let status = |access| node.ask(&with(&node, access, request), "").status;
        assert_eq!([Access::MONITOR, Access::READ_ONLY, Access::ALL].map(status), expected, "{request}");
    }
}

#[test]
fn users_watch_and_stop_their_own_jobs_and_leave_places_for_others() {
    let node = guarded();
    let admin = |request: &str| with(&node, Access::ALL, request);
    node.ok(&admin("POST /v1/buckets/b1?provider=ais"), &action("create-bck", "null"));
    node.memory.busy.store(true, std::sync::atomic::Ordering::Relaxed);
    let of = |user: &str, request: &str| {
        let token = node.gate.issue(user, Access::DELETE_OBJECT, 3600, 1_000_000).unwrap();
        format!("{request}\nAuthorization: Bearer {token}")
    };
    let (delete, order) =
        ("DELETE /v1/buckets/b1?provider=ais", action("delete-listrange", r#"{"objnames":["o"]}"#));
    let start_all = |user: &str| {
        let asked: Vec<_> = (0..40).map(|_| node.submit(&of(user, delete), &order)).collect();
        let answers = asked.into_iter().map(|answer| block_on(answer).unwrap());
        let started = answers.inspect(|answer| assert!([200, 503].contains(&answer.status), "{answer:?}"));
        let ids = started.filter(|answer| answer.status == 200);
        ids.map(|answer| String::from_utf8_lossy(&answer.body).into_owned()).collect::<Vec<_>>()
    };
    let (ann, bob) = (start_all("ann"), start_all("bob"));
    let active =
        |ids: &[String]| ids.iter().filter(|id| node.handle.view().jobs.get(id).unwrap().is_active()).count();
    assert_eq!([ann.len(), bob.len(), active(&ann), active(&bob)], [40, 40, 28, 14]);
    let queued = node.get(&of("bob", delete), &order).1;
    let shown = node.get(&of("bob", "GET /v1/cluster?what=qryxstats"), &format!(r#"{{"id":"{queued}"}}"#));
    assert!(shown.1.contains("queued"), "{shown:?}");
    while start_all("ann").len() == 40 {}
    assert!(node.get(&of("ann", delete), &order).1.contains("211 of yours run or wait"));
    assert_eq!(node.get(&admin(delete), &order).0, 200);

    let by_id = format!(r#"{{"id":"{}"}}"#, ann[0]);
    let stop = action("stop", &by_id);
    for (request, body) in [
        ("GET /v1/cluster?what=status", &by_id),
        ("GET /v1/cluster?what=qryxstats", &by_id),
        ("PUT /v1/cluster", &stop),
    ] {
        let status = |user| node.get(&of(user, request), body).0;
        assert_eq!((status("bob"), status("ann")), (403, 200), "{request}");
    }
    for (request, body) in [
        ("GET /v1/cluster?what=status", "{}"),
        ("GET /v1/cluster?what=smap", &by_id),
        ("PUT /v1/cluster", &action("stop", "{}")),
        ("PUT /v1/cluster/set-config?checksum.type=md5", &stop),
    ] {
        assert_eq!(node.get(&of("ann", request), body).0, 403, "{request} {body}");
    }
    node.memory.busy.store(false, std::sync::atomic::Ordering::Relaxed);
    super::job_permissions::until(|| !node.handle.view().jobs.get(&queued).unwrap().runs());
}

#[test]
fn a_token_is_refused_while_the_cluster_agrees_on_its_withdrawal() {
    let users = SharedDirectory::default();
    let credentials = Credentials { access_keys: Vec::new(), token_key: Some(Secret::new(KEY)) };
    let node = Node::with_gate(Gate::new(credentials).unwrap().with_users(users.clone()));
    let token = node.gate.issue("somebody", Access::ALL, 3600, 1_000_000).unwrap();
    let admits = || {
        let request = format!("GET / HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {token}\r\n\r\n");
        let mut slots = weir_http::HeaderSlots::default();
        let (head, _) = weir_http::parse_head(request.as_bytes(), &mut slots).unwrap().unwrap();
        node.gate.admit(&head, &weir_auth::Arrival { peer: [127, 0, 0, 1].into(), now: 1_000_000 }).is_ok()
    };
    assert!(admits());
    let follower = crate::users::Follower::new(users, Vec::new());
    let _withdrawing = follower.refuse_ahead([weir_auth::token_digest(&token)].into());
    assert!(!admits());
    // Another change of the users comes first.
    let mut others = weir_cluster::Users::default();
    others
        .apply(1, weir_cluster::UsersChange::SetUser { name: "ann".into(), rules: Vec::new(), now_ns: 1 })
        .unwrap();
    follower.follow(&others.into());
    assert!(!admits());
}

/// Requests without a credential count as those of the user `ann`, whose rights cover only a prefix of the bucket.
#[test]
fn a_prefix_is_all_that_its_user_sees() {
    let users = SharedDirectory::default();
    let network = TrustedNetwork::new("127.0.0.0/8", "ann", None).unwrap();
    let credentials = Credentials { access_keys: Vec::new(), token_key: Some(Secret::new(KEY)) };
    let gate = Gate::new(credentials).unwrap().with_users(users.clone());
    let node = Node::with_gate(gate.with_exempt(vec![network], vec![], []));
    for name in ["b1", "b2"] {
        let create = format!("POST /v1/buckets/{name}?provider=ais");
        node.ok(&with(&node, Access::ALL, &create), &action("create-bck", "null"));
        ["ann/1", "bob/1"].into_iter().for_each(|object| node.memory.put(&ais(name), object, 1));
    }
    let below = Rule::within(ais("b1"), "ann/", Access::LIST_OBJECTS | Access::DELETE_OBJECT);
    users.replace(Directory::new(
        [("ann".into(), vec![Rule::everywhere(Access::LIST_BUCKETS), below])],
        [],
        [],
    ));
    let (status, buckets) = node.get("GET /", "");
    assert!(status == 200 && buckets.contains("b1") && !buckets.contains("b2"), "{buckets}");
    let listing = |prefix: &str| action("list", &format!(r#"{{"prefix":"{prefix}"}}"#));
    for (request, body, expected) in [
        ("GET /b1?prefix=ann%2F", "", 200),
        ("GET /b1?list-type=2&prefix=ann%2F1", "", 200),
        ("GET /b1?versions&prefix=ann%2F", "", 200),
        ("GET /b1?uploads&prefix=ann%2F", "", 200),
        ("GET /b1?prefix=an", "", 403),
        ("GET /b1", "", 403),
        ("GET /b1?versions", "", 403),
        ("GET /b1?uploads", "", 403),
        ("GET /b2?prefix=ann%2F", "", 403),
        ("GET /v1/buckets/b1?provider=ais", &listing("ann/"), 200),
        ("GET /v1/buckets/b1?provider=ais", &listing("a"), 403),
        ("GET /v1/buckets/b1?provider=ais", &listing(""), 403),
        ("DELETE /v1/buckets/b1?provider=ais", &action("delete-listrange", r#"{"objnames":["ann/1"]}"#), 403),
    ] {
        assert_eq!(node.get(request, body).0, expected, "{request} {body}");
    }
    let delete = "<Delete><Object><Key>bob/1</Key></Object><Object><Key>ann/1</Key></Object></Delete>";
    let (status, answer) = node.get("POST /b1?delete", delete);
    assert!(status == 200 && answer.matches("AccessDenied").count() == 1, "{answer}");
    assert_eq!(node.memory.names(&ais("b1")), ["bob/1"]);
    assert_eq!(node.get("POST /b2?delete", delete).0, 403);

    // A stored listing and an inventory have the names of all users.
    node.memory.at_origin(&aws("far"), &["ann/1", "bob/1"]);
    let (admin, far) = (|request: &str| with(&node, Access::ALL, request), "/v1/buckets/far?provider=aws");
    let (create, show) = (action("create-inventory", "{}"), action("show-inventory", "null"));
    let (_, job) = node.get(&admin(&format!("POST {far}")), &create);
    node.json(&admin("PUT /v1/cache"), r#"{"bucket":"s3://far","metadata_ttl":"1h"}"#);
    assert!(node.get(&admin("GET /far"), "").1.contains("bob/1"));
    let (status, begun) = (admin("GET /v1/cluster?what=status"), Instant::now());
    while node.json(&status, &format!(r#"{{"ID":"{job}"}}"#))["end_time"] == 0 {
        assert!(begun.elapsed() < Duration::from_secs(180), "the inventory is not created");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(node.get(&admin(&format!("GET {far}")), &show).1.contains(r#""ntotal":2"#));
    let below = Rule::within(aws("far"), "ann/", Access::LIST_OBJECTS);
    users.replace(Directory::new([("ann".into(), vec![below])], [], []));
    for field in ["", "\nAis-Bucket-Inventory: true"] {
        let (status, page) = node.get(&format!("GET /far?prefix=ann%2F{field}"), "");
        assert!(status == 200 && page.contains("ann/1") && !page.contains("bob"), "{page}");
        assert_eq!(node.get(&format!("GET /far{field}"), "").0, 403);
    }
    assert_eq!(node.get(&format!("GET {far}"), &show), (200, "{}".into()));
    assert_eq!(node.get(&format!("POST {far}"), &create).0, 403);
    assert_eq!(node.get(&format!("DELETE {far}"), &action("destroy-inventory", "null")).0, 403);
}

#[test]
fn a_buckets_mask_holds_for_everyone_but_can_be_lifted() {
    let node = guarded();
    let all = |request: &str| with(&node, Access(Access::ALL.0 & !Access::ADMIN.0), request);
    node.ok(&all("POST /v1/buckets/b1?provider=ais"), &action("create-bck", "null"));
    node.ok(&all("PATCH /v1/buckets/b1?provider=ais"), &action("set-bprops", r#"{"access":"256"}"#));
    let (status, text) = node.get(&all("GET /v1/buckets/b1?provider=ais"), &action("list", "{}"));
    assert_eq!((status, text.contains("ErrBucketAccessDenied")), (403, true), "{text}");
    assert_eq!(node.get(&all("GET /b1"), "").0, 403);
    assert_eq!(node.get(&all("POST /b1?delete"), "<Delete><Object><Key>o</Key></Object></Delete>").0, 403);
    assert_eq!(node.get(&all("HEAD /v1/buckets/b1?provider=ais"), "").0, 200);
    assert_eq!(node.get(&all("DELETE /v1/buckets/b1?provider=ais"), &action("destroy-bck", "null")).0, 403);
    node.ok(&all("PATCH /v1/buckets/b1?provider=ais"), &action("set-bprops", r#"{"access":"su"}"#));
    assert_eq!(node.get(&all("GET /b1"), "").0, 200);
}

#[test]
fn the_head_of_a_known_bucket_waits_for_no_other_thread() {
    let node = guarded();
    node.ok(&with(&node, Access::ALL, "POST /v1/buckets/b1?provider=ais"), &action("create-bck", "null"));
    let heads =
        [("HEAD /b1", "x-amz-bucket-region"), ("HEAD /v1/buckets/b1?provider=ais", "Ais-Bucket-Props")];
    // With no place left in the queue, a request that needs a worker is not accepted.
    let places = u32::try_from(weir_types::limits::CONTROL_QUEUE_MAX).unwrap();
    let all = block_on(node.handle.shared.under_way.acquire_many(places)).unwrap();
    for (request, field) in heads {
        let answer = node.submit(&with(&node, Access::HEAD_BUCKET, request), "").try_recv().unwrap().unwrap();
        assert_eq!((answer.status, answer.header(field).is_some()), (200, true), "{answer:?}");
    }
    drop(all);
    let others = Access(Access::ALL.0 & !Access::ADMIN.0 & !Access::HEAD_BUCKET.0);
    let statuses = |access| heads.map(|(request, _)| node.get(&with(&node, access, request), "").0);
    assert_eq!(statuses(others), [403, 403]);
    let only_reads = action("set-bprops", r#"{"access":"1"}"#);
    node.ok(&with(&node, Access::ALL, "PATCH /v1/buckets/b1?provider=ais"), &only_reads);
    assert_eq!(statuses(Access::HEAD_BUCKET), [403, 403]);
}

#[test]
fn probes_pass_a_full_queue() {
    let node = Node::start();
    let places = u32::try_from(weir_types::limits::CONTROL_QUEUE_MAX).unwrap();
    let _all = block_on(node.handle.shared.under_way.acquire_many(places)).unwrap();
    let status =
        |query| node.submit(&format!("GET /v1/health?{query}=true"), "").try_recv().unwrap().unwrap().status;
    let probes = ["readiness", "serving", "prr", "in_service"];
    assert_eq!(probes.map(status), [200; 4]);
    node.memory.unready.store(true, std::sync::atomic::Ordering::Relaxed);
    assert_eq!(probes.map(status), [503; 4]);
}

#[test]
fn typed_calls_run_on_any_executor() {
    let node = Node::start();
    node.memory.at_origin(&aws("far"), &[]);
    let nothing = || BucketPropsPatch::new([], false).unwrap();
    let before = node.handle.view().index;
    let info = futures_executor(node.handle.create_bucket(ais("b"), nothing())).unwrap();
    let view = node.handle.view();
    assert!(view.index > before && view.bmd.get(&ais("b")) == Some(&info));
    let again = futures_executor(node.handle.create_bucket(ais("b"), nothing())).unwrap_err();
    assert!(matches!(again, ControlError::Refused(weir_agreement::Refused::BucketExists(_))));
    let far = futures_executor(node.handle.add_remote_bucket(aws("far"))).unwrap();
    assert_eq!(node.handle.view().bmd.get(&aws("far")), Some(&far));
    let (found, _) = futures_executor(node.handle.bucket_by_name(aws("far").name)).unwrap().unwrap();
    assert_eq!(found, aws("far"));
    assert!(futures_executor(node.handle.bucket_by_name(ais("none").name)).unwrap().is_none());
    assert!(futures_executor(node.handle.add_remote_bucket(aws("none"))).is_err());
    futures_executor(node.handle.destroy_bucket(ais("b"))).unwrap();
    assert!(node.handle.view().bmd.get(&ais("b")).is_none());
}

/// An executor without a runtime: parks the thread until it is woken.
fn futures_executor<F: Future>(future: F) -> F::Output {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: std::sync::Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = std::sync::Arc::new(Unpark(std::thread::current())).into();
    let mut context = std::task::Context::from_waker(&waker);
    let mut future = std::pin::pin!(future);
    loop {
        match future.as_mut().poll(&mut context) {
            std::task::Poll::Ready(out) => return out,
            std::task::Poll::Pending => std::thread::park(),
        }
    }
}

/// A reader of views never sees an index or a version go back while buckets are created and removed.
#[test]
fn published_views_only_grow() {
    let node = Node::start();
    let (views, stop) = (node.handle.views(), std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false)));
    let over = stop.clone();
    let reader = std::thread::spawn(move || {
        let (mut last, mut seen) = (views.load_full(), 0);
        while !over.load(std::sync::atomic::Ordering::Acquire) {
            let view = views.load_full();
            assert!(view.index >= last.index && view.bmd.version >= last.bmd.version);
            assert!(view.index > last.index || *view == *last);
            seen += usize::from(view.index > last.index);
            last = view;
        }
        (seen, views.load_full().bmd.version)
    });
    let nothing = || BucketPropsPatch::new([], false).unwrap();
    for _ in 0..30 {
        block_on(node.handle.create_bucket(ais("b"), nothing())).unwrap();
        block_on(node.handle.destroy_bucket(ais("b"))).unwrap();
    }
    stop.store(true, std::sync::atomic::Ordering::Release);
    let (seen, version) = reader.join().unwrap();
    assert_eq!(version, 60);
    assert!(seen > 0);
}

#[test]
fn a_panic_is_one_answer_and_no_more() {
    let node = Node::start();
    assert_eq!(node.get("PUT /bkt", "").0, 200);
    let body = "<Delete><Object><Key>panic</Key></Object></Delete>";
    assert_eq!(node.get("POST /bkt?delete", body).0, 500);
    assert_eq!(node.get("GET /bkt", "").0, 200);
}

#[test]
fn a_stop_answers_what_it_took_and_takes_no_more() {
    let node = Node::start();
    let answers: Vec<_> = (0..50)
        .map(|i| node.submit(&format!("POST /v1/buckets/b{i}?provider=ais"), &action("create-bck", "null")))
        .collect();
    node.handle.join();
    for answer in answers {
        assert_eq!(block_on(answer).unwrap().status, 200);
    }
    let late = block_on(node.handle.destroy_bucket(ais("b1")));
    assert!(matches!(late, Err(ControlError::Stopped)));
    let node = node.restarted();
    assert_eq!(node.handle.view().bmd.iter().count(), 50);
}
