//! The head of an answer to a GET or HEAD: size, range and texts.

use http::{HeaderMap, Response, StatusCode, header};
use weir_types::{ByteRange, ContentRange, RangeSpec};

use super::refusal::About;
use crate::{ContentHeaders, OriginError};

/// Position of the requested bytes in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// Their range in the object.
    pub(crate) range: ByteRange,
    /// Bytes of the body that precede them.
    pub(crate) skip: u64,
    /// Whether more bytes may follow them in the body.
    pub(crate) more_follows: bool,
}

/// The value of a header field. `None` if it is missing or empty.
pub(crate) fn text(head: &HeaderMap, name: &str) -> Option<String> {
    field(head, name).map(|v| String::from_utf8_lossy(v.as_bytes()).into_owned()).filter(|v| !v.is_empty())
}

/// The first field with this name. A head has about ten, and comparing their names takes less time than hashing this one.
fn field<'h>(head: &'h HeaderMap, name: &str) -> Option<&'h http::HeaderValue> {
    head.iter().find_map(|(other, value)| other.as_str().eq_ignore_ascii_case(name).then_some(value))
}

/// Content-Length.
pub(crate) fn length(head: &HeaderMap) -> Option<u64> {
    text(head, header::CONTENT_LENGTH.as_str())?.split(',').next()?.trim().parse().ok()
}

/// An ETag without its quotes. A weak ETag stays as it is.
pub(crate) fn plain_etag(value: &str) -> String {
    value.strip_prefix('"').and_then(|e| e.strip_suffix('"')).unwrap_or(value).to_owned()
}

/// The size of the whole object, if the head states it.
pub(crate) fn size<B>(response: &Response<B>) -> Option<u64> {
    if is_partial(response) { content_range(response.headers())?.size } else { length(response.headers()) }
}

/// Whether an answer has a part of the object. For the last bytes of an empty one, MinIO sends 206 with an invalid range.
fn is_partial<B>(response: &Response<B>) -> bool {
    let is_of_empty =
        || response.headers().get(header::CONTENT_RANGE).is_some_and(|range| range == "bytes 0--1/0");
    response.status() == StatusCode::PARTIAL_CONTENT && !is_of_empty()
}

/// The Range header of a request.
pub(crate) fn range_header(range: RangeSpec) -> String {
    match range {
        RangeSpec::From(first, Some(last)) => format!("bytes={first}-{last}"),
        RangeSpec::From(first, None) => format!("bytes={first}-"),
        RangeSpec::Last(n) => format!("bytes=-{n}"),
    }
}

/// Finds the requested bytes in the body of an answer to a GET of `asked`.
pub(crate) fn wanted<B>(
    about: About<'_>,
    asked: Option<RangeSpec>,
    size: u64,
    response: &Response<B>,
) -> Result<Wanted, OriginError> {
    let head = response.headers();
    if !is_partial(response) {
        // A server may ignore the range and send the whole object (RFC 9110, 14.2).
        let all = ByteRange { start: 0, len: size };
        let range = asked.map_or(Ok(all), |asked| asked.resolve(size));
        let range = range.map_err(|_| OriginError::Range { place: about.place(), size })?;
        return Ok(Wanted { range, skip: range.start, more_follows: range.start + range.len < size });
    }
    let fits = |sent: &ByteRange| {
        asked.is_some_and(|asked| asked.resolve(size) == Ok(*sent))
            && length(head).is_none_or(|n| n == sent.len)
    };
    match content_range(head).and_then(|sent| sent.range).filter(fits) {
        Some(range) => Ok(Wanted { range, skip: 0, more_follows: false }),
        None => {
            let got = head.get(header::CONTENT_RANGE).map_or("none".into(), |v| format!("{v:?}"));
            Err(about.protocol("the Content-Range that was asked", got))
        }
    }
}

/// Content-Range, if it is valid.
pub(crate) fn content_range(head: &HeaderMap) -> Option<ContentRange> {
    ContentRange::parse(&text(head, header::CONTENT_RANGE.as_str())?)
}

/// Last-Modified.
pub(crate) fn modified(head: &HeaderMap) -> Option<std::time::SystemTime> {
    text(head, "last-modified").and_then(|time| httpdate::parse_http_date(&time).ok())
}

/// The fields that describe an object's content.
pub(crate) fn content(head: &HeaderMap) -> ContentHeaders {
    ContentHeaders {
        content_type: text(head, "content-type"),
        cache_control: text(head, "cache-control"),
        disposition: text(head, "content-disposition"),
        encoding: text(head, "content-encoding"),
        language: text(head, "content-language"),
        expires: None,
    }
}

/// Completes a request for the bytes of an object as they are stored: all of them, or a range.
pub(crate) fn for_bytes(request: http::request::Builder, range: Option<RangeSpec>) -> super::Built {
    let request =
        range.into_iter().fold(request, |request, range| request.header("range", range_header(range)));
    request.header("accept-encoding", "identity").body(super::Outgoing::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_must_match_the_request() {
        let about = About { endpoint: "http://h", bucket: None, object: "o", if_match: None };
        // Expected: start and length of the requested bytes, bytes before them, and whether others may follow.
        let check = |asked, status: u16, range: &str, size: u64, expected: Option<(u64, u64, u64, bool)>| {
            let mut response = Response::builder().status(status);
            if !range.is_empty() {
                response = response.header("content-range", range);
            }
            let got = wanted(about, asked, size, &response.body(()).unwrap()).ok();
            let got = got.map(|w| (w.range.start, w.range.len, w.skip, w.more_follows));
            assert_eq!(got, expected, "{asked:?} {range}");
        };
        let first = Some(RangeSpec::From(0, Some(4)));
        check(None, 200, "", 9, Some((0, 9, 0, false)));
        check(None, 206, "bytes 0-4/9", 9, None);
        check(first, 206, "bytes 0-4/9", 9, Some((0, 5, 0, false)));
        check(first, 206, "bytes 0-4/*", 9, Some((0, 5, 0, false)));
        check(first, 206, "bytes 1-4/9", 9, None);
        check(first, 206, "bytes 4-0/9", 9, None);
        check(first, 206, "", 9, None);
        check(Some(RangeSpec::Last(2)), 206, "bytes 7-8/9", 9, Some((7, 2, 0, false)));
        // The server ignored the range.
        check(first, 200, "", 9, Some((0, 5, 0, true)));
        check(Some(RangeSpec::From(7, None)), 200, "", 9, Some((7, 2, 7, false)));
        check(Some(RangeSpec::From(9, None)), 200, "", 9, None);
    }
}
