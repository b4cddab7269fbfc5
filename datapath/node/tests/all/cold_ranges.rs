//! Range requests with `If-Match` for an object that is not cached, as parallel downloaders (aws, boto3, s3fs, S3A)
//! send them.

use crate::{http, server, support};

const SIZE: usize = 3 << 20;

#[test]
fn a_range_with_if_match_of_a_cold_object_has_its_own_bytes() {
    let (origin, content) = (server::Server::start(), http::bytes(1, SIZE));
    let ranges = [(0, 99), (1_000_000, 1_999_999), (SIZE - 10, SIZE - 1), (SIZE / 2, SIZE + 5), (7, 7)];
    for number in 0..ranges.len() {
        origin.put("data", &format!("object-{number}"), &content);
    }
    let dir = tempfile::tempdir().unwrap();
    let node = support::start_with_origin(dir.path(), origin.url());
    let mut client = http::Client::connect(node.addr);
    for (number, (first, last)) in ranges.into_iter().enumerate() {
        let target = format!("/data/object-{number}");
        assert_eq!(client.ask(&format!("HEAD {target}"), "", b""), 200);
        let etag = client.field("etag").expect("an ETag").to_owned();
        let fields = format!("If-Match: {etag}\r\nRange: bytes={first}-{last}\r\n");
        // The second read uses the same connection. It only works if the first answer had exactly the
        // announced length.
        for read in ["cold", "again"] {
            assert_eq!(client.ask(&format!("GET {target}"), &fields, b""), 206, "{target} {read}");
            let expected = &content[first..=last.min(SIZE - 1)];
            assert!(
                client.body == expected,
                "{target} {read}: {} bytes, not those of the range",
                client.body.len()
            );
        }
    }
}
