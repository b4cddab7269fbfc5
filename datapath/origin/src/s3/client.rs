//! The requests to S3: their connections, their signatures, and the lessons that an endpoint draws from a refusal.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use http::{Method, Request, Response};
use weir_types::limits::ORIGIN_XML_BYTES_MAX;
use weir_types::{BucketName, ObjectName, PassedHeaders, Provider, Reach};
use weir_xml::Element;

use super::route::Routes;
use super::sign::{EMPTY_SHA256, sign};
use crate::endpoint::{Endpoint, SignedFor};
use crate::rest::{About, Built, Incoming, Outgoing, Pool, Refusal, Shared, Temporary, Unanswered};
use crate::{OriginConfig, OriginError, RemoteBucket};

/// The S3 endpoints, which all origin threads share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(super) shared: Arc<Shared>,
    pub(super) endpoints: Vec<Arc<Endpoint>>,
    pub(super) routes: Routes,
}

impl Core {
    pub(crate) fn new(shared: Arc<Shared>, origins: &[OriginConfig]) -> Result<Self, OriginError> {
        let endpoints = origins.iter().map(|o| Endpoint::new(o).map(Arc::new)).collect::<Result<_, _>>()?;
        Ok(Self { shared, endpoints, routes: Routes::default() })
    }

    pub(crate) fn serves(&self, provider: Provider) -> bool {
        self.shared.config.bucket_endpoints && provider == Provider::Aws
            || self.endpoints.iter().any(|e| e.provider == provider)
    }
}

/// The client: the endpoints, and the connections to them.
#[derive(Debug)]
pub(crate) struct Client {
    pub(super) core: Arc<Core>,
    pub(super) http: Pool,
}

/// Takes the rows of a long document while it is parsed, so that they never fill a tree.
pub(super) trait Rows: Default {
    /// Looks at a child of the root. Returns whether it was a row, which the tree then lacks.
    fn take(&mut self, child: &Element) -> bool;

    fn parse(xml: &[u8]) -> Result<(Element, Self), String> {
        let mut rows = Self::default();
        Ok((Element::parse_rows(xml, 1, |child| rows.take(child))?, rows))
    }
}

impl Rows for () {
    fn take(&mut self, _: &Element) -> bool {
        false
    }
}

/// One request before it is signed.
pub(super) struct Ask<'a> {
    pub(super) method: Method,
    pub(super) bucket: Option<&'a BucketName>,
    pub(super) key: &'a str,
    pub(super) query: &'a [(&'a str, &'a str)],
    /// Additional headers, with names in lower case. All of them are signed.
    pub(super) headers: Vec<(&'static str, String)>,
    /// Whether the answer may have `Content-Encoding: gzip`, even if the server would rather unpack the object.
    pub(super) accepts_gzip: bool,
}

impl<'a> Ask<'a> {
    /// A GET of the bucket with a query.
    pub(super) fn of_bucket(bucket: &'a BucketName, query: &'a [(&'a str, &'a str)]) -> Self {
        Self {
            method: Method::GET,
            bucket: Some(bucket),
            key: "",
            query,
            headers: Vec::new(),
            accepts_gzip: false,
        }
    }

    /// A GET or HEAD of an object.
    pub(super) fn of_object(
        method: Method,
        bucket: &'a BucketName,
        object: &'a ObjectName,
        headers: Vec<(&'static str, String)>,
    ) -> Self {
        Self { method, bucket: Some(bucket), key: object.as_str(), query: &[], headers, accepts_gzip: false }
    }
}

impl Client {
    pub(crate) fn new(core: Arc<Core>) -> Result<Self, OriginError> {
        let config = &core.shared.config;
        let tls = config.bucket_endpoints
            || core.endpoints.iter().any(|e| e.tls || e.config.events.starts_with("https:"));
        let http = Pool::new(config, Some(Reach::Host), tls)
            .map_err(|e| OriginError::Config { place: "certificates".into(), got: e.to_string() })?;
        Ok(Self { core, http })
    }

    /// Sends the request until the origin answers with success, or with an error that a retry would not
    /// change.
    pub(super) async fn ask(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        ask: &Ask<'_>,
    ) -> Result<Response<Incoming>, OriginError> {
        self.core.shared.retry((endpoint, about), || self.ask_once(endpoint, about, ask)).await
    }

    /// Like [`Self::ask`], for an answer that is an XML document with the root element `root`.
    pub(super) async fn document(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        ask: &Ask<'_>,
        root: &'static str,
    ) -> Result<Element, OriginError> {
        self.document_with_rows(endpoint, about, ask, root).await.map(|(root, ())| root)
    }

    /// Like [`Self::document`], for a long document.
    pub(super) async fn document_with_rows<R: Rows>(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        ask: &Ask<'_>,
        root: &'static str,
    ) -> Result<(Element, R), OriginError> {
        let once = || async {
            let response = self.ask_once(endpoint, about, ask).await?;
            endpoint.list_order.note_answer(response.headers());
            self.read_document(about, response, root).await
        };
        self.core.shared.retry((endpoint, about), once).await
    }

    pub(super) async fn ask_once(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        ask: &Ask<'_>,
    ) -> Result<Response<Incoming>, Refusal> {
        let of_reads = |bucket: &RemoteBucket| {
            bucket.passed.only(&[PassedHeaders::OWNER, PassedHeaders::PAYER, PassedHeaders::UNSIGNED])
        };
        let request =
            request(endpoint, ask, &about.bucket.map(of_reads).unwrap_or_default(), SystemTime::now());
        self.exchange(endpoint, about, request, std::future::ready(())).await
    }

    /// Sends one request. The time limit for the answer begins when `sent` resolves. An answer that comes
    /// earlier counts too.
    pub(super) async fn exchange(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        request: Built,
        sent: impl Future,
    ) -> Result<Response<Incoming>, Refusal> {
        let request = self.core.shared.admit(about, request)?;
        let is_change = !request.method().is_safe();
        let signed_for = request.extensions().get::<SignedFor>().cloned().unwrap_or_default();
        let answer = pin!(self.http.send(request).map_err(|why| explained(endpoint, why)));
        let response = self.core.shared.answer(endpoint, (about, is_change), answer, pin!(sent)).await?;
        self.core.shared.problems.note_status(endpoint, response.status());
        let bucket = about.bucket.map(|bucket| &bucket.name);
        bucket.inspect(|bucket| endpoint.note_accepted((bucket, about.object), is_change, response.status()));
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        // The body only adds detail to the error. If it cannot be read, the status alone must do.
        let body = self.read(body).await.unwrap_or_default();
        let mut refusal = Refusal::of_s3(about, head.status, &head.headers, &body);
        if let (Some(bucket), Some(temporary)) = (bucket, &mut refusal.temporary) {
            let changed = is_change.then_some(about.object);
            temporary.after =
                endpoint.slow_down((bucket, about.object), changed, &refusal.error, temporary.after);
        }
        if endpoint.learn(bucket, &signed_for, &head.headers, &refusal.error).await {
            refusal.temporary = Some(Temporary::default());
        }
        if refusal.error.is_denied_by_policy() && endpoint.credentials().is_none() {
            self.core.shared.problems.denies_unsigned.store(true, Ordering::Relaxed);
        }
        if refusal.error.is_about_credentials() {
            self.core.shared.note_rejection(endpoint, &refusal.error);
        }
        Err(refusal)
    }

    pub(super) async fn read_document<R: Rows>(
        &self,
        about: About<'_>,
        response: Response<Incoming>,
        root: &'static str,
    ) -> Result<(Element, R), Refusal> {
        let (head, body) = self.core.shared.whole(about, response, ORIGIN_XML_BYTES_MAX).await?.into_parts();
        let (document, rows) = R::parse(&body).map_err(|got| Refusal::lasting(about.protocol(root, got)))?;
        match document.name.as_str() {
            name if name == root => Ok((document, rows)),
            // Some servers, such as moto, end the root element's name with `Response` instead of `Result`.
            name if name.strip_suffix("Response").is_some_and(|n| root.strip_suffix("Result") == Some(n)) => {
                Ok((document, rows))
            }
            "Error" => Err(Refusal::of_document(about, &document, &head.headers)),
            name => Err(Refusal::lasting(
                about.protocol(root, format!("<{name}>; is this the endpoint of an S3 service?")),
            )),
        }
    }

    /// Reads a body that is no larger than a document. The error says why it failed.
    pub(super) async fn read(&self, body: Incoming) -> Result<Vec<u8>, String> {
        self.core.shared.read(body, ORIGIN_XML_BYTES_MAX).await
    }
}

/// Adds advice to the cause. An endpoint with a barred address counts as unreachable, so it is a problem for the operator.
fn explained(endpoint: &Endpoint, why: Unanswered) -> Unanswered {
    if matches!(why, Unanswered::Withheld(_)) {
        return why;
    }
    let mut got = why.to_string();
    if endpoint.tls && got.contains("InvalidContentType") {
        got.push_str("; the endpoint does not speak TLS: use http://");
    }
    Unanswered::Failed(got)
}

/// A client's headers, and the consent to pay if the endpoint's configuration gives it.
pub(super) fn passed_to(
    endpoint: &Endpoint,
    passed: &PassedHeaders,
) -> impl Iterator<Item = (&'static str, String)> {
    let pays = endpoint.config.requester_pays && !passed.has(PassedHeaders::PAYER);
    let sent = passed.iter().filter(|(name, _)| *name != PassedHeaders::UNSIGNED);
    sent.cloned().chain(pays.then(|| (PassedHeaders::PAYER, "requester".to_owned())))
}

/// The signed request.
fn request(
    endpoint: &Endpoint,
    ask: &Ask<'_>,
    passed: &PassedHeaders,
    now: SystemTime,
) -> Result<Request<Outgoing>, http::Error> {
    let target = endpoint.target(ask.bucket, ask.key, ask.query);
    let mut headers = ask.headers.clone();
    headers.extend(passed_to(endpoint, passed));
    let keys = endpoint.credentials().filter(|_| !passed.has(PassedHeaders::UNSIGNED));
    sign((ask.method.as_str(), &target, EMPTY_SHA256), &mut headers, (&endpoint.region, now), keys);
    let mut request = target.request(&ask.method);
    for (name, value) in &headers {
        request = request.header(*name, value);
    }
    if ask.accepts_gzip || endpoint.decompresses() {
        // This header is not signed: the front ends of Google and Cloudflare change it before the signature is checked.
        request = request.header(http::header::ACCEPT_ENCODING, "gzip");
    }
    request.body(Outgoing::memory(Bytes::new()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Credentials, OriginConfig};

    /// The headers of a request for an object, and its Authorization header, which lists the signed ones.
    fn sent(change: impl FnOnce(&mut OriginConfig)) -> (http::HeaderMap, String) {
        let mut config = OriginConfig {
            credentials: Credentials::key("AKIDWEIR", "secret"),
            ..OriginConfig::s3("https://storage.googleapis.com")
        };
        change(&mut config);
        let endpoint = Endpoint::new(&config).unwrap();
        let (bucket, object) = (BucketName::new("b").unwrap(), ObjectName::new("o").unwrap());
        let ask = Ask::of_object(Method::GET, &bucket, &object, Vec::new());
        let request = request(&endpoint, &ask, &PassedHeaders::default(), SystemTime::UNIX_EPOCH).unwrap();
        let authorization = request.headers().get("authorization").unwrap().to_str().unwrap().to_owned();
        (request.headers().clone(), authorization)
    }

    #[test]
    fn google_does_not_decompress_objects() {
        let (headers, authorization) = sent(|_| {});
        assert_eq!(headers.get("accept-encoding").unwrap(), "gzip");
        assert!(!authorization.contains("accept-encoding"), "{authorization}");
        // With other origins, a proxy might compress the answer if the request accepted it.
        let (headers, _) = sent(|c| c.endpoint = "https://s3.example.com".into());
        assert_eq!(headers.get("accept-encoding"), None);
    }

    #[test]
    fn the_requester_pays_where_configured() {
        let (headers, authorization) = sent(|c| c.requester_pays = true);
        assert_eq!(headers.get("x-amz-request-payer").unwrap(), "requester");
        assert!(authorization.contains(";x-amz-request-payer,"), "{authorization}");
        assert_eq!(sent(|_| {}).0.get("x-amz-request-payer"), None);
    }
}
