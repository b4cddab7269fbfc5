//! Copies and uploads in parts that need no disk, and the answers to slow ones.

use super::world::{Copy, World};
use super::{OLD, begin, part};
use crate::nodes::{Answer, Connection, ask, content, until};
use crate::origin::Fault::*;

const FROM: &str = "x-amz-copy-source: /remote/from";

fn etag_in(answer: &Answer) -> String {
    let in_body = || answer.text().split_once("<ETag>").unwrap().1.split_once('<').unwrap().0.to_owned();
    answer.field("etag").map_or_else(in_body, str::to_owned)
}

fn completion(parts: &[Answer]) -> String {
    let named =
        |(n, part)| format!("<Part><PartNumber>{n}</PartNumber><ETag>{}</ETag></Part>", etag_in(part));
    let named: String = (1..).zip(parts).map(named).collect();
    format!("<CompleteMultipartUpload>{named}</CompleteMultipartUpload>")
}

fn complete(world: &World, name: &str, id: &str, parts: &[Answer]) -> Answer {
    ask(world.port, &format!("POST /s3/remote/{name}?uploadId={id}"), &[], completion(parts).as_bytes())
        .unwrap()
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn the_node_copies_the_bytes_only_if_the_origin_refuses() {
    let (world, body) = (World::start(), content(1, 700_001));
    world.origin.put("from", &body);
    for is_full in [false, true] {
        if is_full {
            world.fill_up();
        }
        for faults in [&[][..], &[Lose], &[Refuse(501, "NotImplemented")], &[ErrorIn200("AccessDenied")]] {
            let sent = || world.origin.count("PUT") + world.origin.count("PART");
            let (name, before) = (format!("to{}", world.origin.count("COPY")), sent());
            if !is_full {
                world.cached(&name, OLD);
            }
            world.origin.fail("COPY", faults);
            let copy = ask(world.port, &format!("PUT /s3/remote/{name}"), &[FROM], b"").unwrap();
            assert_eq!(copy.status, 200, "{faults:?}: {copy:?}");
            assert!(world.origin.object(&name).unwrap().body == body, "{faults:?}");
            assert_ne!(world.copy(&name), Copy::Outdated);

            let id = begin(&world, &name);
            world.origin.fail("COPY", faults);
            let line = format!("PUT /s3/remote/{name}?uploadId={id}&partNumber=1");
            let part =
                ask(world.port, &line, &[FROM, "x-amz-copy-source-range: bytes=1-600000"], b"").unwrap();
            assert_eq!(complete(&world, &name, &id, &[part]).status, 200, "{faults:?}");
            assert!(world.origin.object(&name).unwrap().body == body[1..=600_000], "{faults:?}");
            world.reads_as_the_origin(&name);
            assert_eq!(sent() - before, if matches!(faults, [] | [Lose]) { 0 } else { 2 }, "{faults:?}");
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask ci"]
fn an_upload_goes_on_without_room_and_without_its_record() {
    let world = World::start();
    let bodies = [content(1, 5 << 20), content(2, 100_000)];
    let ids = [begin(&world, "full"), begin(&world, "lost")];
    let listed = ask(world.port, "GET /s3/remote?uploads", &[], b"").unwrap().text();
    assert!(ids.iter().all(|id| listed.contains(&format!("<UploadId>{id}<"))), "{listed}");
    let first =
        [("full", &ids[0]), ("lost", &ids[1])].map(|(name, id)| part(&world, name, id, 1, &bodies[0]));
    assert_eq!(part(&world, "full", &ids[0], 2, b"replaced below").status, 200);
    world.fill_up();
    let without_record = format!("origin.{}", ids[1].split_once('.').unwrap().1);
    for ((name, id), first) in [("full", &ids[0]), ("lost", &without_record)].into_iter().zip(first) {
        world.origin.fail("PART", &[Refuse(503, "SlowDown"), Drop]);
        let second = part(&world, name, id, 2, &bodies[1]);
        let listed =
            ask(world.port, &format!("GET /s3/remote/{name}?uploadId={id}"), &[], b"").unwrap().text();
        assert!(listed.contains("<Size>5242880<") && listed.contains("<Size>100000<"), "{listed}");
        assert_eq!(complete(&world, name, id, &[first.clone(), first.clone()]).status, 400);
        for _ in 0..2 {
            assert_eq!(complete(&world, name, id, &[first.clone(), second.clone()]).status, 200, "{name}");
        }
        assert!(world.origin.object(name).unwrap().body == bodies.concat());
        world.reads_as_the_origin(name);
        assert_eq!(part(&world, name, id, 1, b"late").status, 404);
        assert_eq!(
            ask(world.port, &format!("DELETE /s3/remote/{name}?uploadId={id}"), &[], b"").unwrap().status,
            404
        );
    }
}

#[test]
#[ignore = "slow: cargo xtask test"]
fn slow_copies_and_completions_send_white_space_before_their_result() {
    let world = World::start();
    world.origin.put("from", OLD);
    let (id, refused) = (begin(&world, "to"), begin(&world, "from"));
    let parts = [
        completion(&[part(&world, "to", &id, 1, b"x")]),
        completion(&[part(&world, "from", &refused, 1, b"x")]),
    ];
    let rows = [
        ("COPY", "PUT /s3/remote/to".to_owned(), FROM, "", "<CopyObjectResult"),
        ("COPY", format!("PUT /s3/remote/to?uploadId={id}&partNumber=2"), FROM, "", "<CopyPartResult"),
        (
            "COMPLETE",
            format!("POST /s3/remote/to?uploadId={id}"),
            "Accept: */*",
            &parts[0],
            "<CompleteMultipart",
        ),
        (
            "COMPLETE",
            format!("POST /s3/remote/from?uploadId={refused}"),
            "If-None-Match: *",
            &parts[1],
            "<Error><Code>Precond",
        ),
    ];
    let mut connection = Connection::open(world.port);
    for (kind, line, field, body, root) in rows {
        world.origin.fail(kind, &[HoldAfterHead]);
        connection.send(&line, &[field, &format!("Content-Length: {}", body.len())]).unwrap();
        connection.write(body.as_bytes()).unwrap();
        // The chunks of the XML declaration and of one space.
        connection.begin(49).unwrap();
        world.origin.release();
        let answer = connection.answer("PUT").unwrap();
        let text = answer.text();
        assert!(
            answer.head.starts_with("HTTP/1.1 200") && answer.field("x-amz-request-id").is_some(),
            "{answer:?}"
        );
        assert!(text.starts_with("<?xml") && text.contains(&format!(" {root}")), "{text}");
    }
    until("the late error is counted", || {
        let figures = ask(world.port, "GET /metrics", &[], b"")?.text();
        figures.lines().any(|line| line == "weir_client_errors_total{op=\"multipart\"} 1").then_some(())
    });

    // The node is as silent as its origin, so the refusal keeps its status.
    world.origin.fail("COMPLETE", &[HoldBefore]);
    let length = format!("Content-Length: {}", parts[1].len());
    let line = format!("POST /s3/remote/from?uploadId={refused}");
    connection.send(&line, &["If-None-Match: *", &length]).unwrap();
    connection.write(parts[1].as_bytes()).unwrap();
    std::thread::sleep(std::time::Duration::from_secs(2));
    world.origin.release();
    let answer = connection.answer("POST").unwrap();
    assert!(answer.head.starts_with("HTTP/1.1 412"), "{answer:?}");
}
