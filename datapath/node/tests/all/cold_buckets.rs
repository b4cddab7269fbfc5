//! Unusual buckets of an origin: hidden from the access key, named like a route, or with tagged objects.

use crate::script::Script;
use crate::support::start_with_origin;

fn document(status: &str, text: &str) -> String {
    format!("HTTP/1.1 {status}\r\nETag: \"e\"\r\nContent-Length: {}\r\n\r\n{text}", text.len())
}

/// An answer to GET. For HEAD, only its head.
fn answer(request: &str, status: &str, text: &str) -> String {
    let whole = document(status, text);
    if request.starts_with("HEAD") { whole[..whole.len() - text.len()].to_owned() } else { whole }
}

#[test]
fn objects_show_that_a_hidden_bucket_is_there() {
    // The key may only read objects.
    let origin = Script::start(|request| match request.split(' ').nth(1) {
        Some("/one/o" | "/two/o") => answer(request, "200 OK", "hello"),
        _ => answer(request, "403 Forbidden", "<Error><Code>AccessDenied</Code></Error>"),
    });
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_origin(dir.path(), origin.url());
    // The origin's 403 may mean that the bucket belongs to somebody else or does not exist. So the node does not
    // register the bucket.
    assert_eq!(node.ask("GET /one/none", b"").0, 403);
    assert_eq!(node.ask("HEAD /one", b"").0, 403);
    assert_eq!(node.ask("GET /one/o", b""), (200, "hello".into()));
    assert_eq!(node.ask("HEAD /one", b"").0, 200);
    assert_eq!(node.ask("GET /one/none", b"").0, 403);
    assert_eq!(node.ask("GET /v1/objects/two/o?provider=aws", b""), (200, "hello".into()));
}

#[test]
fn a_bucket_named_like_a_route_can_be_read() {
    let origin = Script::start(|request| answer(request, "200 OK", "hello"));
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_origin(dir.path(), origin.url());
    assert_eq!(node.ask("GET /s3/metrics/o", b""), (200, "hello".into()));
    assert_eq!(node.ask("GET /v1/objects/v1/o?provider=aws", b""), (200, "hello".into()));
}

#[test]
fn tags_are_asked_for_at_the_origin() {
    let origin = Script::start(|request| match request.split(' ').nth(1) {
        Some("/data/o?tagging=") => {
            document("200 OK", "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>")
        }
        Some("/data/secret?tagging=") => document("403 F", "<Error><Code>AccessDenied</Code></Error>"),
        Some("/data/plain?tagging=") => document("501 N", "<Error><Code>NotImplemented</Code></Error>"),
        _ => answer(request, "200 OK", "hello"),
    });
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_origin(dir.path(), origin.url());
    for read in ["cold", "here"] {
        let (status, tags) = node.ask("GET /data/o?tagging", b"");
        assert!(status == 200 && tags.contains("<Key>k</Key><Value>v</Value>"), "{read}: {status} {tags}");
        assert_eq!(node.ask("GET /data/secret?tagging", b"").0, 403, "{read}");
        let (status, tags) = node.ask("GET /data/plain?tagging", b"");
        assert!(status == 200 && !tags.contains("<Tag>"), "{read}: {status} {tags}");
        for name in ["o", "secret", "plain"] {
            assert_eq!(node.ask(&format!("GET /data/{name}"), b""), (200, "hello".into()));
        }
    }
}
