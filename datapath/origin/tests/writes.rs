//! Tests of changes at an origin: bodies that are sent again, lost answers, and refusals.

use std::net::TcpListener;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use weir_origin::{
    BodyTries, Call, ChangeConditions, ContentHeaders, Credentials, ObjectHeaders, OriginError,
    OriginsHandle, PutCall, Written,
};
use weir_types::{ChecksumKind, checksum};

use crate::support;
use crate::support::origin::{Fault, FaultOrigin};
use crate::support::script::Script;
use crate::support::server::Server;
use crate::support::{bucket, object, origins, origins_with, pattern, run};

const MIB: usize = 1 << 20;

fn md5(bytes: &[u8]) -> [u8; 16] {
    checksum::of(ChecksumKind::Md5, bytes).value.try_into().unwrap()
}

fn call(bytes: &[u8]) -> PutCall {
    let call = PutCall { bytes: bytes.len() as u64, ..PutCall::default() };
    call.md5.set(md5(bytes)).unwrap();
    call
}

/// Sends the body as often as it is asked for. Returns the result and the number of tries.
fn send(body: &[u8], (mut tries, call): (BodyTries, Call<Written>)) -> (Result<Written, OriginError>, usize) {
    let count = AtomicUsize::new(0);
    let feed = async {
        while let Some(mut sink) = tries.next().await {
            count.fetch_add(1, Ordering::Relaxed);
            for chunk in body.chunks(256 << 10) {
                if !sink.send(Bytes::copy_from_slice(chunk)).await {
                    break;
                }
            }
        }
        std::future::pending::<()>().await
    };
    let done = run(async {
        match select(Box::pin(feed), call).await {
            Either::Right((done, _)) => done,
            Either::Left(_) => unreachable!("the feed never ends"),
        }
    });
    (done, count.into_inner())
}

fn put(
    handle: &OriginsHandle,
    name: &str,
    body: &[u8],
    call: PutCall,
) -> (Result<Written, OriginError>, usize) {
    send(body, handle.put(&bucket("bkt"), &object(name), call))
}

/// The HTTP client must deliver an answer that comes before the end of the body, or a refused upload would
/// look like an origin that does not answer.
#[test]
fn a_refusal_arrives_while_the_body_is_sent() {
    let server = FaultOrigin::start();
    let (_running, handle) = origins(&[&server.url()]);
    let body = pattern(1, 16 * MIB);
    let call = || PutCall { bytes: body.len() as u64, ..PutCall::default() };
    server.fail("PUT", &[Fault::RefuseEarly(403, "AccessDenied")]);
    let (done, tries) = put(&handle, "o", &body, call());
    assert!(matches!(&done, Err(OriginError::Denied { status: 403, .. })), "{done:?}");
    assert_eq!(tries, 1);
    // This server closes with unread bytes, so its system resets the connection, and the answer may be lost.
    // The next try then gets an answer.
    server
        .fail("PUT", &[Fault::RefuseAndReset(403, "AccessDenied"), Fault::RefuseEarly(403, "AccessDenied")]);
    let (done, _) = put(&handle, "o", &body, call());
    assert!(matches!(&done, Err(OriginError::Denied { status: 403, .. })), "{done:?}");
    assert_eq!(server.object("o"), None);
}

#[test]
fn a_real_server_gets_objects_with_their_metadata() {
    let server = Server::with(Some(("AKID", "secret")));
    server.bucket("bkt");
    let (_running, handle) = origins_with(&[&server.url()], |c| {
        c.origins[0].credentials = Credentials::key("AKID", "secret");
    });
    let headers = ObjectHeaders {
        content: ContentHeaders { content_type: Some("text/plain; a=b".into()), ..ContentHeaders::default() },
        user: vec![("color".into(), "blue  and green".into())],
        ..ObjectHeaders::default()
    };
    for (name, size) in [("empty", 0), ("small", 5), ("dir/a b+c%2F&=", 3 * MIB + 1)] {
        let body = pattern(size as u64, size);
        let (done, _) = put(&handle, name, &body, PutCall { headers: headers.clone(), ..call(&body) });
        assert_eq!(done.unwrap().etag, Some(hex::encode(md5(&body))), "{name}");
        let facts = run(handle.head(&bucket("bkt"), &object(name))).unwrap();
        assert_eq!((facts.size, &facts.user), (size as u64, &headers.user), "{name}");
    }
    let parts = [pattern(1, 5 * MIB), pattern(2, 100)];
    let upload = run(handle.begin_upload(&bucket("bkt"), &object("parts"), headers)).unwrap();
    let mut etags = Vec::new();
    for (number, body) in (1..).zip(&parts) {
        let part = PutCall { part: Some((upload.clone(), number)), ..call(body) };
        etags.push((number, put(&handle, "parts", body, part).0.unwrap().etag.unwrap()));
    }
    let none = ChangeConditions::default;
    run(handle.complete_upload(&bucket("bkt"), &object("parts"), upload, etags, none())).unwrap();
    let mut stream = run(handle.get(&bucket("bkt"), &object("parts"), None, None)).unwrap();
    let (got, end) = run(support::read(&mut stream.chunks));
    assert_eq!(end, Ok(()));
    assert!(got == parts.concat());

    let copied = (&bucket("bkt"), &object("dir/a b+c%2F&="));
    run(handle.copy(copied, (&bucket("bkt"), &object("copy")), None, None)).unwrap();
    assert_eq!(run(handle.head(&bucket("bkt"), &object("copy"))).unwrap().size, 3 * MIB as u64 + 1);
    let names = ["empty", "small", "absent"].map(object).to_vec();
    assert_eq!(run(handle.delete_many(&bucket("bkt"), names)).unwrap(), [Ok(()), Ok(()), Ok(())]);
    run(handle.delete(&bucket("bkt"), &object("copy"), none())).unwrap();
    for name in ["empty", "small", "copy"] {
        assert!(run(handle.head(&bucket("bkt"), &object(name))).unwrap_err().is_absence(), "{name}");
    }
}

/// The outcome of a PUT after the faults of its tries: the error's name, or nothing for success.
#[test]
#[ignore = "slow: cargo xtask ci"]
fn a_put_is_repeated_while_that_may_help() {
    let body = pattern(3, MIB + 5);
    let absent = ChangeConditions { if_none_match: Some("*".into()), ..ChangeConditions::default() };
    let check = |faults: &[Fault], conditions: &ChangeConditions, expected: &str, exists: bool| {
        let server = FaultOrigin::start();
        // A write may pause for five sixths of `throttled_max`. That covers the longest pauses after three failures.
        let (_running, handle) =
            origins_with(&[&server.url()], |config| config.throttled_max = Duration::from_millis(4500));
        server.fail("PUT", faults);
        let call = PutCall { conditions: conditions.clone(), ..call(&body) };
        let done = put(&handle, "o", &body, call).0;
        let text = done.as_ref().map_or_else(|error| format!("{error:?}"), |_| String::new());
        assert!(text.starts_with(expected) && text.is_empty() == expected.is_empty(), "{faults:?}: {text}");
        let there = server.object("o").is_some_and(|object| object.body == body);
        assert_eq!(there, exists, "{faults:?}");
    };
    let none = ChangeConditions::default();
    check(&[], &none, "", true);
    check(
        &[Fault::Refuse(503, "SlowDown"), Fault::Drop, Fault::Refuse(500, "InternalError")],
        &none,
        "",
        true,
    );
    check(&[Fault::Lose], &none, "", true);
    check(&[Fault::Refuse(400, "RequestTimeout")], &none, "", true);
    check(&[Fault::Flip], &none, "", true);
    check(&[Fault::Refuse(403, "AccessDenied")], &none, "Denied", false);
    check(&[Fault::Refuse(404, "NoSuchBucket")], &none, "BucketNotFound", false);
    check(&[Fault::Refuse(503, "SlowDown"); 30], &none, "Failed", false);
    check(&[Fault::Refuse(503, "ServiceUnavailable"); 30], &none, "Unsure(Failed", false);
    check(&[Fault::Lose; 30], &none, "Unsure(Unreachable", true);
    for status in [302, 303, 444, 460, 499, 507, 520, 524, 598] {
        check(&[Fault::Unclear(status, "")], &none, "Unsure(", true);
    }
    // The retry fails its condition because the first try created the object. The client recognises its own object.
    check(&[Fault::Lose], &absent, "", true);
    check(&[Fault::Refuse(409, "ConditionalRequestConflict")], &absent, "", true);
    check(&[Fault::Refuse(412, "PreconditionFailed")], &absent, "Changed", false);
}

#[test]
fn another_writers_object_is_not_taken_for_this_one() {
    let server = FaultOrigin::start();
    let (_running, handle) = origins(&[&server.url()]);
    server.put("o", b"theirs");
    server.fail("PUT", &[Fault::Drop]);
    let conditions = ChangeConditions { if_none_match: Some("*".into()), ..ChangeConditions::default() };
    let done = put(&handle, "o", b"ours..", PutCall { conditions, ..call(b"ours..") }).0;
    assert!(matches!(done, Err(OriginError::Changed { .. })), "{done:?}");
}

#[test]
fn a_completion_counts_once() {
    let parts = [pattern(1, 100), pattern(2, 50)];
    let check = |faults: &[Fault], expected: &str, exists: bool| {
        let server = FaultOrigin::start();
        let (_running, handle) = origins(&[&server.url()]);
        let (bkt, name) = (bucket("bkt"), object("o"));
        let id = run(handle.begin_upload(&bkt, &name, ObjectHeaders::default())).unwrap();
        let mut etags = Vec::new();
        for (number, body) in (1..).zip(&parts) {
            let part = PutCall { part: Some((id.clone(), number)), ..call(body) };
            etags.push((number, put(&handle, "o", body, part).0.unwrap().etag.unwrap()));
        }
        server.fail("COMPLETE", faults);
        let done = run(handle.complete_upload(&bkt, &name, id.clone(), etags, ChangeConditions::default()));
        let text = done.as_ref().map_or_else(|error| format!("{error:?}"), |_| String::new());
        assert!(text.starts_with(expected) && text.is_empty() == expected.is_empty(), "{faults:?}: {text}");
        assert_eq!(server.object("o").is_some_and(|o| o.body == parts.concat()), exists, "{faults:?}");
        if let Ok(written) = done {
            assert_eq!(written.etag, server.object("o").map(|o| o.etag));
        }
        run(handle.abort_upload(&bkt, &name, id)).unwrap();
        assert_eq!(server.uploads(), 0);
    };
    check(&[], "", true);
    check(&[Fault::ErrorIn200("InternalError")], "", true);
    check(&[Fault::ErrorIn200("AccessDenied")], "Denied", false);
    check(&[Fault::Lose], "", true);
    check(&[Fault::Refuse(400, "InvalidPart")], "Denied", false);
    for body in ["", "  \n ", "<CompleteMultipartUploadResult><ETa", "<html/>"] {
        check(&[Fault::Unclear(200, body)], "Unsure(Protocol", true);
    }
    check(&[Fault::Unclear(200, "<Error/>")], "", true);
}

#[test]
fn each_name_of_a_mass_deletion_has_its_own_result() {
    let server = FaultOrigin::start();
    let (_running, handle) = origins(&[&server.url()]);
    let names = ["a&b", "c\u{1}d", "e"];
    names.iter().for_each(|name| server.put(name, b"x"));
    server.fail("DELETE", &[Fault::Refuse(403, "AccessDenied")]);
    let done = run(handle.delete_many(&bucket("bkt"), names.map(object).to_vec())).unwrap();
    assert!(matches!(done[..], [Ok(()), Err(OriginError::Denied { .. }), Ok(())]), "{done:?}");
    assert_eq!(names.map(|name| server.object(name).is_some()), [false, true, false]);
    assert_eq!((server.count("DELETES"), server.count("DELETE")), (1, 1));
}

#[test]
fn an_origin_without_mass_deletion_gets_single_requests() {
    let server = FaultOrigin::start();
    let (_running, handle) = origins(&[&server.url()]);
    let names = ["a", "b"];
    names.iter().for_each(|name| server.put(name, b"x"));
    server.fail("DELETES", &[Fault::Refuse(501, "NotImplemented")]);
    let done = run(handle.delete_many(&bucket("bkt"), names.map(object).to_vec())).unwrap();
    assert_eq!(done, [Ok(()), Ok(())]);
    assert!(names.iter().all(|name| server.object(name).is_none()));
}

#[test]
fn a_body_that_ends_early_changes_nothing() {
    let server = FaultOrigin::start();
    let (_running, handle) = origins(&[&server.url()]);
    server.put("o", b"old");
    let call = PutCall { bytes: 10, md5: OnceLock::new().into(), ..PutCall::default() };
    let (mut tries, answer) = handle.put(&bucket("bkt"), &object("o"), call);
    let sink = run(async {
        let mut sink = tries.next().await.unwrap();
        assert!(sink.send(Bytes::from_static(b"123456789")).await);
        sink
    });
    server.wait_for("PUT");
    drop((sink, tries, answer));
    assert_eq!(run(handle.head(&bucket("bkt"), &object("o"))).unwrap().size, 3);
}

#[test]
fn a_body_whose_md5_comes_late_is_checked_by_the_etag() {
    let server = FaultOrigin::start();
    let (_running, handle) = origins(&[&server.url()]);
    for fault in [Fault::Serve, Fault::Flip] {
        server.fail("PUT", &[fault]);
        let call = PutCall { bytes: 4, ..PutCall::default() };
        let digest = call.md5.clone();
        let (mut tries, answer) = handle.put(&bucket("bkt"), &object("o"), call);
        let mut sink = run(tries.next()).unwrap();
        digest.set(md5(b"body")).unwrap();
        assert!(run(sink.send(Bytes::from_static(b"body"))));
        let done = run(answer);
        assert_eq!(matches!(done, Err(OriginError::Unsure(_))), fault == Fault::Flip, "{done:?}");
        assert_eq!(done.is_ok(), fault == Fault::Serve, "{done:?}");
    }
}

/// The system accepts connections for this listener, and nobody reads them.
#[test]
fn changes_end_at_an_origin_that_stays_silent() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // Without a finished TLS handshake, no request has left.
    for (scheme, expected) in [("https", "Unreachable"), ("http", "Unsure(Unreachable")] {
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let (_running, handle) = origins_with(&[&url], |config| match scheme {
            "https" => config.connect_max = Duration::from_millis(50),
            _ => config.head_max = Duration::from_millis(300),
        });
        let written = put(&handle, "o", b"new", call(b"new")).0.map(drop);
        let deleted = run(handle.delete(&bucket("bkt"), &object("o"), ChangeConditions::default()));
        for error in [written.unwrap_err(), deleted.unwrap_err()] {
            assert!(format!("{error:?}").starts_with(expected), "{scheme}: {error:?}");
        }
    }
}

#[test]
fn refused_changes_do_not_hold_up_reads() {
    let server = Script::start(|head| {
        let status = match head.split(' ').take(2).collect::<Vec<_>>()[..] {
            ["DELETE", "/bkt/latest"] => "429 Too Many Requests\r\nRetry-After: 3600",
            ["DELETE", "/bkt/flood"] => "503 Slow Down\r\nRetry-After: 3600",
            _ => "200 OK",
        };
        format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n")
    });
    let (_running, handle) = origins(&[&server.url()]);
    let deletes =
        |name: &str| run(handle.delete(&bucket("bkt"), &object(name), ChangeConditions::default())).is_ok();
    let reads = || run(handle.head(&bucket("bkt"), &object("o"))).is_ok();
    assert_eq!([deletes("latest"), deletes("latest"), deletes("o"), reads()], [false, false, true, true]);
    assert_eq!([deletes("flood"), deletes("o"), reads()], [false, false, true]);
}

#[test]
fn only_the_document_of_a_setting_is_passed_on() {
    let server = FaultOrigin::start();
    let (_running, handle) = origins(&[&server.url()]);
    let check = |fault: Fault, expected: &str| {
        server.fail("BUCKET", &[fault]);
        let got = run(handle.setting(&bucket("bkt"), None, "lifecycle"));
        let got = got.map(|xml| xml.map(|xml| String::from_utf8(xml).unwrap()));
        assert!(format!("{got:?}").contains(expected), "{fault:?}: {got:?}");
    };
    check(Fault::Unclear(200, "<LifecycleConfiguration/>"), "Ok(Some(\"<LifecycleConfiguration/>");
    check(Fault::Refuse(404, "NoSuchLifecycleConfiguration"), "Ok(None)");
    check(Fault::Refuse(404, "NoSuchBucket"), "BucketNotFound");
    check(Fault::Refuse(403, "AccessDenied"), "status: 403");
    // This server ignores the query, and lists the bucket.
    check(Fault::Serve, "status: 501");
}
