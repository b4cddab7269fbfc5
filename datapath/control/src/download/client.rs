//! Reads files from URLs. Every connection goes to an address that was checked, also after a redirect.
//!
//! The client has threads of its own, because TLS, the copying of bytes and slow name servers would delay control
//! requests.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper::header::{ACCEPT_ENCODING, HOST, IF_RANGE, LOCATION, RANGE, USER_AGENT};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use weir_ais::shown_link;
use weir_cluster::Reach;
use weir_threads::Place;
use weir_trust::Trust;
use weir_types::{Error, Upstream};

use super::idle::{Idle, Sender};
use super::pauses::Pauses;
use super::url::{host_and_port, of_link, of_redirect};

/// Redirects of one request.
const REDIRECTS_MAX: usize = 10;
/// Time to resolve a name, and to connect to each address.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Time that a server may take for the head of its answer.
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
    tls: Result<TlsConnector, String>,
    pauses: Pauses,
    idle: Idle,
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
        Ok(Self {
            runtime: threads.handle().clone(),
            tls,
            pauses: Pauses::default(),
            idle: Idle::default(),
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
        let path = to.path_and_query().map_or("/", |path| path.as_str());
        let (host, port) = host_and_port(to);
        let default = if to.scheme_str() == Some("https") { 443 } else { 80 };
        let host = if port == default { host } else { format!("{host}:{port}") };
        let mut request = Request::builder()
            .method(ask.method.clone())
            .uri(path)
            .header(HOST, host)
            .header(USER_AGENT, concat!("weir/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT_ENCODING, "identity");
        if let Some((first, validator)) = &ask.rest {
            request = request.header(RANGE, format!("bytes={first}-")).header(IF_RANGE, &validator.0);
        }
        for (name, value) in ask.headers.iter().filter(|_| own) {
            request = request.header(name, value);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(invalid)?;
        let passing = |what: String| temporary(format!("{shown}: {what}"));
        let peer = (to.scheme().cloned(), host_and_port(to), ask.reach);
        let exchange = async |mut sender: Sender| {
            let answer = timeout(HEAD_MAX, sender.send_request(request.clone())).await;
            tokio::spawn(self.idle.clone().keep(peer.clone(), sender));
            answer.map_err(|_| passing(format!("no response in {HEAD_MAX:?}")))
        };
        // The server may have closed an idle connection just now.
        if let Some(sender) = self.idle.take(&peer)
            && let Ok(response) = exchange(sender).await?
        {
            return Ok(response);
        }
        exchange(self.connect(to, ask.reach).await?).await?.map_err(|error| passing(reason(&error)))
    }

    /// Connects to a host, but only at addresses that `reach` allows. The host name is resolved only once, so
    /// the owner of the name cannot swap the address after the check.
    async fn connect(&self, to: &Uri, reach: Reach) -> Result<Sender, Error> {
        let shown = shown_link(&to.to_string());
        let passing = |what: String| temporary(format!("{shown}: {what}"));
        let lasting = |what: String| permanent(format!("{shown}: {what}"));
        let (host, port) = host_and_port(to);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let found = timeout(CONNECT_MAX, lookup_host((host.as_str(), port))).await;
        let found = found.map_err(|_| passing("the name is not resolved".into()))?;
        let found: Vec<_> = found.map_err(|error| passing(error.to_string()))?.collect();
        let allowed = found.iter().filter(|address| reach.allows(address.ip()));
        let mut last = match found.first() {
            Some(address) => lasting(format!(
                "{} is an address of this host or of a private network: downloads from there are not allowed",
                address.ip()
            )),
            None => passing("the name has no address".into()),
        };
        for address in allowed {
            let tcp = match timeout(CONNECT_MAX, TcpStream::connect(address)).await {
                Ok(Ok(tcp)) => tcp,
                Ok(Err(error)) => {
                    last = passing(error.to_string());
                    continue;
                }
                Err(_) => {
                    last = passing(format!("no connection to {address} in {CONNECT_MAX:?}"));
                    continue;
                }
            };
            // If this fails, the connection is slower, but correct.
            let _ = tcp.set_nodelay(true);
            if to.scheme_str() != Some("https") {
                return speak(tcp).await.map_err(passing);
            }
            let tls = self.tls.as_ref().map_err(|why| lasting(why.clone()))?;
            let name = ServerName::try_from(host).map_err(|error| lasting(error.to_string()))?;
            let secure = timeout(CONNECT_MAX, tls.connect(name, tcp)).await;
            let secure = secure.map_err(|_| passing("TLS takes too long".into()))?;
            return speak(secure.map_err(|error| passing(reason(&error)))?).await.map_err(passing);
        }
        Err(last)
    }
}

/// Begins HTTP on a connection. A background task drives the connection while the answer is read.
async fn speak<T>(stream: T) -> Result<Sender, String>
where
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|e| reason(&e))?;
    // A connection error can be ignored here, because the code that reads the answer gets it too.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

/// The innermost cause, which is the most specific one.
pub(super) fn reason(error: &(dyn std::error::Error + 'static)) -> String {
    crate::peers::reason(error).to_string()
}

/// The value of a header field, if it is text.
pub(super) fn field<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}
