//! Tests of answers that are valid but unusual. They must be understood, or refused with the right error.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use weir_origin::{ListQuery, OriginError, OriginObject, OriginsHandle};
use weir_types::RangeSpec;

use crate::support::script::Script;
use crate::support::{bucket, object, origins, read, run};

const BODY: &str = "0123456789";

/// Reads the object: its metadata and its text.
fn get(handle: &OriginsHandle, range: Option<RangeSpec>) -> Result<(OriginObject, String), OriginError> {
    let mut stream = run(handle.get(&bucket("bkt"), &object("o"), range, None))?;
    let (bytes, end) = run(read(&mut stream.chunks));
    end.map(|()| (stream.facts, String::from_utf8(bytes).unwrap()))
}

/// `text` in chunks of 4 bytes.
fn chunked(text: &str) -> String {
    let chunks = text.as_bytes().chunks(4);
    let chunk = |c: &[u8]| format!("{:x};ext=1\r\n{}\r\n", c.len(), std::str::from_utf8(c).unwrap());
    chunks.map(chunk).chain(["0\r\nTrailer: x\r\n\r\n".to_owned()]).collect()
}

/// A server that answers a GET without stating the length. `head` has the headers of its answer to HEAD, and
/// `range` is its answer to a range request.
fn without_length(get: &str, head: &str, range: &str) -> Script {
    let [get, head, range] = [get, head, range].map(str::to_owned);
    Script::start(move |request| match request {
        r if r.starts_with("HEAD") => format!("HTTP/1.1 200 OK\r\nETag: \"e\"\r\n{head}\r\n"),
        r if r.contains("range: bytes=0-0") => range.clone(),
        _ => format!("HTTP/1.1 200 OK\r\nETag: \"e\"\r\n{get}"),
    })
}

#[test]
fn bodies_without_a_length_arrive_whole() {
    let in_chunks = format!("Transfer-Encoding: chunked\r\n\r\n{}", chunked(BODY));
    let to_the_end = format!("Connection: close\r\n\r\n{BODY}");
    let one = "HTTP/1.1 206 P\r\nETag: \"e\"\r\nContent-Range: bytes 0-0/10\r\nContent-Length: 1\r\n\r\n0";
    for body in [&in_chunks, &to_the_end] {
        for (head, range) in [("Content-Length: 10\r\n", ""), ("Transfer-Encoding: chunked\r\n", one)] {
            let server = without_length(body, head, range);
            let (_running, handle) = origins(&[&server.url()]);
            let (facts, text) = get(&handle, None).unwrap();
            assert_eq!((facts.size, text.as_str()), (10, BODY), "{body} {head}");
            assert_eq!(run(handle.head(&bucket("bkt"), &object("o"))).unwrap().size, 10, "{head}");
        }
    }
}

#[test]
fn an_empty_object_without_a_length_is_empty() {
    let none = "HTTP/1.1 416 R\r\nContent-Range: bytes */0\r\nContent-Length: 0\r\n\r\n";
    let body = format!("Transfer-Encoding: chunked\r\n\r\n{}", chunked(""));
    let server = without_length(&body, "Transfer-Encoding: chunked\r\n", none);
    let (_running, handle) = origins(&[&server.url()]);
    let (facts, text) = get(&handle, None).unwrap();
    assert_eq!((facts.size, text.as_str()), (0, ""));
}

#[test]
fn a_body_of_the_wrong_length_is_an_error() {
    for (sent, stated) in [("0123456789+", 10), ("012345678", 10), ("0123", 0)] {
        let body = format!("Transfer-Encoding: chunked\r\n\r\n{}", chunked(sent));
        let server = without_length(
            &body,
            &format!("Content-Length: {stated}\r\n"),
            &format!("HTTP/1.1 200 OK\r\nETag: \"e\"\r\n{body}"),
        );
        let (_running, handle) = origins(&[&server.url()]);
        let outcome = get(&handle, None);
        assert!(matches!(outcome, Err(OriginError::Broken { .. })), "{sent}: {outcome:?}");
    }
}

#[test]
fn ranges_work_at_a_server_that_ignores_them() {
    let server =
        Script::start(|_| format!("HTTP/1.1 200 OK\r\nETag: \"e\"\r\nContent-Length: 10\r\n\r\n{BODY}"));
    let (_running, handle) = origins(&[&server.url()]);
    let check = |range, expected: &str| {
        let (facts, text) = get(&handle, Some(range)).unwrap();
        assert_eq!((facts.size, text.as_str()), (10, expected), "{range:?}");
    };
    check(RangeSpec::From(0, Some(3)), "0123");
    check(RangeSpec::From(3, Some(5)), "345");
    check(RangeSpec::From(7, None), "789");
    check(RangeSpec::Last(2), "89");
    let past = get(&handle, Some(RangeSpec::From(10, None))).unwrap_err();
    assert!(matches!(past, OriginError::Range { size: 10, .. }), "{past}");
}

#[test]
fn interim_responses_are_skipped() {
    let server = Script::start(|_| {
        format!(
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </x>\r\n\r\n\
             HTTP/1.1 200 OK\r\nETAG: \"e\"\r\ncontent-LENGTH: 10\r\n\r\n{BODY}\r\n\r\n"
        )
    });
    let (_running, handle) = origins(&[&server.url()]);
    for _ in 0..3 {
        let (facts, text) = get(&handle, None).unwrap();
        assert_eq!((facts.etag.as_deref(), text.as_str()), (Some("e"), BODY));
    }
}

#[test]
fn user_metadata_of_2_kib_arrives() {
    let server = Script::start(|_| {
        let pairs: String = (0..400).map(|n| format!("x-amz-meta-{n:03}: v\r\n")).collect();
        format!(
            "HTTP/1.1 200 OK\r\nETag: \"e\"\r\n{pairs}X-Amz-Meta-000: w\r\nContent-Length: 10\r\n\r\n{BODY}"
        )
    });
    let (_running, handle) = origins(&[&server.url()]);
    let (facts, _) = get(&handle, None).unwrap();
    assert_eq!(facts.user.len(), 400);
    assert_eq!(facts.user[0], ("000".into(), "v,w".into()));
}

fn document(status: &str, xml: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{xml}", xml.len())
}

#[test]
fn a_temporary_error_with_status_200_is_retried() {
    let check = |code: &'static str, requests: usize, expected: &str| {
        let turn = AtomicUsize::new(0);
        let server = Script::start(move |_| match turn.fetch_add(1, SeqCst) {
            0 => document("200 OK", &format!("<?xml version='1.0'?>\n<Error><Code>{code}</Code></Error>")),
            _ => document("200 OK", "<s:ListBucketResult xmlns:s='x'><s:IsTruncated/></s:ListBucketResult>"),
        });
        let (_running, handle) = origins(&[&server.url()]);
        let page = run(handle.list_page(&bucket("bkt"), ListQuery { limit: 1, ..ListQuery::default() }));
        assert!(format!("{page:?}").starts_with(expected), "{code}: {page:?}");
        assert_eq!(server.asked().len(), requests, "{code}");
    };
    check("InternalError", 2, "Ok");
    check("SlowDown", 2, "Ok");
    check("AccessDenied", 1, "Err(Denied");
    check("NoSuchBucket", 1, "Err(BucketNotFound");
}

#[test]
fn a_refusal_is_not_retried_and_keeps_its_code() {
    let check = |status: &'static str, code: &'static str, requests: usize, expected: Option<(u16, &str)>| {
        let server = Script::start(move |_| {
            document(status, &format!("<Error><Code>{code}</Code><Message>m</Message></Error>"))
        });
        let (_running, handle) = origins(&[&server.url()]);
        let error = get(&handle, None).unwrap_err();
        assert_eq!(error.refusal(), expected, "{error}");
        assert!(expected.is_none() || error.to_string().contains(&server.url()), "{error}");
        assert_eq!(server.asked().len(), requests, "{error}");
    };
    check("403 F", "InvalidObjectState", 1, Some((403, "InvalidObjectState")));
    check("400 B", "InvalidRequest", 1, Some((400, "InvalidRequest")));
    check("400 B", "ExpiredToken", 1, Some((403, "AccessDenied")));
    check("400 B", "RequestTimeout", 4, None);
}

#[test]
fn tags_come_from_the_origin() {
    let server = Script::start(|request| match request {
        r if r.starts_with("GET /bkt/o?tagging=") => document(
            "200 OK",
            "<Tagging><TagSet><Tag><Key>a b</Key><Value>&lt;</Value></Tag><Tag><Key>c</Key><Value/></Tag></TagSet></Tagging>",
        ),
        _ => document("403 F", "<Error><Code>AccessDenied</Code></Error>"),
    });
    let (_running, handle) = origins(&[&server.url()]);
    let tags = run(handle.tags(&bucket("bkt"), &object("o"))).unwrap();
    assert_eq!(tags, [("a b".into(), "<".into()), ("c".into(), String::new())]);
    let refused = run(handle.tags(&bucket("bkt"), &object("p"))).unwrap_err();
    assert!(matches!(refused, OriginError::Denied { .. }), "{refused}");
}

#[test]
fn objects_can_be_read_where_buckets_cannot_be_searched() {
    let server = || {
        Script::start(|request| match request {
            r if r.contains(" /bkt/o ") => format!("HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{BODY}"),
            _ => "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n".to_owned(),
        })
    };
    let (one, two) = (server(), server());
    let (_running, handle) = origins(&[&one.url(), &two.url()]);
    assert_eq!(get(&handle, None).unwrap().1, BODY);
    let hidden = run(handle.head_bucket(&bucket("bkt"))).unwrap_err();
    assert!(matches!(&hidden, OriginError::Denied { status: 403, .. }), "{hidden}");
    assert!(hidden.to_string().contains(&one.url()), "{hidden}");
    assert!(run(handle.find_by_object(&bucket("bkt"), &object("p"))).is_err());
    assert!(run(handle.head_bucket(&bucket("bkt"))).is_err());
    run(handle.find_by_object(&bucket("bkt"), &object("o"))).unwrap();
    assert_eq!(run(handle.head_bucket(&bucket("bkt"))).unwrap().endpoint, one.url());
}

#[test]
fn a_listing_keeps_to_its_quota() {
    let pages = std::sync::atomic::AtomicU32::new(0);
    let server = Script::start(move |_| {
        let token = pages.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let more =
            format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>");
        document("200 OK", &format!("<ListBucketResult>{more}</ListBucketResult>"))
    });
    let ((_running, handle), quota) = (origins(&[&server.url()]), weir_types::RequestQuota::new(3));
    let page = || run(handle.list_page_within(&bucket("bkt"), Default::default(), Some(quota.clone())));
    (0..3).for_each(|_| assert!(page().unwrap().more));
    assert_eq!(page().unwrap_err(), OriginError::OverQuota);
    assert_eq!((server.asked().len(), quota.charged(), quota.has_refused()), (3, 3, true));
}
