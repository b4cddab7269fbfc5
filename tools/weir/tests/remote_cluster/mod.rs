//! Remote buckets behind a cluster of several targets.

mod away;
mod order;
mod outdated;

use std::path::Path;

use crate::archive_rig;
use crate::nodes::{Answer, Cluster, until};
use crate::origin::FaultOrigin;

/// Starts an origin, and configures all nodes below `dir` for it.
fn origin_for(dir: &Path) -> FaultOrigin {
    let origin = FaultOrigin::start();
    let settings = format!(
        "[[origins]]\nprovider = \"s3\"\nendpoint = {:?}\ncredentials = \"anonymous\"\nregion = \"us-east-1\"\n",
        origin.url()
    );
    std::fs::write(dir.join("weir.toml"), settings).unwrap();
    origin
}

/// Sends a request that must succeed to the first node, and follows its redirect.
#[track_caller]
fn ok(cluster: &Cluster, line: &str, fields: &[&str], body: &[u8]) -> Answer {
    let answer = archive_rig::follow(cluster, line, fields, body);
    assert!((200..300).contains(&answer.status), "{line}: {} {}", answer.status, answer.text());
    answer
}

/// Starts a job and waits until it has ended without an error.
#[track_caller]
fn job(cluster: &Cluster, line: &str, message: &serde_json::Value) {
    let id = serde_json::json!({ "id": ok(cluster, line, &[], message.to_string().as_bytes()).text() });
    let status = until("the job ends", || {
        let status = cluster.ask(0, "GET /v1/cluster?what=status", &[], id.to_string().as_bytes())?;
        serde_json::from_slice(&status.body).ok().filter(|status: &serde_json::Value| status["end_time"] != 0)
    });
    assert_eq!(status["err"], "", "{message}");
}

/// A tar with one member.
fn tar(dir: &Path, member: &str, content: &[u8]) -> Vec<u8> {
    std::fs::write(dir.join(member), content).unwrap();
    archive_rig::run("tar", &["-cf", "one.tar", member], dir);
    std::fs::read(dir.join("one.tar")).unwrap()
}
