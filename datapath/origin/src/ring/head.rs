//! The heads of HTTP/1.1 messages to and from an origin (RFC 9112).

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use weir_http::{BodyEnd, parse_response};
use weir_types::limits::IO_BUFFER_BYTES;

/// The head of a final response.
pub(super) struct Parsed {
    /// Its body has the bytes that arrived behind the head.
    pub(super) response: Response<Bytes>,
    pub(super) framing: BodyEnd,
    /// Whether the connection can carry another request.
    pub(super) keeps_alive: bool,
}

pub(super) fn write<B>(request: &Request<B>, has_whole_url: bool) -> Vec<u8> {
    let (url, mut out) = (request.uri(), Vec::with_capacity(1024));
    let mut add = |pieces: &[&[u8]]| pieces.iter().for_each(|piece| out.extend_from_slice(piece));
    let (scheme, authority) =
        (url.scheme_str().unwrap_or("http"), url.authority().map_or("", |all| all.as_str()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    let host = host.strip_suffix(if scheme == "https" { ":443" } else { ":80" }).unwrap_or(host).as_bytes();
    add(&[request.method().as_str().as_bytes(), b" "]);
    if has_whole_url {
        add(&[scheme.as_bytes(), b"://", host]);
    }
    add(&[url.path().as_bytes()]);
    url.query().into_iter().for_each(|query| add(&[b"?", query.as_bytes()]));
    add(&[b" HTTP/1.1\r\n"]);
    if !request.headers().contains_key(HOST) {
        add(&[b"host: ", host, b"\r\n"]);
    }
    for (name, value) in request.headers() {
        add(&[name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"]);
    }
    add(&[b"\r\n"]);
    out
}

/// Parses the head at the front of `received`, after any interim responses. `None` if it is incomplete.
pub(super) fn parse(received: &[u8], is_for_head: bool) -> Result<Option<Parsed>, String> {
    let invalid = |why: &dyn std::fmt::Display| format!("expected an HTTP/1.1 response: {why}");
    let mut start = 0;
    let head = loop {
        let head = match parse_response(&received[start..], is_for_head).map_err(|error| invalid(&error))? {
            Some(head) => head,
            None if received.len() < IO_BUFFER_BYTES => return Ok(None),
            None => return Err(invalid(&"its head is too large")),
        };
        start += head.bytes;
        if !(100..200).contains(&head.status) {
            break head;
        }
    };
    // The values and the first bytes of the body share one copy.
    let all = Bytes::copy_from_slice(received);
    let mut fields = HeaderMap::with_capacity(head.fields.len());
    for (name, value) in head.fields {
        let at = value.first().map_or(0, |_| value.as_ptr().addr() - received.as_ptr().addr());
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(|error| invalid(&error))?;
        let value = HeaderValue::from_maybe_shared(all.slice(at..at + value.len()));
        fields.append(name, value.map_err(|error| invalid(&error))?);
    }
    let mut response = Response::new(all.slice(start..));
    *response.status_mut() = StatusCode::from_u16(head.status).map_err(|error| invalid(&error))?;
    *response.headers_mut() = fields;
    Ok(Some(Parsed { response, framing: head.body, keeps_alive: head.keeps_alive }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_its_host_without_the_default_port() {
        let check = |url: &str, has_whole_url: bool, expected: &str| {
            let request = Request::head(url).header("a", "b").body(()).unwrap();
            let expected = format!("HEAD {}\r\na: b\r\n\r\n", expected.replace('|', " HTTP/1.1\r\nhost: "));
            assert_eq!(String::from_utf8(write(&request, has_whole_url)).unwrap(), expected);
        };
        check("https://h:443/a/../b%20?x=", false, "/a/../b%20?x=|h");
        check("https://user@h:80", false, "/|h:80");
        check("http://[::1]:9/a", true, "http://[::1]:9/a|[::1]:9");
    }

    #[test]
    fn interim_responses_are_skipped_up_to_a_limit() {
        let text =
            "HTTP/1.1 103 Hints\r\nLink: x\r\n\r\nHTTP/1.1 200\r\nEmpty:\r\nContent-Length: 7\r\n\r\nrest";
        let Parsed { response, framing, .. } = parse(text.as_bytes(), false).unwrap().unwrap();
        assert_eq!(
            (response.headers().len(), &response.body()[..], framing),
            (2, &b"rest"[..], BodyEnd::Length(7))
        );
        assert!(
            parse("HTTP/1.1 100 Continue\r\n\r\n".repeat(IO_BUFFER_BYTES / 20).as_bytes(), false).is_err()
        );
    }
}
