//! The proxy for plain HTTP: `GET http://server/file` reads the object `file` of the server's bucket.
//!
//! The proxy turns the request into an S3 request. The S3 API has HTTP's own ranges and conditions, and any
//! node answers it without a redirect. So clients need no `no_proxy` for the targets.

use weir_conn::{Conn, ConnError};
use weir_http::Method;
use weir_s3::{S3Code, S3Error};
use weir_shard::http::body::Body;
use weir_shard::http::fields::PROXIED_HEADER;
use weir_shard::http::request::{Handled, Request};
use weir_shard::{Op, Side};
use weir_types::{Bucket, BucketName, OriginKind, web_bucket};

/// Whether a client uses the node as its proxy.
pub(crate) fn claims(request: &Request<'_>) -> bool {
    request.shard.shared.http_proxy
        && !request.head.target.starts_with(['/', '*'])
        && !request.is_virtual_hosted()
}

pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &mut Conn,
    body: &mut Body,
) -> Result<Handled, ConnError> {
    let marked =
        request.head.with_field(PROXIED_HEADER, "1").map_err(|_| "a request with a head of this size");
    match path(request).and_then(|path| Ok((path, marked?))) {
        Ok((path, marked)) => {
            let mut head = marked.head();
            (head.path, head.is_proxied) = (&path, true);
            super::serve(&Request { head, ..*request }, conn, body).await
        }
        Err(what) => {
            let text =
                format!("this proxy caches files, and does not pass on {what}: send it without the proxy");
            super::refuse(request, conn, Op::Get, S3Error::new(S3Code::NotImplemented, text).into()).await
        }
    }
}

/// The web server's bucket, if the client used this node or the relaying node as its proxy. Otherwise `None`.
pub(super) fn bucket(request: &Request<'_>, name: &BucketName) -> Option<Bucket> {
    let is_proxied = request.head.is_proxied
        || request.side == Side::Peers && request.head.header(PROXIED_HEADER).is_some();
    is_proxied.then(|| Bucket::aliased(OriginKind::Web.as_str(), name.clone()))
}

/// The path of the requested file in the S3 API. An error describes the kind of request that the proxy refuses.
fn path(request: &Request<'_>) -> Result<String, &'static str> {
    let head = &request.head;
    let scheme = head.target.split(':').next().unwrap_or_default();
    match web_bucket(scheme, head.host().unwrap_or_default()) {
        _ if !matches!(head.method, Method::Get | Method::Head) => Err("a request other than GET and HEAD"),
        _ if !head.query.is_empty() || head.path == "/" => Err("a URL with a query or without a path"),
        // The answer would be private to this client, so it must not be cached.
        _ if head.header("authorization").or(head.header("cookie")).is_some() => {
            Err("a request with credentials")
        }
        Some(bucket) => Ok(format!("/s3/{}{}", bucket.name, head.path)),
        None => Err("a request for an IPv6 address or for a host with so long a name"),
    }
}
