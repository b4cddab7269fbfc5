//! Sends another program's requests on as they are, by the route that the proxy variables of this process give.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, Uri, header};
use hyper::body::{Body, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tower_service::Service as _;
use weir_trust::Trust;
use weir_types::limits::IO_BUFFER_BYTES;

use super::authorities;
use super::connector::{Connector, Dialer};
use super::proxies::{self, Proxies, Way};
use crate::OriginsConfig;
use crate::config::Environment;
use crate::rest::chain;

/// The program has its own time limits, so this one only has to be longer.
const CONNECT_MAX: Duration = Duration::from_secs(120);
/// Shorter than the time after which S3 closes an idle connection, because a request with a body cannot be repeated.
const IDLE_MAX: Duration = Duration::from_secs(4);

/// A client for any address. It neither signs nor retries, and its errors are sentences.
#[derive(Debug)]
pub struct Relay<B> {
    client: Client<Connector, B>,
    connector: Connector,
    dialer: Dialer,
    proxies: Arc<Proxies>,
}

impl<B> Relay<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
{
    /// Trusts the host's authorities, and those in the file `ca_bundle`.
    pub fn new(ca_bundle: Option<&str>) -> Self {
        // Zero leaves the limit for unacknowledged data to the kernel.
        let config =
            OriginsConfig { connect_max: CONNECT_MAX, stall_max: Duration::ZERO, ..OriginsConfig::default() };
        let roots = authorities(&Environment::from_iter(ca_bundle.map(|file| ("AWS_CA_BUNDLE", file))));
        let proxies = Arc::new(Proxies::of(&config.environment));
        let connector =
            Connector::new(&config, None, proxies.clone(), roots.unwrap_or_else(|_| Trust::of(Vec::new())));
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_timer(TokioTimer::new())
            .http1_preserve_header_case(true)
            .http1_max_buf_size(IO_BUFFER_BYTES)
            .http1_max_headers(weir_http::RESPONSE_LINES_MAX)
            .build(connector.clone());
        Self { client, connector, dialer: Dialer::new(&config, None, proxies.clone()), proxies }
    }

    /// Sends a request with a whole URL, and returns the head of its response.
    pub async fn send(&self, mut request: Request<B>) -> Result<Response<Incoming>, String> {
        if let Way::Forwarded(proxy) = self.proxies.way(request.uri(), None)
            && let Some(login) = &proxy.login
        {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, login.clone());
        }
        self.client.request(request).await.map_err(|error| chain(&error))
    }

    /// Opens the connection that would lie below TLS for this `https://` URL.
    pub async fn dial(&self, url: Uri) -> Result<TcpStream, String> {
        self.dialer.clone().call(url).await.map(TokioIo::into_inner).map_err(|error| chain(&*error))
    }

    /// Makes a TLS handshake, and returns the cause if that is what fails.
    pub async fn handshake_fault(&self, url: Uri) -> Option<String> {
        let failure = self.connector.clone().call(url).await.err()?;
        // `io::Error` hides its payload from `source`.
        let mut cause: &(dyn Error + 'static) = &*failure;
        while let Some(inner) = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
            cause = inner;
        }
        cause.downcast_ref::<rustls::Error>().map(ToString::to_string)
    }

    /// Whether an entry of `NO_PROXY` applies to a URL.
    pub fn exempts(entry: &str, url: &Uri) -> bool {
        proxies::exempts(&entry.to_ascii_lowercase(), url)
    }

    /// A sentence about a proxy variable that a relay cannot follow, such as one for SOCKS.
    pub fn unusable_proxy() -> Option<String> {
        Proxies::ignored(&Environment::of_process()).next()
    }
}
