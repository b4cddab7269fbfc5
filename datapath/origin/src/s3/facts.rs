//! Reads the response headers of HEAD and GET: the object's metadata, and the range of bytes in the body.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, Response, StatusCode};
use weir_types::{Checksum, ChecksumKind};

use super::checksums::KINDS;
use crate::rest::{plain_etag, text};
use crate::{ContentHeaders, OriginFields, OriginObject};

/// The metadata in the head of an answer about an object of `size` bytes.
pub(super) fn object<B>(response: &Response<B>, size: u64) -> OriginObject {
    let facts = facts(response.headers(), size);
    let is_whole = text(response.headers(), "content-range")
        .is_some_and(|range| range == format!("bytes 0-{}/{size}", size.saturating_sub(1)));
    match response.status() {
        // Some servers send the checksum of the range here. It is not the checksum of the object.
        StatusCode::PARTIAL_CONTENT if !is_whole => {
            OriginObject { checksum: None, stated_checksum: None, hides_checksum: true, ..facts }
        }
        StatusCode::PARTIAL_CONTENT => OriginObject { hides_checksum: true, ..facts },
        _ => facts,
    }
}

fn facts(head: &HeaderMap, size: u64) -> OriginObject {
    let content = ContentHeaders {
        content_type: text(head, "content-type"),
        cache_control: text(head, "cache-control"),
        disposition: text(head, "content-disposition"),
        encoding: text(head, "content-encoding"),
        language: text(head, "content-language"),
        expires: text(head, "expires"),
    };
    let has_checksum = head.keys().any(|name| name.as_str().starts_with("x-amz-checksum-"));
    OriginObject {
        size,
        etag: etag(head),
        version: text(head, "x-amz-version-id").filter(|v| v != "null"),
        last_modified: text(head, "last-modified").and_then(|t| httpdate::parse_http_date(&t).ok()),
        content,
        user: user(head),
        checksum: has_checksum.then(|| checksum(head)).flatten(),
        stated_checksum: has_checksum.then(|| stated_checksum(head)).flatten().or_else(|| md5(head)),
        hides_checksum: false,
        storage_class: text(head, "x-amz-storage-class"),
        tags: text(head, "x-amz-tagging-count").and_then(|n| n.parse().ok()).unwrap_or(0),
        fields: OriginFields::of_head(head),
    }
}

/// The ETag header in the form of [`OriginObject::etag`].
pub(super) fn etag(head: &HeaderMap) -> Option<String> {
    text(head, "etag").map(|e| plain_etag(&e))
}

/// The ETag in the form for If-Match. `None` for a weak one, which If-Match never accepts.
pub(super) fn quoted_etag(plain: &str) -> Option<String> {
    (!plain.starts_with("W/")).then(|| format!("\"{plain}\""))
}

/// User metadata. The values of a repeated name are joined by commas (RFC 9110, 5.3), as S3 does when it
/// stores them.
fn user(head: &HeaderMap) -> Vec<(String, String)> {
    let pair = |name: &http::HeaderName| {
        let key = name.as_str().strip_prefix("x-amz-meta-")?;
        let values = head.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        Some((key.to_owned(), values.collect::<Vec<_>>().join(",")))
    };
    head.keys().filter_map(pair).collect()
}

/// The first flexible checksum. A composite one is left out if it does not state its number of parts: it
/// would look like a checksum of the whole object.
fn stated_checksum(head: &HeaderMap) -> Option<(ChecksumKind, String)> {
    let (kind, value) = KINDS.iter().find_map(|(kind, name, _)| Some((*kind, text(head, name)?)))?;
    (value.contains('-') || !is_composite(head)).then_some((kind, value))
}

/// The object's MD5 in hex, taken from its ETag. The ETag is not an MD5 if the object was uploaded in parts, or
/// encrypted with keys other than S3's own (S3 API reference, "Object").
pub(super) fn md5(head: &HeaderMap) -> Option<(ChecksumKind, String)> {
    const SSE: &str = "x-amz-server-side-encryption";
    let is_encrypted = text(head, SSE).is_some_and(|kind| kind != "AES256")
        || head.contains_key("x-amz-server-side-encryption-customer-algorithm");
    let is_md5 = |etag: &String| etag.len() == 32 && etag.bytes().all(|b| b.is_ascii_hexdigit());
    Some((ChecksumKind::Md5, etag(head).filter(|etag| !is_encrypted && is_md5(etag))?))
}

fn is_composite(head: &HeaderMap) -> bool {
    text(head, "x-amz-checksum-type").is_some_and(|t| t.eq_ignore_ascii_case("composite"))
}

/// The first checksum of the whole object. A composite one is recognised by its type, or by the `-N` after
/// its value.
fn checksum(head: &HeaderMap) -> Option<Checksum> {
    if is_composite(head) {
        return None;
    }
    KINDS.iter().find_map(|(kind, name, _)| {
        let value = STANDARD.decode(text(head, name)?).ok()?;
        (value.len() == kind.value_bytes()).then_some(Checksum { kind: *kind, value })
    })
}

#[cfg(test)]
mod tests {
    use weir_types::{Bucket, BucketName, Provider, RangeSpec};

    use super::*;
    use crate::RemoteBucket;
    use crate::rest::{About, size, wanted};

    fn response(status: u16, headers: &[(&str, &str)]) -> Response<()> {
        headers
            .iter()
            .fold(Response::builder().status(status), |r, (k, v)| r.header(*k, *v))
            .body(())
            .unwrap()
    }

    #[test]
    fn ranges_must_match_the_request() {
        let bucket = RemoteBucket::of(&Bucket::global(Provider::Aws, BucketName::new("b").unwrap()));
        let about = About { endpoint: "http://h", bucket: Some(&bucket), object: "o", if_match: None };
        // Expected: size; start and length of the requested bytes; bytes before them; whether others may
        // follow.
        let check =
            |asked, status, headers: &[(&str, &str)], expected: Option<(u64, u64, u64, u64, bool)>| {
                let response = response(status, headers);
                let got = size(&response).and_then(|size| {
                    let w = wanted(about, asked, size, &response).ok()?;
                    Some((size, w.range.start, w.range.len, w.skip, w.more_follows))
                });
                assert_eq!(got, expected, "{asked:?} {headers:?}");
            };
        let first = Some(RangeSpec::From(0, Some(4)));
        let five = ("content-length", "5");
        check(None, 200, &[("content-length", "9")], Some((9, 0, 9, 0, false)));
        check(None, 200, &[], None);
        check(None, 206, &[("content-range", "bytes 0-4/9")], None);
        check(first, 206, &[("content-range", "bytes 0-4/9"), five], Some((9, 0, 5, 0, false)));
        check(first, 206, &[("content-range", "bytes 0-3/4")], Some((4, 0, 4, 0, false)));
        check(first, 206, &[("content-range", "bytes 1-4/9")], None);
        check(first, 206, &[("content-range", "bytes 0-4/9"), ("content-length", "6")], None);
        check(first, 206, &[("content-range", "bytes 4-0/9")], None);
        check(first, 206, &[("content-range", "bytes 0-4/*")], None);
        check(first, 206, &[], None);
        check(Some(RangeSpec::Last(2)), 206, &[("content-range", "bytes 7-8/9")], Some((9, 7, 2, 0, false)));
        let rest = Some(RangeSpec::From(7, None));
        check(rest, 206, &[("content-range", "bytes 7-8/9")], Some((9, 7, 2, 0, false)));
        // The server ignored the range.
        check(first, 200, &[five], Some((5, 0, 5, 0, false)));
        check(first, 200, &[("content-length", "9")], Some((9, 0, 5, 0, true)));
        check(rest, 200, &[("content-length", "9")], Some((9, 7, 2, 7, false)));
        check(rest, 200, &[five], None);
    }

    #[test]
    fn headers_become_metadata() {
        let r = response(
            200,
            &[
                ("etag", "\"abc\""),
                ("x-amz-version-id", "null"),
                ("last-modified", "Fri, 24 May 2013 00:00:00 GMT"),
                ("content-type", "text/plain"),
                ("x-amz-meta-b", "1"),
                ("x-amz-meta-a", "2"),
                ("x-amz-checksum-crc32c", "4waSgw=="),
                ("x-amz-storage-class", "GLACIER"),
                ("X-Amz-Meta-B", "3"),
                ("x-amz-tagging-count", "2"),
            ],
        );
        let f = facts(r.headers(), 9);
        assert_eq!(
            (f.etag.as_deref(), f.version, f.content.content_type.as_deref()),
            (Some("abc"), None, Some("text/plain"))
        );
        assert_eq!(f.user, [("b".into(), "1,3".into()), ("a".into(), "2".into())]);
        assert_eq!(f.tags, 2);
        assert_eq!(f.storage_class.as_deref(), Some("GLACIER"));
        assert_eq!(f.checksum.unwrap().hex(), "e3069283");
        let seconds = f.last_modified.unwrap().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
        assert_eq!(seconds, 1_369_353_600);
        let check = |value: &str, kind: &str, stated: bool| {
            let headers = [("x-amz-checksum-crc32c", value), ("x-amz-checksum-type", kind)];
            let facts = facts(response(200, &headers).headers(), 9);
            let expected = stated.then(|| (ChecksumKind::Crc32c, value.to_owned()));
            assert_eq!((facts.checksum, facts.stated_checksum), (None, expected), "{value} {kind}");
        };
        check("4waSgw==-2", "COMPOSITE", true);
        check("4waSgw==-2", "FULL_OBJECT", true);
        check("4waSgw==", "COMPOSITE", false);
    }

    #[test]
    fn only_a_range_of_all_bytes_has_the_objects_checksums() {
        for (range, is_whole) in [("bytes 0-8/9", true), ("bytes 0-7/9", false), ("bytes 1-8/9", false)] {
            let answer = response(206, &[("content-range", range), ("x-amz-checksum-crc32c", "4waSgw==")]);
            let facts = object(&answer, 9);
            assert_eq!((facts.checksum.is_some(), facts.stated_checksum.is_some()), (is_whole, is_whole));
        }
    }

    #[test]
    fn etags_lose_and_regain_quotes() {
        assert_eq!(plain_etag("\"a-2\""), "a-2");
        assert_eq!(plain_etag("a"), "a");
        assert_eq!(plain_etag("W/\"a\""), "W/\"a\"");
        assert_eq!(quoted_etag("a-2").as_deref(), Some("\"a-2\""));
        assert_eq!(quoted_etag("W/\"a\""), None);
    }
}
