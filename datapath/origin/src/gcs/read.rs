//! The metadata and the bytes of objects, and the buckets of a project.

use std::collections::HashMap;

use futures_util::future::{OptionFuture, join};
use http::{Method, Response};
use parking_lot::Mutex;
use weir_types::RangeSpec;

use super::answer::{self, Generations, Resource};
use super::{Gcs, bucket_path, list, object_path};
use crate::backend::{Accepts, Object};
use crate::endpoint::Site;
use crate::rest::{self, About, Incoming, Opened, Outgoing, Reads, Web};
use crate::{ListPage, ListQuery, OriginBucket, OriginError, OriginObject, RemoteBucket};

/// Tries to get the bytes and the resource of one generation. Google allows one write of a name in a second.
const OPENS_MAX: usize = 3;
/// Resources that are kept for further ranges of their objects. Each has at most 8 KiB of metadata.
const DESCRIBED_MAX: usize = 1024;

/// The resources of recent downloads, by the place of the object and its generations.
pub(super) type Described = Mutex<HashMap<(String, Generations), Resource>>;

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

    /// A download of the JSON API lacks the object's metadata, so the resource of the same generation is read too.
    async fn open(
        &self,
        web: &Web,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Opened, OriginError> {
        let about =
            About { if_match: accepts.only(), ..About::object(&self.site, object.0, object.1.as_str()) };
        for _ in 0..OPENS_MAX {
            // A read with a condition usually finds the resource in memory, or needs none.
            let early = OptionFuture::from((*accepts == Accepts::All).then(|| self.stat(web, object)));
            let (response, early) = join(self.download(web, about, object, range, accepts), early).await;
            let response = response?;
            let key = (about.place(), answer::generations(response.headers()));
            let known = early.or_else(|| self.described.lock().get(&key).cloned().map(Ok));
            let resource = match known {
                Some(resource) => resource,
                None => self.stat(web, object).await,
            };
            match resource {
                Ok(resource) if resource.generation == answer::generation(response.headers()) => {
                    self.remember((key.0, resource.generations()), resource.clone());
                    return Opened::new(about, range, resource.facts_of_download(), response);
                }
                Ok(_) | Err(OriginError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let got = format!(
            "with another generation in each of {OPENS_MAX} tries: read it when it has stopped changing"
        );
        Err(OriginError::Failed { place: about.place(), status: 200, got, code: String::new() })
    }
}

impl Gcs {
    /// Requests the bytes of an object.
    async fn download(
        &self,
        web: &Web,
        about: About<'_>,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Response<Incoming>, OriginError> {
        let mut query = vec![("alt", "media")];
        match accepts.only() {
            Some(etag) if is_generation(etag) => query.push(("ifGenerationMatch", etag)),
            // The ETags of this origin are generations, so no object can match any other ETag.
            Some(_) => return Err(about.changed()),
            None => {}
        }
        // An ETag that is not a generation cannot match, so it needs no condition.
        let except = accepts.except().filter(|etag| is_generation(etag));
        query.extend(except.map(|etag| ("ifGenerationNotMatch", etag)));
        let headers: Vec<_> = range.map(|range| ("range", rest::range_header(range))).into_iter().collect();
        let path = object_path(object);
        let build = || self.request(Method::GET, &path, &query, &headers, Outgoing::default());
        web.ask(self.asked(about), build).await
    }

    fn remember(&self, key: (String, Generations), resource: Resource) {
        let mut described = self.described.lock();
        if described.len() >= DESCRIBED_MAX {
            described.clear();
        }
        described.insert(key, resource);
    }

    /// The resource of an object.
    pub(super) async fn stat(&self, web: &Web, object: Object<'_>) -> Result<Resource, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        let path = object_path(object);
        let build = || self.request(Method::GET, &path, &[("alt", "json")], &[], Outgoing::default());
        let answer = web.document(self.asked(about), build).await?;
        rest::from_json(answer.body())
            .map_err(|error| about.protocol("an object's resource", error.to_string()))
    }
}

/// Whether a text can be a generation.
pub(super) fn is_generation(text: &str) -> bool {
    text.parse::<i64>().is_ok_and(|generation| generation > 0)
}
