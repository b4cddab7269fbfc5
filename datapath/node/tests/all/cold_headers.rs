//! A remote object has its origin's headers, before and after the node has cached it.

use crate::script::Script;
use crate::{http, support};

/// Header fields of the origin's answers, and the values that S3 clients get.
const FIELDS: [(&str, &str); 7] = [
    ("etag", "\"e-2\""),
    ("last-modified", "Wed, 01 Jan 2025 10:00:00 GMT"),
    ("content-type", "text/x"),
    ("content-encoding", "zstd"),
    ("cache-control", "no-cache"),
    ("x-amz-meta-who", "me"),
    // The CRC-32C of "hello".
    ("x-amz-checksum-crc32c", "mnG7TA=="),
];

#[test]
fn headers_are_the_origins() {
    let origin = Script::start(|request| {
        let fields: String = FIELDS.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let body = if request.starts_with("HEAD") { "" } else { "hello" };
        format!("HTTP/1.1 200 OK\r\n{fields}x-amz-meta-weir.tags: a=b\r\nContent-Length: 5\r\n\r\n{body}")
    });
    let dir = tempfile::tempdir().unwrap();
    let node = support::start_with_origin(dir.path(), origin.url());
    let mut client = http::Client::connect(node.addr);
    for (line, state) in
        [("HEAD /data/o", "cold"), ("GET /data/o", "cold"), ("HEAD /data/o", "here"), ("GET /data/o", "here")]
    {
        assert_eq!(client.ask(line, "x-amz-checksum-mode: ENABLED\r\n", b""), 200, "{line} {state}");
        for (name, value) in FIELDS {
            assert_eq!(client.field(name), Some(value), "{line} {state}: {name}");
        }
        // The origin's metadata must not appear as metadata of this server.
        assert_eq!(client.field("x-amz-tagging-count"), None, "{line} {state}");
    }
}
