//! Requests that change something at an origin. A change without an answer may have been carried out, so each
//! error says whether that is possible.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use weir_types::{ObjectName, PassedHeaders};
use weir_xml::Element;

use super::client::{Client, passed_to};
use super::sign;
use crate::endpoint::Endpoint;
use crate::rest::{About, Incoming, Outgoing, Refusal, Retries, Temporary};
use crate::{ChangeConditions, EarlyHead, OriginError, OriginFields, RemoteBucket, Written};

/// The header that asks for encryption. The names of the headers with its details begin with this one.
const ENCRYPTION: &str = "x-amz-server-side-encryption";

/// One request before it is signed.
pub(super) struct Ask<'a> {
    pub(super) method: Method,
    pub(super) bucket: &'a RemoteBucket,
    pub(super) key: &'a str,
    pub(super) query: Vec<(&'a str, &'a str)>,
    /// Names in lower case. All of them are signed.
    pub(super) headers: Vec<(String, String)>,
    /// SHA-256 of the body, or [`weir_sigv4::UNSIGNED_PAYLOAD`].
    pub(super) hash: String,
    /// How much longer than usual the origin may take to begin its answer.
    pub(super) silence: Duration,
    /// Gets the head of an answer whose result follows in a document.
    pub(super) early: Option<&'a EarlyHead>,
    /// Whether the next tries send `If-Match` without quotes.
    has_bare_etag: AtomicBool,
}

impl<'a> Ask<'a> {
    pub(super) fn new(method: Method, bucket: &'a RemoteBucket, key: &'a str, hash: String) -> Self {
        Self {
            method,
            bucket,
            key,
            query: Vec::new(),
            headers: Vec::new(),
            hash,
            silence: Duration::ZERO,
            early: None,
            has_bare_etag: AtomicBool::new(false),
        }
    }

    pub(super) fn header(&mut self, name: &str, value: impl Into<String>) {
        self.headers.push((name.to_owned(), value.into()));
    }

    pub(super) fn conditions(&mut self, conditions: &ChangeConditions) {
        let fields = [("if-match", &conditions.if_match), ("if-none-match", &conditions.if_none_match)];
        for (name, value) in fields {
            value.iter().for_each(|value| self.header(name, value));
        }
    }

    /// The ETag of `If-Match` without its quotes, if that header has a single strong one.
    fn expected_etag(&self) -> Option<&str> {
        let (_, value) = self.headers.iter().find(|(name, _)| name == "if-match")?;
        value.strip_prefix('"')?.strip_suffix('"').filter(|etag| !etag.contains(['"', ',', '*']))
    }

    /// Whether this is a PutObject, a CopyObject or a CreateMultipartUpload.
    fn begins_object(&self) -> bool {
        match self.query.as_slice() {
            [] => self.method == Method::PUT,
            query => self.method == Method::POST && query == [("uploads", "")],
        }
    }

    /// The headers, with the additions and the form that this endpoint needs.
    fn headers_for(&self, endpoint: &Endpoint) -> Vec<(String, String)> {
        let (mut headers, config) = (self.headers.clone(), &endpoint.config);
        let is_copy = headers.iter().any(|(name, _)| name == "x-amz-copy-source");
        let passed = passed_to(endpoint, &self.bucket.passed);
        let passed = passed.filter(|(name, _)| is_copy || *name != PassedHeaders::SOURCE_OWNER);
        headers.extend(passed.map(|(name, value)| (name.to_owned(), value)));
        if !config.sse.is_empty()
            && self.begins_object()
            && !headers.iter().any(|(name, _)| name.starts_with(ENCRYPTION))
        {
            headers.push((ENCRYPTION.into(), config.sse.clone()));
            if !config.sse_kms_key_id.is_empty() {
                headers.push((format!("{ENCRYPTION}-aws-kms-key-id"), config.sse_kms_key_id.clone()));
            }
        }
        if let Some(etag) = self.expected_etag().filter(|_| self.has_bare_etag.load(Ordering::Relaxed)) {
            headers.retain(|(name, _)| name != "if-match");
            headers.push(("if-match".into(), etag.into()));
        }
        headers
    }

    fn request(&self, endpoint: &Endpoint, body: Outgoing) -> Result<Request<Outgoing>, http::Error> {
        let target = endpoint.target(Some(&self.bucket.name), self.key, &self.query);
        let mut headers = self.headers_for(endpoint);
        let asked = (self.method.as_str(), &target, self.hash.as_str());
        sign::sign(asked, &mut headers, (&endpoint.region, SystemTime::now()), endpoint.credentials());
        let mut request = target.request(&self.method);
        for (name, value) in &headers {
            // Metadata may have any characters, so the value goes as bytes.
            request = request.header(name.as_str(), http::HeaderValue::from_bytes(value.as_bytes())?);
        }
        // Without this, an empty body would have no length.
        let length = hyper::body::Body::size_hint(&body).exact().unwrap_or(0);
        request.header(http::header::CONTENT_LENGTH, length).body(body)
    }
}

/// The tries of one change.
pub(super) struct Tries<'c> {
    client: &'c Client,
    ask: &'c Ask<'c>,
    retries: Retries,
    unsure: bool,
}

impl<'c> Tries<'c> {
    /// Waits until the bucket's pace of changes allows the first try.
    pub(super) async fn begin(
        client: &'c Client,
        endpoint: &Endpoint,
        ask: &'c Ask<'c>,
    ) -> Result<Self, OriginError> {
        let patience = client.core.shared.patience();
        endpoint.ready_to_change((&ask.bucket.name, ask.key), patience).await?;
        ask.has_bare_etag.store(endpoint.needs_bare_etags.load(Ordering::Relaxed), Ordering::Relaxed);
        Ok(Self { client, ask, retries: Retries::new(patience), unsure: false })
    }

    /// Waits before the next try, or returns the error if there is none. `whole`: the origin may have got the
    /// whole request.
    pub(super) async fn next(&mut self, refusal: Refusal, whole: bool) -> Result<(), OriginError> {
        self.unsure |= whole && refusal.error.may_be_carried_out();
        if matches!(refusal.error, OriginError::Changed { .. }) && self.may_be_about_quotes().await {
            self.ask.has_bare_etag.store(true, Ordering::Relaxed);
            return Ok(());
        }
        let patient = |t: Temporary| Temporary { throttled: t.throttled || whole, ..t };
        let refusal = Refusal { temporary: refusal.temporary.map(patient), ..refusal };
        self.client.core.shared.pause(&mut self.retries, refusal).await.map_err(|error| self.ended_by(error))
    }

    /// Whether the object has the quoted ETag that the origin has just refused.
    async fn may_be_about_quotes(&self) -> bool {
        let etag = self.ask.expected_etag().filter(|_| !self.ask.has_bare_etag.load(Ordering::Relaxed));
        let (Some(etag), Ok(object)) = (etag, ObjectName::new(self.ask.key)) else { return false };
        let found = Box::pin(self.client.head(self.ask.bucket, &object)).await;
        found.is_ok_and(|found| found.etag.as_deref() == Some(etag))
    }

    /// The error of the whole change, if `error` ends its tries.
    pub(super) fn ended_by(&self, error: OriginError) -> OriginError {
        if self.unsure { error.unsure() } else { error }
    }
}

impl Client {
    /// Sends the request once. The flag says whether the origin may have got all of it.
    pub(super) async fn change_once(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        ask: &Ask<'_>,
        mut body: Outgoing,
    ) -> (Result<Response<Incoming>, Refusal>, bool) {
        let taken = body.report();
        let sent = async {
            let _ = taken.over.await;
            if !ask.silence.is_zero() {
                tokio::time::sleep(ask.silence).await;
            }
        };
        let answer = self.exchange(endpoint, about, ask.request(endpoint, body), sent).await;
        if answer.is_ok() && ask.has_bare_etag.load(Ordering::Relaxed) {
            endpoint.needs_bare_etags.store(true, Ordering::Relaxed);
        }
        (answer, taken.whole.load(Ordering::Acquire))
    }

    /// Sends a change with a body in memory, until the origin has carried it out or refuses it.
    pub(super) async fn change(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        ask: &Ask<'_>,
        body: &Bytes,
    ) -> Result<Response<Incoming>, OriginError> {
        let mut tries = Tries::begin(self, endpoint, ask).await?;
        loop {
            let body = Outgoing::memory(body.clone());
            match self.change_once(endpoint, about, ask, body).await {
                (Ok(response), _) => return Ok(response),
                (Err(refusal), whole) => tries.next(refusal, whole).await?,
            }
        }
    }

    /// Like [`Self::change`], for an answer that is an XML document with the root element `root`. S3 may begin
    /// such an answer with status 200 before it knows the result, and then report an error in the document.
    pub(super) async fn change_by_document(
        &self,
        endpoint: &Endpoint,
        about: About<'_>,
        ask: &Ask<'_>,
        body: &Bytes,
        root: &'static str,
    ) -> Result<(Element, HeaderMap), OriginError> {
        let mut tries = Tries::begin(self, endpoint, ask).await?;
        loop {
            let refused = match self.change_once(endpoint, about, ask, Outgoing::memory(body.clone())).await {
                (Ok(response), _) => {
                    let head = response.headers().clone();
                    if let Some(early) = ask.early {
                        early.set(written(&head));
                    }
                    match self.read_document(about, response, root).await.map(|(root, ())| root) {
                        Ok(document) => return Ok((document, head)),
                        Err(refusal) => (refusal, true),
                    }
                }
                (Err(refusal), whole) => (refusal, whole),
            };
            tries.next(refused.0, refused.1).await?;
        }
    }
}

/// The result of a change, from the head of its answer.
pub(super) fn written(head: &HeaderMap) -> Written {
    let text = |name: &str| head.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    Written {
        etag: super::facts::etag(head),
        version: text("x-amz-version-id").filter(|version| version != "null"),
        modified: text("date").and_then(|date| httpdate::parse_http_date(&date).ok()),
        fields: OriginFields::of_head(head),
    }
}
