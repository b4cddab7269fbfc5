//! Azure Blob Storage. An object's ETag is its identity. Azure also changes the ETag when the metadata changes.
//!
//! Large objects are uploaded as blocks. Azure keeps no state for an upload: blocks belong to the blob's name, and a
//! final block list creates the object. So the upload ID that this node makes contains everything that the block list
//! request needs.

mod answer;
mod blocks;
mod directories;
mod list;
mod markers;
mod names;
mod pages;
mod read;
mod sign;
mod write;

use std::time::SystemTime;

use http::{Method, Request};
use parking_lot::Mutex;
use percent_encoding::utf8_percent_encode;

use crate::backend::Object;
use crate::endpoint::{PATH, QUERY, Site};
use crate::rest::{About, Asked, Built, Outgoing, Web};
use crate::{Credentials, OriginConfig, OriginError, RemoteBucket};

/// Version of the API.
const VERSION: &str = "2020-12-06";

/// One storage account with one credential.
#[derive(Debug)]
pub(crate) struct Azure {
    site: Site,
    /// Whether the account has a hierarchical namespace (Data Lake). Any row of a listing shows that.
    is_lake: Mutex<Option<bool>>,
    markers: markers::Markers,
}

impl Azure {
    pub(crate) fn new(config: &OriginConfig) -> Result<Self, OriginError> {
        let account = match &config.credentials {
            Credentials::Key { id, .. } => id.as_str(),
            _ => "",
        };
        let url = match config.endpoint.trim_end_matches('/') {
            "" if account.is_empty() => {
                let got = "no endpoint; expected https://ACCOUNT.blob.core.windows.net, or the account's key"
                    .into();
                return Err(OriginError::Config { place: "azure".into(), got });
            }
            "" => format!("https://{account}.blob.core.windows.net"),
            url => url.to_owned(),
        };
        let site = Site::new(config, &url)?;
        let bad =
            |got: &str| OriginError::Config { place: format!("endpoint {}", site.url), got: got.into() };
        match &config.credentials {
            Credentials::Key { secret, .. } => {
                drop(sign::key(secret).ok_or_else(|| bad("an account key that is no base64"))?)
            }
            Credentials::Anonymous | Credentials::Azure | Credentials::Sas(_) => {}
            _ => return Err(bad("the credentials of another service; expected Azure's, or anonymous")),
        }
        Ok(Self { site, is_lake: Mutex::default(), markers: markers::Markers::default() })
    }

    /// Builds a request for `path`, which is relative to the endpoint and already percent-encoded. The names in
    /// `headers` are in lower case.
    fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        headers: &[(String, String)],
        body: Outgoing,
    ) -> Built {
        let mut headers = headers.to_vec();
        headers.push(("x-ms-version".into(), VERSION.into()));
        headers.push(("x-ms-date".into(), httpdate::fmt_http_date(SystemTime::now())));
        let whole = format!("{}{path}", self.site.base());
        let pair = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, QUERY));
        let mut pairs: Vec<_> = query.iter().map(pair).collect();
        match (self.site.credentials(), &self.site.config.credentials) {
            // A shared access signature is a part of the URL, already encoded.
            (_, Credentials::Sas(signature)) => pairs.push(signature.trim_start_matches('?').to_owned()),
            (Some(keys), Credentials::Key { .. }) => {
                let signed = sign::Signable {
                    method: method.as_str(),
                    path: &whole,
                    query,
                    headers: &headers,
                    length: body.left(),
                };
                headers.push(("authorization".into(), signed.authorization(&keys)));
            }
            (Some(keys), _) => headers.push(("authorization".into(), format!("Bearer {}", keys.secret))),
            (None, _) => {}
        }
        let mark = if pairs.is_empty() { "" } else { "?" };
        let url = format!("{}{path}{mark}{}", self.site.url, pairs.join("&"));
        let mut request = Request::builder().method(method).uri(url);
        for (name, value) in &headers {
            request = request.header(name, http::HeaderValue::from_bytes(value.as_bytes())?);
        }
        request.body(body)
    }

    fn asked<'a>(&'a self, about: About<'a>) -> Asked<'a> {
        Asked { site: &self.site, about, said: answer::said }
    }

    /// The path of an object. Fails for names that Azure would alter, because the request would reach another blob.
    async fn object_path(&self, web: &Web, (bucket, object): Object<'_>) -> Result<String, OriginError> {
        self.path_of(web, bucket, object.as_str()).await
    }

    /// Like [`Self::object_path`], but in a Data Lake the marker `out/` has the path of the directory `out`.
    async fn path_or_directory(
        &self,
        web: &Web,
        (bucket, object): Object<'_>,
    ) -> Result<String, OriginError> {
        match directories::of_marker(object.as_str()) {
            Some(directory) if self.has_directories(web, bucket).await? => {
                self.path_of(web, bucket, directory).await
            }
            _ => self.object_path(web, (bucket, object)).await,
        }
    }

    async fn path_of(&self, web: &Web, bucket: &RemoteBucket, name: &str) -> Result<String, OriginError> {
        let refused = |why| Err(About::object(&self.site, bucket, name).unsupported(why));
        if name.split('/').any(|part| part.ends_with('.')) {
            return refused("Azure has no names with a part that ends with a dot");
        }
        if name.contains('\\') {
            return refused("Azure has no names with a backslash: it would take it for a slash");
        }
        if name.split('/').any(str::is_empty) && self.has_directories(web, bucket).await? {
            return refused("Azure Data Lake has no names with an empty part: it would drop a slash");
        }
        Ok(format!("/{}/{}", bucket.name, utf8_percent_encode(name, PATH)))
    }

    /// Whether the account is a Data Lake. An account counts as none while it is empty, or refuses listings.
    async fn has_directories(&self, web: &Web, bucket: &RemoteBucket) -> Result<bool, OriginError> {
        if self.is_lake.lock().is_none() {
            let all = list::Scope { prefix: String::new(), delimiter: None };
            match list::part(self, web, (bucket, &all), None, 1).await {
                Ok(_) | Err(OriginError::Denied { .. } | OriginError::BucketNotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(*self.is_lake.lock() == Some(true))
    }
}

/// The path of a bucket.
fn bucket_path(bucket: &RemoteBucket) -> String {
    format!("/{}", bucket.name)
}
