//! Files of web servers: by their URLs, as buckets, and through the proxy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::World;
use crate::nodes::{Cluster, content};
use crate::server::{Fault, Reply, Server};

const BYTES: usize = 300_000;

/// A server whose files have the content of the current version. The last part of a path chooses the kind of answer.
fn site(version: Arc<AtomicU64>) -> Server {
    Server::start(move |asked| {
        let version = version.load(Ordering::Relaxed);
        let (etag, time) = (format!("\"v{version}\""), format!("Thu, 01 Jan 2026 00:00:0{version} GMT"));
        let file = Reply::new(200, content(version, BYTES)).with("Content-Type", "text/x-data");
        match asked.path.rsplit('/').next().unwrap_or_default() {
            _ if asked.header("if-none-match") == etag || asked.header("if-modified-since") == time => {
                Reply::new(304, "")
            }
            "absent" => Reply::new(404, "<html>"),
            "moved" => Reply::new(302, "").with("Location", "../set/0"),
            "circle" => Reply::new(302, "").with("Location", "circle"),
            "dated" => file.with("Last-Modified", time).with("ETag", "W/\"weak\"").in_range(asked),
            "whole" => file.with("ETag", etag),
            "bare" => file,
            "secret" => file.with("Cache-Control", "max-age=0, No-Store"),
            _ => file.with("ETag", etag).in_range(asked),
        }
    })
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_url_prefix_is_a_bucket() {
    let version = Arc::new(AtomicU64::new(1));
    let site = site(version.clone());
    let world = World::start(&format!(
        "[[origins]]\nprovider = 'ht'\nendpoint = '{}/set'\nbucket = 'set'",
        site.url()
    ));
    world.weir(&["create", "ais://data", "-p", "backend_bck=ht://set"]);
    for name in ["plain", "a%20b%2B%25", "dated", "whole", "bare", "moved"] {
        version.store(1, Ordering::Relaxed);
        let (path, first) = (format!("/s3/data/{name}"), content(1, BYTES));
        assert_eq!(world.ask(&format!("HEAD {path}"), &[], b"").field("content-length"), Some("300000"));
        let part = world.ask(&format!("GET {path}"), &["Range: bytes=200000-200009"], b"");
        assert_eq!((part.status, &part.body[..]), (206, &first[200_000..200_010]), "{name}");
        if name != "bare" {
            site.fail("GET", Fault::Cut(1000));
        }
        assert!(world.ask(&format!("GET {path}"), &[], b"").body == first, "{name}");
        for (now, query) in [(1, "?latest-ver=true"), (2, "?latest-ver=true"), (3, "")] {
            version.store(now, Ordering::Relaxed);
            let latest = world.ask(&format!("GET /v1/objects/data/{name}{query}"), &[], b"");
            assert!(latest.body == content(now, BYTES), "{name} in version {now}");
        }
    }
    world.weir(&["prefetch", "ht://set/n{0..2}"]);
    assert_eq!(world.names(&["ht://set/n"]), ["n0", "n1", "n2"]);
    assert_eq!(world.ask("GET /s3/data/absent", &[], b"").status, 404);
    assert!(world.ask("GET /s3/data/circle", &[], b"").text().contains("redirects"));
    assert!(world.ask("PUT /s3/data/new", &[], b"x").text().contains("can only be read"));
    site.asked();
    for outside in [
        "/s3/data/../x",
        "/s3/data/a/..%5C..%5Cx",
        &format!("/v1/objects/http_127.0.0.1_{}/x?namespace=@ht", site.port),
    ] {
        assert!(world.ask(&format!("GET {outside}"), &[], b"").status >= 400, "{outside}");
    }
    assert_eq!(site.asked(), [""; 0]);
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn every_node_is_a_proxy_for_allowed_servers_only() {
    let (site, private, dir) = (site(Arc::default()), site(Arc::default()), tempfile::tempdir().unwrap());
    let origins =
        format!("[[origins]]\nprovider = 'ht'\nendpoint = '{}'\n[[origins]]\nprovider = 'ht'", site.url());
    std::fs::write(dir.path().join("weir.toml"), format!("http_proxy = true\n{origins}")).unwrap();
    let cluster = Cluster::start(dir.path(), 1, 2, false);
    let get = |node, url: String| cluster.of(node, &format!("GET {url}"), &[], b"");
    for node in 0..3 {
        for file in 0..20 {
            let got = get(node, format!("{}/v1/{file}", site.url()));
            assert_eq!((got.status, got.field("content-type")), (200, Some("text/x-data")), "{}", got.text());
            assert!(got.body == content(0, BYTES));
        }
        let asked = site.asked();
        let method = if node == 0 { "GET " } else { "HEAD " };
        assert!(asked.len() == 20 && asked.iter().all(|line| line.starts_with(method)), "{asked:?}");
    }
    assert!(get(0, format!("{}/secret", site.url())).body == content(0, BYTES));
    let cached = format!("HEAD /v1/objects/http_127.0.0.1_{}/secret?namespace=@ht&presence=2", site.port);
    assert!((1..3).all(|node| cluster.of(node, &cached, &[], b"").status != 200));
    for url in [private.url(), format!("http://localhost:{}", private.port)] {
        site.fail("GET /away", Fault::Answer(Reply::new(302, "").with("Location", format!("{url}/0"))));
        for got in [get(0, format!("{url}/0")), get(0, format!("{}/away", site.url()))] {
            assert!(got.status == 403 && got.text().contains("no public address"), "{}", got.text());
        }
    }
    assert_eq!(private.asked(), [""; 0]);
    for (line, field) in [("PUT URL/0", "A: b"), ("GET URL/0?acl", "A: b"), ("GET URL/0", "Cookie: a=b")] {
        assert_eq!(cluster.of(0, &line.replace("URL", &site.url()), &[field], b"").status, 501, "{line}");
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_job_that_needs_a_listing_fails_and_deletes_nothing() {
    let site = Server::start(|_| Reply::new(200, "file").with("ETag", "\"1\""));
    let world = World::start(&format!(
        "[[origins]]\nprovider = 'ht'\nendpoint = '{}/v1'\nbucket = 'web'",
        site.url()
    ));
    world.weir(&["get", "ht://web/a", "-"]);
    world.weir(&["cp", "ht://web", "ais://own", "--cached"]);
    world.weir(&["evict", "-r", "ht://web"]);
    let complaint = world.refused(&["cp", "ht://web", "ais://own", "--all", "--sync"]);
    assert!(complaint.contains("web servers have no listings"), "{complaint}");
    assert_eq!(world.names(&["ais://own"]), ["a"]);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_download_goes_on_at_the_mirror_that_it_began_with() {
    let turn = AtomicU64::new(0);
    let site = Server::start(move |asked| {
        let mirror = turn.fetch_add(u64::from(asked.method == "GET"), Ordering::Relaxed) % 3;
        Reply::new(200, content(mirror, BYTES)).with("ETag", format!("\"inode-{mirror}\"")).in_range(asked)
    });
    let world = World::start(&format!(
        "[[origins]]\nprovider = 'ht'\nendpoint = '{}/v1'\nbucket = 'web'",
        site.url()
    ));
    site.fail("GET", Fault::Cut(1000));
    let got = world.ask("GET /v1/objects/web/a?namespace=@ht", &[], b"");
    assert!(got.status == 200 && got.body == content(0, BYTES), "{}: {} bytes", got.status, got.body.len());
}
