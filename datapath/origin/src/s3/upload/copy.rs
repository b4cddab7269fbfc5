//! CopyObject and UploadPartCopy.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use percent_encoding::utf8_percent_encode;

use super::{ALGORITHM, made};
use crate::backend::Object;
use crate::endpoint::{PATH, QUERY, is_aws};
use crate::rest::About;
use crate::s3::change::Ask;
use crate::s3::client::Client;
use crate::s3::put::describe;
use crate::s3::{checksums, sign};
use crate::{CopyCall, CopySource, Made, OriginError};

/// How much longer than other requests a copy may take before its answer begins. MinIO is silent until it has copied.
const SILENCE: Duration = Duration::from_secs(60);

impl Client {
    /// Whether both objects are in one service, and are reached with the same credentials.
    pub(crate) async fn has_both(&self, from: Object<'_>, to: Object<'_>) -> Result<bool, OriginError> {
        let (a, b) = (self.route(from.0, from.1.as_str()).await?, self.route(to.0, to.1.as_str()).await?);
        // AWS has an endpoint for each region, and copies between them.
        let is_one_service = a.url == b.url || is_aws(&a.url) && is_aws(&b.url);
        Ok(Arc::ptr_eq(&a, &b) || is_one_service && a.config.credentials == b.config.credentials)
    }

    /// Has the origin copy an object or a part.
    pub(crate) async fn copy_by(
        &self,
        (to, object): Object<'_>,
        call: &CopyCall,
    ) -> Result<Made, OriginError> {
        let endpoint = self.route(to, object.as_str()).await?;
        let if_match = call.conditions.if_match.as_deref();
        let about = About { if_match, ..About::object(&endpoint, to, object.as_str()) };
        let number = call.part.as_ref().map(|(_, number)| number.to_string()).unwrap_or_default();
        let mut ask = Ask::new(Method::PUT, to, object.as_str(), sign::hash(b""));
        (ask.silence, ask.early) = (SILENCE, Some(&call.early));
        ask.header("x-amz-copy-source", path_of(&call.source));
        call.source.conditions.iter().for_each(|(name, value)| ask.header(name, value));
        let root = match &call.part {
            Some((upload, _)) => {
                ask.query = vec![("partNumber", &number), ("uploadId", upload)];
                if let Some((first, last)) = call.range {
                    ask.header("x-amz-copy-source-range", format!("bytes={first}-{last}"));
                }
                "CopyPartResult"
            }
            None => {
                describe_copy(&mut ask, call);
                "CopyObjectResult"
            }
        };
        let copied = self.change_by_document(&endpoint, about, &ask, &Bytes::new(), root).await;
        let (document, head) = self.note(to, copied)?;
        Ok(made(&document, &head))
    }
}

/// The value of `x-amz-copy-source`.
fn path_of(CopySource { bucket, name, .. }: &CopySource) -> String {
    let path = format!("/{}/{}", bucket.name, utf8_percent_encode(name.as_str(), PATH));
    match &bucket.version {
        Some(version) => format!("{path}?versionId={}", utf8_percent_encode(version, QUERY)),
        None => path,
    }
}

fn describe_copy(ask: &mut Ask<'_>, call: &CopyCall) {
    describe(ask, &call.headers);
    ask.conditions(&call.conditions);
    if call.replaces_metadata {
        ask.header("x-amz-metadata-directive", "REPLACE");
    }
    if call.replaces_tags {
        ask.header("x-amz-tagging-directive", "REPLACE");
    }
    if let Some(copies) = call.copies_annotations {
        ask.header("x-amz-object-annotation-directive", if copies { "COPY" } else { "EXCLUDE" });
    }
    if let Some(name) = call.checksum.and_then(checksums::algorithm) {
        ask.header(ALGORITHM, name);
    }
}
