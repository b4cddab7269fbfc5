//! Paths of the S3 API that stand for a route of the AIS API, if the request has no credential: the root for browsers, and
//! MinIO's health checks. S3 clients keep their answers.

use weir_http::{Head, Method};
use weir_shard::Side;
use weir_shard::http::admission::PAGE;
use weir_shard::http::request::Request;
use weir_types::BucketName;

/// The head of the request that this one stands for.
pub(crate) fn resolve<'h>(request: &Request<'h>) -> Option<Head<'h>> {
    let mut head = request.head;
    let health = |query| (!has_bucket_minio(request)).then_some(("/v1/health", query));
    let route = match (head.method, head.path) {
        (Method::Get, "/") if is_of_browser(&head) => (PAGE, ""),
        (Method::Get | Method::Head, "/minio/health/live") => health("")?,
        (Method::Get | Method::Head, "/minio/health/ready") => health("readiness=true")?,
        (Method::Get | Method::Head, "/minio/health/cluster") => health("prr=true")?,
        (Method::Get | Method::Head, "/minio/health/cluster/read") => health("serving=true")?,
        _ => return None,
    };
    let is_signed = head.query.contains("X-Amz-") || head.query.contains("AWSAccessKeyId=");
    let has_credential =
        is_signed || ["authorization", "x-amz-security-token"].iter().any(|name| head.header(name).is_some());
    (head.path, head.query) = route;
    (!has_credential && request.side == Side::Public && !request.is_virtual_hosted()).then_some(head)
}

/// Java's HTTP client names HTML too, unless its program says otherwise. It begins like this, and no browser does.
fn is_of_browser(head: &Head<'_>) -> bool {
    head.header("accept")
        .is_some_and(|types| types.contains("text/html") && !types.starts_with("text/html, image/gif"))
}

/// The objects of such a bucket keep their paths.
fn has_bucket_minio(request: &Request<'_>) -> bool {
    BucketName::new("minio").is_ok_and(|name| request.shard.bucket_by_name(&name).is_some())
}
