//! One request and its answer: pooled connections, time limits, and retries after temporary failures.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rand::Rng;
use weir_types::limits::{IO_BUFFER_BYTES, ORIGIN_XML_BYTES_MAX};

use super::Shared;
use super::outgoing::{Outgoing, Source};
use super::refusal::{About, Refusal, Said};
use super::retry::{Retries, Temporary};
use crate::OriginError;
use crate::endpoint::Site;

/// Header lines of an answer. 2 KiB of user metadata can be 1,024 pairs. The rest is for the server's own
/// headers.
const ANSWER_HEADERS_MAX: usize = 1200;
/// Time after which an idle connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The part of the time for busy origins that a change without an answer may take. Clients wait a minute for an
/// answer, so the node must give up before that.
const PATIENCE: f64 = 5.0 / 6.0;

/// A request, or why it cannot be sent.
pub(crate) type Built = Result<Request<Outgoing>, http::Error>;

/// The context of a request: where it goes, what it is about, and how the origin's errors are read.
#[derive(Clone, Copy)]
pub(crate) struct Asked<'a> {
    pub(crate) site: &'a Site,
    pub(crate) about: About<'a>,
    pub(crate) said: fn(&HeaderMap, &[u8]) -> Said,
}

/// The client of one thread: shared state, and its own connections.
#[derive(Debug)]
pub(crate) struct Web {
    pub(super) shared: Arc<Shared>,
    http: Client<HttpsConnector<HttpConnector>, Outgoing>,
}

impl Web {
    pub(crate) fn new(shared: Arc<Shared>) -> Result<Self, OriginError> {
        let config = &shared.config;
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        tcp.set_connect_timeout(Some(config.connect_max));
        // Ends requests whose bodies the origin does not take.
        tcp.set_tcp_user_timeout(Some(config.stall_max));
        let tls = hyper_rustls::HttpsConnectorBuilder::new();
        // An empty endpoint is the service's public one.
        let tls = if config.origins.iter().all(|origin| origin.endpoint.starts_with("http://")) {
            // No endpoint uses TLS, so the system's certificates are not needed and may be missing.
            let none = rustls::RootCertStore::empty();
            let plain = rustls::ClientConfig::builder().with_root_certificates(none);
            tls.with_tls_config(plain.with_no_client_auth())
        } else {
            tls.with_native_roots()
                .map_err(|e| OriginError::Config { place: "certificates".into(), got: e.to_string() })?
        };
        let http = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(config.streams_max)
            .http1_max_buf_size(IO_BUFFER_BYTES)
            .http1_max_headers(ANSWER_HEADERS_MAX)
            .build(tls.https_or_http().enable_http1().wrap_connector(tcp));
        Ok(Self { shared, http })
    }

    /// Waits until a request for the bucket may leave.
    pub(crate) async fn ready(&self, site: &Site, about: About<'_>) -> Result<(), OriginError> {
        site.ready(about.bucket.map(|bucket| &bucket.name), self.shared.config.throttled_max).await
    }

    /// Sends a request until the origin answers with success, or with an error that a retry would not change. Each try
    /// builds the request anew, with the current credential.
    pub(crate) async fn ask(
        &self,
        asked: Asked<'_>,
        build: impl Fn() -> Built + Send + Sync,
    ) -> Result<Response<Incoming>, OriginError> {
        let mut retries = Retries::new(self.shared.config.throttled_max);
        loop {
            match self.exchange(asked, build(), std::future::ready(())).await {
                Ok(response) => return Ok(response),
                Err(refusal) => self.pause(&mut retries, refusal).await?,
            }
        }
    }

    /// Like [`Self::ask`], with the whole body of the answer.
    pub(crate) async fn document(
        &self,
        asked: Asked<'_>,
        build: impl Fn() -> Built + Send + Sync,
    ) -> Result<Response<Vec<u8>>, OriginError> {
        let mut retries = Retries::new(self.shared.config.throttled_max);
        loop {
            let answer = match self.exchange(asked, build(), std::future::ready(())).await {
                Ok(response) => self.whole(asked.about, response).await,
                Err(refusal) => Err(refusal),
            };
            match answer {
                Ok(document) => return Ok(document),
                Err(refusal) => self.pause(&mut retries, refusal).await?,
            }
        }
    }

    /// Sends a change until the origin has carried it out or refuses it. `read` gets the whole answer, and finds errors
    /// that came with a status of success. After an [`OriginError::Unsure`] the change may have been carried out.
    pub(crate) async fn change<T>(
        &self,
        asked: Asked<'_>,
        mut body: Source<'_>,
        build: impl Fn(Outgoing) -> Built + Send + Sync,
        read: impl Fn(&Response<Vec<u8>>) -> Result<T, Refusal> + Send + Sync,
    ) -> Result<T, OriginError> {
        let mut retries = Retries::new(self.shared.config.throttled_max.mul_f64(PATIENCE));
        let mut unsure = false;
        loop {
            let mut body = body.next().await?;
            let (taken, length) = (body.report(), body.left());
            let request = build(body).map(|mut request| {
                // Without this, an empty body would have no length.
                request.headers_mut().insert(http::header::CONTENT_LENGTH, length.into());
                request
            });
            let answer = match self.exchange(asked, request, taken.over).await {
                Ok(response) => self.whole(asked.about, response).await.and_then(|answer| read(&answer)),
                Err(refusal) => Err(refusal),
            };
            let mut refusal = match answer {
                Ok(done) => return Ok(done),
                Err(refusal) => refusal,
            };
            let whole = taken.whole.load(Ordering::Acquire);
            unsure |= whole && refusal.temporary.is_some();
            if let Some(temporary) = &mut refusal.temporary {
                temporary.throttled |= whole;
            }
            self.pause(&mut retries, refusal).await.map_err(|error| match unsure {
                true => OriginError::Unsure(Box::new(error)),
                false => error,
            })?;
        }
    }

    /// Waits before the next try. Returns the error if no try is left.
    async fn pause(&self, retries: &mut Retries, refusal: Refusal) -> Result<(), OriginError> {
        let Some(temporary) = refusal.temporary else { return Err(refusal.error) };
        self.shared.counters.failures.fetch_add(1, Ordering::Relaxed);
        let chance: f64 = rand::rng().random();
        let Some(pause) = retries.pause(temporary, chance) else { return Err(refusal.error) };
        self.shared.counters.retries.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Sends one request. The time limit for the answer begins when `sent` resolves. An answer that comes
    /// earlier counts too.
    async fn exchange(
        &self,
        Asked { site, about, said }: Asked<'_>,
        request: Built,
        sent: impl Future + Send,
    ) -> Result<Response<Incoming>, Refusal> {
        let silent = |got: String| {
            site.note_silence(&got);
            let error = OriginError::Unreachable { endpoint: site.url.clone(), got };
            Refusal { error, temporary: Some(Temporary::default()) }
        };
        let request = request.map_err(|e| {
            let (status, code) = (400, "InvalidArgument".to_owned());
            let got = format!("a name or value that no HTTP header can have: {e}");
            Refusal::lasting(OriginError::Denied { place: about.place(), status, code, got })
        })?;
        self.shared.counters.requests.fetch_add(1, Ordering::Relaxed);
        let answer = match select(self.http.request(request), pin!(sent)).await {
            Either::Left((answer, _)) => Ok(answer),
            Either::Right((_, answer)) => tokio::time::timeout(self.shared.config.head_max, answer).await,
        };
        let response = match answer {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(silent(chain(&error))),
            Err(_) => return Err(silent(format!("no answer within {:?}", self.shared.config.head_max))),
        };
        site.note_answer();
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        // The body only adds detail to the error. If it cannot be read, the status alone must do.
        let body = self.read(body).await.unwrap_or_default();
        let mut refusal = Refusal::of(about, head.status, &head.headers, said(&head.headers, &body), &body);
        let bucket = about.bucket.map(|bucket| &bucket.name);
        if let (Some(bucket), Some(temporary)) = (bucket, &mut refusal.temporary) {
            temporary.after = site.slow_down(bucket, &refusal.error, temporary.after);
        }
        if head.status == StatusCode::UNAUTHORIZED {
            if site.replace_credentials().await {
                refusal.temporary = Some(Temporary::default());
            }
            site.warn_of_refusal(&refusal.error);
        }
        Err(refusal)
    }

    async fn whole(
        &self,
        about: About<'_>,
        response: Response<Incoming>,
    ) -> Result<Response<Vec<u8>>, Refusal> {
        let (head, body) = response.into_parts();
        let body = self.read(body).await.map_err(|got| Refusal {
            error: about.protocol("a whole answer", got),
            temporary: Some(Temporary::default()),
        })?;
        Ok(Response::from_parts(head, body))
    }

    /// Reads a whole body of limited size. The stall limit holds between two pieces. The error says why it
    /// failed.
    async fn read(&self, body: Incoming) -> Result<Vec<u8>, String> {
        let mut body = Limited::new(body, ORIGIN_XML_BYTES_MAX);
        let mut bytes = Vec::new();
        loop {
            match tokio::time::timeout(self.shared.config.stall_max, body.frame()).await {
                Ok(None) => return Ok(bytes),
                Ok(Some(Ok(frame))) => bytes.extend_from_slice(frame.data_ref().map_or(&[], |d| d)),
                Ok(Some(Err(error))) => return Err(chain(&*error)),
                Err(_) => return Err(format!("{} bytes, then silence", bytes.len())),
            }
        }
    }
}

/// The error and its causes in one line. It leaves out hyper's own "client error (Connect)", which adds
/// nothing.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let all = std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string);
    let mut texts: Vec<_> = all.collect();
    if texts.len() > 1 && texts.first().is_some_and(|text| text.starts_with("client error (")) {
        texts.remove(0);
    }
    // Some errors repeat the text of their cause.
    texts.dedup_by(|cause, text| text.ends_with(cause.as_str()));
    texts.join(": ")
}
