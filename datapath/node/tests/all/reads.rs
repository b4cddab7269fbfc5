//! Reads objects through HTTP in every possible way. It checks the bytes and header fields, and that no read
//! returns old content.

use std::sync::Arc;

use crate::http::{Client, bytes, start, until};
use weir_types::limits::HOT_OBJECT_BYTES_MAX;

/// Object sizes just below and above the limits at which the server changes its way of reading.
const SIZES: [usize; 9] = [
    0,
    1,
    4096,
    16 << 10,
    HOT_OBJECT_BYTES_MAX as usize,
    HOT_OBJECT_BYTES_MAX as usize + 1,
    300_000,
    (1 << 20) + 13,
    5 << 20,
];

/// The header fields that must not depend on the way of reading.
fn fields(client: &Client) -> Vec<Option<String>> {
    let names =
        ["ais-version", "ais-checksum-value", "content-type", "content-length", "etag", "ais-custom-md"];
    names.iter().map(|n| client.field(n).map(str::to_owned)).collect()
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn every_read_of_an_object_is_the_same_object() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 2, 2);
    let mut client = node.client();
    for durability in ["durable", "relaxed"] {
        let bucket = format!("b-{durability}");
        client.make_bucket(&bucket, durability);
        for size in SIZES {
            let target = format!("/v1/objects/{bucket}/dir/o-{size}?provider=ais");
            for version in 1..=2 {
                let content = bytes(version * 100 + size as u64, size);
                let custom = format!("Ais-Custom-Md: v={version}\r\n");
                assert_eq!(client.ask(&format!("PUT {target}"), &custom, &content), 200);
                let mut first = None;
                // The reads come from the disk first and from the cache later, on both shards.
                for _ in 0..8 {
                    let mut client = node.client();
                    for _ in 0..4 {
                        assert_eq!(client.ask(&format!("GET {target}"), "", b""), 200, "{target}");
                        assert!(client.body == content, "{target} version {version}");
                        let got = fields(&client);
                        assert_eq!(got[0], Some(version.to_string()));
                        assert_eq!(first.get_or_insert(got.clone()), &got);
                    }
                    let s3 = format!("/{bucket}/dir/o-{size}");
                    for _ in 0..3 {
                        assert_eq!(client.ask(&format!("GET {s3}"), "", b""), 200);
                        assert!(client.body == content && client.field("x-amz-request-id").is_some(), "{s3}");
                    }
                    assert_eq!(client.ask(&format!("HEAD {target}"), "", b""), 200);
                    assert_eq!(client.field("ais-version").map(str::to_owned), Some(version.to_string()));
                }
            }
            assert_eq!(client.ask(&format!("DELETE {target}"), "", b""), 200);
            for _ in 0..4 {
                assert_eq!(node.client().ask(&format!("GET {target}"), "", b""), 404, "{target}");
            }
        }
    }
}

/// Number of deleted files below a directory that this process still has open.
fn nameless_below(dir: &std::path::Path) -> usize {
    let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    let targets = links.filter_map(|link| std::fs::read_link(link.path()).ok());
    targets.filter(|t| t.starts_with(dir) && t.to_string_lossy().ends_with(" (deleted)")).count()
}

#[test]
fn replaced_objects_leave_the_cache_unasked() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 2, 1);
    let mut client = node.client();
    client.make_bucket("b", "relaxed");
    let targets: Vec<String> = (0..20).map(|n| format!("/v1/objects/b/o-{n}?provider=ais")).collect();
    let content = bytes(1, 1 << 20);
    for target in &targets {
        assert_eq!(client.ask(&format!("PUT {target}"), "", &content), 200);
        for _ in 0..3 {
            assert_eq!(node.client().ask(&format!("GET {target}"), "", b""), 200);
        }
    }
    for (n, target) in targets.iter().enumerate() {
        let change = if n % 2 == 0 { "PUT" } else { "DELETE" };
        assert_eq!(
            client.ask(&format!("{change} {target}"), "", if n % 2 == 0 { &content } else { b"" }),
            200
        );
    }
    let begun = std::time::Instant::now();
    while nameless_below(dir.path()) > 0 {
        assert!(
            begun.elapsed() < std::time::Duration::from_secs(180),
            "{} files",
            nameless_below(dir.path())
        );
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
}

#[test]
fn ranges_of_what_is_at_hand() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    let mut client = node.client();
    client.make_bucket("b", "relaxed");
    for size in [10_000usize, 200_000, 3 << 20] {
        let target = format!("/v1/objects/b/o-{size}?provider=ais");
        let content = bytes(size as u64, size);
        assert_eq!(client.ask(&format!("PUT {target}"), "", &content), 200);
        for _ in 0..4 {
            for (from, to) in
                [(0, 0), (1, 4096), (size / 2, size / 2 + 999), (0, size - 1), (size - 1, size - 1)]
            {
                let range = format!("Range: bytes={from}-{to}\r\n");
                assert_eq!(client.ask(&format!("GET {target}"), &range, b""), 206);
                assert!(client.body == content[from..=to], "{size} {from} {to}");
            }
            let beyond = format!("Range: bytes={size}-\r\n");
            assert_eq!(client.ask(&format!("GET {target}"), &beyond, b""), 416);
            assert_eq!(client.ask(&format!("GET {target}"), "", b""), 200);
            assert!(client.body == content);
        }
    }
}

#[test]
fn the_cache_is_bounded_and_first_reads_evict_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    let mut client = node.client();
    client.make_bucket("b", "relaxed");
    let get = |client: &mut Client, name: &str| {
        assert_eq!(client.ask(&format!("GET /v1/objects/b/{name}?provider=ais"), "", b""), 200);
    };
    for name in ["small", "large"] {
        let content = bytes(7, if name == "small" { 4096 } else { 1 << 20 });
        assert_eq!(client.ask(&format!("PUT /v1/objects/b/{name}?provider=ais"), "", &content), 200);
        get(&mut client, name);
        assert_eq!((client.metric("weir_open_objects"), client.metric("weir_hot_bytes")), (0.0, 0.0));
        get(&mut client, name);
        let kept = (client.metric("weir_open_objects"), client.metric("weir_hot_bytes") > 4096.0);
        assert_eq!(kept, if name == "small" { (0.0, true) } else { (1.0, false) });
        assert_eq!(client.ask(&format!("DELETE /v1/objects/b/{name}?provider=ais"), "", b""), 200);
        assert_eq!(client.ask(&format!("GET /v1/objects/b/{name}?provider=ais"), "", b""), 404);
        // The read that found the cached object outdated also removed it from the cache.
        assert_eq!((client.metric("weir_open_objects"), client.metric("weir_hot_bytes")), (0.0, 0.0));
    }
}

#[test]
fn a_bucket_that_was_made_again_has_none_of_the_old_objects() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 2);
    let mut clients: Vec<Client> = (0..4).map(|_| node.client()).collect();
    for round in 0..3u64 {
        clients[0].make_bucket("b", "durable");
        for size in [100usize, 200_000] {
            let target = format!("/v1/objects/b/o-{size}?provider=ais");
            for client in &mut clients {
                assert_eq!(client.ask(&format!("GET {target}"), "", b""), 404);
            }
            assert_eq!(clients[0].ask(&format!("PUT {target}"), "", &bytes(round, size)), 200);
            for _ in 0..4 {
                for client in &mut clients {
                    assert_eq!(client.ask(&format!("GET {target}"), "", b""), 200);
                    assert!(client.body == bytes(round, size));
                }
            }
        }
        let json = "Content-Type: application/json\r\n";
        let destroy = br#"{"action":"destroy-bck"}"#;
        assert_eq!(clients[0].ask("DELETE /v1/buckets/b?provider=ais", json, destroy), 200);
    }
}

#[test]
fn a_slow_client_gets_all_of_what_is_at_hand() {
    use std::io::{Read, Write};
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    let mut client = node.client();
    client.make_bucket("b", "relaxed");
    for size in [60_000usize, 4 << 20] {
        let target = format!("/v1/objects/b/o-{size}?provider=ais");
        let content = bytes(3, size);
        assert_eq!(client.ask(&format!("PUT {target}"), "", &content), 200);
        for _ in 0..4 {
            assert_eq!(client.ask(&format!("GET {target}"), "", b""), 200);
        }
        // Sends many requests before it reads an answer, so the socket fills up in the middle of a head or a
        // body.
        let asked = 200_000_000 / (size * 4).max(1_000_000);
        let mut stream = std::net::TcpStream::connect(node.addr).unwrap();
        let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n").repeat(asked);
        stream.write_all(request.as_bytes()).unwrap();
        let mut whole = Vec::new();
        let mut piece = vec![0; 1 << 20];
        let mut answers = 0;
        while answers < asked {
            let n = stream.read(&mut piece).unwrap();
            assert!(n > 0, "cut after {answers} of {asked}");
            whole.extend_from_slice(&piece[..n]);
            while let Some(end) = whole.windows(4).position(|w| w == b"\r\n\r\n") {
                if whole.len() < end + 4 + size {
                    break;
                }
                assert!(whole.starts_with(b"HTTP/1.1 200") && whole[end + 4..end + 4 + size] == content[..]);
                whole.drain(..end + 4 + size);
                answers += 1;
            }
        }
        assert!(whole.is_empty());
    }
}

/// Every shard may be asked for every object, so each must have room for all of them. Outside the night's tests, fewer
/// and larger objects take the same memory.
#[test]
#[ignore = "slow: cargo xtask ci"]
fn one_of_32_shards_has_room_for_10_000_small_objects() {
    let (count, size) =
        if std::env::var_os("WEIR_NIGHT").is_some() { (10_000, 4096) } else { (780, 64 << 10) };
    // The caches get an eighth of the memory at most, so a host below 16 GiB has room for fewer.
    let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap();
    let kib: usize = meminfo.split_whitespace().nth(1).unwrap().parse().unwrap();
    let count = count * (kib >> 20).min(16) / 16;
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 32);
    let mut client = node.client();
    client.make_bucket("b", "relaxed");
    let content = bytes(1, size);
    (0..count).for_each(|n| assert_eq!(client.ask(&format!("PUT /v1/objects/b/o{n}"), "", &content), 200));
    let hits = [1, 2, 3].map(|_| {
        (0..count).for_each(|n| assert_eq!(client.ask(&format!("GET /v1/objects/b/o{n}"), "", b""), 200));
        client.metric("weir_object_hits_total") as usize
    });
    assert_eq!(hits, [0, 0, count]);
    assert_eq!(client.metric("weir_open_objects"), 0.0, "an object in memory needs no descriptor");
}

#[test]
fn cached_answers_have_checksums_only_for_clients_that_ask() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    let mut client = node.client();
    client.make_bucket("b", "relaxed");
    assert_eq!(client.ask("PUT /b/o", "x-amz-checksum-crc32: NhCmhg==\r\n", b"hello"), 200);
    for _ in 0..4 {
        for (fields, expected) in [
            ("x-amz-checksum-mode: ENABLED\r\n", Some("NhCmhg==")),
            ("", None),
            ("x-amz-checksum-mode: other\r\n", None),
        ] {
            assert_eq!(client.ask("GET /b/o", fields, b""), 200);
            assert_eq!((client.field("x-amz-checksum-crc32"), &client.body[..]), (expected, &b"hello"[..]));
            assert_eq!(client.fields("x-amz-request-id").len(), 1);
        }
    }
}

#[test]
fn cached_reads_keep_no_old_cluster_state_alive() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    let mut client = node.client();
    // The first round alone proves nothing: a shard removes all routes once after its start.
    for size in [1, 4096, 300_000] {
        client.make_bucket(&format!("b-{size}"), "relaxed");
        assert_eq!(client.ask(&format!("PUT /b-{size}/o"), "", &bytes(1, size)), 200);
        for target in [format!("/b-{size}/o"), format!("/v1/objects/b-{size}/o"), format!("/b-{size}")] {
            (0..3).for_each(|_| assert_eq!(client.ask(&format!("GET {target}"), "", b""), 200));
        }
        let buckets = Arc::downgrade(&node.node().view().bmd);
        client.make_bucket(&format!("next-{size}"), "relaxed");
        until(&format!("{size}: the old table of buckets is freed"), || buckets.strong_count() == 0);
    }
}
