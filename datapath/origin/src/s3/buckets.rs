//! CreateBucket, DeleteBucket, and the region of a bucket.

use bytes::Bytes;
use http::{HeaderMap, Method};

use super::client::{Ask, Client};
use super::{change, sign};
use crate::endpoint::{Endpoint, is_valid_region};
use crate::rest::{About, text};
use crate::{OriginError, RemoteBucket};

impl Client {
    /// Creates a bucket at the first endpoint that may have it. `configuration` is the body of the client's request.
    pub(crate) async fn create_bucket(
        &self,
        bucket: &RemoteBucket,
        configuration: Bytes,
    ) -> Result<(), OriginError> {
        let endpoint = &self.candidates(bucket)?[0];
        self.core.shared.ready(endpoint, Some((&bucket.name, ""))).await?;
        let ask = change::Ask::new(Method::PUT, bucket, "", sign::hash(&configuration));
        self.core.routes.forget(bucket);
        self.change(endpoint, About::bucket(endpoint, bucket), &ask, &configuration).await.map(drop)
    }

    /// Deletes an empty bucket.
    pub(crate) async fn delete_bucket(&self, bucket: &RemoteBucket) -> Result<(), OriginError> {
        let endpoint = self.route(bucket, "").await?;
        let ask = change::Ask::new(Method::DELETE, bucket, "", sign::hash(b""));
        let deleted = self.change(&endpoint, About::bucket(&endpoint, bucket), &ask, &Bytes::new()).await;
        self.core.routes.forget(bucket);
        match deleted {
            // An earlier try, whose answer was lost, has deleted the bucket.
            Err(OriginError::Unsure(error)) if error.is_absence() => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// The region of a bucket. If a known one `may_be_cached`, the origin is asked only to judge a client's headers.
    pub(crate) async fn region(
        &self,
        bucket: &RemoteBucket,
        may_be_cached: bool,
    ) -> Result<String, OriginError> {
        let known = self.core.routes.region(bucket);
        if let Some(region) = known.clone().filter(|_| may_be_cached && bucket.passed.is_empty()) {
            return Ok(region);
        }
        let endpoint = self.route(bucket, "").await?;
        let head = Ask { method: Method::HEAD, ..Ask::of_bucket(&bucket.name, &[]) };
        let stated =
            match self.note(bucket, self.ask(&endpoint, About::bucket(&endpoint, bucket), &head).await) {
                Ok(response) => region_in(response.headers()),
                // Credentials that are limited to a prefix may not look the bucket up.
                Err(error) if error.is_denied_by_policy() && bucket.passed.is_empty() => None,
                Err(error) => return Err(error),
            };
        let region = match stated.or(known) {
            Some(region) => region,
            None => self.location(&endpoint, bucket).await?,
        };
        self.core.routes.note_region(bucket, &region);
        Ok(region)
    }

    /// The bucket's location constraint. If the origin names none, the region for which it accepts signatures.
    async fn location(&self, endpoint: &Endpoint, bucket: &RemoteBucket) -> Result<String, OriginError> {
        let (about, ask) =
            (About::bucket(endpoint, bucket), Ask::of_bucket(&bucket.name, &[("location", "")]));
        match self.document(endpoint, about, &ask, "LocationConstraint").await {
            Ok(document) if is_valid_region(document.text.trim()) => Ok(document.text.trim().to_owned()),
            Ok(_) | Err(OriginError::Denied { .. } | OriginError::Protocol { .. }) => Ok(endpoint
                .target(Some(&bucket.name), "", &[])
                .region
                .as_deref()
                .unwrap_or(&endpoint.region)
                .to_owned()),
            Err(error) => Err(error),
        }
    }
}

/// The region in the answer to HeadBucket.
pub(super) fn region_in(head: &HeaderMap) -> Option<String> {
    text(head, "x-amz-bucket-region").filter(|region| is_valid_region(region))
}
