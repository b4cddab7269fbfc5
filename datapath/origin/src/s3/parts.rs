//! Asks an S3 origin where a part of an object lies. Only the origin knows the parts of an object that it was given.

use http::Method;
use weir_types::ObjectName;

use super::client::{Ask, Client};
use super::facts;
use crate::rest::{About, content_range, text};
use crate::{OriginError, OriginPart, RemoteBucket};

impl Client {
    /// `None` if the origin does not tell the parts of this object.
    pub(crate) async fn part(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
        number: u32,
    ) -> Result<Option<OriginPart>, OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let (about, number) = (About::object(&endpoint, bucket, object.as_str()), number.to_string());
        let query = [("partNumber", number.as_str())];
        let query = Vec::from_iter(query.into_iter().chain(bucket.version_query()));
        let ask = Ask { query: &query, ..Ask::of_object(Method::HEAD, &bucket.name, object, Vec::new()) };
        let response = self.note(bucket, self.ask(&endpoint, about, &ask).await)?;
        let head = response.headers();
        let count = text(head, "x-amz-mp-parts-count").and_then(|count| count.parse().ok());
        let found = content_range(head).and_then(|sent| sent.range).zip(count).zip(facts::etag(head));
        Ok(found.map(|((range, count), etag)| OriginPart { range, count, etag }))
    }
}
