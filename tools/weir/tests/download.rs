//! Jobs that create objects from URLs, with real processes and an HTTP server of the test.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::nodes;
use crate::nodes::{During, ask, content, repeat, until, weir_command};
use crate::prefetch::cluster::Cluster;
use crate::prefetch::origin::Origin;

/// Large enough that a shard receives the file in several pieces.
const LARGE_BYTES: usize = (5 << 20) + 7;
/// Allows the addresses of this host.
const ALLOWED: &str = "Dload-Allow-Private-Egress: true";

/// Starts a download to the bucket `own`, and returns its ID.
fn begin(cluster: &Cluster, fields: &[&str], mut request: Value) -> String {
    request["bucket"] = json!({"name": "own", "provider": "ais"});
    let answer = cluster.of("POST /v1/download", fields, &request);
    assert_eq!(answer.status, 200, "{answer:?}");
    let id: Value = serde_json::from_slice(&answer.body).unwrap();
    id["id"].as_str().unwrap().to_owned()
}

/// Waits for the end of a download, and returns its state.
fn ended(cluster: &Cluster, id: &str) -> Value {
    until("the download ends", || {
        let answer = cluster.of("GET /v1/download", &[], &json!({ "id": id }));
        let job: Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(answer.status, 200, "{job}");
        (job["finished_time"] != "0001-01-01T00:00:00Z").then_some(job)
    })
}

fn expect(cluster: &Cluster, name: &str, body: &[u8]) {
    let got = ask(cluster.nodes[0].port, &format!("GET /s3/own/{name}"), &[], b"").unwrap();
    assert!(got.status == 200 && got.body == body, "{name}: {}", got.head);
}

/// Numbers of finished, skipped and failed files.
fn counts(job: &Value) -> [u64; 3] {
    ["finished_cnt", "skipped_cnt", "error_cnt"].map(|name| job[name].as_u64().unwrap())
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn files_become_objects() {
    let dir = tempfile::tempdir().unwrap();
    let server = Origin::start();
    let cluster = Cluster::start(dir.path(), 2, server.port);
    let url = |path: &str| format!("http://127.0.0.1:{}/files/{path}", server.port);
    let large = content(1, LARGE_BYTES);
    server.put("large.bin", large.clone(), "e1");
    (0..20).for_each(|i| server.put(&format!("s-{i:02}.tar"), content(i, 1000), &format!("s{i}")));

    // The server is on this host, so the download is refused unless an operator allows private addresses.
    let single = json!({"type": "single", "link": url("large.bin"), "object_name": "d/large"});
    let refused = ended(&cluster, &begin(&cluster, &[], single.clone()));
    assert_eq!((counts(&refused), server.counts().gets), ([0, 0, 1], 0), "{refused}");
    let why = refused["download_errors"][0]["error"].as_str().unwrap();
    assert!(why.contains("not allowed"), "{why}");

    // The connection breaks in the middle, and the download resumes at that offset.
    server.cut_next(LARGE_BYTES / 2);
    let job = ended(&cluster, &begin(&cluster, &[ALLOWED], single.clone()));
    assert_eq!((counts(&job), server.counts().gets, server.counts().ranges), ([1, 0, 0], 2, 1), "{job}");
    expect(&cluster, "d/large", &large);
    assert_eq!(job["finished_tasks"][0]["downloaded"], LARGE_BYTES.to_string());

    // An unchanged file is not downloaded again, but a new version is.
    let job = ended(&cluster, &begin(&cluster, &[ALLOWED], single.clone()));
    assert_eq!((counts(&job), server.counts().gets), ([1, 1, 0], 2), "{job}");
    server.put("large.bin", b"new".to_vec(), "e2");
    ended(&cluster, &begin(&cluster, &[ALLOWED], single));
    expect(&cluster, "d/large", b"new");

    // A file that changes between two connections is read from its beginning.
    server.put("large.bin", large.clone(), "e3");
    server.cut_next(LARGE_BYTES / 2);
    server.change_after_cut("large.bin", content(2, LARGE_BYTES), "e4");
    let changing = json!({"type": "multi", "objects": {"changing": url("large.bin")}});
    let job = ended(&cluster, &begin(&cluster, &[ALLOWED], changing));
    assert_eq!(counts(&job), [1, 0, 0], "{job}");
    expect(&cluster, "changing", &content(2, LARGE_BYTES));

    // Numbered files, on both targets. One of them does not exist.
    let range = json!({"type": "range", "template": url("s-{00..20}.tar?x=1"), "subdir": "shards", "description": "numbered"});
    let id = begin(&cluster, &[ALLOWED], range);
    let job = ended(&cluster, &id);
    assert_eq!(
        (counts(&job), &job["download_errors"][0]["name"]),
        ([20, 0, 1], &json!("shards/s-20.tar")),
        "{job}"
    );
    (0..20).for_each(|i| expect(&cluster, &format!("shards/s-{i:02}.tar"), &content(i, 1000)));
    let listed = |query: Value| -> Vec<Value> {
        serde_json::from_slice(&cluster.of("GET /v1/download", &[], &query).body).unwrap()
    };
    assert_eq!(listed(json!({"regex": "^num.*d$"})).len(), 1);
    assert_eq!(listed(json!({})).len(), 6);
    cluster.ok("DELETE /v1/download/remove", &json!({ "id": id }));
    assert_eq!(
        (cluster.of("GET /v1/download", &[], &json!({ "id": id })).status, listed(json!({})).len()),
        (404, 5)
    );

    // A job whose server does not answer runs until somebody stops it.
    server.serve_only(Some(server.counts().gets));
    let held = json!({"type": "single", "link": url("s-00.tar"), "object_name": "held"});
    let id = begin(&cluster, &[ALLOWED], held);
    until("the server is asked", || {
        let job = cluster.of("GET /v1/download", &[], &json!({ "id": id }));
        let job: Value = serde_json::from_slice(&job.body).unwrap();
        job["current_tasks"].is_array().then(|| assert_eq!(job["total"], 1))
    });
    assert_eq!(listed(json!({"only_active_tasks": true})).len(), 1);
    assert_eq!(cluster.of("DELETE /v1/download/remove", &[], &json!({ "id": id })).status, 400);
    cluster.ok("DELETE /v1/download/abort", &json!({ "id": id }));
    assert_eq!(ended(&cluster, &id)["aborted"], true);
    server.serve_only(None);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_remote_bucket_is_downloaded_by_suffix() {
    let dir = tempfile::tempdir().unwrap();
    let server = Origin::start();
    ["a/1.tar", "a/2.txt", "b/3.tar"].iter().for_each(|name| server.put(name, b"x".to_vec(), name));
    let cluster = Cluster::start(dir.path(), 1, server.port);
    let remote = json!({"name": "b", "provider": "aws"});
    let body = json!({"type": "backend", "bucket": remote, "prefix": "a/", "suffix": ".tar"});
    let begun: Value = serde_json::from_str(&cluster.ok("POST /v1/download", &body)).unwrap();
    let job = ended(&cluster, begun["id"].as_str().unwrap());
    assert_eq!((counts(&job), server.counts().gets), ([1, 0, 0], 1), "{job}");
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn files_share_a_connection_until_the_server_closes_it() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, (opened, connections)) = (listener.local_addr().unwrap(), std::sync::mpsc::channel());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            opened.send(()).unwrap();
            std::thread::spawn(move || {
                let mut heads =
                    BufReader::new(&stream).lines().map_while(Result::ok).filter(String::is_empty);
                for _ in heads.by_ref().take(7) {
                    (&stream).write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nzz").unwrap();
                }
                // The eighth request gets no response.
                heads.next();
            });
        }
    });
    let (dir, origin) = (tempfile::tempdir().unwrap(), Origin::start());
    let cluster = Cluster::start(dir.path(), 1, origin.port);
    let template = format!("http://{address}/{{00..29}}");
    let files = json!({"type": "range", "template": template, "limits": {"connections": 1}});
    let job = ended(&cluster, &begin(&cluster, &[ALLOWED], files));
    assert_eq!(counts(&job), [30, 0, 0], "{job}");
    expect(&cluster, "29", b"zz");
    assert!((5..10).contains(&connections.try_iter().count()));

    // The idle connection serves no job that lacks the permission for its address.
    let single = json!({"type": "single", "link": format!("http://{address}/other"), "object_name": "other"});
    assert_eq!(counts(&ended(&cluster, &begin(&cluster, &[], single))), [0, 0, 1]);
}

/// Starts a server that answers by the path of a request, and returns its address.
fn serve(answer: fn(&str) -> &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let path = head[0].split([' ', '?']).nth(1).unwrap();
            stream.write_all(format!("HTTP/1.1 {}", answer(path)).as_bytes()).unwrap();
        }
    });
    address
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn encodings_are_kept_and_failures_are_named_without_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let address = serve(|path| match path {
        "/packed" => "200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 2\r\n\r\nzz",
        "/moved" => "302 Found\r\nLocation: /closed?signature=SECRET\r\nContent-Length: 0\r\n\r\n",
        "/circle" => "302 Found\r\nLocation: /circle?signature=SECRET\r\nContent-Length: 0\r\n\r\n",
        "/other" => "302 Found\r\nLocation: ftp://user:SECRET@host/a\r\nContent-Length: 0\r\n\r\n",
        "/coded" => "200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
        _ => "403 Forbidden\r\nContent-Length: 0\r\n\r\n",
    });
    let origin = Origin::start();
    let cluster = Cluster::start(dir.path(), 1, origin.port);
    let port = cluster.nodes[0].port;
    let failing = ["closed", "moved", "circle", "other", "coded"];
    let link = |path: &&str| format!("http://user:SECRET@{address}/{path}?signature=SECRET");
    let links: Vec<String> = ["packed"].iter().chain(&failing).map(link).collect();
    for (flags, code) in [(&[][..], 1), (&["--allow-gaps"], 0)] {
        let words = ["--endpoint", &format!("http://127.0.0.1:{port}"), "download", "--allow-private"];
        let output = weir_command().args(words).args(flags).args(&links).arg("ais://own").output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && !said.contains("SECRET"), "{said}");
        assert!(failing.iter().all(|name| said.contains(&format!("{name}: "))), "{said}");
    }
    let status = cluster.ok("GET /v1/cluster?what=status_all", &json!({}));
    assert!(status.contains("left out 5 inputs") && !status.contains("SECRET"), "{status}");
    let got = ask(port, "GET /s3/own/packed", &[], b"").unwrap();
    assert_eq!((got.field("content-encoding"), &got.body[..]), (Some("gzip"), &b"zz"[..]));
}

/// Starts a download of 30 files whose server holds its answers back. Returns when each target waits for the server.
fn held(cluster: &nodes::Cluster, server: &Origin) -> String {
    (0..30).for_each(|i| server.put(&format!("f{i}"), content(i, 100), "e"));
    server.serve_only(Some(0));
    let template = format!("http://127.0.0.1:{}/files/f{{0..29}}", server.port);
    let order = json!({"type": "range", "template": template, "bucket": {"name": "own", "provider": "ais"}, "limits": {"connections": 1}});
    let begun = cluster.of(0, "POST /v1/download", &[ALLOWED], order.to_string().as_bytes());
    until("all targets ask", || (server.counts().gets >= cluster.running().count() - 1).then_some(()));
    serde_json::from_slice::<Value>(&begun.body).unwrap()["id"].as_str().unwrap().to_owned()
}

/// Lets the server answer. Returns the final state of the job, and the files that are no objects then.
fn released(cluster: &nodes::Cluster, server: &Origin, id: &str) -> (Value, Vec<String>) {
    server.serve_only(None);
    let job = until("the download ends", || {
        let answer = cluster.of(0, "GET /v1/download", &[], json!({ "id": id }).to_string().as_bytes());
        serde_json::from_slice(&answer.body).ok().filter(|job: &Value| job["all_dispatched"] == true)
    });
    let status = |name: &String| {
        let line = format!("GET /s3/own/{name}");
        repeat(During::Change, &line, || cluster.ask(0, &line, &[], b"")).status
    };
    (job, (0..30).map(|i| format!("f{i}")).filter(|name| status(name) != 200).collect())
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_files_of_a_lost_target_are_downloaded_by_the_others() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Origin::start());
    let mut cluster = nodes::Cluster::start(dir.path(), 1, 3, false);
    cluster.create(0, "own");
    let props = json!({"action": "set-bprops", "value": {"ec": {"enabled": true, "objsize_limit": -1, "parity_slices": 1}}});
    assert_eq!(
        cluster.of(0, "PATCH /v1/buckets/own?provider=ais", &[], props.to_string().as_bytes()).status,
        200
    );
    until("the bucket is protected", || {
        cluster.of(0, "GET /metrics", &[], b"").text().contains("\nweir_replicas_settled 1").then_some(())
    });
    let id = held(&cluster, &server);
    cluster.nodes[3].kill();
    let (job, missing) = released(&cluster, &server, &id);
    assert!(missing.is_empty() && job["error_cnt"] == 0, "{missing:?}: {job}");
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn the_files_of_a_target_that_joins_are_named() {
    let (dir, server) = (tempfile::tempdir().unwrap(), Origin::start());
    let mut cluster = nodes::Cluster::prepare(dir.path(), 1, 2, false, &[]);
    let joining = cluster.nodes.pop().unwrap();
    cluster.nodes.iter_mut().for_each(nodes::Node::start);
    cluster.agreed(None);
    cluster.create(0, "own");
    let id = held(&cluster, &server);
    cluster.nodes.push(joining);
    cluster.nodes[2].start();
    cluster.agreed(None);
    let (job, missing) = released(&cluster, &server, &id);
    let errors = job["download_errors"].as_array().unwrap();
    assert!(errors.iter().map(|error| error["name"].as_str().unwrap()).eq(&missing), "{missing:?}: {job}");
    assert!(errors.iter().all(|error| error["error"].as_str().unwrap().contains("joined")), "{job}");
    assert_eq!(counts(&job), [30 - missing.len() as u64, 0, missing.len() as u64]);
}
