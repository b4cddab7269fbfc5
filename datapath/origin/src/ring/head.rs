//! The heads of HTTP/1.1 messages to and from an origin (RFC 9112).

use std::mem::MaybeUninit;

use bytes::Bytes;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use weir_types::limits::IO_BUFFER_BYTES;

use crate::rest::ANSWER_HEADERS_MAX;

/// How a response marks the end of its body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Framing {
    Length(u64),
    Chunked,
    /// The server closes the connection.
    Close,
}

/// The head of a final response.
pub(super) struct Parsed {
    /// Its body has the bytes that arrived behind the head.
    pub(super) response: Response<Bytes>,
    pub(super) framing: Framing,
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
    loop {
        let mut table = [const { MaybeUninit::uninit() }; ANSWER_HEADERS_MAX];
        let (mut head, config) = (httparse::Response::new(&mut []), httparse::ParserConfig::default());
        let parsed = config.parse_response_with_uninit_headers(&mut head, &received[start..], &mut table);
        start += match parsed.map_err(|error| invalid(&error))? {
            httparse::Status::Complete(bytes) => bytes,
            httparse::Status::Partial if received.len() < IO_BUFFER_BYTES => return Ok(None),
            httparse::Status::Partial => return Err(invalid(&"its head is too large")),
        };
        let status = StatusCode::from_u16(head.code.unwrap_or(0)).map_err(|error| invalid(&error))?;
        if status.is_informational() {
            continue;
        }
        // The values and the first bytes of the body share one copy.
        let all = Bytes::copy_from_slice(received);
        let mut fields = HeaderMap::with_capacity(head.headers.len());
        for field in head.headers.iter() {
            let at =
                field.value.first().map_or(0, |_| field.value.as_ptr().addr() - received.as_ptr().addr());
            let name = HeaderName::from_bytes(field.name.as_bytes()).map_err(|error| invalid(&error))?;
            let value = HeaderValue::from_maybe_shared(all.slice(at..at + field.value.len()));
            fields.append(name, value.map_err(|error| invalid(&error))?);
        }
        let has_no_body = is_for_head || matches!(status.as_u16(), 204 | 304);
        let framing =
            if has_no_body { Framing::Length(0) } else { framing(&fields).map_err(|why| invalid(&why))? };
        let has = |option: &[u8]| list(&fields, CONNECTION).any(|one| one.eq_ignore_ascii_case(option));
        let keeps_alive =
            framing != Framing::Close && !has(b"close") && (head.version == Some(1) || has(b"keep-alive"));
        let mut response = Response::new(all.slice(start..));
        (*response.status_mut(), *response.headers_mut()) = (status, fields);
        return Ok(Some(Parsed { response, framing, keeps_alive }));
    }
}

/// The elements of all fields with this name.
fn list(fields: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = fields.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// RFC 9112, 6.3.
fn framing(fields: &HeaderMap) -> Result<Framing, &'static str> {
    if let Some(last) = list(fields, TRANSFER_ENCODING).last() {
        return Ok(if last.eq_ignore_ascii_case(b"chunked") { Framing::Chunked } else { Framing::Close });
    }
    let number = |digits: &[u8]| {
        str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'))?.parse::<u64>().ok()
    };
    let mut lengths = list(fields, CONTENT_LENGTH).map(number);
    match lengths.next() {
        None => Ok(Framing::Close),
        Some(Some(length)) if lengths.all(|other| other == Some(length)) => Ok(Framing::Length(length)),
        Some(_) => Err("its Content-Length is invalid"),
    }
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
    fn the_head_says_where_the_body_ends() {
        let check = |head: &str, is_for_head: bool, expected: Result<(Framing, bool), ()>| {
            let text = format!("HTTP/{}\r\n\r\nrest", head.replace('|', "\r\n"));
            let parsed = parse(text.as_bytes(), is_for_head).map(Option::unwrap).map_err(drop);
            assert!(parsed.iter().all(|parsed| parsed.response.body() == "rest"), "{head}");
            assert_eq!(parsed.map(|parsed| (parsed.framing, parsed.keeps_alive)), expected, "{head}");
            assert!(
                (0..text.len() - 4)
                    .all(|cut| !matches!(parse(&text.as_bytes()[..cut], is_for_head), Ok(Some(_))))
            );
        };
        check("1.1 200 OK|Empty:|Content-Length: 7", false, Ok((Framing::Length(7), true)));
        check("1.1 200 OK|Content-Length: 7", true, Ok((Framing::Length(0), true)));
        check("1.1 304 Not Modified|Content-Length: 7", false, Ok((Framing::Length(0), true)));
        check(
            "1.1 103 Hints|Link: x||HTTP/1.1 200|Content-Length: 7, 7",
            false,
            Ok((Framing::Length(7), true)),
        );
        check("1.1 200 OK|Content-Length: 7|Transfer-Encoding: Chunked", false, Ok((Framing::Chunked, true)));
        check("1.1 200 OK|Content-Length: 7|Connection: x, Close", false, Ok((Framing::Length(7), false)));
        check("1.0 200 OK|Content-Length: 7", false, Ok((Framing::Length(7), false)));
        check("1.0 200 OK|Content-Length: 7|Connection: keep-alive", false, Ok((Framing::Length(7), true)));
        check("1.1 200 OK", false, Ok((Framing::Close, false)));
        for lengths in ["7|Content-Length: 8", "+7", "", "99999999999999999999"] {
            check(&format!("1.1 200 OK|Content-Length: {lengths}"), false, Err(()));
        }
        assert!(
            parse("HTTP/1.1 100 Continue\r\n\r\n".repeat(IO_BUFFER_BYTES / 20).as_bytes(), false).is_err()
        );
    }
}
