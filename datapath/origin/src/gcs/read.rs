//! The metadata and the bytes of objects, and the buckets of a project.

use http::Method;
use weir_types::RangeSpec;

use super::answer::{self, Resource};
use super::{Gcs, bucket_path, list, object_path};
use crate::backend::{Accepts, Object};
use crate::endpoint::Site;
use crate::rest::{self, About, Opened, Outgoing, Reads, Web};
use crate::{ListPage, ListQuery, OriginBucket, OriginError, OriginObject, RemoteBucket};

impl Reads for Gcs {
    fn site(&self) -> &Site {
        &self.site
    }

    /// The buckets of the project. Without a project, Google lists none.
    async fn buckets(&self, web: &Web) -> Result<Vec<OriginBucket>, OriginError> {
        match &self.project {
            Some(project) => list::buckets(self, web, project).await,
            None => Ok(Vec::new()),
        }
    }

    async fn look(&self, web: &Web, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        let about = About::bucket(&self.site, bucket);
        let path = bucket_path(bucket);
        let query = [("fields", "name,location,timeCreated")];
        let build = || self.request(Method::GET, &path, &query, &[], Outgoing::default());
        match web.document(self.asked(about), build).await {
            Ok(answer) => list::found(&self.site, answer.body())
                .ok_or_else(|| about.protocol("a bucket's resource", "another document")),
            // The right to read objects does not allow reading the bucket's resource, but it allows a listing.
            Err(refused @ OriginError::Denied { .. }) => {
                let (path, query) = (format!("{path}/o"), [("maxResults", "1"), ("fields", "nextPageToken")]);
                let build = || self.request(Method::GET, &path, &query, &[], Outgoing::default());
                match web.document(self.asked(about), build).await {
                    Err(error) if !error.is_absence() => Err(refused),
                    listed => listed.map(|_| OriginBucket::at(&self.site, bucket.name.clone())),
                }
            }
            Err(error) => Err(error),
        }
    }

    async fn page(
        &self,
        web: &Web,
        bucket: &RemoteBucket,
        query: &ListQuery,
        token: Option<&str>,
    ) -> Result<ListPage, OriginError> {
        list::page(self, web, bucket, query, token).await
    }

    async fn head(&self, web: &Web, object: Object<'_>) -> Result<OriginObject, OriginError> {
        self.stat(web, object).await.map(Resource::facts)
    }

    async fn open(
        &self,
        web: &Web,
        (bucket, object): Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Opened, OriginError> {
        let if_match = accepts.only();
        let about = About { if_match, ..About::object(&self.site, bucket, object.as_str()) };
        let mut query = vec![("alt", "media")];
        match if_match {
            Some(etag) if is_generation(etag) => query.push(("ifGenerationMatch", etag)),
            // The ETags of this origin are generations, so no object can match any other ETag.
            Some(_) => return Err(about.changed()),
            None => {}
        }
        // An ETag that is not a generation cannot match, so it needs no condition.
        let except = accepts.except().filter(|etag| is_generation(etag));
        query.extend(except.map(|etag| ("ifGenerationNotMatch", etag)));
        let headers: Vec<_> = range.map(|range| ("range", rest::range_header(range))).into_iter().collect();
        let path = object_path((bucket, object));
        let build = || self.request(Method::GET, &path, &query, &headers, Outgoing::default());
        let response = web.ask(self.asked(about), build).await?;
        let size = answer::size(&response).ok_or_else(|| about.protocol("the size of the object", "none"))?;
        Opened::new(about, range, answer::facts(&response, size), response)
    }
}

impl Gcs {
    /// The resource of an object.
    pub(super) async fn stat(&self, web: &Web, object: Object<'_>) -> Result<Resource, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let path = object_path(object);
        let build = || self.request(Method::GET, &path, &[], &[], Outgoing::default());
        let answer = web.document(self.asked(about), build).await?;
        serde_json::from_slice(answer.body())
            .map_err(|error| about.protocol("an object's resource", error.to_string()))
    }
}

/// Whether a text can be a generation.
pub(super) fn is_generation(text: &str) -> bool {
    text.parse::<i64>().is_ok_and(|generation| generation > 0)
}
