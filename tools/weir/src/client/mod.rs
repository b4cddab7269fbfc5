//! A blocking client for the AIS HTTP API. It follows redirects, retries when a node is busy, and turns refusals into
//! readable errors.

mod buckets;
mod canonical;
pub(crate) mod endpoint;
mod jobs;
mod nodes;
mod objects;
mod refusal;
pub(crate) mod tls;
#[cfg(test)]
mod wire_tests;

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use rustls::ClientConfig;
use serde_json::Value;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::{Agent, Body, SendBody};
use weir_load::AccessKey;

pub(crate) use buckets::{Entry, ListAsk, bucket};
pub(crate) use jobs::{Part, Status, Tally, Which};

use crate::error::ToolError;

/// Where a node of a playground listens.
pub(crate) const ENDPOINT_DEFAULT: &str = "http://127.0.0.1:8080";
/// Redirects followed from a gateway to the owner of a name.
const REDIRECTS_MAX: usize = 4;
/// Tries of a request that a busy node refused (429, 503).
const TRIES_MAX: u32 = 4;
/// Longest wait that a busy node may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(10);
/// Bodies above this size in bytes wait for `100 Continue`, so that a redirect or a refusal wastes no upload.
const EXPECT_BYTES_MIN: u64 = 1 << 20;
/// Time limit to connect.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long the head of an answer may take: a node reads an object from its origin, or waits for a disk, before it
/// answers.
const ANSWER_MAX: Duration = Duration::from_secs(300);
/// Largest answer without object data, in bytes.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// A client of one node.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    agent: Agent,
    tls: Arc<ClientConfig>,
    endpoint: String,
    token: Option<String>,
    /// The file that has the present form of the token.
    token_file: Option<PathBuf>,
    /// Signs the requests if there is no token.
    key: Option<AccessKey>,
    /// Whether the node must relay requests for objects, because this client cannot reach their owners. Clones share it.
    is_relayed: Arc<AtomicBool>,
}

/// A request's body.
pub(crate) enum Payload<'a> {
    None,
    Json(&'a Value),
    /// A function that opens the body anew for each try, and the body's size in bytes if it is known. An error of the
    /// reader ends the request as [`ToolError::Source`].
    Open(&'a mut dyn FnMut() -> io::Result<Box<dyn Read>>, Option<u64>),
}

/// Headers of a request.
pub(crate) type Headers<'a> = &'a [(&'a str, String)];

/// The header field that has the origin of a remote bucket answer a read.
fn no_cache() -> (&'static str, String) {
    ("cache-control", "no-cache".to_owned())
}

/// The token in a file.
pub(crate) fn token_in_file(path: &Path) -> Result<String, ToolError> {
    let text = std::fs::read_to_string(path).map_err(ToolError::file(path))?;
    match text.trim_start_matches('\u{feff}').trim() {
        token if !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Ok(token.to_owned())
        }
        _ => Err(ToolError::Usage(format!("{}: expected one token", path.display()))),
    }
}

impl Client {
    /// A client of the node at `endpoint`. This sends no request yet.
    pub(crate) fn new(endpoint: &str, token: Option<String>) -> Result<Self, ToolError> {
        let endpoint = endpoint::read(endpoint)?;
        // Loading the host's CA certificates takes milliseconds, so it is done only for HTTPS.
        let tls = if endpoint.starts_with("https:") { tls::config()? } else { tls::none() };
        Ok(Self::with_tls(endpoint, token, tls))
    }

    /// The same client, which signs its requests with this key if it has no token.
    pub(crate) fn signing(self, key: Option<AccessKey>) -> Self {
        Self { key, ..self }
    }

    /// The same client, which reads its token from this file for each request. A command may outlast a token.
    pub(crate) fn renewing(self, token_file: Option<PathBuf>) -> Self {
        Self { token_file, ..self }
    }

    /// A client with these TLS settings, for an endpoint that has been checked.
    pub(crate) fn with_tls(endpoint: String, token: Option<String>, tls: Arc<ClientConfig>) -> Self {
        Self {
            agent: agent(ANSWER_MAX, tls.clone()),
            tls,
            endpoint,
            token,
            token_file: None,
            key: None,
            is_relayed: Arc::default(),
        }
    }

    /// A client that trusts only the authority in this file, whatever the environment says.
    pub(crate) fn trusting(
        endpoint: &str,
        token: String,
        authority: &std::path::Path,
    ) -> Result<Self, ToolError> {
        Ok(Self::with_tls(endpoint.into(), Some(token), tls::trusting(&authority.to_string_lossy())?))
    }

    /// The node's URL.
    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The settings for HTTPS. `None` if the node speaks plain HTTP.
    pub(crate) fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.endpoint.starts_with("https:").then(|| self.tls.clone())
    }

    /// The bearer token.
    pub(crate) fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Sends a request to the node, and follows redirects. Any final status other than success becomes an error.
    pub(crate) fn send(
        &self,
        method: Method,
        target: &str,
        headers: Headers<'_>,
        mut payload: Payload<'_>,
    ) -> Result<Response<Body>, ToolError> {
        let mut url = format!("{}{target}", self.endpoint);
        let (mut redirects, mut tries) = (0, 1);
        loop {
            let response = match self.exchange(&method, &url, headers, &mut payload)? {
                Ok(response) => response,
                // Behind a forwarded port or a load balancer, only the first node may be within reach.
                Err(error) if redirects == 1 && is_unsent(&error) => {
                    self.is_relayed.store(true, Ordering::Relaxed);
                    (url, redirects) = (format!("{}{target}", self.endpoint), 2);
                    continue;
                }
                Err(error) => return Err(unanswered(&url, &error)),
            };
            let status = response.status();
            if status.is_success() {
                return Ok(response);
            }
            if status.is_redirection() && redirects < REDIRECTS_MAX {
                redirects += 1;
                url = location(&response, &url)?;
                continue;
            }
            let busy = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
            if busy && tries < TRIES_MAX {
                sleep(retry_after(&response, tries));
                tries += 1;
                continue;
            }
            return Err(refusal::read(&method, &url, response));
        }
    }

    /// The whole answer as JSON.
    pub(crate) fn json(
        &self,
        method: Method,
        target: &str,
        payload: Payload<'_>,
    ) -> Result<Value, ToolError> {
        self.json_with(method, target, &[], payload)
    }

    fn json_with(
        &self,
        method: Method,
        target: &str,
        headers: Headers<'_>,
        payload: Payload<'_>,
    ) -> Result<Value, ToolError> {
        let what = format!("{method} {target}");
        let mut response = self.send(method, target, headers, payload)?;
        let answer = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_json();
        answer.map_err(|e| ToolError::Protocol { what, expected: "JSON", got: e.to_string() })
    }

    /// The whole answer to a GET as text.
    pub(crate) fn text(&self, target: &str) -> Result<String, ToolError> {
        let mut response = self.send(Method::GET, target, &[], Payload::None)?;
        let answer = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_string();
        let what = format!("GET {target}");
        answer.map_err(|e| ToolError::Protocol { what, expected: "text", got: e.to_string() })
    }

    /// Asks the node once, without retries, whether it is ready for writes.
    pub(crate) fn ready(&self) -> Result<(), ToolError> {
        let url = format!("{}/v1/health?prr=true", self.endpoint);
        let response = self.send_once(&Method::GET, &url, &[], &mut Payload::None)?;
        match response.status().is_success() {
            true => Ok(()),
            false => Err(refusal::read(&Method::GET, &url, response)),
        }
    }

    fn send_once(
        &self,
        method: &Method,
        url: &str,
        headers: Headers<'_>,
        payload: &mut Payload<'_>,
    ) -> Result<Response<Body>, ToolError> {
        self.exchange(method, url, headers, payload)?.map_err(|error| unanswered(url, &error))
    }

    /// Sends one request. The inner error says why it got no answer.
    fn exchange(
        &self,
        method: &Method,
        url: &str,
        headers: Headers<'_>,
        payload: &mut Payload<'_>,
    ) -> Result<Result<Response<Body>, ureq::Error>, ToolError> {
        let mut request = Request::builder().method(method.clone()).uri(url);
        if self.is_relayed.load(Ordering::Relaxed) {
            request = request.header(weir_types::RELAY_HEADER, "true");
        }
        for (name, value) in headers {
            request = request.header(*name, value);
        }
        let renewed = self.token_file.as_deref().and_then(|path| token_in_file(path).ok());
        if let Some(token) = renewed.as_ref().or(self.token.as_ref()) {
            request = request.header("authorization", format!("Bearer {token}"));
        } else if let (Some(key), Some(uri)) = (&self.key, request.uri_ref().cloned()) {
            let host = uri.authority().map_or("", |authority| authority.as_str());
            let (path, query) = canonical::of(&uri);
            for (name, value) in key.fields(method.as_str(), host, &path, &query) {
                request = request.header(name, value);
            }
            request = request.header("host", host);
        }
        let words = |e: ureq::http::Error| ToolError::Usage(format!("{url}: {e}"));
        let sent = match payload {
            Payload::None => self.agent.run(request.body(()).map_err(words)?),
            Payload::Json(value) => {
                let request = request.header("content-type", "application/json");
                self.agent.run(request.body(value.to_string()).map_err(words)?)
            }
            Payload::Open(open, size) => {
                if let Some(size) = size {
                    request = request.header("content-length", size.to_string());
                }
                if size.is_none_or(|size| size >= EXPECT_BYTES_MIN) {
                    request = request.header("expect", "100-continue");
                }
                let mut source = Readable { inner: open().map_err(ToolError::Source)?, failed: None };
                let sent = self.agent.run(request.body(SendBody::from_reader(&mut source)).map_err(words)?);
                match (sent, source.failed) {
                    (Err(_), Some(error)) => return Err(ToolError::Source(error)),
                    (sent, _) => sent,
                }
            }
        };
        Ok(sent)
    }
}

/// Whether a request has failed before any of it was sent.
fn is_unsent(error: &ureq::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    match error {
        ureq::Error::Timeout(step) => matches!(step, ureq::Timeout::Connect | ureq::Timeout::Resolve),
        ureq::Error::Io(error) => {
            // The standard library has no kind for a name that is not known.
            matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
                || error.to_string().starts_with("failed to lookup address")
        }
        other => matches!(other, ureq::Error::HostNotFound | ureq::Error::ConnectionFailed),
    }
}

/// The error for a request without an answer. It names the node that was asked, which may be one of a redirect.
fn unanswered(url: &str, error: &ureq::Error) -> ToolError {
    let endpoint = Vec::from_iter(url.split('/').take(3)).join("/");
    match error {
        ureq::Error::Io(cause) => tls::failure(endpoint, error, cause),
        _ => ToolError::Unreachable { endpoint, got: error.to_string() },
    }
}

/// Wraps a body and keeps its read error, because the HTTP client would report only a broken connection.
struct Readable {
    inner: Box<dyn Read>,
    failed: Option<io::Error>,
}

impl Read for Readable {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buf).map_err(|error| {
            let kind = error.kind();
            self.failed = Some(error);
            kind.into()
        })
    }
}

/// The absolute form of a redirect's Location.
fn location(response: &Response<Body>, from: &str) -> Result<String, ToolError> {
    let to = response.headers().get("location").and_then(|v| v.to_str().ok()).unwrap_or_default();
    let scheme = |url: &str| url.split_once("://").map(|(scheme, _)| scheme.to_owned());
    // The scheme must not change, or a redirect from HTTPS would send the credential unencrypted.
    if scheme(to).is_some() && scheme(to) == scheme(from) {
        return Ok(to.to_owned());
    }
    let what = format!("redirect from {from}");
    Err(ToolError::Protocol { what, expected: "a Location with the same scheme", got: format!("{to:?}") })
}

fn retry_after(response: &Response<Body>, tries: u32) -> Duration {
    let asked = response.headers().get("retry-after").and_then(|v| v.to_str().ok()?.parse().ok());
    asked.map_or(Duration::from_millis(200) * tries, Duration::from_secs).min(RETRY_AFTER_MAX)
}

/// Builds the HTTP client. `answer_max` is how long the head of an answer may take.
fn agent(answer_max: Duration, tls: Arc<ClientConfig>) -> Agent {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .allow_non_standard_methods(true)
        .proxy(None)
        .max_idle_connections_per_host(64)
        .timeout_connect(Some(CONNECT_MAX.min(answer_max)))
        .timeout_recv_response(Some(answer_max));
    weir_trust::agent(config.build(), tls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_checked() {
        assert_eq!(Client::new("http://h:1/", None).unwrap().endpoint, "http://h:1");
        assert!(Client::new("ftp://h:1", None).is_err());
    }

    #[test]
    fn a_node_that_is_not_there_is_said_so() {
        let client = Client::new("http://127.0.0.1:1", None).unwrap();
        let error = client.send(Method::GET, "/", &[], Payload::None).unwrap_err();
        assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
        assert!(error.hint().unwrap().contains("weir playground"));
    }
}
