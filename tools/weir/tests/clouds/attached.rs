//! A node in front of another cluster, whose gateway redirects to its targets.

use serde_json::Value;

use super::World;
use crate::nodes::{Cluster, content};

#[test]
#[ignore = "slow: cargo xtask ci"]
fn an_attached_cluster_is_read_written_and_detached() {
    let dir = tempfile::tempdir().unwrap();
    let far = Cluster::start(dir.path(), 1, 2, true);
    far.create(0, "data");
    let url = format!("http://127.0.0.1:{}", far.nodes[0].port);
    let token = far.bearer.as_ref().unwrap().rsplit(' ').next().unwrap();
    let near = World::start(&format!("[[origins]]\nprovider = 'ais'\nendpoint = '{url}'\ntoken = '{token}'"));
    let attached: Value =
        serde_json::from_str(&near.weir(&["remote", "attach", "far", &url, "--json"])).unwrap();
    assert!(near.weir(&["ls"]).contains("ais://@far/data"));
    near.weir(&["create", "ais://data", "-p", "backend_bck=ais://@far/data"]);
    // The last one is uploaded in parts.
    let objects = [("a%20b%2B", 0), ("d.e", 5), ("d/1", 70_000), ("d/2", 3 << 20), ("large", 65 << 20)];
    for (name, size) in objects {
        let (path, body) = (format!("/s3/data/{name}"), content(1, size));
        let put = near.ask(&format!("PUT {path}"), &["Content-Type: text/x", "x-amz-meta-k: v"], &body);
        assert_eq!(put.status, 200, "{}", put.text());
        assert!(far.of(0, &format!("GET {path}"), &[], b"").body == body, "{name}");
        assert_eq!(near.weir(&["ls", "--diff", "ais://@far/data"]), "");
        near.weir(&["evict", "-r", "ais://@far/data"]);
        let cold = near.ask(&format!("GET {path}"), &[], b"");
        assert_eq!(
            ["etag", "content-type", "x-amz-meta-k"].map(|name| cold.field(name)),
            [put.field("etag"), Some("text/x"), Some("v")]
        );
        assert!(cold.body == body, "{name}");
    }
    assert_eq!(near.names(&["ais://@far/data"]), ["a b+", "d.e", "d/1", "d/2", "large"]);
    for (after, next) in [("d.e", "<Prefix>d/</Prefix>"), ("d/", "<Key>large</Key>")] {
        let page = near.ask(&format!("GET /s3/data?delimiter=/&max-keys=1&marker={after}"), &[], b"").text();
        assert!(page.contains(next), "{page}");
    }

    let ranged = content(5, super::ranges::BYTES);
    far.of(0, "PUT /s3/data/ranged", &[], &ranged);
    near.caches_ranges("/v1/objects/data/ranged?namespace=@far", &ranged);

    let by_uuid = format!("/v1/objects/data/d.e?namespace=@{}", attached[0]["uuid"].as_str().unwrap());
    near.weir(&["prefetch", "ais://@far/data/d.e"]);
    far.of(0, "PUT /s3/data/d.e", &[], b"new");
    assert_eq!(near.ask(&format!("GET {by_uuid}"), &[], b"").body, b"new");
    crate::nodes::set_default_ttl(near.port);
    far.of(0, "PUT /s3/data/d.e", &[], b"newer");
    assert_eq!(near.ask(&format!("GET {by_uuid}"), &[], b"").body, b"new");
    assert_eq!(near.ask(&format!("GET {by_uuid}&latest-ver=true"), &[], b"").body, b"newer");
    assert_eq!(near.ask("PUT /s3/data/d.e", &["If-None-Match: *"], b"x").status, 501);
    near.weir(&["rm", "ais://@far/data/d.e"]);
    assert_eq!(far.of(0, "GET /s3/data/d.e", &[], b"").status, 404);

    near.weir(&["remote", "detach", "far"]);
    assert_eq!(near.ask("GET /v1/objects/data/large?namespace=@far", &[], b"").status, 404);
    assert_eq!(far.of(0, "HEAD /s3/data/large", &[], b"").status, 200);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn circles_and_second_names_are_refused() {
    let [a, b] = [World::start(""), World::start("")];
    let attach = |at: &World, alias: &str, other: &World| {
        let fields = [
            format!("Ais-Remote-Ais-Alias: {alias}"),
            format!("Ais-Remote-Ais-Url: http://127.0.0.1:{}", other.port),
        ];
        at.ask("PUT /v1/cluster/attach?what=remote", &[&fields[0], &fields[1]], b"").status
    };
    assert_eq!([attach(&a, "b", &b), attach(&b, "a", &a), attach(&a, "b", &b)], [200; 3]);
    assert_eq!(
        [attach(&a, "me", &a), attach(&a, "again", &b), attach(&a, "hf", &b), attach(&a, "x/y", &b)],
        [400; 4]
    );
    b.weir(&["create", "ais://y"]);
    a.weir(&["create", "ais://x", "-p", "backend_bck=ais://@b/y"]);
    let back = br#"{"action":"set-bprops","value":{"backend_bck":{"name":"x","provider":"ais","namespace":{"uuid":"a"}}}}"#;
    assert!(b.ask("PATCH /v1/buckets/y", &[], back).text().contains("could loop"));
}
