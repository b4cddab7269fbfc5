//! A node whose configuration lacks the origin of one of the cluster's remote buckets.

use crate::server::Server;
use crate::support::start;
use weir_node::OriginConfig;

#[test]
fn an_object_at_an_unknown_origin_is_out_of_reach_and_not_absent() {
    let origin = Server::start();
    origin.put("cold", "kept", b"of kept");
    origin.put("cold", "cold", b"of cold");
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &["mp1"], |config| {
        config.origins =
            vec![OriginConfig { provider: "s3".into(), endpoint: origin.url(), ..OriginConfig::default() }];
    })
    .unwrap();
    assert_eq!(node.ask("GET /cold/kept", b""), (200, "of kept".into()));
    let rule = br#"{"bucket": "s3://cold", "prefix": "kept", "immutable": true}"#;
    assert_eq!(node.ask("PUT /v1/cache", rule).0, 200);
    node.stop();

    let node = start(dir.path(), &["mp1"], |_| {}).unwrap();
    assert_eq!(node.ask("GET /cold/kept", b""), (200, "of kept".into()));
    for line in [
        "GET /cold/cold",
        "HEAD /cold/cold",
        "GET /v1/objects/cold/cold?provider=aws",
        "HEAD /v1/objects/cold/cold?provider=aws",
    ] {
        let (status, text) = node.ask(line, b"");
        assert_eq!(status, 503, "{line}: {text}");
        assert!(line.starts_with("HEAD") || text.contains("[[origins]]"), "{line}: {text}");
    }
}
