//! Parses the head of a response from any HTTP/1 server: an origin, a proxy or an ETL program (RFC 9112).

use std::mem::MaybeUninit;

use crate::HttpError;

/// Header lines of one response. 2 KiB of user metadata can take 1,024 lines, and the rest is for the server's own.
pub const RESPONSE_LINES_MAX: usize = 1200;

/// How a response marks the end of its body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BodyEnd {
    /// After this many bytes.
    Length(u64),
    /// With the last chunk. [`crate::ChunkDecoder::of_response`] reads such a body.
    Chunked,
    /// The server closes the connection.
    Close,
}

/// The head of a final or an interim response.
#[derive(Debug)]
pub struct ReceivedHead<'b> {
    /// The status, which has three digits.
    pub status: u16,
    /// The names and values of its header lines.
    pub fields: Vec<(&'b str, &'b [u8])>,
    /// Its length in bytes.
    pub bytes: usize,
    /// Where its body ends.
    pub body: BodyEnd,
    /// Whether the connection can carry another request.
    pub keeps_alive: bool,
}

/// Parses the head at the front of `bytes`. `None` if it is incomplete: the caller limits its length.
pub fn parse_response(bytes: &[u8], is_for_head: bool) -> Result<Option<ReceivedHead<'_>>, HttpError> {
    let mut table = [const { MaybeUninit::uninit() }; RESPONSE_LINES_MAX];
    let (mut head, config) = (httparse::Response::new(&mut []), httparse::ParserConfig::default());
    let bytes = match config.parse_response_with_uninit_headers(&mut head, bytes, &mut table) {
        Ok(httparse::Status::Complete(bytes)) => bytes,
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(httparse::Error::TooManyHeaders) => return Err(HttpError::Reply("too many header lines")),
        Err(_) => {
            return Err(HttpError::Reply("expected an HTTP/1 status line and lines of the form name: value"));
        }
    };
    let (status, fields) =
        (head.code.unwrap_or(0), Vec::from_iter(head.headers.iter().map(|one| (one.name, one.value))));
    let has_no_body = is_for_head || matches!(status, ..200 | 204 | 304);
    let body = if has_no_body { BodyEnd::Length(0) } else { body_end(&fields)? };
    let has = |option: &[u8]| list(&fields, "connection").any(|one| one.eq_ignore_ascii_case(option));
    // With both chunks and a length, a proxy may have seen another end than this parser.
    let is_ambiguous = body == BodyEnd::Chunked && list(&fields, "content-length").next().is_some();
    let keeps_alive = body != BodyEnd::Close
        && !is_ambiguous
        && !has(b"close")
        && (head.version == Some(1) || has(b"keep-alive"));
    Ok(Some(ReceivedHead { status, fields, bytes, body, keeps_alive }))
}

/// The elements of all fields with this name.
fn list<'f>(fields: &'f [(&str, &[u8])], name: &'f str) -> impl Iterator<Item = &'f [u8]> {
    let named = fields.iter().filter(move |field| field.0.eq_ignore_ascii_case(name));
    named.flat_map(|field| field.1.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// RFC 9112, 6.3.
fn body_end(fields: &[(&str, &[u8])]) -> Result<BodyEnd, HttpError> {
    let mut codings =
        list(fields, "transfer-encoding").filter(|coding| !coding.eq_ignore_ascii_case(b"identity"));
    match (codings.next(), codings.next()) {
        (None, _) => {}
        (Some(only), None) if only.eq_ignore_ascii_case(b"chunked") => return Ok(BodyEnd::Chunked),
        _ => return Err(HttpError::Reply("expected chunks as the only transfer coding")),
    }
    let number = |digits: &[u8]| {
        str::from_utf8(digits).ok().filter(|text| !text.starts_with('+'))?.parse::<u64>().ok()
    };
    let mut lengths = list(fields, "content-length").map(number);
    match lengths.next() {
        None => Ok(BodyEnd::Close),
        Some(Some(length)) if lengths.all(|other| other == Some(length)) => Ok(BodyEnd::Length(length)),
        Some(_) => Err(HttpError::Reply("expected one Content-Length in decimal digits")),
    }
}

#[cfg(test)]
mod tests {
    use super::BodyEnd::{Chunked, Close, Length};
    use super::*;

    #[test]
    fn the_head_says_where_the_body_ends() {
        let check = |head: &str, is_for_head: bool, expected: Option<(BodyEnd, bool)>| {
            let text = format!("HTTP/{}\r\n\r\nrest", head.replace('|', "\r\n")).into_bytes();
            let parsed = parse_response(&text, is_for_head).map(Option::unwrap).ok();
            assert!(parsed.iter().all(|parsed| &text[parsed.bytes..] == b"rest"), "{head}");
            assert_eq!(parsed.map(|parsed| (parsed.body, parsed.keeps_alive)), expected, "{head}");
            assert!(
                (0..text.len() - 4)
                    .all(|cut| !matches!(parse_response(&text[..cut], is_for_head), Ok(Some(_))))
            );
        };
        check("1.1 200 OK|Empty:|Content-Length: 7", false, Some((Length(7), true)));
        check("1.1 200 OK|Content-Length: 7", true, Some((Length(0), true)));
        check("1.1 304 Not Modified|Content-Length: 7", false, Some((Length(0), true)));
        check("1.1 103 Hints|Link: x", false, Some((Length(0), true)));
        check("1.1 200|Content-Length: 7, 7", false, Some((Length(7), true)));
        check("1.1 200 OK|Transfer-Encoding: Chunked", false, Some((Chunked, true)));
        check("1.1 200 OK|Content-Length: 7|Transfer-Encoding: chunked", false, Some((Chunked, false)));
        check("1.1 200 OK|Content-Length: 7|Connection: x, Close", false, Some((Length(7), false)));
        check("1.0 200 OK|Content-Length: 7", false, Some((Length(7), false)));
        check("1.0 200 OK|Content-Length: 7|Connection: keep-alive", false, Some((Length(7), true)));
        check("1.1 200 OK|Transfer-Encoding: identity", false, Some((Close, false)));
        check("1.1 200 OK", false, Some((Close, false)));
        for codings in ["gzip", "gzip, chunked", "chunked|Transfer-Encoding: chunked"] {
            check(&format!("1.1 200 OK|Transfer-Encoding: {codings}"), false, None);
        }
        for lengths in ["7|Content-Length: 8", "+7", "", "99999999999999999999"] {
            check(&format!("1.1 200 OK|Content-Length: {lengths}"), false, None);
        }
    }

    #[test]
    fn a_response_may_have_any_trailer() {
        let body = b"0\r\nSet-Cookie: \xff\r\nDate: x\r\n\r\nnext";
        let step = crate::ChunkDecoder::of_response().decode(body).unwrap();
        assert_eq!((step.end, &body[step.framing..]), (true, &b"next"[..]));
        let endless = format!("0\r\n{}", "a: b\r\n".repeat(weir_types::limits::TRAILER_BYTES_MAX));
        assert_eq!(
            crate::ChunkDecoder::of_response().decode(endless.as_bytes()),
            Err(HttpError::TrailersTooLarge)
        );
    }
}
