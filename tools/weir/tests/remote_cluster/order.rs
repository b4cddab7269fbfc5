//! No change reaches the origin after its client has left, or after a later change of its key.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::{ok, origin_for};
use crate::nodes::{Answer, Cluster, connect, head, until};
use crate::origin::Fault::Refuse;
use crate::origin::FaultOrigin;

const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";

/// Sends a change of each kind, which the origin throttles. `then` gets the kind, the key and the client's connection.
fn with_each_throttled_change(then: impl Fn(&Cluster, &FaultOrigin, &'static str, &str, TcpStream)) {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin_for(dir.path());
    let cluster = Cluster::start(dir.path(), 1, 1, false);
    origin.put("source", b"source");
    // The gateway relays, and the target owns every key.
    for (node, kind) in [0, 1]
        .into_iter()
        .flat_map(|node| ["PUT", "DELETE", "TAGS", "COPY", "COMPLETE"].map(|kind| (node, kind)))
    {
        let key = format!("{kind}/{node}");
        let path = format!("/s3/remote/{key}");
        origin.put(&key, b"old");
        let (line, field, body) = match kind {
            "PUT" => (format!("PUT {path}"), None, "first".to_owned()),
            "DELETE" => (format!("DELETE {path}"), None, String::new()),
            "TAGS" => (format!("PUT {path}?tagging"), None, TAGS.to_owned()),
            "COPY" => (format!("PUT {path}"), Some("x-amz-copy-source: remote/source"), String::new()),
            _ => {
                let begun = ok(&cluster, &format!("POST {path}?uploads"), &[], b"").text();
                let id = begun.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()).unwrap();
                let part = ok(&cluster, &format!("PUT {path}?partNumber=1&uploadId={id}"), &[], b"first");
                let part = format!(
                    "<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>",
                    part.field("etag").unwrap()
                );
                (
                    format!("POST {path}?uploadId={id}"),
                    None,
                    format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"),
                )
            }
        };
        origin.fail(kind, &[Refuse(503, "SlowDown"); 100]);
        let (before, length) = (origin.count(kind), format!("Content-Length: {}", body.len()));
        let mut client = connect(cluster.nodes[node].port).unwrap();
        let fields = Vec::from_iter([length.as_str()].into_iter().chain(field));
        client.write_all((head(&line, &fields) + &body).as_bytes()).unwrap();
        until("the origin has refused the change", || (origin.count(kind) > before).then_some(()));
        then(&cluster, &origin, kind, &key, client);
    }
}

fn failures(cluster: &Cluster, node: usize) -> u64 {
    let metrics = cluster.of(node, "GET /metrics", &[], b"").text();
    let counts = metrics.lines().filter(|line| line.starts_with("weir_request_errors_total{"));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn a_change_whose_client_has_left_is_not_retried() {
    with_each_throttled_change(|cluster, origin, kind, key, client| {
        let before = [0, 1].map(|node| failures(cluster, node));
        drop(client);
        // A relay notices that within a moment, and then ends its own request.
        let is_relayed = key.ends_with('0');
        until("the relay has ended", || (!is_relayed || failures(cluster, 0) > before[0]).then_some(()));
        let (sent, changes) = (origin.count(kind), origin.changes());
        until("the owner has given up", || (failures(cluster, 1) > before[1]).then_some(()));
        // One request may have been on its way.
        assert!(origin.count(kind) <= sent + 1 && origin.changes() == changes, "{key}");
        origin.heal();
    });
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_change_that_a_later_one_has_overtaken_is_not_retried() {
    with_each_throttled_change(|cluster, origin, kind, key, mut client| {
        let (method, later) = if kind == "PUT" { ("DELETE", None) } else { ("PUT", Some(b"later".to_vec())) };
        ok(cluster, &format!("{method} /s3/remote/{key}"), &[], later.as_deref().unwrap_or_default());
        let (sent, mut bytes) = (origin.count(kind), Vec::new());
        client.read_to_end(&mut bytes).unwrap();
        let answer = Answer::parse(&bytes).unwrap();
        assert!(answer.text().contains("could undo a later one"), "{key}: {}", answer.text());
        assert!(origin.count(kind) <= sent + 1, "{key}");
        assert_eq!(origin.object(key).map(|object| object.body), later, "{key}");
        origin.heal();
    });
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn concurrent_writers_of_a_key_succeed_and_a_throttled_delete_objects_fails_as_a_whole() {
    let dir = tempfile::tempdir().unwrap();
    let origin = origin_for(dir.path());
    let cluster = Cluster::start(dir.path(), 1, 1, false);
    std::thread::scope(|scope| {
        for writer in 0..16 {
            let cluster = &cluster;
            scope.spawn(move || {
                (0..4).for_each(|_| drop(ok(cluster, "PUT /s3/remote/key", &[], &[writer; 9])))
            });
        }
    });
    assert!(ok(&cluster, "GET /s3/remote/key", &[], b"").body == origin.object("key").unwrap().body);

    origin.fail("DELETES", &[Refuse(503, "SlowDown"); 100]);
    let delete =
        || cluster.of(0, "POST /s3/remote?delete", &[], b"<Delete><Object><Key>key</Key></Object></Delete>");
    assert_eq!(delete().status, 503);
    assert!(origin.count("DELETES") <= 4, "it cannot know whether its client still waits");
    origin.heal();
    assert!(delete().text().contains("<Deleted>") && origin.object("key").is_none());
}
