//! The first requests of a new cluster in an account with a strict policy, and listings behind many delete markers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use super::World;
use crate::server::{Asked, Reply, Server};

fn error(status: u16, code: &str) -> Reply {
    Reply::new(status, format!("<Error><Code>{code}</Code></Error>"))
}

fn page(content: &str) -> Reply {
    Reply::new(200, format!("<ListBucketResult>{content}</ListBucketResult>")).with("Server", "AmazonS3")
}

/// In every bucket, the role may list and change `team/`, and only write `drop/`. It may not list the buckets.
fn limited(asked: &Asked) -> Reply {
    let key = asked.path[1..].split_once('/').map_or("", |(_, key)| key);
    match asked.method.as_str() {
        "GET" if asked.param("prefix").starts_with("team/") => page(""),
        "POST" if asked.query.contains_key("delete") => Reply::new(200, "<DeleteResult/>"),
        _ if !key.starts_with("team/") && !key.starts_with("drop/") => error(403, "AccessDenied"),
        "PUT" => Reply::new(200, "").with("ETag", "\"e\""),
        "POST" => Reply::new(
            200,
            "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>",
        ),
        "DELETE" => Reply::new(204, ""),
        _ => error(403, "AccessDenied"),
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_role_for_one_prefix_can_begin_with_any_request() {
    let node = World::anonymous("s3", &Server::start(limited));
    for (line, status) in [
        ("GET /s3/list?list-type=2&prefix=team/", 200),
        ("PUT /s3/put/team/new", 200),
        ("POST /s3/upload/team/new?uploads", 200),
        ("DELETE /s3/delete/team/old", 204),
        ("PUT /v1/objects/ais-put/team/new?provider=aws", 200),
        ("PUT /s3/put/drop/new", 200),
        ("PUT /s3/unconfirmed/drop/new", 403),
        ("GET /s3/denied?list-type=2&prefix=other/", 403),
        ("GET /s3/denied/other/key", 403),
        ("HEAD /s3/denied", 403),
    ] {
        assert_eq!(node.ask(line, &[], b"").status, status, "{line}");
    }
    node.weir(&["ls", "s3://listed/team/"]);
    node.weir(&["prefetch", "s3://fetched/team/"]);
    node.weir(&["cache", "set", "s3://ruled/team/", "--immutable"]);
    assert!(node.refused(&["ls", "s3://denied/other/"]).contains("AccessDenied"));
    assert!(!node.weir(&["ls"]).contains("denied"));
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_bucket_that_cannot_be_looked_up_gets_the_true_error() {
    let server = Server::start(|asked| match asked.path.split('/').nth(1).unwrap_or_default() {
        "" => Reply::new(
            200,
            "<ListAllMyBucketsResult><Buckets><Bucket><Name>own</Name></Bucket></Buckets></ListAllMyBucketsResult>",
        ),
        "key" => error(403, "InvalidAccessKeyId"),
        "token" => error(400, "ExpiredToken"),
        "clock" => error(403, "RequestTimeTooSkewed"),
        "own" | "foreign" => error(403, "AccessDenied"),
        _ => error(404, "NoSuchBucket"),
    });
    let node = World::anonymous("s3", &server);
    for (line, status, cause) in [
        ("GET /s3/key/o", 403, "InvalidAccessKeyId"),
        ("PUT /s3/token/o", 403, "ExpiredToken"),
        ("GET /s3/clock?list-type=2&prefix=p/", 403, "RequestTimeTooSkewed"),
        ("GET /s3/own?list-type=2", 403, "AccessDenied"),
        ("PUT /s3/foreign/o", 403, "AccessDenied"),
        ("GET /s3/missing/o", 404, "NoSuchBucket"),
        ("GET /s3/foreign?location", 403, "AccessDenied"),
        ("PUT /s3/foreign", 403, "AccessDenied"),
    ] {
        let answer = node.ask(line, &[], b"");
        assert!(answer.status == status && answer.text().contains(cause), "{line}: {}", answer.text());
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_client_gets_empty_pages_while_the_origin_sends_them() {
    let (has_ended, starts) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let (ended, started) = (has_ended.clone(), starts.clone());
    let server = Server::start(move |asked| {
        let number = asked.param("continuation-token").parse().unwrap_or(0);
        started.fetch_add(usize::from(number == 0 && asked.param("prefix") == "tmp/"), Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(50));
        match ended.load(Ordering::Relaxed) {
            true => page("<Contents><Key>tmp/last</Key><Size>1</Size></Contents>"),
            false => page(&format!(
                "<IsTruncated>true</IsTruncated><NextContinuationToken>{}</NextContinuationToken>",
                number + 1
            )),
        }
    });
    let (node, mut tokens) = (World::anonymous("s3", &server), vec![String::new()]);
    let last = loop {
        let line =
            format!("GET /s3/data?list-type=2&prefix=tmp/&continuation-token={}", tokens.last().unwrap());
        let text = node.ask(&line, &[], b"").text();
        let Some((_, rest)) = text.split_once("<NextContinuationToken>") else { break text };
        let token = rest.split('<').next().unwrap().to_owned();
        assert!(!tokens.contains(&token) && tokens.len() < 60, "{text}");
        tokens.push(token);
        has_ended.store(tokens.len() > 2, Ordering::Relaxed);
    };
    assert!(last.contains("<Key>tmp/last<"), "{last}");
    assert_eq!(starts.load(Ordering::Relaxed), 1);
}
