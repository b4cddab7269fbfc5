//! If the origin refuses a request, the client gets a refusal, whichever way it asks for the object.

use crate::script::Script;
use crate::support::start_with_origin;

/// An origin that answers with the status and code in the object's name.
fn refusing() -> Script {
    Script::start(|request| {
        let path = request.split(' ').nth(1).unwrap_or_default();
        let Some((status, code)) = path.strip_prefix("/cold/").and_then(|name| name.split_once('-')) else {
            return "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n".to_owned();
        };
        let xml = format!("<Error><Code>{code}</Code><Message>m</Message></Error>");
        let body = if request.starts_with("HEAD") { "" } else { xml.as_str() };
        format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", xml.len())
    })
}

#[test]
fn a_refused_cold_read_is_refused_for_good() {
    let server = refusing();
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_origin(dir.path(), server.url());
    let check = |object: &str, expected: u16| {
        let asked = server.asked().len();
        for line in [
            format!("GET /cold/{object}"),
            format!("HEAD /cold/{object}"),
            format!("GET /v1/objects/cold/{object}?provider=aws"),
            format!("HEAD /v1/objects/cold/{object}?provider=aws"),
        ] {
            let (status, text) = node.ask(&line, b"");
            assert_eq!(status, expected, "{line}: {text}");
        }
        // The node must not retry. The first request also looks for the bucket.
        assert!(server.asked().len() <= asked + 5, "{:?}", server.asked());
    };
    check("403-AccessDenied", 403);
    check("403-InvalidObjectState", 403);
    check("400-InvalidRequest", 400);
    check("404-NoSuchKey", 404);
}
