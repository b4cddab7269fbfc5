//! Header fields that every answer of the S3 API must have, and whether the connection stays open after it.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::http::{Client, start};

/// The text of an element in an XML document.
fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(text, _)| text)
}

fn check_ids(client: &Client, what: &str) {
    let [id, host] = ["x-amz-request-id", "x-amz-id-2"].map(|name| client.fields(name));
    assert_eq!((id.len(), host.len()), (1, 1), "{what}: {id:?} {host:?}");
    let body = String::from_utf8_lossy(&client.body);
    if body.contains("<Error><Code>") {
        assert_eq!(
            (element(&body, "RequestId"), element(&body, "HostId")),
            (Some(id[0]), Some(host[0])),
            "{what}"
        );
    }
}

#[test]
fn every_answer_is_named_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    let mut client = node.client();
    let delete = b"<Delete><Object><Key>none</Key></Object></Delete>";
    let table: [(&str, &str, &[u8], u16); 16] = [
        ("GET /", "", b"", 200),
        ("PUT /bucket", "", b"", 200),
        ("PUT /bucket/o", "", b"content", 200),
        // First from the disk, then from memory.
        ("GET /bucket/o", "", b"", 200),
        ("GET /bucket/o", "", b"", 200),
        ("GET /bucket/o", "", b"", 200),
        ("HEAD /bucket/o", "", b"", 200),
        ("GET /bucket/o", "Range: bytes=1-2\r\n", b"", 206),
        ("GET /bucket/o", "Range: bytes=70-\r\n", b"", 416),
        ("GET /bucket/o", "If-None-Match: *\r\n", b"", 304),
        ("GET /bucket/none", "", b"", 404),
        ("GET /bucket?list-type=2", "", b"", 200),
        ("GET /none?list-type=2", "", b"", 404),
        ("POST /bucket?delete", "", delete, 200),
        ("DELETE /bucket/o", "", b"", 204),
        ("PUT /bucket/o", "X-Amz-Storage-Class: COLD\r\n", b"x", 400),
    ];
    for (line, fields, body, status) in table {
        assert_eq!(client.ask(line, fields, body), status, "{line}");
        check_ids(&client, line);
    }
    // Even an unreadable request head gets an answer.
    assert_eq!(client.ask("GET /bucket/o", "No colon\r\n", b""), 400);
    check_ids(&client, "a malformed head");
}

/// Sends a request and a probe after its answer. Returns the answer, and whether the connection ended instead of
/// answering the probe. The answer's body is left out.
fn conversation(addr: SocketAddr, sent: &[u8]) -> (String, bool) {
    let mut stream = BufReader::new(TcpStream::connect(addr).unwrap());
    stream.get_ref().set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    // A server that refuses a long body may stop reading it.
    let _ = stream.get_mut().write_all(sent);
    let mut got = String::new();
    while !got.ends_with("\r\n\r\n") || got.ends_with("100 Continue\r\n\r\n") {
        assert_ne!(stream.read_line(&mut got).unwrap(), 0, "the connection ended after {got:?}");
    }
    let length = got.lines().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap();
    stream.read_exact(&mut vec![0; length.parse().unwrap()]).unwrap();
    let _ = stream.get_mut().write_all(b"HEAD /bucket HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut next = String::new();
    match stream.read_line(&mut next) {
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error} after {got:?}"),
        Ok(_) => assert!(["", "HTTP/1.1 200 OK\r\n"].contains(&next.as_str()), "{next:?} after {got:?}"),
    }
    (got, next.is_empty())
}

#[test]
fn an_answer_says_how_its_connection_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    assert_eq!(node.client().ask("PUT /bucket", "", b""), 200);
    let long = 3 << 20;
    let expects = "Expect: 100-continue\r\n";
    let encryption = "x-amz-server-side-encryption: AES256\r\n";
    for (path, fields, length, sent, status, goes_on) in [
        ("/bucket/o", "", 5, 5, 200, true),
        ("/bucket/o", "", long, long, 200, true),
        // The server reads and drops a short body, but not a long one.
        ("/none/o", "", 5, 5, 404, true),
        ("/none/o", "", long, long, 404, false),
        ("/bucket/o", encryption, long, long, 501, false),
        ("/v1/objects/none/o?provider=ais", "", 5, 5, 404, true),
        ("/v1/objects/none/o?provider=ais", "", long, long, 404, false),
        // The client was not asked for its body. It may send the body or its next request, and the server
        // cannot tell which.
        ("/none/o", expects, 5, 0, 404, false),
        ("/bucket/o", &format!("{expects}{encryption}"), 5, 0, 501, false),
    ] {
        let what = format!("PUT {path} {fields:?} of {length} bytes");
        let head =
            format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\n{fields}Content-Length: {length}\r\n\r\n");
        let (got, ended) = conversation(node.addr, &[head.as_bytes(), &vec![b'x'; sent]].concat());
        assert!(got.starts_with(&format!("HTTP/1.1 {status} ")), "{what}: {got}");
        let said = if goes_on { "\r\nConnection: keep-alive\r\n" } else { "\r\nConnection: close\r\n" };
        assert!(got.contains(said) && ended != goes_on, "{what}: ended: {ended}, said: {got}");
    }
}

#[test]
fn a_client_that_waits_to_send_nothing_is_asked_to_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), 1, 1);
    assert_eq!(node.client().ask("PUT /bucket", "", b""), 200);
    for (path, status) in [("/bucket/dir/", "200 OK"), ("/none/dir/", "404 Not Found")] {
        let head = format!(
            "PUT {path} HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: 0\r\n\r\n"
        );
        let (got, ended) = conversation(node.addr, head.as_bytes());
        let expected = format!("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 {status}\r\n");
        assert!(got.starts_with(&expected) && !ended, "{path}: {got}");
    }
}
