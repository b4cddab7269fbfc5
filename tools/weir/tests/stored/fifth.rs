//! The kinds of data that came with the fifth release: the tagged cluster format, blocked users, daily totals, replicated
//! uploads, and pending writes with a mount's condition.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::answers::Recorded;
use super::record::{change, text};
use super::second::key;
use super::world::{ALONE, NODES, World};
use crate::nodes::{output_of, until};

/// An open upload in a protected bucket. The archive has its ID and the ETag of its only part in [`UPLOAD_FILE`].
const UPLOAD: &str = "/replicas/upload";
const UPLOAD_FILE: &str = "replicated-upload.json";
/// A pending file that a mount has created with `O_EXCL`.
const EXCLUSIVE: &str = "exclusive/file";

/// Enables write-back, which needs an origin that accepts a test write.
pub(super) fn set_rule(world: &World) {
    let rule = json!({"bucket": "s3://mounted", "prefix": "exclusive/", "write_back": true});
    change(world, 1, "PUT /v1/cache", &[], rule.to_string().as_bytes());
}

/// Stores the data. The origin must refuse all changes already.
pub(super) fn store(world: &World) {
    change(world, ALONE, "PUT /v1/blocked/bob", &[], b"");

    let begun = world.of(1, &format!("POST {UPLOAD}?uploads"), &[], b"").text();
    let id = begun.split(['<', '>']).skip_while(|part| *part != "UploadId").nth(1).unwrap();
    let part = world.of(1, &format!("PUT {UPLOAD}?partNumber=1&uploadId={id}"), &[], &text(UPLOAD, 70_000));
    fs::write(world.dir.join(UPLOAD_FILE), json!([id, part.field("etag").unwrap()]).to_string()).unwrap();

    let line = format!("PUT /v1/objects/mounted/{EXCLUSIVE}?provider=aws");
    change(world, 1, &line, &["weir-relay: mount", "if-none-match: *"], b"of the mount");

    assert_eq!(world.ask_with(&key(), ALONE, "GET /copied/block", &[], b"").unwrap().status, 200);
    until("the daily totals have the key", || has_saved_totals(&world.dir).then_some(()));
}

fn has_saved_totals(dir: &Path) -> bool {
    let files = fs::read_dir(dir.join(NODES[ALONE]).join("state/usage")).into_iter().flatten();
    let mut days = files.map(|file| file.unwrap().path()).filter(|path| path.extension().is_none());
    days.any(|path| String::from_utf8_lossy(&fs::read(path).unwrap()).contains(&key().id))
}

/// Requests for that data.
pub(super) fn ask_for_all(world: &World) -> Vec<Recorded> {
    let lines = [(ALONE, "GET /v1/blocked"), (2, "GET /replicas?uploads")];
    lines.map(|(node, line)| Recorded::new(world, node, line, "")).into()
}

/// Checks the daily totals, and lets another program create the mount's file at the origin. The origin must still refuse
/// all changes, and nobody may have used the key of `ann` yet.
pub(super) fn check_before_write_back(world: &World) {
    let uses: Value =
        serde_json::from_slice(&world.of(ALONE, "GET /v1/activity/keys", &[], b"").body).unwrap();
    assert!(uses["keys"].to_string().contains(&key().id), "{uses}");
    assert_eq!(world.of(2, &format!("GET /mounted/{EXCLUSIVE}"), &[], b"").text(), "of the mount");
    world.origin.put(EXCLUSIVE, b"of another program");
}

/// Completes the upload, after a target has died.
pub(super) fn check_after_loss(world: &World) {
    let (id, etag): (String, String) =
        serde_json::from_slice(&fs::read(world.dir.join(UPLOAD_FILE)).unwrap()).unwrap();
    let order = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    change(world, 1, &format!("POST {UPLOAD}?uploadId={id}"), &[], order.as_bytes());
    assert!(world.of(2, &format!("GET {UPLOAD}"), &[], b"").body == text(UPLOAD, 70_000));
}

/// Checks that write-back keeps the mount's condition.
pub(super) fn check_write_back(world: &World) {
    let flush = world.client(1).args(["flush", "s3://mounted/exclusive/"]).output().unwrap();
    let message = String::from_utf8_lossy(&flush.stderr);
    assert!(!flush.status.success() && message.contains(EXCLUSIVE), "{message}");
    assert_eq!(world.origin.object(EXCLUSIVE).unwrap().body, b"of another program");
    // Its retries read the origin's object, and later checks count such requests.
    output_of(world.client(1).args(["flush", "--discard", "--force", "s3://mounted/exclusive/"]));
}
