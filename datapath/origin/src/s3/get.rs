//! HEAD and GET of an object.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::header::TRANSFER_ENCODING;
use http::{Method, Response, StatusCode};
use weir_types::{ObjectName, RangeSpec};

use super::client::{Ask, Client};
use super::facts;
use crate::backend::{Accepts, Object};
use crate::download::{self, Opened, Opens};
use crate::endpoint::{Endpoint, Site};
use crate::rest::{About, Answer, Incoming, count_bytes, range_header, size, wanted};
use crate::{OriginError, OriginObject, OriginStream, RemoteBucket};

impl Opens for (Arc<Client>, Arc<Endpoint>) {
    fn site(&self) -> &Site {
        &self.1
    }

    fn open<'a>(
        &'a self,
        object: Object<'a>,
        range: Option<RangeSpec>,
        accepts: &'a Accepts,
    ) -> Answer<'a, Opened> {
        Box::pin(self.0.open(&self.1, object.0, object.1, range, accepts))
    }
}

impl Client {
    pub(crate) async fn head(
        &self,
        bucket: &RemoteBucket,
        object: &ObjectName,
    ) -> Result<OriginObject, OriginError> {
        let endpoint = self.route(bucket, object.as_str()).await?;
        let about = About::object(&endpoint, bucket, object.as_str());
        let _waiter = self.core.shared.admit_read(&endpoint)?;
        let response = self.note(bucket, self.ask_head(&endpoint, about, bucket, object).await)?;
        let size = match size(&response) {
            Some(size) => size,
            None => self.size_by_range(&endpoint, about, bucket, object, etag(&response)).await?,
        };
        Ok(facts::object(&response, size))
    }

    /// Asks for an object, in the version that the bucket names, and as it is stored.
    ///
    /// A front end such as Cloudflare's unpacks a gzip object unless the request accepts gzip, and packs other objects if
    /// it does. It weakens the ETag of each answer that it has altered. So a weak ETag leads to a second request.
    async fn ask_object(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        method: Method,
        (bucket, object): Object<'_>,
        headers: Vec<(&'static str, String)>,
    ) -> Result<Response<Incoming>, OriginError> {
        let version = bucket.version_query();
        let ask = Ask { query: version.as_slice(), ..Ask::of_object(method, &bucket.name, object, headers) };
        let plain = self.ask(endpoint, about, &ask).await?;
        if !is_weak(&plain) || endpoint.has_weak_etags.load(Ordering::Relaxed) {
            return Ok(plain);
        }
        let packed = self.ask(endpoint, about, &Ask { accepts_gzip: true, ..ask }).await?;
        if is_weak(&packed) {
            endpoint.has_weak_etags.store(true, Ordering::Relaxed);
            return Ok(plain);
        }
        Ok(packed)
    }

    async fn ask_head(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        bucket: &RemoteBucket,
        object: &ObjectName,
    ) -> Result<Response<Incoming>, OriginError> {
        let headers = vec![("x-amz-checksum-mode", "ENABLED".to_owned())];
        let response = self.ask_object(endpoint, about, Method::HEAD, (bucket, object), headers).await;
        // A response to HEAD has no error code, so only a GET tells whether the origin rejects the credentials.
        if let Err(OriginError::Denied { status, .. }) = &response
            && endpoint.credentials().is_some()
            && (*status == 400 || *status == 403 && endpoint.may_probe())
        {
            let probe =
                Ask::of_object(Method::GET, &bucket.name, object, vec![("range", "bytes=0-0".into())]);
            if let Err(refusal) = self.ask_once(endpoint, about, &probe).await
                && refusal.error.is_about_credentials()
            {
                return Err(refusal.error);
            }
        }
        response
    }

    /// Resolves when the response head has arrived and matches the request.
    pub(crate) async fn get(
        self: Arc<Self>,
        bucket: &RemoteBucket,
        object: &ObjectName,
        range: Option<RangeSpec>,
        accepts: Accepts,
    ) -> Result<OriginStream, OriginError> {
        // Wait for the bucket's rate limit before taking one of the limited stream permits, so that other buckets are
        // not held up.
        let endpoint = self.route(bucket, object.as_str()).await?;
        let (shared, origin) = (self.core.shared.clone(), Box::new((self.clone(), endpoint)));
        self.note(bucket, download::begin(shared, origin, (bucket, object), range, &accepts).await)
    }

    /// Sends one GET and checks the response head against the request.
    pub(super) async fn open(
        &self,
        endpoint: &Endpoint,
        bucket: &RemoteBucket,
        object: &ObjectName,
        range: Option<RangeSpec>,
        accepts: &Accepts,
    ) -> Result<Opened, OriginError> {
        let if_match = accepts.only();
        let about = About { if_match, ..About::object(endpoint, bucket, object.as_str()) };
        let mut headers = Vec::new();
        match range {
            // With a range, servers refuse the checksum mode, or answer with the checksum of the range.
            None => headers.push(("x-amz-checksum-mode", "ENABLED".to_owned())),
            Some(range) => headers.push(("range", range_header(range))),
        }
        headers.extend(if_match.and_then(facts::quoted_etag).map(|etag| ("if-match", etag)));
        // A weak ETag has its quotes already.
        let quoted = |etag: &str| facts::quoted_etag(etag).unwrap_or_else(|| etag.to_owned());
        headers.extend(accepts.except().map(|etag| ("if-none-match", quoted(etag))));
        let response = self.ask_object(endpoint, about, Method::GET, (bucket, object), headers).await?;
        // Some servers ignore If-Match, so the ETag of the answer decides.
        if let Some(expected) = if_match
            && etag(&response).as_deref() != Some(expected)
        {
            return Err(OriginError::Changed { place: about.place(), expected: expected.to_owned() });
        }
        let size = match size(&response) {
            Some(size) => size,
            None => self.size_of(endpoint, about, bucket, object, etag(&response)).await?,
        };
        let wanted = wanted(about, range, size, &response)?;
        let facts = facts::object(&response, size);
        Ok(Opened { facts, wanted, body: response.into_body() })
    }

    /// The size of an object whose GET does not state it. Its body is chunked, or ends with the connection.
    async fn size_of(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        bucket: &RemoteBucket,
        object: &ObjectName,
        expected: Option<String>,
    ) -> Result<u64, OriginError> {
        let response = self.ask_head(endpoint, about, bucket, object).await?;
        match size(&response) {
            Some(size) => same(about, expected, etag(&response)).map(|()| size),
            None => self.size_by_range(endpoint, about, bucket, object, expected).await,
        }
    }

    /// The size of an object if neither GET nor HEAD states it. The answer to a range request contains the size.
    /// A server that ignores the range sends the whole object, and its bytes are counted.
    async fn size_by_range(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        bucket: &RemoteBucket,
        object: &ObjectName,
        expected: Option<String>,
    ) -> Result<u64, OriginError> {
        let headers = vec![("range", range_header(RangeSpec::From(0, Some(0))))];
        match self.ask_object(endpoint, about, Method::GET, (bucket, object), headers).await {
            Ok(response) => {
                same(about, expected, etag(&response))?;
                match size(&response) {
                    Some(size) => Ok(size),
                    // Only a chunked body shows whether it is complete.
                    None if response.status() == StatusCode::OK
                        && response.headers().contains_key(TRANSFER_ENCODING) =>
                    {
                        let counted =
                            count_bytes(response.into_body(), self.core.shared.config.stall_max).await;
                        counted.map_err(|got| about.protocol("a whole body", got))
                    }
                    None => {
                        Err(about.protocol("Content-Length or Content-Range", "a response without a size"))
                    }
                }
            }
            // An empty object has no first byte, so the range is refused.
            Err(OriginError::Range { size: 0, .. }) => Ok(0),
            Err(error) => Err(error),
        }
    }
}

/// Checks that two answers are about the same version of an object. If it changed in between, the next try
/// sees the new version.
fn same(about: About<'_>, expected: Option<String>, got: Option<String>) -> Result<(), OriginError> {
    if expected == got {
        return Ok(());
    }
    let got = format!("two responses with ETags {expected:?} and {got:?}");
    Err(about.protocol("one version of the object", got))
}

fn is_weak(response: &Response<Incoming>) -> bool {
    etag(response).is_some_and(|etag| etag.starts_with("W/"))
}

fn etag(response: &Response<Incoming>) -> Option<String> {
    facts::etag(response.headers())
}
