//! Framing, retries, credentials and resumed reads.

use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::{bucket, direct, hung};
use crate::mock::{answer, node, serve};
use crate::{Body, Client, Error, Method, Options, Profile, Request, Sources};

fn get() -> Request<'static> {
    Request::new(Method::Get, "/")
}

#[test]
fn a_body_is_complete_or_an_error_in_every_framing() {
    let long = "x".repeat(0x30000);
    let chunks = |text: &str| format!("Transfer-Encoding: chunked\r\n\r\n{text}");
    for (rest, expected) in [
        ("Content-Length: 2\r\n\r\nab".into(), Some("ab".into())),
        ("\r\nab".into(), Some("ab".into())),
        (chunks(&format!("1\r\na\r\n30000\r\n{long}\r\n1\r\nb\r\n0\r\n\r\n")), Some(format!("a{long}b"))),
        ("Content-Length: 3\r\n\r\nab".into(), None),
        ("Content-Length: x\r\n\r\nab".into(), None),
        (chunks("2\r\nab\r\n"), None),
        (chunks("1\r\nab\r\n0\r\n\r\n"), None),
    ] {
        let (client, _) =
            node(vec![format!("HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 200 OK\r\nConnection: close\r\n{rest}")]);
        assert!(client.text(&get()).ok() == expected, "{rest:.60}");
    }
}

#[test]
fn a_change_is_retried_only_if_that_is_safe() {
    let ok = answer("200 OK", "", "");
    for (failure, is_retried) in [
        (String::new(), false),
        (answer("502 Bad Gateway", "", ""), false),
        (answer("503 Of A Proxy", "", ""), false),
        (answer("503 Of A Node", "Retry-After: 0\r\n", ""), true),
        (answer("429 Too Many Requests", "", ""), true),
    ] {
        let change = Request::new(Method::Post, "/");
        for (request, is_retried) in [(change.clone(), is_retried), (change.idempotent(), true)] {
            let (client, requests) = node(vec![ok.clone(), failure.clone(), ok.clone()]);
            let client = direct(client.endpoint());
            client.send(&get()).unwrap();
            assert_eq!(client.send(&request).is_ok(), is_retried, "{failure}");
            assert_eq!(requests.try_iter().count(), 2 + usize::from(is_retried), "{failure}");
        }
    }
}

#[test]
fn a_completion_is_retried_unless_it_is_exclusive() {
    for is_exclusive in [false, true] {
        let is_lost = AtomicBool::new(true);
        let (url, requests) = serve(move |request| {
            let breaks = request.contains("mpt-complete") && is_lost.swap(false, Relaxed);
            if breaks { String::new() } else { answer("200 OK", "Connection: close\r\n", "id") }
        });
        let upload = direct(&url).create_upload(&bucket("ais://data"), "key").unwrap();
        assert_eq!(upload.complete(1, is_exclusive).is_err(), is_exclusive);
        let completions = requests.try_iter().filter(|request| request.contains("mpt-complete"));
        assert_eq!(completions.count(), 2 - usize::from(is_exclusive));
    }
}

#[test]
fn a_source_of_another_length_completes_no_request() {
    for (has, declared) in [(4, 5), (6, 5), (1, 0), ((256 << 10) + 1, 256 << 10)] {
        let (client, requests) = node(vec![answer("200 OK", "", "")]);
        let open = || Ok(Box::new(std::io::repeat(b'x').take(has)) as Box<dyn Read>);
        let sent = client.send(&Request::new(Method::Put, "/").body(Body::Stream(&open, Some(declared))));
        assert!(matches!(sent, Err(Error::Source(_))), "{sent:?}");
        assert_eq!(requests.try_iter().count(), 0);
    }
}

#[test]
fn line_breaks_and_another_scheme_are_refused() {
    let (client, _) = node(vec![answer("307 Away", "Location: ftp://127.0.0.1/\r\n", "")]);
    for request in
        [get().header("a", "b\r\nc: d"), get().header("a\n", "b"), Request::new(Method::Get, "/a b")]
    {
        assert!(matches!(client.send(&request), Err(Error::Config(_))));
    }
    assert!(matches!(client.send(&get()), Err(Error::Protocol { .. })));
}

#[test]
fn the_hook_ends_a_stall_and_a_backoff() {
    let ((_listener, silent), (busy, _)) = (hung(), serve(|_| answer("503 Busy", "", "")));
    for url in [silent, busy] {
        assert!(matches!(direct(&url).cancelled_by(|_| true).send(&get()), Err(Error::Cancelled)));
    }
}

#[test]
fn an_endpoint_that_has_never_responded_is_not_retried() {
    let (url, requests) = serve(|_| String::new());
    assert!(matches!(direct(&url).send(&get()), Err(Error::Unreachable { .. })));
    assert_eq!(requests.try_iter().count(), 1);
}

#[test]
fn a_replaced_credential_is_used_and_an_incomplete_one_is_not() {
    let (url, _) =
        serve(|request| answer(if request.contains("WS1.new") { "200 OK" } else { "403 No" }, "", ""));
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |rest: &str| std::fs::write(&file, format!("export WEIR_ENDPOINT={url}\r\n{rest}")).unwrap();
    write("WEIR_TOKEN=old");
    let profile = Profile::find(Sources { file: Some(file.path().into()), ..Sources::default() });
    let client = Client::of(profile.unwrap(), Options::command());
    write("AWS_ACCESS_KEY_ID=WEIR1");
    assert_eq!(client.send(&get()).unwrap_err().status(), Some(403));
    assert_eq!(client.token().as_deref(), Some("old"));
    write("AWS_ACCESS_KEY_ID=WEIR1 AWS_SECRET_ACCESS_KEY=s AWS_SESSION_TOKEN=WS1.new");
    client.send(&get()).unwrap();
}

#[test]
fn a_download_resumes_only_with_the_rest_of_its_version() {
    let rest =
        |version, range| answer("206 Part", &format!("{version}\r\nContent-Range: bytes {range}\r\n"), "cd");
    for (version, second, expected) in [
        ("ETag: 1", rest("ETag: 1", "2-3/4"), "Ok(\"abcd\")"),
        ("Weir-Modified: 1", rest("Weir-Modified: 1", "2-3/4"), "Ok(\"abcd\")"),
        ("Weir-Modified: 1", rest("Weir-Modified: 2", "2-3/4"), "Err(Changed"),
        ("No: version", rest("No: version", "2-3/4"), "Err(Changed"),
        ("ETag: 1", rest("ETag: 2", "2-3/4"), "Err(Changed"),
        ("ETag: 1", rest("ETag: 1", "2-3/5"), "Err(Changed"),
        ("ETag: 1", answer("404 Not Found", "", ""), "Err(Changed"),
        ("ETag: 1", rest("ETag: 1", "0-1/4"), "Err(Protocol"),
        ("ETag: 1", answer("200 OK", "ETag: 1\r\n", "abcd"), "Err(Protocol"),
    ] {
        let first =
            format!("HTTP/1.1 200 OK\r\n{version}\r\nConnection: close\r\nContent-Length: 4\r\n\r\nab");
        let client = node(vec![first, second]).0.retrying(Options::direct().retry);
        let (bucket, mut room) = (bucket("ais://b"), [0; 4]);
        let filled =
            client.download(Request::object(Method::Get, &bucket, "o"), None).unwrap().fill(&mut room);
        let got = format!("{:?}", filled.map(|()| String::from_utf8_lossy(&room)));
        assert!(got.starts_with(expected), "{got}, expected {expected}");
    }
}
