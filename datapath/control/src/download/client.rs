//! Reads files from URLs. Every connection goes to an address that was checked, also after a redirect.
//!
//! The client has threads of its own, because TLS, the copying of bytes and slow name servers would delay control
//! requests.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::header::{ACCEPT_ENCODING, IF_RANGE, LOCATION, RANGE, USER_AGENT};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client as Pool;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use weir_ais::shown_link;
use weir_cluster::Reach;
use weir_threads::Place;
use weir_trust::Trust;
use weir_types::{Error, Upstream};

use super::connector::Connector;
use super::pauses::Pauses;
use super::url::{host_and_port, of_link, of_redirect};

/// Redirects of one request.
const REDIRECTS_MAX: usize = 10;
/// Less than the 5 s after which Apache and Node.js close an idle connection.
const IDLE_MAX: Duration = Duration::from_secs(4);
/// Time to connect, and to get the head of the answer.
const HEAD_MAX: Duration = Duration::from_secs(60);

/// The error for a file that another try may read. `why` must have no secret of the link.
pub(super) fn temporary(why: impl Display) -> Error {
    Error::new(Upstream::Down, why)
}

/// The error for a file that another try would not read either. `why` must have no secret of the link.
pub(super) fn permanent(why: impl Display) -> Error {
    Error::new(Upstream::Failed, why)
}

/// The version of a file that a range must belong to: a strong ETag or a date, as the server sent it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Validator(pub(super) String);

/// One request.
#[derive(Clone)]
pub(super) struct Ask {
    pub(super) method: Method,
    pub(super) link: String,
    /// The user's header fields. They go only to the host of the link.
    pub(super) headers: Arc<[(String, String)]>,
    pub(super) reach: Reach,
    /// The offset at which to resume and the expected version of the file, if the request continues an earlier one.
    pub(super) rest: Option<(u64, Validator)>,
}

impl Ask {
    /// The link for messages, which other users may see.
    pub(super) fn shown(&self) -> String {
        shown_link(&self.link)
    }
}

/// The client.
pub(super) struct Client {
    runtime: Handle,
    /// A connection's address was checked against one reach, so it serves no job with another.
    pools: BTreeMap<Reach, Pool<Connector, Empty<Bytes>>>,
    pauses: Pauses,
    /// `None` only while the client is dropped.
    threads: Option<Runtime>,
}

impl Drop for Client {
    fn drop(&mut self) {
        // A task may drop the client, and a task must not wait for threads.
        if let Some(threads) = self.threads.take() {
            threads.shutdown_background();
        }
    }
}

impl Client {
    /// Starts as many threads as the caller's runtime has workers.
    pub(super) fn start() -> Result<Self, String> {
        let threads = Builder::new_multi_thread()
            .enable_all()
            .worker_threads(Handle::current().metrics().num_workers())
            .thread_name("downloads")
            .on_thread_start(|| Place::Service.enter())
            .build()
            .map_err(|error| format!("the threads for downloads: {error}"))?;
        // Without the system's certificates, only `https` URLs fail.
        let trust = Trust::of(rustls_native_certs::load_native_certs().certs);
        let tls = match trust.is_empty() {
            true => Err("this host has no root certificates: install them, or set SSL_CERT_FILE".into()),
            false => Ok(TlsConnector::from(Arc::new(trust.client().with_no_client_auth()))),
        };
        let mut builder = Pool::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX);
        let pool = |reach| (reach, builder.build(Connector { reach, tls: tls.clone() }));
        Ok(Self {
            runtime: threads.handle().clone(),
            pools: [Reach::Public, Reach::Private, Reach::Host].map(pool).into(),
            pauses: Pauses::default(),
            threads: Some(threads),
        })
    }

    /// The runtime of the client's threads. Tasks that send requests or read their answers must run on it.
    pub(super) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Sends a request and follows redirects. Must run on the client's runtime.
    pub(super) async fn open(&self, ask: &Ask) -> Result<Response<Incoming>, Error> {
        let lasting = |what: &str| permanent(format!("{}: {what}", ask.shown()));
        let first = of_link(&ask.link).ok_or_else(|| lasting("expected a URL with http:// or https://"))?;
        let mut at = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            let own = host_and_port(&at) == host_and_port(&first) && at.scheme() == first.scheme();
            self.pauses.wait(&host_and_port(&at)).await;
            let response = self.send(&at, ask, own).await?;
            self.pauses.note(host_and_port(&at), &response).map_err(|why| lasting(&why))?;
            if !response.status().is_redirection() || response.status() == StatusCode::NOT_MODIFIED {
                return Ok(response);
            }
            let to = response.headers().get(LOCATION).and_then(|to| of_redirect(&at, to.as_bytes()));
            at =
                to.ok_or_else(|| lasting("a redirect has no Location, or not one of http:// or https://"))?;
        }
        Err(lasting(&format!("more than {REDIRECTS_MAX} redirects")))
    }

    /// Sends one request. `own` says whether the user's header fields are for this host.
    async fn send(&self, to: &Uri, ask: &Ask, own: bool) -> Result<Response<Incoming>, Error> {
        let shown = shown_link(&to.to_string());
        let invalid = |error: hyper::http::Error| permanent(format!("{shown}: {error}"));
        let mut request = Request::builder()
            .method(ask.method.clone())
            .uri(to)
            .header(USER_AGENT, concat!("weir/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT_ENCODING, "identity");
        if let Some((first, validator)) = &ask.rest {
            request = request.header(RANGE, format!("bytes={first}-")).header(IF_RANGE, &validator.0);
        }
        for (name, value) in ask.headers.iter().filter(|_| own) {
            request = request.header(name, value);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(invalid)?;
        let answer = timeout(HEAD_MAX, self.pools[&ask.reach].request(request)).await;
        answer.map_err(|_| temporary(format!("{shown}: no response in {HEAD_MAX:?}")))?.map_err(|error| {
            let what = format!("{shown}: {}", reason(&error));
            match error.source().and_then(|cause| cause.downcast_ref::<Error>()) {
                Some(cause) if !cause.is_temporary() => permanent(what),
                _ => temporary(what),
            }
        })
    }
}

/// The innermost cause, which is the most specific one.
pub(super) fn reason(error: &(dyn std::error::Error + 'static)) -> String {
    crate::peers::reason(error).to_string()
}

/// The value of a header field, if it is text.
pub(super) fn field<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}
