//! Requests to the S3 API, for the features that the AIS API lacks, such as old versions and encryption at the origin.

use percent_encoding::utf8_percent_encode;
use weir_types::RELAY_HEADER;

use super::objects::WRITE_TIMEOUT;
use super::uploads::ABORT_TIMEOUT;
use crate::response::{S3_PATH, s3_error};
use crate::{Body, Client, Error, Headers, Method, PATH, Request, Response, Result, Retry, To, Tries, Uri};

impl Client {
    /// Sends a request about an object, or about a bucket if the key is empty. Returns the headers and the body of the
    /// response, which may have 64 MiB.
    ///
    /// The S3 API knows a bucket only by its name, so the caller must check which provider's bucket has that name.
    /// A conditional write is not repeated if it may have taken effect. A DELETE, which aborts an upload, gets one short attempt.
    pub fn send_s3(
        &self,
        method: Method,
        Uri { bucket, name }: &Uri,
        query: &[(String, String)],
        headers: &[(String, String)],
        body: &[u8],
    ) -> Result<(Headers, Vec<u8>)> {
        let path = format!("{S3_PATH}{}/{}", bucket.name, utf8_percent_encode(name, PATH));
        let request = query
            .iter()
            .fold(Request::new(method, path), |request, (name, value)| request.query(name, value))
            .headers(headers.iter().map(|(name, value)| (name.as_str(), value.clone())))
            // Without the mount's mark, the node treats the request as that of any S3 client.
            .header(RELAY_HEADER, true)
            .body(Body::Bytes(body.into()))
            .to(if name.is_empty() { To::Gateway } else { To::Owner(bucket, name.into()) });
        let is_condition = |name: &str| ["if-match", "if-none-match"].contains(&&*name.to_ascii_lowercase());
        let (client, request) = match method {
            Method::Get | Method::Head => (self.clone(), request),
            Method::Delete => (self.retrying(Retry::Never), request.timeout(ABORT_TIMEOUT)),
            _ if headers.iter().any(|(name, _)| is_condition(name)) => {
                (self.clone(), request.timeout(WRITE_TIMEOUT))
            }
            _ => (self.clone(), request.timeout(WRITE_TIMEOUT).idempotent()),
        };
        let read = |response: &mut Response| Ok((response.headers.clone(), response.bytes()?));
        let (headers, body) = client.receive_with(&request, &mut Tries::default(), read)?;
        if matches!(method, Method::Put | Method::Post) {
            refuse_late_error(&String::from_utf8_lossy(&body))?;
        }
        Ok((headers, body))
    }
}

/// A slow copy or completion gets the status 200 at once, and reports its failure in the body.
fn refuse_late_error(document: &str) -> Result<()> {
    let Some((code, message)) = s3_error(document) else { return Ok(()) };
    let status = match code.as_str() {
        "AccessDenied" => 403,
        "NoSuchKey" => 404,
        "PreconditionFailed" => 412,
        _ => 500,
    };
    Err(Error::refused(status, message))
}
