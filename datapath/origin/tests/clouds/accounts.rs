//! S3 with the policies and habits of real accounts: roles for one prefix, demanded encryption, Ceph, and delete markers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use weir_origin::{
    ChangeConditions, Credentials, ListQuery, ObjectHeaders, OriginConfig, OriginError, Origins,
    OriginsConfig, RemoteBucket,
};
use weir_types::Provider;

use super::server::{Asked, Reply, Server};
use super::{call, object, run, send, start};

const ENCRYPTION: &str = "x-amz-server-side-encryption";

fn data() -> RemoteBucket {
    super::bucket(Provider::Aws, "data")
}

fn origin(server: &Server) -> OriginConfig {
    OriginConfig { credentials: Credentials::key("id", "secret"), ..OriginConfig::s3(server.url()) }
}

fn error(status: u16, code: &str) -> Reply {
    Reply::new(status, format!("<Error><Code>{code}</Code></Error>"))
}

fn page(content: &str) -> Reply {
    Reply::new(200, format!("<ListBucketResult>{content}</ListBucketResult>")).with("Server", "AmazonS3")
}

/// The response to a change that has succeeded.
fn changed(asked: &Asked) -> Reply {
    let xml = match asked.method.as_str() {
        "POST" if asked.query.contains_key("uploads") => {
            "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>"
        }
        "POST" => "<CompleteMultipartUploadResult><ETag>new</ETag></CompleteMultipartUploadResult>",
        _ => "",
    };
    Reply::new(200, xml).with("ETag", "\"new\"")
}

/// A server whose policy allows only the listings of these prefixes.
fn listing_only(is_allowed: fn(&str) -> bool) -> Server {
    Server::start(move |asked| match asked.query.get("prefix") {
        Some(prefix) if is_allowed(prefix) => page(""),
        _ => error(403, "AccessDenied"),
    })
}

#[test]
fn a_key_or_prefix_that_the_policy_allows_finds_the_bucket() {
    let below = listing_only(|prefix| prefix.starts_with("team/a/"));
    let exactly = listing_only(|prefix| prefix == "team/a/");
    let keys = Server::start(|asked| {
        Reply::new(if asked.path.starts_with("/data/team/a/") { 404 } else { 403 }, "")
    });
    for (server, name, is_found) in [
        (&below, "team/a/new", true),
        (&below, "team/a", true),
        (&below, "team/b/new", false),
        (&exactly, "team/a/deep/new", true),
        (&keys, "team/a/new", true),
        (&keys, "team/b/new", false),
    ] {
        let (_running, handle) = start(vec![origin(server)]);
        assert_eq!(run(handle.find_by_object(&data(), &object(name))).is_ok(), is_found, "{name}");
        assert_eq!(run(handle.head_bucket(&data())).is_ok(), is_found, "{name}");
    }
}

#[test]
fn a_bucket_is_at_the_origin_that_allows_its_prefix() {
    let (foreign, own) = (listing_only(|_| false), listing_only(|prefix| prefix.starts_with("team/")));
    let (_running, handle) = start(vec![origin(&foreign), origin(&own)]);
    let list = |prefix: &str| {
        run(handle.list_page(&data(), ListQuery { prefix: prefix.into(), ..ListQuery::default() }))
    };
    assert!(list("other/").unwrap_err().is_denied_by_policy());
    list("team/").unwrap();
    foreign.asked();
    assert!(list("other/").is_err() && list("team/").is_ok());
    assert_eq!(foreign.asked(), [""; 0]);
}

#[test]
fn the_configured_encryption_is_the_default_of_new_objects() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let shared = seen.clone();
    let server = Server::start(move |asked| {
        let key = asked.header("x-amz-server-side-encryption-aws-kms-key-id");
        shared.lock().unwrap().push(format!("{} {key}", asked.header(ENCRYPTION)).trim().to_owned());
        changed(asked)
    });
    let config = OriginConfig { sse: "aws:kms".into(), sse_kms_key_id: "k1".into(), ..origin(&server) };
    let ((_running, handle), name) = (start(vec![config]), object("o"));
    let (mut own, mut part) = (call(b"x"), call(b"x"));
    own.headers.encryption.push((ENCRYPTION, "AES256".into()));
    part.part = Some(("u".into(), 1));
    send(b"x", handle.put(&data(), &name, call(b"x"))).unwrap();
    run(handle.begin_upload(&data(), &name, ObjectHeaders::default())).unwrap();
    send(b"x", handle.put(&data(), &name, own)).unwrap();
    // S3 refuses the header on parts, and on every other change.
    send(b"x", handle.put(&data(), &name, part)).unwrap();
    run(handle.delete(&data(), &name, ChangeConditions::default())).unwrap();
    assert_eq!(*seen.lock().unwrap(), ["aws:kms k1", "aws:kms k1", "AES256", "", ""]);
}

#[test]
fn an_etag_loses_its_quotes_for_a_server_that_refuses_them() {
    let ceph = Server::start(|asked| match (asked.method.as_str(), asked.header("if-match")) {
        ("HEAD", _) => Reply::new(200, "x").with("ETag", "\"old\""),
        (_, "old") => changed(asked),
        _ => error(412, "PreconditionFailed"),
    });
    let terms = |etag: &str| ChangeConditions { if_match: Some(format!("\"{etag}\"")), if_none_match: None };
    let methods = || Vec::from_iter(ceph.asked().iter().map(|line| line.replace(" /data/o", ""))).join(" ");
    let ((_running, handle), name) = (start(vec![origin(&ceph)]), object("o"));
    let put = |etag| {
        send(b"x", handle.put(&data(), &name, weir_origin::PutCall { conditions: terms(etag), ..call(b"x") }))
    };
    for (etag, is_written, requests) in [
        ("other", false, "PUT HEAD"),
        ("old", true, "PUT HEAD PUT"),
        ("old", true, "PUT"),
        ("other", false, "PUT"),
    ] {
        let done = put(etag);
        assert!(
            if is_written { done.is_ok() } else { matches!(done, Err(OriginError::Changed { .. })) },
            "{done:?}"
        );
        assert_eq!(methods(), requests, "{etag}");
    }
    let (_running, handle) = start(vec![origin(&ceph)]);
    run(handle.complete_upload(&data(), &name, "u".into(), vec![(1, "e".into())], terms("old"))).unwrap();
    assert_eq!(methods(), "POST HEAD POST");
}

#[test]
fn a_listing_has_its_own_time_limit_and_outlasts_many_empty_pages() {
    const EMPTY: usize = 1100;
    let server = Server::start(|asked| match asked.param("continuation-token").parse().unwrap_or(0) {
        EMPTY => page("<Contents><Key>last</Key><Size>1</Size></Contents>"),
        n => page(&format!(
            "<IsTruncated>true</IsTruncated><NextContinuationToken>{}</NextContinuationToken>",
            n + 1
        )),
    });
    let config = OriginsConfig {
        origins: vec![origin(&server)],
        head_max: Duration::ZERO,
        ..OriginsConfig::default()
    };
    let (running, empty_pages) = (Origins::start(config).unwrap(), Arc::new(AtomicUsize::new(0)));
    let query = ListQuery { limit: 5, ..ListQuery::default() };
    let found = run(running.handle().list_page_counting(&data(), query, None, empty_pages.clone())).unwrap();
    assert_eq!((found.entries.len(), empty_pages.load(Ordering::Relaxed)), (1, EMPTY));
}
