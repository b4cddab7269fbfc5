//! Files on web servers. A bucket is a server, or a configured URL below which the files are. It can only be read.
//!
//! The identity of a file is its strong ETag, or else its time and size. A file with neither is read by one request,
//! which is not resumed.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use http::{HeaderMap, Method};
use weir_types::{BucketName, RangeSpec, web_server};

use crate::backend::{Accepts, Object};
use crate::endpoint::{Redirects, Site};
use crate::rest::{self, About, Asked, Opened, Reads, Said, Web, Writes};
use crate::{ListPage, ListQuery, OriginBucket, OriginConfig, OriginError, OriginObject, RemoteBucket};

/// Prefix of an identity that is made of time and size. The identity has no hyphen, because S3 clients read `-N` in an
/// ETag as a number of parts.
const BY_TIME: &str = "modified.";

/// One server, or one directory of it.
#[derive(Debug)]
pub(crate) struct WebServer {
    site: Site,
}

impl WebServer {
    /// An entry without an endpoint only allows access to all public servers. For such an entry the result is a
    /// placeholder that serves no requests.
    pub(crate) fn new(config: &OriginConfig) -> Result<Self, OriginError> {
        let bad = |got: String| OriginError::Config { place: format!("endpoint {:?}", config.endpoint), got };
        let url = match config.endpoint.trim_end_matches('/') {
            "" if config.credentials != crate::Credentials::Anonymous || !config.bucket.is_empty() => {
                return Err(bad(
                    "a token or a bucket for all public servers; expected an endpoint for them".into()
                ));
            }
            "" => "https://all.invalid",
            url => url,
        };
        let site = Site::new(config, url)?.following(Redirects::OwnOrPublic);
        match config.bucket.as_str() {
            "" if !site.base().is_empty() => {
                Err(bad("a path; expected a bucket for the files below it".into()))
            }
            "" => Ok(Self { site }),
            name => BucketName::new(name).map(|_| Self { site }).map_err(|error| bad(error.to_string())),
        }
    }

    fn asked<'a>(&'a self, about: About<'a>) -> Asked<'a> {
        Asked { site: &self.site, about, said: |_, _| Said::default() }
    }

    /// The metadata by a HEAD request. `None` if the answer has no size.
    async fn described(&self, web: &Web, about: About<'_>) -> Result<Option<OriginObject>, OriginError> {
        let path = format!("/{}", about.path(about.object)?);
        let build = || rest::for_bytes(self.site.request(Method::HEAD, &path), None);
        let response = web.ask(self.asked(about), build).await?;
        Ok(rest::size(&response).map(|size| facts(response.headers(), size)))
    }
}

impl Writes for WebServer {}

impl Reads for WebServer {
    fn site(&self) -> &Site {
        &self.site
    }

    fn candidates(configured: &[Arc<Self>], bucket: &RemoteBucket) -> Result<Vec<Arc<Self>>, OriginError> {
        if let Some(named) =
            configured.iter().find(|server| server.site.config.bucket == bucket.name.as_str())
        {
            return Ok(vec![named.clone()]);
        }
        let absent = || OriginError::BucketNotFound { bucket: bucket.canonical() };
        let url = web_server(&bucket.name).ok_or_else(absent)?;
        let site = Site::new(&OriginConfig::anonymous(bucket.kind(), &url), &url).map_err(|_| absent())?;
        match configured.iter().find(|server| server.site.url.eq_ignore_ascii_case(&site.url)) {
            Some(server) => Ok(vec![server.clone()]),
            None if configured.iter().any(|server| server.site.config.endpoint.is_empty()) => {
                Ok(vec![Arc::new(Self { site: site.following(Redirects::OnlyPublic) })])
            }
            None => Err(About::bucket(&site, bucket).forbidden("no entry of [[origins]] allows this server")),
        }
    }

    async fn buckets(&self, _: &Web) -> Result<Vec<OriginBucket>, OriginError> {
        let name = BucketName::new(self.site.config.bucket.as_str());
        Ok(name.into_iter().map(|name| OriginBucket::at(&self.site, name)).collect())
    }

    /// Any answer shows that a server is there: most of them refuse to show their root.
    async fn look(&self, web: &Web, bucket: &RemoteBucket) -> Result<OriginBucket, OriginError> {
        if self.site.redirects == Redirects::OnlyPublic {
            let request = rest::for_bytes(self.site.request(Method::HEAD, "/"), None);
            web.reach(self.asked(About::bucket(&self.site, bucket)), request).await?;
        }
        Ok(OriginBucket::at(&self.site, bucket.name.clone()))
    }

    async fn page(
        &self,
        _: &Web,
        bucket: &RemoteBucket,
        _: &ListQuery,
        _: Option<&str>,
    ) -> Result<ListPage, OriginError> {
        Err(About::bucket(&self.site, bucket)
            .unsupported("web servers have no listings: name the files, or a range"))
    }

    async fn head(&self, web: &Web, object: Object<'_>) -> Result<OriginObject, OriginError> {
        let about = About::object(&self.site, object.0, object.1.as_str());
        match self.described(web, about).await {
            Ok(Some(facts)) => Ok(facts),
            Ok(None) | Err(OriginError::Denied { .. }) => rest::first_byte(self, web, object).await,
            Err(error) => Err(error),
        }
    }

    async fn open(
        &self,
        web: &Web,
        object: Object<'_>,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Opened, OriginError> {
        let about =
            About { if_match: accepts.only(), ..About::object(&self.site, object.0, object.1.as_str()) };
        let path = format!("/{}", about.path(about.object)?);
        let build = || {
            let request = self.site.request(Method::GET, &path);
            let condition = accepts.except().map(unless).into_iter();
            rest::for_bytes(
                condition.fold(request, |request, (name, value)| request.header(name, value)),
                range,
            )
        };
        let response = web.ask(self.asked(about), build).await?;
        let size = match rest::size(&response) {
            Some(size) => Some(size),
            None => self.described(web, about).await?.map(|facts| facts.size),
        };
        let size = size
            .ok_or_else(|| about.unsupported("the server states no size: get the file by `weir download`"))?;
        Opened::new(about, range, facts(response.headers(), size), response)
    }
}

fn facts(head: &HeaderMap, size: u64) -> OriginObject {
    let last_modified = rest::modified(head);
    let strong = rest::text(head, "etag").filter(|etag| !etag.starts_with("W/"));
    let by_time =
        || Some(format!("{BY_TIME}{}.{size}", last_modified?.duration_since(UNIX_EPOCH).ok()?.as_secs()));
    let etag = strong.map(|etag| rest::plain_etag(&etag)).or_else(by_time);
    OriginObject { size, etag, last_modified, content: rest::content(head), ..OriginObject::default() }
}

/// The conditional header field that asks for a file only if its identity differs from `identity`.
fn unless(identity: &str) -> (&'static str, String) {
    match identity.strip_prefix(BY_TIME).and_then(|rest| rest.split('.').next()?.parse::<u32>().ok()) {
        Some(seconds) => {
            ("if-modified-since", httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds.into())))
        }
        None => ("if-none-match", format!("\"{identity}\"")),
    }
}
