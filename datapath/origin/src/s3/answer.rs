//! The meaning of an origin's answer. This turns S3's error responses into [`OriginError`], by the table in
//! [`crate::verdict`].

use std::time::SystemTime;

use http::{HeaderMap, StatusCode};
use weir_xml::Element;

use crate::rest::{About, Refusal, Temporary, content_range, reason_and_first_line};
use crate::{OriginError, RemoteBucket};

impl Refusal {
    /// Interprets S3's answer with an error status.
    pub(super) fn of_s3(about: About<'_>, status: StatusCode, head: &HeaderMap, body: &[u8]) -> Self {
        let document = Element::parse(body).unwrap_or_default();
        let got = match code_and_message(&document) {
            // The answer is no S3 document, so it is from a proxy or another kind of server. Its first line
            // often names the cause.
            text if text.is_empty() => reason_and_first_line(status, body, &['<']),
            text => text,
        };
        let region = head.get("x-amz-bucket-region").and_then(|v| v.to_str().ok());
        let size = content_range(head).and_then(|sent| sent.size);
        Self::of_code(about, status.as_u16(), &document, head, got, region, size)
    }

    /// Interprets an `<Error>` document that came with status 200. S3 sends the status of a long answer
    /// before it knows the result.
    pub(super) fn of_document(about: About<'_>, document: &Element, head: &HeaderMap) -> Self {
        let status = status_of(document.word_of("Code"));
        Self::of_code(about, status, document, head, code_and_message(document), None, None)
    }

    fn of_code(
        about: About<'_>,
        status: u16,
        document: &Element,
        head: &HeaderMap,
        got: String,
        region: Option<&str>,
        size: Option<u64>,
    ) -> Self {
        let code = document.word_of("Code");
        let size = size.or_else(|| document.word_of("ActualObjectSize").parse().ok());
        let temporary = Temporary::of(status, code, head, SystemTime::now());
        let got = match region {
            Some(region) if matches!(status, 301 | 307 | 400) => {
                format!("{got}; the bucket is in region {region}: configure an origin with that region")
            }
            _ => got,
        };
        let error = match temporary {
            Some(_) => OriginError::Failed { place: about.place(), status, got, code: code.to_owned() },
            None => meaning(about, status, code, got, size),
        };
        Self { error, temporary }
    }
}

/// The error for an answer that a retry would not change.
fn meaning(about: About<'_>, status: u16, code: &str, got: String, size: Option<u64>) -> OriginError {
    let (place, object) = (about.place(), about.object.to_owned());
    match (about.bucket.map(RemoteBucket::canonical), status) {
        // The bucket or object exists, but the setting that was asked for is not set.
        (_, 404)
            if code.contains("Configuration")
                || code.starts_with("NoSuchTagSet")
                || code == "NoSuchBucketPolicy" =>
        {
            OriginError::Denied { place, status, code: code.to_owned(), got }
        }
        (Some(bucket), 404) if object.is_empty() || code == "NoSuchBucket" => {
            OriginError::BucketNotFound { bucket }
        }
        // AIS allows bucket names that S3 does not. A bucket with such a name cannot exist at the origin.
        (Some(bucket), 400) if code == "InvalidBucketName" => OriginError::BucketNotFound { bucket },
        (Some(bucket), 404) => OriginError::NotFound { bucket, object },
        (_, 412) => OriginError::Changed { place, expected: about.if_match.unwrap_or_default().into() },
        (_, 416) => OriginError::Range { place, size: size.unwrap_or(0) },
        _ => OriginError::of_response(place, status, code.to_owned(), got),
    }
}

/// Code and message of an S3 error document.
fn code_and_message(document: &Element) -> String {
    let parts = [document.word_of("Code"), document.word_of("Message")];
    parts.into_iter().filter(|t| !t.is_empty()).collect::<Vec<_>>().join(": ")
}

/// The status that belongs to an S3 code, for an error that came with status 200.
fn status_of(code: &str) -> u16 {
    match code {
        "AccessDenied" | "InvalidAccessKeyId" | "InvalidObjectState" | "SignatureDoesNotMatch" => 403,
        "NoSuchBucket" | "NoSuchKey" | "NoSuchUpload" | "NoSuchVersion" => 404,
        "ConditionalRequestConflict" => 409,
        "PreconditionFailed" => 412,
        // An error without a code is not from an S3 service, so it says nothing about the outcome.
        "InternalError" | "" => 500,
        "NotImplemented" => 501,
        "ServiceUnavailable" | "SlowDown" => 503,
        _ => 400,
    }
}

#[cfg(test)]
mod tests {
    use weir_types::{Bucket, BucketName, Provider};

    use super::*;

    fn about<'a>(bucket: &'a RemoteBucket, object: &'a str) -> About<'a> {
        About { endpoint: "http://h", bucket: Some(bucket), object, if_match: Some("e1") }
    }

    fn bucket() -> RemoteBucket {
        RemoteBucket::of(&Bucket::global(Provider::Aws, BucketName::new("b").unwrap()))
    }

    #[test]
    fn statuses_become_errors() {
        let bucket = bucket();
        let check = |object: &str, status: u16, code: &str, expected: &str| {
            let mut head = HeaderMap::new();
            if status == 416 {
                head.insert("content-range", "bytes */7".parse().unwrap());
            }
            let body = match code {
                "" => String::new(),
                code => format!("<Error><Code>{code}</Code><Message>m</Message></Error>"),
            };
            let status = StatusCode::from_u16(status).unwrap();
            let got = Refusal::of_s3(about(&bucket, object), status, &head, body.as_bytes()).error;
            assert!(format!("{got:?}").starts_with(expected), "{got:?}");
        };
        check("o", 404, "", "NotFound { bucket: \"s3://b\", object: \"o\"");
        check("o", 404, "NoSuchKey", "NotFound");
        check("o", 404, "NoSuchBucket", "BucketNotFound { bucket: \"s3://b\"");
        check("", 404, "", "BucketNotFound");
        check("", 400, "InvalidBucketName", "BucketNotFound");
        check("", 400, "InvalidRequest", "Denied { place: \"s3://b at http://h\", status: 400, code: \"Inv");
        check("o", 403, "AccessDenied", "Denied { place: \"s3://b/o at http://h\", status: 403, code: \"Acc");
        check("", 401, "", "Denied { place: \"s3://b at http://h\", status: 401, code: \"\", got: \"Unauth");
        check("o", 412, "", "Changed { place: \"s3://b/o at http://h\", expected: \"e1\"");
        check("o", 416, "", "Range { place: \"s3://b/o at http://h\", size: 7");
        check("o", 302, "", "Denied { place: \"s3://b/o at http://h\", status: 302");
        check("o", 501, "NotImplemented", "Denied");
        check(
            "o",
            503,
            "SlowDown",
            "Failed { place: \"s3://b/o at http://h\", status: 503, got: \"SlowDown: m\"",
        );
        check("o", 400, "RequestTimeout", "Failed");
        check("o", 500, "", "Failed");
    }

    #[test]
    fn refusals_name_the_cause_and_the_remedy() {
        let bucket = bucket();
        let check = |status: u16, region: &str, body: &str, expected: &[&str]| {
            let mut head = HeaderMap::new();
            if !region.is_empty() {
                head.insert("x-amz-bucket-region", region.parse().unwrap());
            }
            let status = StatusCode::from_u16(status).unwrap();
            let text = Refusal::of_s3(about(&bucket, "o"), status, &head, body.as_bytes()).error.to_string();
            for part in expected.iter().chain(&["s3://b/o at http://h"]) {
                assert!(text.contains(part), "{part}: {text}");
            }
            assert!(!text.contains('\n'), "{text}");
        };
        check(403, "", "", &["403 Forbidden", "check the access key"]);
        check(403, "", "<Error><Code>RequestTimeTooSkewed</Code></Error>", &["clock"]);
        check(400, "", "Client sent an HTTP request to an HTTPS server.\nx", &["HTTPS server."]);
        check(405, "", "<html>\n<p>no</p>", &["405 Method Not Allowed"]);
        check(301, "eu-west-9", "<Error><Code>PermanentRedirect</Code></Error>", &["region eu-west-9"]);
    }

    #[test]
    fn an_error_with_status_200_is_an_error() {
        let bucket = bucket();
        let check = |code: &str, expected: &str, passes: bool| {
            let xml = format!("<Error><Code> {code} </Code></Error>");
            let document = Element::parse(xml.as_bytes()).unwrap();
            let got = Refusal::of_document(about(&bucket, ""), &document, &HeaderMap::new());
            assert!(format!("{:?}", got.error).starts_with(expected), "{got:?}");
            assert_eq!(got.temporary.is_some(), passes, "{got:?}");
        };
        check("InternalError", "Failed", true);
        check("SlowDown", "Failed", true);
        check("NoSuchBucket", "BucketNotFound", false);
        check("AccessDenied", "Denied", false);
        check("InvalidArgument", "Denied", false);
    }

    #[test]
    fn refusals_of_this_nodes_credentials_become_access_denied() {
        let check = |status: u16, code: &str, expected: (u16, &str)| {
            let denied =
                OriginError::Denied { place: String::new(), status, code: code.into(), got: String::new() };
            assert_eq!(denied.refusal(), Some(expected), "{status} {code}");
        };
        check(403, "InvalidObjectState", (403, "InvalidObjectState"));
        check(400, "InvalidRequest", (400, "InvalidRequest"));
        check(400, "ExpiredToken", (403, "AccessDenied"));
        check(403, "SignatureDoesNotMatch", (403, "AccessDenied"));
        check(401, "", (403, "AccessDenied"));
        assert_eq!(OriginError::Stopped.refusal(), None);
    }
}
