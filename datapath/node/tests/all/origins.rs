//! Every request for a remote bucket goes to the endpoint that the bucket's properties name, with the credentials that
//! they name.

use crate::server::Server;
use crate::support::{Running, start};
use weir_node::OriginConfig;

fn listed(node: &Running) -> [String; 2] {
    let action = br#"{"action":"list","value":{"props":"name,size"}}"#;
    let (status, ais) = node.ask("GET /v1/buckets/same?provider=aws", action);
    assert_eq!(status, 200, "{ais}");
    let (status, s3) = node.ask("GET /same?list-type=2", b"");
    assert_eq!(status, 200, "{s3}");
    [ais, s3]
}

/// Checks that both listings show `shown` and not `hidden`.
fn check(node: &Running, shown: &str, hidden: &str) {
    for text in listed(node) {
        assert!(text.contains(shown) && !text.contains(hidden), "{shown}: {text}");
    }
    for line in [format!("HEAD /same/{shown}"), format!("HEAD /v1/objects/same/{shown}?provider=aws")] {
        assert_eq!(node.ask(&line, b"").0, 200, "{line}");
    }
    assert_eq!(node.ask(&format!("GET /same/{shown}"), b""), (200, format!("of {shown}")));
    assert_eq!(node.ask(&format!("GET /same/{hidden}"), b"").0, 404);
}

#[test]
fn a_bucket_is_listed_where_its_properties_say() {
    let (first, second) = (Server::start(), Server::start());
    first.put("same", "object-1", b"of object-1");
    second.put("same", "object-2", b"of object-2");
    second.put("only-second", "x", b"x");
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &["mp1"], |config| {
        let origin = |server: &Server| OriginConfig {
            provider: "s3".into(),
            endpoint: server.url(),
            ..OriginConfig::default()
        };
        config.origins = vec![origin(&first), origin(&second)];
    })
    .unwrap();
    let to = |server: &Server| {
        format!(r#"{{"extra":{{"aws":{{"endpoint":"{}","cloud_region":"eu-west-1"}}}}}}"#, server.url())
    };
    check(&node, "object-1", "object-2");
    let set = format!(r#"{{"action":"set-bprops","value":{}}}"#, to(&second));
    let (status, text) = node.ask("PATCH /v1/buckets/same?provider=aws", set.as_bytes());
    assert_eq!(status, 200, "{text}");
    // First evict the object that was cached above from the old endpoint. Otherwise the node would serve it regardless
    // of the new origin's content.
    let evict = br#"{"action":"evict-remote-bck"}"#;
    assert_eq!(node.ask("DELETE /v1/buckets/same?provider=aws&keep_bck_md=true", evict).0, 200);
    check(&node, "object-2", "object-1");
    // If a bucket is created with an endpoint, the node looks for it only there.
    let create = |server: &Server| {
        let body = format!(r#"{{"action":"create-bck","value":{}}}"#, to(server));
        node.ask("POST /v1/buckets/only-second?provider=aws", body.as_bytes()).0
    };
    assert_eq!(create(&first), 501);
    assert_eq!(create(&second), 200);
}

/// Runs `inner` in a process of its own, with AWS's variables set: a test cannot change those of its own process.
fn with_credentials(inner: &str, files: &std::path::Path) {
    let mut test = std::process::Command::new(std::env::current_exe().unwrap());
    test.args(["--exact", inner, "--ignored", "--nocapture"]);
    test.env("AWS_SHARED_CREDENTIALS_FILE", files).env("AWS_CONFIG_FILE", "/nonexistent");
    let ended = test.env("AWS_EC2_METADATA_DISABLED", "true").output().unwrap();
    let said = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success() && said.contains("1 passed"), "{said}");
}

#[test]
fn two_accounts_have_buckets_of_one_name() {
    let dir = tempfile::tempdir().unwrap();
    let key =
        |name: &str| format!("[{name}]\naws_access_key_id = {name}\naws_secret_access_key = secret-{name}\n");
    let files = dir.path().join("credentials");
    std::fs::write(&files, ["one", "two"].map(key).concat()).unwrap();
    with_credentials("origins::buckets_of_two_accounts", &files);
}

#[test]
#[ignore = "needs the variables that two_accounts_have_buckets_of_one_name sets"]
fn buckets_of_two_accounts() {
    let accounts = ["one", "two"];
    let servers = accounts.map(|name| Server::with(Some((name, &format!("secret-{name}")))));
    for (account, server) in accounts.iter().zip(&servers) {
        server.put("same", "o", format!("of {account}").as_bytes());
        server.put("same", &format!("only-{account}"), b"x");
    }
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &["mp1"], |config| {
        let origin = |(account, server): (&&str, &Server)| OriginConfig {
            provider: "s3".into(),
            endpoint: server.url(),
            credentials: "anonymous".into(),
            profiles: vec![(*account).to_owned()],
            ..OriginConfig::default()
        };
        config.origins = accounts.iter().zip(&servers).map(origin).collect();
    })
    .unwrap();
    let create = |namespace: &str, account: &str, server: &Server| {
        let endpoint = server.url();
        let body = format!(
            r#"{{"action":"create-bck","value":{{"extra":{{"aws":{{"endpoint":"{endpoint}","profile":"{account}"}}}}}}}}"#
        );
        node.ask(&format!("POST /v1/buckets/same?provider=aws&namespace=%23{namespace}"), body.as_bytes())
    };
    for (account, server) in accounts.iter().zip(&servers) {
        assert_eq!(create(account, account, server).0, 200, "{account}");
    }
    // Twice, because the second time the objects are on the node's disk.
    for _ in 0..2 {
        for (account, other) in [("one", "two"), ("two", "one")] {
            let get = |key: &str| {
                node.ask(&format!("GET /v1/objects/same/{key}?provider=aws&namespace=%23{account}"), b"")
            };
            assert_eq!(get("o"), (200, format!("of {account}")));
            assert_eq!(get(&format!("only-{other}")).0, 404);
            let list = br#"{"action":"list","value":{"props":"name,size"}}"#;
            let (_, listed) =
                node.ask(&format!("GET /v1/buckets/same?provider=aws&namespace=%23{account}"), list);
            assert!(
                listed.contains(&format!("only-{account}")) && !listed.contains(&format!("only-{other}")),
                "{listed}"
            );
        }
    }
    // The key of one account never goes to the endpoint of the other.
    assert_ne!(create("mixed", "one", &servers[1]).0, 200);
}
