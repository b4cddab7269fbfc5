//! The query parameters and `x-amz-*` headers that each operation knows. A request with any other one gets 501: S3
//! selects operations and their effects by these names, so ignoring one could carry out another operation than the
//! client has asked for.
//!
//! A name that ends with `-` stands for all names that begin with it. Headers are listed without `x-amz-`.

#![deny(clippy::wildcard_enum_match_arm)]

use weir_types::{DocumentKind, DocumentUse};

use crate::error::{Result, S3Error};
use crate::op::{BucketOp, ObjectOp, S3Op};
use crate::request::{Query, RequestHead};
use crate::settings::Setting;

type Names = &'static [&'static str];

const PREFIX: &str = "x-amz-";

/// The parameters and form fields of a signature, after `x-amz-`. They say nothing about the operation.
const OF_SIGNER: Names = &[
    "algorithm",
    "content-sha256",
    "credential",
    "date",
    "expires",
    "region-set",
    "sdk-checksum-algorithm",
    "security-token",
    "signature",
    "signedheaders",
    "user-agent",
];

/// The parameters of any request: those of Signature Version 2, and the ticket of a redirect.
const ANY_PARAMETERS: Names = &["AWSAccessKeyId", "Expires", "Signature", "weir-ticket"];
/// The standard headers that signers repeat in the query of a presigned URL, in any case. AWS's SDK 2 for JavaScript
/// repeats them all.
const REPEATED_HEADERS: Names = &[
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
];
/// They repeat these too. As parameters they have no effect, so the request needs the header as well.
const REPEATED_CONDITIONS: Names =
    &["if-match", "if-modified-since", "if-none-match", "if-unmodified-since", "range"];
/// The headers of any request, besides [`OF_SIGNER`]. The C++ SDK sends `api-version`, and CloudFront `cf-id`. With `te`
/// the Java SDK offers to accept an MD5 after the body.
const ANY_HEADERS: Names = &["api-version", "cf-id", "request-payer", "te"];

const OWNER: Names = &["expected-bucket-owner"];
/// The framing and the checksum of a body.
const BODY: Names = &[
    "checksum-algorithm",
    "checksum-crc32",
    "checksum-crc32c",
    "checksum-crc64nvme",
    "checksum-md5",
    "checksum-sha1",
    "checksum-sha256",
    "checksum-sha512",
    "checksum-type",
    "checksum-xxhash128",
    "checksum-xxhash3",
    "checksum-xxhash64",
    "decoded-content-length",
    "trailer",
];
/// The description of a new object. Some clients repeat it in each step of a multipart upload, where S3 ignores it.
const DESCRIPTION: Names = &[
    "acl",
    "checksum-algorithm",
    "checksum-type",
    "meta-",
    "metadata-directive",
    "storage-class",
    "tagging",
    "tagging-directive",
];
const ENCRYPTION: Names = &[
    "server-side-encryption",
    "server-side-encryption-aws-kms-key-id",
    "server-side-encryption-bucket-key-enabled",
    "server-side-encryption-context",
];
const LOCK: Names = &[
    "object-lock-event-hold",
    "object-lock-event-hold-duration-days",
    "object-lock-event-hold-duration-years",
    "object-lock-legal-hold",
    "object-lock-mode",
    "object-lock-retain-until-date",
];
const SOURCE: Names = &[
    "copy-source",
    "copy-source-if-match",
    "copy-source-if-modified-since",
    "copy-source-if-none-match",
    "copy-source-if-unmodified-since",
    "source-expected-bucket-owner",
];
const DELETION: Names = &["bypass-governance-retention", "mfa"];
/// Trino and Hadoop ask each listing for the restore status. Listings never have one.
const LISTING_HEADERS: Names = &["optional-object-attributes"];

/// MinIO's clients ask with `metadata` for more fields, and do without them as they do at S3.
const LISTING: Names = &["allow-unordered", "delimiter", "encoding-type", "metadata", "prefix"];
const READ: Names = &[
    "partNumber",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "versionId",
];

/// The names that one operation knows.
struct Known {
    /// The parameter that selects the operation.
    subresource: Option<&'static str>,
    parameters: &'static [Names],
    headers: &'static [Names],
}

fn plain(parameters: &'static [Names], headers: &'static [Names]) -> Known {
    Known { subresource: None, parameters, headers }
}

fn under(subresource: &'static str, parameters: &'static [Names], headers: &'static [Names]) -> Known {
    Known { subresource: Some(subresource), parameters, headers }
}

fn of_bucket(op: &BucketOp) -> Known {
    match op {
        BucketOp::Create(_) => {
            plain(&[], &[OWNER, BODY, &["acl", "bucket-object-lock-enabled", "object-ownership"]])
        }
        BucketOp::Delete | BucketOp::Head => plain(&[], &[OWNER]),
        BucketOp::GetLocation => under("location", &[], &[OWNER]),
        BucketOp::GetVersioning => under("versioning", &[], &[OWNER]),
        BucketOp::PutVersioning(_) => under("versioning", &[], &[OWNER, BODY]),
        BucketOp::ListObjects(_) => plain(
            &[
                LISTING,
                &["continuation-token", "fetch-owner", "list-type", "marker", "max-keys", "start-after"],
            ],
            &[OWNER, LISTING_HEADERS],
        ),
        BucketOp::ListVersions(_) => under(
            "versions",
            &[LISTING, &["key-marker", "max-keys", "version-id-marker"]],
            &[OWNER, LISTING_HEADERS],
        ),
        BucketOp::ListUploads(_) => {
            under("uploads", &[LISTING, &["key-marker", "max-uploads", "upload-id-marker"]], &[OWNER])
        }
        BucketOp::DeleteObjects(_) => under("delete", &[], &[OWNER, BODY, DELETION]),
        BucketOp::GetAcl => under("acl", &[], &[OWNER]),
        BucketOp::PutAcl(..) => under("acl", &[], &[OWNER, BODY, &["acl"]]),
        BucketOp::Document(DocumentKind::Lifecycle, DocumentUse::Put, _) => {
            under("lifecycle", &[], &[OWNER, BODY, &["transition-default-minimum-object-size"]])
        }
        BucketOp::Document(kind, ..) => under(kind.as_str(), &[], &[OWNER, BODY]),
        BucketOp::GetPolicyStatus => under("policyStatus", &[], &[OWNER]),
        BucketOp::Absent(Setting::Read(name) | Setting::Change(name), _) | BucketOp::DeleteAbsent(name) => {
            under(name, &[&["continuation-token", "id"]], &[OWNER, BODY])
        }
    }
}

fn of_object(op: &ObjectOp) -> Known {
    const VERSION: Names = &["versionId"];
    match op {
        ObjectOp::Get(_) => {
            plain(&[READ, &["etl_args", "etl_name", "etl_pipeline"]], &[OWNER, &["checksum-mode"]])
        }
        ObjectOp::Head(_) => plain(&[READ, &["cached"]], &[OWNER, &["checksum-mode"]]),
        ObjectOp::Put(_) => plain(&[], &[OWNER, BODY, DESCRIPTION, ENCRYPTION, LOCK]),
        ObjectOp::Copy(_) => {
            plain(&[], &[OWNER, SOURCE, DESCRIPTION, ENCRYPTION, LOCK, &["object-annotation-directive"]])
        }
        ObjectOp::Delete(_) => {
            plain(&[VERSION], &[OWNER, DELETION, &["if-match-last-modified-time", "if-match-size"]])
        }
        ObjectOp::GetAttributes(_) => under(
            "attributes",
            &[VERSION],
            &[OWNER, &["checksum-mode", "max-parts", "object-attributes", "part-number-marker"]],
        ),
        ObjectOp::GetTagging | ObjectOp::DeleteTagging => under("tagging", &[VERSION], &[OWNER]),
        ObjectOp::PutTagging(_) => under("tagging", &[VERSION], &[OWNER, BODY]),
        ObjectOp::GetAcl => under("acl", &[VERSION], &[OWNER]),
        ObjectOp::PutAcl(..) => under("acl", &[VERSION], &[OWNER, BODY, &["acl"]]),
        ObjectOp::CreateUpload(_) => under("uploads", &[], &[OWNER, DESCRIPTION, ENCRYPTION, LOCK]),
        ObjectOp::UploadPart(_) => under("uploadId", &[&["partNumber"]], &[OWNER, BODY, DESCRIPTION]),
        ObjectOp::UploadPartCopy(_) => {
            under("uploadId", &[&["partNumber"]], &[OWNER, SOURCE, DESCRIPTION, &["copy-source-range"]])
        }
        // MinIO's SDK for Go repeats the upload's encryption, unless the endpoint has a name of AWS.
        ObjectOp::CompleteUpload(_) => {
            under("uploadId", &[], &[OWNER, BODY, DESCRIPTION, ENCRYPTION, &["mp-object-size"]])
        }
        ObjectOp::AbortUpload { .. } => under("uploadId", &[], &[OWNER, DESCRIPTION]),
        ObjectOp::ListParts(_) => {
            under("uploadId", &[&["encoding-type", "max-parts", "part-number-marker"]], &[OWNER, DESCRIPTION])
        }
        ObjectOp::Absent(Setting::Read(name) | Setting::Change(name), _) => {
            under(name, &[VERSION], &[OWNER, BODY, &["bypass-governance-retention"]])
        }
    }
}

/// Refuses a request with a parameter or an `x-amz-*` header that its operation does not know.
pub(crate) fn expect_known<H: RequestHead + ?Sized>(head: &H, query: &Query, op: &S3Op) -> Result<()> {
    let known = match op {
        S3Op::ListBuckets(_) => {
            plain(&[&["bucket-region", "continuation-token", "max-buckets", "prefix"]], &[])
        }
        S3Op::Bucket { op, .. } => of_bucket(op),
        S3Op::Object { op, .. } => of_object(op),
    };
    known.expect(head, query, op.name())
}

/// Refuses a POST that has a parameter, although none of them selects an operation.
pub(crate) fn expect_plain_post<H: RequestHead + ?Sized>(head: &H, query: &Query) -> Result<()> {
    plain(&[], &[]).expect(head, query, "POST")
}

impl Known {
    fn expect<H: RequestHead + ?Sized>(&self, head: &H, query: &Query, operation: &str) -> Result<()> {
        let unknown =
            |kind, name: &str| S3Error::not_implemented(&format!("{operation} with the {kind} {name:.64}"));
        let is_known = |name, value| self.has_parameter(head, name, value) || is_repeated(head, query, name);
        if let Some((name, _)) = query.pairs().find(|(name, value)| !is_known(name, value)) {
            return Err(unknown("parameter", name));
        }
        let mut refusal = None;
        head.each_header(&mut |name, value| {
            let is_unknown = after_prefix(name).is_some_and(|rest| !self.has_header(rest));
            if refusal.is_none() && is_unknown && !is_sum_of_nothing(name, value) {
                refusal = Some(unknown("header", name));
            }
        });
        refusal.map_or(Ok(()), Err)
    }

    fn has_parameter<H: RequestHead + ?Sized>(&self, head: &H, name: &str, value: &str) -> bool {
        // The fields of a presigned URL are in the head by now, and are judged there.
        if after_prefix(name).is_some() {
            return !is_hoisted(name, value) || head.header(name).is_some();
        }
        // S3 leaves the other names with `x-` to its clients, for their logs. The SDKs' `x-id` is one of them.
        name.starts_with("x-")
            || self.subresource == Some(name)
            || self.parameters.iter().chain([&ANY_PARAMETERS]).any(|names| names.contains(&name))
    }

    fn has_header(&self, name: &str) -> bool {
        let is = |known: &&str| {
            let compared = if known.ends_with('-') { name.get(..known.len()) } else { Some(name) };
            compared.is_some_and(|name| name.eq_ignore_ascii_case(known))
        };
        [OF_SIGNER, ANY_HEADERS].iter().chain(self.headers).any(|names| names.iter().any(is))
    }
}

/// Whether a parameter only repeats a header of a presigned request.
fn is_repeated<H: RequestHead + ?Sized>(head: &H, query: &Query, name: &str) -> bool {
    let is_among = |names: Names| names.iter().any(|header| header.eq_ignore_ascii_case(name));
    (query.has("X-Amz-Signature") || query.has("Signature"))
        && (is_among(REPEATED_HEADERS) || is_among(REPEATED_CONDITIONS) && head.header(name).is_some())
}

fn after_prefix(name: &str) -> Option<&str> {
    let (start, rest) = name.split_at_checked(PREFIX.len())?;
    start.eq_ignore_ascii_case(PREFIX).then_some(rest)
}

/// Whether this is a parameter or a form field with `x-amz-` that is not the signer's.
pub fn is_beside_signature(name: &str) -> bool {
    after_prefix(name).is_some_and(|rest| !OF_SIGNER.iter().any(|own| own.eq_ignore_ascii_case(rest)))
}

/// Whether a parameter of a URL of Signature Version 4 stands for a header field. AWS's SDK for JavaScript signs the
/// checksum of an empty body, because it does not know the real one.
pub fn is_hoisted(name: &str, value: &str) -> bool {
    is_beside_signature(name) && !is_sum_of_nothing(name, value)
}

/// Whether this is the checksum of an empty body, which AWS's SDK for Java sends with a GET.
fn is_sum_of_nothing(name: &str, value: &str) -> bool {
    name.eq_ignore_ascii_case("x-amz-checksum-crc32") && value == "AAAAAA=="
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flexible::FlexibleKind;
    use crate::{LOCK_HEADERS, PlainHead, S3Config, route};

    /// `request` has the method and the target, and then one header in each line.
    fn check(request: &str, expected: &str) {
        let mut lines = request.lines();
        let (method, target) = lines.next().unwrap().split_once(' ').unwrap();
        let head = lines.fold(PlainHead::new(method, target).header("content-length", "0"), |head, line| {
            let (name, value) = line.split_once(": ").unwrap();
            head.header(name, value)
        });
        let got = route(&head, &S3Config::default()).map_or_else(|e| e.code.as_str(), |op| op.name());
        assert_eq!(got, expected, "{request}");
    }

    #[test]
    fn an_unknown_subresource_is_not_the_plain_operation() {
        for method in ["GET", "HEAD", "PUT", "POST", "DELETE"] {
            for target in
                ["/bucket/o?annotation&annotationName=a", "/bucket/o?invented", "/bucket?invented=1"]
            {
                check(&format!("{method} {target}"), "NotImplemented");
            }
        }
    }

    #[test]
    fn names_of_another_operation_are_refused() {
        for request in [
            "DELETE /bucket/o?acl",
            "DELETE /bucket/o?retention",
            "DELETE /bucket/o?partNumber=1",
            "DELETE /bucket/o?tagging&uploadId=1",
            "PUT /bucket/o?uploads",
            "PUT /bucket/o?versionId=null",
            "PUT /bucket/o?Tagging",
            "PUT /bucket/o?Content-Type=a%2Fb",
            "PUT /bucket/o?X-Amz-Signature=s&If-None-Match=*",
            "GET /bucket/o?Signature=s&Range=bytes%3D0-1",
            "HEAD /bucket/o?tagging",
            "HEAD /bucket?policy",
            "GET /bucket?policy&cors",
            "GET /bucket/o?part&uploadId=1&partNumber=1",
            "GET /?max-directory-buckets=1",
            "PUT /bucket/o?x-amz-meta-a=1",
            "PUT /bucket/o\nX-Amz-Invented: 1",
            "PUT /bucket/o\nx-amz-website-redirect-location: /x",
            "PUT /bucket/o\nx-amz-write-offset-bytes: 5",
            "PUT /bucket/o\nx-amz-checksum-blake3: AA==",
            "PUT /bucket/o\nx-amz-copy-source: b/a\nx-amz-copy-source-range: bytes=0-1",
            "PUT /bucket/o?uploadId=1&partNumber=1\nx-amz-object-lock-legal-hold: ON",
            "POST /bucket/o?uploads\nx-amz-checksum-crc32: AAAAAQ==",
            "DELETE /bucket/o\nx-amz-object-if-match: e",
            "DELETE /bucket/o?uploadId=1\nx-amz-if-match-initiated-time: 0",
            "PUT /bucket\nx-amz-bucket-namespace: account-regional",
        ] {
            check(request, "NotImplemented");
        }
    }

    #[test]
    fn the_habits_of_clients_are_known() {
        for (request, expected) in [
            ("GET /bucket/o?x-id=GetObject&x-trace=1\nx-amz-te: append-md5", "GetObject"),
            (
                "GET /bucket/o\nx-amz-checksum-crc32: AAAAAA==\nx-amz-sdk-checksum-algorithm: CRC32",
                "GetObject",
            ),
            ("HEAD /bucket/o\nX-Amz-Api-Version: 2006-03-01\nx-amzn-trace-id: 1", "HeadObject"),
            ("GET /bucket/o?AWSAccessKeyId=a&Expires=1&Signature=s", "GetObject"),
            ("PUT /bucket/o?X-Amz-Signature=s&x-amz-checksum-crc32=AAAAAA%3D%3D", "PutObject"),
            ("PUT /bucket/o?X-Amz-Signature=s&x-amz-meta-a=1\nx-amz-meta-a: 1", "PutObject"),
            ("PUT /bucket/o?X-Amz-Signature=s&Content-Type=a%2Fb&Cache-Control=no-cache", "PutObject"),
            ("PUT /bucket/o?Signature=s&Content-MD5=AA&Content-Disposition=inline", "PutObject"),
            (
                "GET /bucket/o?Signature=s&Range=bytes%3D0-1&If-Match=e\nRange: bytes=0-1\nIf-Match: e",
                "GetObject",
            ),
            ("POST /bucket/o?uploadId=1\nx-amz-server-side-encryption: AES256", "CompleteMultipartUpload"),
            ("GET /bucket?list-type=2&metadata=true&fetch-owner=true&delimiter=", "ListObjects"),
            ("GET /bucket?list-type=2\nx-amz-optional-object-attributes: RestoreStatus", "ListObjects"),
            (
                "POST /bucket/o?uploadId=1\nx-amz-meta-a: 1\nx-amz-checksum-type: COMPOSITE",
                "CompleteMultipartUpload",
            ),
        ] {
            check(request, expected);
        }
    }

    #[test]
    fn the_table_has_the_headers_that_writes_read() {
        let sorted =
            |names: &mut dyn Iterator<Item = &'static str>| std::collections::BTreeSet::from_iter(names);
        let locks = sorted(&mut LOCK_HEADERS.into_iter().filter_map(after_prefix));
        assert_eq!(locks, sorted(&mut LOCK.iter().copied()));
        let mut sums =
            sorted(&mut FlexibleKind::ALL.into_iter().filter_map(|kind| after_prefix(kind.header())));
        sums.extend(["checksum-algorithm", "checksum-type", "decoded-content-length", "trailer"]);
        assert_eq!(sums, sorted(&mut BODY.iter().copied()));
    }
}
