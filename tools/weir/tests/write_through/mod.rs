//! Writes to remote buckets. After each failure, the node's copy of an object is the origin's object or absent:
//! it is never an older version.

mod behind;
mod chaos;
mod copies;
mod damage;
mod delete_job;
mod latest;
pub(crate) mod world;

use std::io::{Read, Write};
use std::net::Shutdown;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use weir_types::{ChecksumKind, checksum};
use world::{Copy, World};

use crate::nodes;
use crate::nodes::{Answer, ask, connect, content, head, until};
use crate::origin::Fault::{self, *};

const OLD: &[u8] = b"the old object";
/// Sent after the node has received it whole.
const SMALL: usize = 50_001;
/// Sent to the origin while it arrives, if the client states its MD5.
const LARGE: usize = 700_001;

/// One row of the table of failures: a request with a fault, and the state afterwards.
struct Row {
    name: &'static str,
    /// Method and header fields.
    request: (&'static str, &'static [&'static str]),
    faults: (&'static str, &'static [Fault]),
    status: u16,
    /// Whether the origin has carried out the request.
    done: bool,
    copy: Copy,
}

const fn put(name: &'static str, faults: &'static [Fault], status: u16, done: bool, copy: Copy) -> Row {
    Row { name, request: ("PUT", &[]), faults: ("PUT", faults), status, done, copy }
}

const ABSENT: &[&str] = &["If-None-Match: *"];
const OTHER: &[&str] = &["If-Match: \"0123\""];
const WRONG: &[&str] = &["Content-MD5: 1B2M2Y8AsgTpgAmY7PhCfg=="];

const ROWS: [Row; 23] = [
    put("nothing", &[], 200, true, Copy::Current),
    put(
        "the origin is busy for a moment",
        &[Refuse(503, "SlowDown"), Refuse(429, "Throttling")],
        200,
        true,
        Copy::Current,
    ),
    put("an error of the origin", &[Refuse(500, "InternalError")], 200, true, Copy::Current),
    put("a bit that flips on the way", &[Flip], 200, true, Copy::Current),
    put("a lost request", &[Drop], 200, true, Copy::Current),
    put("a lost answer", &[Lose], 200, true, Copy::Current),
    put(
        "a client that is too slow for the origin",
        &[Refuse(400, "RequestTimeout")],
        200,
        true,
        Copy::Current,
    ),
    put("a proxy that lost the answer", &[Unclear(520, "")], 503, true, Copy::None),
    put("a proxy that saw its client leave", &[Unclear(499, "")], 503, true, Copy::None),
    Row {
        request: ("DELETE", &[]),
        faults: ("DELETE", &[Unclear(524, "")]),
        ..put("a deletion that outlasts a proxy", &[], 503, true, Copy::None)
    },
    put("no right to write", &[Refuse(403, "AccessDenied")], 403, false, Copy::Current),
    put("no right to write, said early", &[RefuseEarly(403, "AccessDenied")], 403, false, Copy::Current),
    put("another access key", &[Refuse(403, "InvalidAccessKeyId")], 403, false, Copy::Current),
    put("too large for the origin", &[Refuse(400, "EntityTooLarge")], 400, false, Copy::Current),
    put("no such bucket", &[Refuse(404, "NoSuchBucket")], 404, false, Copy::None),
    Row {
        request: ("PUT", WRONG),
        copy: Copy::Current,
        ..put("a wrong checksum", &[], 400, false, Copy::None)
    },
    Row {
        request: ("PUT", ABSENT),
        ..put("an object where there must be none", &[], 412, false, Copy::None)
    },
    Row { request: ("PUT", OTHER), ..put("another object than assumed", &[], 412, false, Copy::None) },
    Row {
        request: ("PUT", OTHER),
        ..put("a conflict", &[Refuse(409, "ConditionalRequestConflict")], 412, false, Copy::None)
    },
    Row {
        request: ("DELETE", &[]),
        faults: ("DELETE", &[]),
        ..put("a deletion", &[], 204, true, Copy::None)
    },
    Row {
        request: ("DELETE", &[]),
        faults: ("DELETE", &[Lose]),
        ..put("a deletion without an answer", &[], 204, true, Copy::None)
    },
    Row {
        request: ("DELETE", &[]),
        faults: ("DELETE", &[Refuse(403, "AccessDenied")]),
        ..put("no right to delete", &[], 403, false, Copy::Current)
    },
    Row {
        request: ("DELETE", OTHER),
        faults: ("DELETE", &[]),
        ..put("a deletion of another object", &[], 412, false, Copy::None)
    },
];

#[test]
#[ignore = "slow: cargo xtask test"]
fn after_each_failure_the_copy_is_the_origins_object_or_absent() {
    let world = World::start();
    let mut wrong = Vec::new();
    for (i, row) in ROWS.iter().enumerate() {
        for size in [0, SMALL, LARGE] {
            let (method, fields) = row.request;
            if method == "DELETE" && size > 0 {
                continue;
            }
            if size == 0 && fields == WRONG {
                continue;
            }
            let name = format!("row{i}/{size}");
            world.cached(&name, OLD);
            world.origin.fail(row.faults.0, row.faults.1);
            let body = content(i as u64, size);
            let answer = ask(world.port, &format!("{method} /s3/remote/{name}"), fields, &body).unwrap();
            world.origin.heal();
            let there = world.origin.object(&name).map(|object| object.body);
            let expected = match (row.done, method) {
                (false, _) => Some(OLD.to_vec()),
                (true, "PUT") => Some(body),
                (true, _) => None,
            };
            let copy = world.copy(&name);
            let is_right = answer.status == row.status && there == expected && copy == row.copy;
            if !is_right {
                wrong.push(format!("{} ({size}): {} {copy:?}: {}", row.name, answer.status, answer.text()));
            }
            world.reads_as_the_origin(&name);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(world.origin.uploads(), 0);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn an_origin_that_never_answers_leaves_no_copy() {
    let world = World::start();
    world.cached("o", OLD);
    world.origin.fail("PUT", &[Lose; 100]);
    let answer = ask(world.port, "PUT /s3/remote/o", &[], b"new").unwrap();
    assert_eq!((answer.status, answer.field("retry-after")), (503, Some("1")), "{answer:?}");
    world.origin.heal();
    // The lost PUT may still take effect at the origin, so the node caches nothing that it reads at this point.
    world.reads_as_the_origin("o");
    assert_eq!(world.copy("o"), Copy::None);
}

#[test]
fn a_body_that_breaks_changes_nothing() {
    let world = World::start();
    for size in [SMALL, LARGE, 70 << 20] {
        let name = format!("broken/{size}");
        world.cached(&name, OLD);
        let mut stream = connect(world.port).unwrap();
        let length = format!("Content-Length: {size}");
        stream.write_all(head(&format!("PUT /s3/remote/{name}"), &[&length]).as_bytes()).unwrap();
        let half = content(1, size.min(20 << 20) - 1000);
        stream.write_all(&half).unwrap();
        stream.shutdown(Shutdown::Both).unwrap();
        drop(stream);
        nodes::until("the upload is aborted", || (world.origin.uploads() == 0).then_some(()));
        assert_eq!(world.origin.object(&name).unwrap().body, OLD);
        assert_eq!(world.copy(&name), Copy::Current);
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_node_that_dies_keeps_no_older_copy() {
    let mut world = World::start();
    for fault in [HoldBefore, Hold] {
        for size in [SMALL, LARGE] {
            let name = format!("{fault:?}/{size}");
            world.cached(&name, OLD);
            world.origin.fail("PUT", &[fault]);
            let (port, to, body) = (world.port, name.clone(), content(2, size));
            let client = std::thread::spawn(move || ask(port, &format!("PUT /s3/remote/{to}"), &[], &body));
            world.origin.wait_for_held();
            world.restart();
            assert!(client.join().unwrap().is_none());
            world.origin.heal();
            assert_eq!(world.copy(&name), Copy::None);
            // With `HoldBefore` this reads the old object, which the write of the dead process is about to replace.
            world.reads_as_the_origin(&name);
            world.origin.release();
            nodes::until("the origin is done", || {
                (world.origin.object(&name)?.body.len() == size).then_some(())
            });
            assert_eq!(world.copy(&name), Copy::None, "{name}");
            world.reads_as_the_origin(&name);
        }
    }
}

#[test]
fn a_download_that_began_before_a_write_is_not_kept() {
    let world = World::start();
    for size in [SMALL, LARGE] {
        let (name, old, new) = (format!("cold/{size}"), content(3, size), content(4, size));
        world.origin.put(&name, &old);
        world.origin.fail("GET", &[Hold]);
        let line = format!("GET /s3/remote/{name}");
        let (port, asked) = (world.port, line.clone());
        let reader = std::thread::spawn(move || ask(port, &asked, &[], b"").unwrap());
        world.origin.wait_for_held();
        let written = ask(world.port, &format!("PUT /s3/remote/{name}"), &[], &new).unwrap();
        assert_eq!(written.status, 200, "{written:?}");
        let after = ask(world.port, &line, &[], b"").unwrap();
        assert!(after.body == new, "a read after the write got {} bytes of the old object", after.body.len());
        world.origin.release();
        let before = reader.join().unwrap();
        assert!(before.status == 200 && before.body == old, "{}", before.status);
        assert_eq!(world.copy(&name), Copy::Current);
        world.reads_as_the_origin(&name);
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn of_two_writes_at_a_time_none_is_kept() {
    let world = World::start();
    world.origin.fail("PUT", &[HoldBefore]);
    let port = world.port;
    let first = std::thread::spawn(move || ask(port, "PUT /s3/remote/o", &[], b"first").unwrap());
    world.origin.wait_for_held();
    assert_eq!(ask(port, "PUT /s3/remote/o", &[], b"second").unwrap().status, 200);
    assert_eq!(world.copy("o"), Copy::None);
    world.origin.release();
    assert_eq!(first.join().unwrap().status, 200);
    assert_eq!(world.copy("o"), Copy::None);
    assert_eq!(world.origin.object("o").unwrap().body, b"first");
    world.reads_as_the_origin("o");
    assert_eq!(world.copy("o"), Copy::Current);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn metadata_reaches_the_origin_and_the_copy() {
    let world = World::start();
    let fields = [
        "Content-Type: text/csv",
        "Cache-Control: no-cache",
        "Content-Disposition: attachment",
        "x-amz-meta-color: blue",
        "x-amz-tagging: a=b%20c",
        "x-amz-storage-class: STANDARD_IA",
    ];
    let answer = ask(world.port, "PUT /s3/remote/o", &fields, b"abc").unwrap();
    let etag = checksum::of(ChecksumKind::Md5, b"abc").hex();
    assert_eq!(answer.field("etag"), Some(&*format!("\"{etag}\"")));
    let there = world.origin.object("o").unwrap();
    let here = ask(world.port, "HEAD /s3/remote/o", &[], b"").unwrap();
    for field in fields {
        let (name, value) = field.split_once(": ").unwrap();
        assert_eq!(there.headers.get(&name.to_ascii_lowercase()).map(String::as_str), Some(value), "{name}");
        assert!(name == "x-amz-tagging" || here.field(name) == Some(value), "{name}: {here:?}");
    }
    let tags = b"<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    assert_eq!(ask(world.port, "PUT /s3/remote/o?tagging", &[], tags).unwrap().status, 200);
    let tags = ask(world.port, "GET /s3/remote/o?tagging", &[], b"").unwrap().text();
    assert!(tags.contains("<Key>k</Key>"), "{tags}");
    assert_eq!(world.copy("o"), Copy::Current);
    let copy = ask(world.port, "PUT /s3/remote/copy", &["x-amz-copy-source: /remote/o"], b"").unwrap();
    assert_eq!((copy.status, world.copy("copy")), (200, Copy::None), "{copy:?}");
    assert_eq!(world.origin.object("copy").unwrap().headers["x-amz-meta-color"], "blue");
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn the_origin_gets_each_acl_but_its_default() {
    let world = World::start();
    for (acl, is_passed) in [("bucket-owner-full-control", true), ("public-read", true), ("private", false)] {
        let field = format!("x-amz-acl: {acl}");
        assert_eq!(ask(world.port, "PUT /s3/remote/o", &[&field], b"abc").unwrap().status, 200);
        let copy = ["x-amz-copy-source: /remote/o", &field];
        assert_eq!(ask(world.port, "PUT /s3/remote/copy", &copy, b"").unwrap().status, 200);
        for name in ["o", "copy"] {
            let headers = world.origin.object(name).unwrap().headers;
            assert_eq!(headers.get("x-amz-acl").map(String::as_str), is_passed.then_some(acl), "{name}");
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn the_origin_encrypts() {
    let world = World::start();
    let kms = ["x-amz-server-side-encryption: aws:kms", "x-amz-server-side-encryption-aws-kms-key-id: k1"];
    let put = ask(world.port, "PUT /s3/remote/o", &kms, b"abc").unwrap();
    let copy = ["x-amz-copy-source: /remote/o", "x-amz-server-side-encryption: AES256"];
    assert_eq!(ask(world.port, "PUT /s3/remote/copy", &copy, b"").unwrap().status, 200);
    let upload = ask(world.port, "POST /s3/remote/parts?uploads", &kms, b"").unwrap().text();
    let id = upload.split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0;
    let etag = part(&world, "parts", id, 1, b"ab").field("etag").unwrap().to_owned();
    let order = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let line = format!("POST /s3/remote/parts?uploadId={id}");
    assert_eq!(ask(world.port, &line, &[], order.as_bytes()).unwrap().status, 200);
    for (name, kind) in [("o", "aws:kms"), ("copy", "AES256"), ("parts", "aws:kms")] {
        assert_eq!(
            world.origin.object(name).unwrap().headers["x-amz-server-side-encryption"],
            kind,
            "{name}"
        );
    }
    assert_eq!((put.status, put.field("x-amz-server-side-encryption")), (200, Some("aws:kms")));
    assert_eq!(world.copy("o"), Copy::Current);
    // The node refuses encryption keys from clients (SSE-C), because it would serve the object without the key. It also
    // refuses encryption for the cluster's own buckets, which encrypt nothing.
    let own = ["algorithm: AES256", "key: a2V5", "key-MD5: bWQ1"]
        .map(|field| format!("x-amz-server-side-encryption-customer-{field}"));
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    assert_eq!(ask(world.port, "PUT /s3/remote/own", &own, b"abc").unwrap().status, 501);
    let create = br#"{"action":"create-bck"}"#;
    assert_eq!(
        ask(world.port, "POST /v1/buckets/local?provider=ais&dont_head_remote_bck=true", &[], create)
            .unwrap()
            .status,
        200
    );
    assert_eq!(ask(world.port, "PUT /s3/local/o", &kms, b"abc").unwrap().status, 501);
    assert_eq!(world.origin.object("own"), None);
}

fn begin(world: &World, name: &str) -> String {
    let begun =
        ask(world.port, &format!("POST /s3/remote/{name}?uploads"), &["x-amz-meta-a: b"], b"").unwrap();
    begun.text().split_once("<UploadId>").unwrap().1.split_once('<').unwrap().0.to_owned()
}

fn part(world: &World, name: &str, id: &str, number: usize, body: &[u8]) -> Answer {
    let md5 = format!("Content-MD5: {}", STANDARD.encode(checksum::of(ChecksumKind::Md5, body).value));
    let line = format!("PUT /s3/remote/{name}?uploadId={id}&partNumber={number}");
    ask(world.port, &line, &[&md5], body).unwrap()
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn uploads_in_parts_reach_the_origin() {
    let world = World::start();
    let parts = [content(5, 5 << 20), content(6, 1000)];
    for (name, faults) in [("plain", &[][..]), ("lost", &[Lose]), ("late", &[ErrorIn200("InternalError")])] {
        let id = begin(&world, name);
        world.origin.fail("PART", &[Refuse(503, "SlowDown"), Lose]);
        let etags =
            [1, 2].map(|n| part(&world, name, &id, n, &parts[n - 1]).field("etag").unwrap().to_owned());
        world.origin.fail("COMPLETE", faults);
        let named = |(n, etag)| format!("<Part><PartNumber>{n}</PartNumber><ETag>{etag}</ETag></Part>");
        let named: String = (1..).zip(&etags).map(named).collect();
        let order = format!("<CompleteMultipartUpload>{named}</CompleteMultipartUpload>");
        let line = format!("POST /s3/remote/{name}?uploadId={id}");
        let done = ask(world.port, &line, &[], order.as_bytes()).unwrap();
        assert_eq!(done.status, 200, "{name}: {done:?}");
        let there = world.origin.object(name).unwrap();
        assert!(there.body == parts.concat() && done.text().contains(&there.etag), "{name}: {}", done.text());
        assert_eq!(world.copy(name), Copy::Current, "{name}");
        world.reads_as_the_origin(name);
    }
    let id = begin(&world, "aborted");
    assert_eq!(part(&world, "aborted", &id, 1, &parts[1]).status, 200);
    assert_eq!(
        ask(world.port, &format!("DELETE /s3/remote/aborted?uploadId={id}"), &[], b"").unwrap().status,
        204
    );
    assert_eq!((world.origin.uploads(), world.origin.object("aborted")), (0, None));
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_large_object_is_sent_in_parts() {
    let world = World::start();
    world.cached("o", OLD);
    let body = content(7, (64 << 20) + 12_345);
    world.origin.fail("PART", &[Refuse(500, "InternalError"), Lose, Flip]);
    assert_eq!(ask(world.port, "PUT /s3/remote/o", &[], &body).unwrap().status, 200);
    assert!(world.origin.object("o").unwrap().body == body);
    assert_eq!((world.origin.count("PUT"), world.copy("o")), (0, Copy::Current));
    world.origin.fail("COMPLETE", &[Refuse(403, "AccessDenied")]);
    // All nine parts are in flight before the first one has an answer.
    world.origin.fail("PART", &[Hold; 9]);
    let (origin, port, before) = (&world.origin, world.port, world.origin.count("PART"));
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(ask(port, "PUT /s3/remote/o", &[], &body).unwrap().status, 403));
        until("all parts are sent", || (origin.count("PART") >= before + 9).then_some(()));
        (0..9).for_each(|_| origin.release());
    });
    assert_eq!(world.origin.uploads(), 0);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn many_objects_are_deleted_with_one_request() {
    let world = World::start();
    let names: Vec<String> = (0..20).map(|i| format!("many/{i}")).collect();
    names.iter().for_each(|name| world.cached(name, OLD));
    world.origin.fail("DELETES", &[RefuseKey("many/7")]);
    let keys: String = names.iter().map(|name| format!("<Object><Key>{name}</Key></Object>")).collect();
    let order = format!("<Delete>{keys}</Delete>");
    let md5 =
        format!("Content-MD5: {}", STANDARD.encode(checksum::of(ChecksumKind::Md5, order.as_bytes()).value));
    let done = ask(world.port, "POST /s3/remote?delete", &[&md5], order.as_bytes()).unwrap();
    let text = done.text();
    assert_eq!(
        (done.status, text.matches("<Deleted>").count(), text.matches("<Error>").count()),
        (200, 19, 1)
    );
    assert!(text.contains("<Code>AccessDenied</Code>"), "{text}");
    assert_eq!((world.origin.count("DELETES"), world.origin.count("DELETE")), (1, 0));
    names.iter().for_each(|name| world.reads_as_the_origin(name));
}

#[test]
fn the_ais_api_writes_through_too() {
    let world = World::start();
    let line = |method: &str, query: &str| format!("{method} /v1/objects/remote/o?provider=aws{query}");
    let put = ask(world.port, &line("PUT", ""), &["ais-custom-md: color=blue"], &content(8, LARGE)).unwrap();
    assert_eq!(put.status, 200, "{put:?}");
    let there = world.origin.object("o").unwrap();
    assert!(there.body == content(8, LARGE));
    assert_eq!(there.headers["x-amz-meta-color"], "blue");
    assert_eq!(world.copy("o"), Copy::Current);
    let id = ask(world.port, &line("POST", ""), &[], br#"{"action":"mpt-upload"}"#).unwrap().text();
    for (number, body) in [(1, "ab"), (2, "cd")] {
        let line = line("PUT", &format!("&uploadId={id}&partNumber={number}"));
        assert_eq!(ask(world.port, &line, &[], body.as_bytes()).unwrap().status, 200);
    }
    let order =
        br#"{"action":"mpt-complete","value":[{"part-number":1,"etag":""},{"part-number":2,"etag":""}]}"#;
    let done = ask(world.port, &line("POST", &format!("&uploadId={id}")), &[], order).unwrap();
    assert_eq!((done.status, world.origin.object("o").unwrap().body), (200, b"abcd".to_vec()), "{done:?}");
    assert_eq!(world.copy("o"), Copy::Current);
    assert_eq!(ask(world.port, &line("DELETE", ""), &[], b"").unwrap().status, 200);
    assert_eq!((world.origin.object("o"), world.copy("o")), (None, Copy::None));
    for expected in ["x", "xx"] {
        let append = ask(world.port, &line("PUT", "&append_type=append"), &[], b"x").unwrap();
        let handle = append.field("ais-append-handle").unwrap().replace('|', "%7C");
        let flush =
            ask(world.port, &line("PUT", &format!("&append_type=flush&append_handle={handle}")), &[], b"")
                .unwrap();
        assert_eq!(flush.status, 200, "{flush:?}");
        assert_eq!(
            (world.origin.object("o").unwrap().body, world.copy("o")),
            (expected.into(), Copy::Current)
        );
    }
}

/// The client goes away after its last byte, and the write goes on.
#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_client_that_leaves_after_its_last_byte_has_written() {
    let world = World::start();
    world.cached("o", OLD);
    world.origin.fail("PUT", &[HoldBefore]);
    let mut stream = connect(world.port).unwrap();
    stream.write_all(head("PUT /s3/remote/o", &["Content-Length: 3"]).as_bytes()).unwrap();
    stream.write_all(b"new").unwrap();
    world.origin.wait_for_held();
    stream.shutdown(Shutdown::Both).unwrap();
    let _ = stream.read(&mut [0]);
    world.origin.release();
    nodes::until("the copy is there", || (world.copy("o") == Copy::Current).then_some(()));
    assert_eq!(world.origin.object("o").unwrap().body, b"new");
}

/// A cache's disk is often full. A PUT then still reaches the origin, and the node keeps no copy.
#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_full_disk_passes_writes_on() {
    let world = World::start();
    world.cached("o", OLD);
    world.cached("ais", OLD);
    world.fill_up();
    for (name, line) in [("o", "PUT /s3/remote/o"), ("ais", "PUT /v1/objects/remote/ais?provider=aws")] {
        for size in [SMALL, LARGE] {
            let body = content(9, size);
            let answer = ask(world.port, line, &[], &body).unwrap();
            assert_eq!(answer.status, 200, "{answer:?}");
            assert!(world.origin.object(name).unwrap().body == body);
            assert_ne!(world.copy(name), Copy::Outdated);
            world.reads_as_the_origin(name);
        }
        let body = content(10, LARGE);
        world.origin.fail("PUT", &[Refuse(403, "AccessDenied")]);
        assert_eq!(ask(world.port, line, &[], &body).unwrap().status, 403);
        let refused =
            ask(world.port, line, &["Ais-Checksum-Type: md5", "Ais-Checksum-Value: 00", WRONG[0]], &body);
        assert_eq!(refused.unwrap().status, 400);
        assert!(world.origin.object(name).unwrap().body == content(9, LARGE));
    }
}
