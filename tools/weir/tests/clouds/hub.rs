//! The Hugging Face hub, played by two servers: the hub itself, and the one with its large files.

use std::sync::{Arc, Mutex};

use serde_json::json;
use sha2::{Digest, Sha256};

use super::World;
use crate::nodes::content;
use crate::server::{Fault, Reply, Server};

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_repository_is_listed_and_fetched_and_the_token_stays_at_the_hub() {
    let large = content(1, 500_000);
    let (hash, bytes) = (hex::encode(Sha256::digest(&large)), large.clone());
    let files = Server::start(move |asked| match (asked.method.as_str(), asked.header("authorization")) {
        ("GET", "") => Reply::new(200, bytes.clone()).with("ETag", "\"of-the-store\"").in_range(asked),
        _ => Reply::new(400, "the URL is signed for a GET without a token"),
    });
    let link = format!("{}/blob?signature=1", files.url());
    let hub = Server::start(move |asked| match asked.path.as_str() {
        _ if asked.header("authorization") != "Bearer hf_1" => Reply::new(401, ""),
        "/api/datasets/me/set/tree/main" if asked.param("cursor").is_empty() => {
            let large = json!({ "type": "file", "path": "data/0.bin", "size": 500_000, "oid": "2", "lfs": { "oid": hash } });
            Reply::new(200, json!([{ "type": "directory", "path": "data", "oid": "1" }, large]).to_string())
                .with(
                    "Link",
                    format!(
                        "<http://{}{}?recursive=true&cursor=c>; rel=\"next\"",
                        asked.header("host"),
                        asked.path
                    ),
                )
        }
        "/api/datasets/me/set/tree/main" => {
            Reply::new(200, r#"[{"type":"file","path":"README.md","size":2,"oid":"3"}]"#)
        }
        "/datasets/me/set/resolve/main/README.md" | "/me/net/resolve/refs%2Fpr%2F1/config.json" => {
            Reply::new(307, "").with("Location", "/api/resolve-cache/x").with("X-Linked-ETag", "\"3\"")
        }
        "/api/resolve-cache/x" => Reply::new(200, "hi").in_range(asked),
        "/datasets/me/set/resolve/main/data/0.bin" => {
            Reply::new(302, "").with("Location", &link).with("X-Linked-ETag", format!("\"{hash}\""))
        }
        path if path.starts_with("/datasets/me/set/") => {
            Reply::new(404, "").with("X-Error-Code", "EntryNotFound")
        }
        _ => Reply::new(401, "").with("X-Error-Message", "Invalid username or password."),
    });
    let world =
        World::start(&format!("[[origins]]\nprovider = 'hf'\nendpoint = '{}'\ntoken = 'hf_1'", hub.url()));
    let ask = |method: &str, name: &str| {
        world.ask(&format!("{method} /v1/objects/datasets/{name}?namespace=@hf"), &[], b"")
    };
    let all = ["me/set/README.md", "me/set/data/0.bin"];
    assert_eq!(world.names(&["hf://datasets/me/set"]), all);
    assert_eq!(ask("HEAD", all[1]).field("content-length"), Some("500000"));

    files.fail("GET", Fault::Answer(Reply::new(200, content(2, 500_000))));
    let damaged = ask("GET", all[1]);
    assert!(damaged.status != 200 || !damaged.is_whole(), "the hash of the hub is checked");

    hub.asked();
    files.fail("GET", Fault::Cut(100_000));
    world.weir(&["prefetch", "hf://datasets/me/set/"]);
    assert_eq!(
        hub.asked().iter().filter(|line| line.ends_with("0.bin")).count(),
        1,
        "the link is used again"
    );
    assert_eq!(world.names(&["hf://datasets"]), all);
    assert!(ask("GET", all[1]).body == large);
    assert_eq!(
        hub.asked(),
        ["GET /datasets/me/set/resolve/main/data/0.bin"],
        "it confirms a file of a branch"
    );
    assert_eq!(world.weir(&["ls", "--diff", "hf://datasets/me/set/"]), "");

    assert_eq!(world.weir(&["get", "hf://models/me/net@refs%2Fpr%2F1/config.json", "-"]), "hi");
    assert_eq!([ask("GET", "me/set/none").status, ask("GET", "me").status], [404, 404]);
    assert!(ask("GET", "me/other/x").text().contains("does not exist, or"));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn only_a_missing_directory_is_an_empty_listing() {
    let code = Arc::new(Mutex::new(None::<&str>));
    let shared = code.clone();
    let hub = Server::start(move |asked| match *shared.lock().unwrap() {
        Some(code) => Reply::new(404, "").with("X-Error-Code", code),
        None if asked.path.starts_with("/api/") => {
            Reply::new(200, r#"[{"type":"file","path":"a","size":2,"oid":"3"}]"#)
        }
        None => Reply::new(200, "hi").with("ETag", "\"3\"").in_range(asked),
    });
    let world = World::start(&format!("[[origins]]\nprovider = 'hf'\nendpoint = '{}'", hub.url()));
    let sync = ["cp", "-r", "hf://datasets/me/set/", "ais://mine", "--all", "--sync"];
    world.weir(&sync);
    let imported = world.names(&["ais://mine"]);
    assert_eq!(imported.len(), 1);
    for (missing, words) in
        [("RepoNotFound", "does not exist, or"), ("RevisionNotFound", "RevisionNotFound"), ("", "404")]
    {
        *code.lock().unwrap() = Some(missing);
        for command in [&sync[..], &["ls", "hf://datasets/me/set/"], &["prefetch", "hf://datasets/me/set/"]] {
            let complaint = world.refused(command);
            assert!(complaint.contains(words), "{command:?}: {complaint}");
        }
        assert_eq!(world.names(&["ais://mine"]), imported);
        for method in ["GET", "HEAD"] {
            let read = world.ask(&format!("{method} /v1/objects/datasets/me/set/b?namespace=@hf"), &[], b"");
            assert_eq!(read.status, 404, "{missing}: {}", read.text());
        }
    }
    *code.lock().unwrap() = Some("EntryNotFound");
    assert_eq!(world.names(&["hf://datasets/me/set/none/"]), [""; 0]);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn ranges_of_a_file_are_cached() {
    let weights = content(1, super::ranges::BYTES);
    let (hash, bytes) = (hex::encode(Sha256::digest(&weights)), weights.clone());
    let files = Server::start(move |asked| {
        Reply::new(200, bytes.clone()).with("ETag", "\"of-the-store\"").in_range(asked)
    });
    let link = format!("{}/blob", files.url());
    let hub = Server::start(move |_| {
        Reply::new(302, "").with("Location", &link).with("X-Linked-ETag", format!("\"{hash}\""))
    });
    let world = World::start(&format!("[[origins]]\nprovider = 'hf'\nendpoint = '{}'", hub.url()));
    world.caches_ranges("/v1/objects/models/me/net/model.safetensors?namespace=@hf", &weights);
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_file_that_is_only_sent_in_ranges_is_read_whole() {
    let hub = Server::start(|asked| match asked.header("range") {
        "" => Reply::new(400, "the file is too large for one answer"),
        _ => Reply::new(200, content(1, 500_000)).with("ETag", "\"3\"").in_range(asked),
    });
    let world = World::start(&format!("[[origins]]\nprovider = 'hf'\nendpoint = '{}'", hub.url()));
    let got = world.ask("GET /v1/objects/models/me/net/weights?namespace=@hf", &[], b"");
    assert!(got.status == 200 && got.body == content(1, 500_000), "{}", got.status);
}
