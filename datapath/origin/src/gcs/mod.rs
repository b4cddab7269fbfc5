//! Google Cloud Storage. Objects are read and written through the JSON API. Large objects are uploaded in parts,
//! which only the XML API has.
//!
//! An object's generation is its identity: a number that changes with its bytes. Clients get the generation as the
//! ETag, so the node can pass their conditions on to Google. Google's own ETags of objects are not used.

mod answer;
mod list;
mod parts;
mod read;
mod write;

use http::{Method, Request};
use percent_encoding::utf8_percent_encode;

use crate::backend::Object;
use crate::endpoint::{QUERY, Site};
use crate::rest::{About, Asked, Built, Outgoing};
use crate::{Credentials, OriginConfig, OriginError, RemoteBucket};

/// The public endpoint.
const ENDPOINT: &str = "https://storage.googleapis.com";

/// One endpoint with one credential.
#[derive(Debug)]
pub(crate) struct Gcs {
    site: Site,
    /// The project whose buckets are listed. Google also charges this project if `requester_pays` is set.
    project: Option<String>,
    described: read::Described,
}

impl Gcs {
    pub(crate) fn new(config: &OriginConfig) -> Result<Self, OriginError> {
        let url = Some(config.endpoint.trim_end_matches('/')).filter(|url| !url.is_empty());
        let site = Site::new(config, url.unwrap_or(ENDPOINT))?;
        let bad =
            |got: &str| OriginError::Config { place: format!("endpoint {}", site.url), got: got.into() };
        if !matches!(config.credentials, Credentials::Anonymous | Credentials::Google(_)) {
            return Err(bad("the credentials of another service; expected Google's, or anonymous"));
        }
        let project = Some(config.project.clone()).filter(|project| !project.is_empty());
        let project = project.or_else(|| config.credentials.project(&config.environment));
        if config.requester_pays && project.is_none() {
            return Err(bad("requester_pays without a project; Google must know whom to charge"));
        }
        Ok(Self { site, project, described: read::Described::default() })
    }

    /// Builds a request for `path`, which is relative to the endpoint and already percent-encoded.
    fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        headers: &[(&str, String)],
        body: Outgoing,
    ) -> Built {
        let payer = self.project.as_deref().filter(|_| self.site.config.requester_pays);
        let payer = payer.map(|project| ("userProject", project));
        let pair = |(name, value): (&str, &str)| format!("{name}={}", utf8_percent_encode(value, QUERY));
        let query: Vec<_> = query.iter().copied().chain(payer).map(pair).collect();
        let mark = if query.is_empty() { "" } else { "?" };
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}{mark}{}", self.site.url, query.join("&")))
            // Otherwise Google decompresses objects that are stored with this encoding, and ignores ranges.
            .header(http::header::ACCEPT_ENCODING, "gzip");
        if let Some(keys) = self.site.credentials() {
            request = request.header(http::header::AUTHORIZATION, format!("Bearer {}", keys.secret));
        }
        for (name, value) in headers {
            // Metadata may have any characters, so the value goes as bytes.
            request = request.header(*name, http::HeaderValue::from_bytes(value.as_bytes())?);
        }
        request.body(body)
    }

    fn asked<'a>(&'a self, about: About<'a>) -> Asked<'a> {
        Asked { site: &self.site, about, said: answer::said }
    }
}

/// The path of a bucket in the JSON API.
fn bucket_path(bucket: &RemoteBucket) -> String {
    format!("/storage/v1/b/{}", bucket.name)
}

/// The path of an object in the JSON API.
fn object_path((bucket, object): Object<'_>) -> String {
    format!("{}/o/{}", bucket_path(bucket), utf8_percent_encode(object.as_str(), QUERY))
}
