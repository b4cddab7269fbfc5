//! Pools of connections. A pool contacts only the addresses of its [`Reach`], which it checks after the name is
//! resolved.

mod connector;
mod proxies;
mod relay;

use std::error::Error;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use http::{Request, Response, Uri, header};
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::pki_types::CertificateDer;
use send_wrapper::SendWrapper;
use tokio::sync::OnceCell;
use weir_trust::Trust;
use weir_types::Reach;
use weir_types::limits::IO_BUFFER_BYTES;

use super::outgoing::BrokenOff;
use super::{Incoming, Outgoing, chain};
use crate::config::Environment;
use crate::ring::{IDLE_MAX, Links, Server};
use crate::{OriginsConfig, threads};
use connector::Connector;
use proxies::{Proxies, Way};
pub use relay::Relay;

/// The connections for one reach.
#[derive(Debug)]
pub(crate) struct Pool {
    /// One for each origin thread, so that a request and its connection run on the same thread. Never empty.
    clients: Vec<Client<Connector, Outgoing>>,
    connector: Connector,
    proxies: Arc<Proxies>,
    reach: Option<Reach>,
}

impl Pool {
    /// A new pool. Without a `reach` it contacts every address, those of metadata services too. Without `tls` it trusts
    /// no certificate, and works even if the system has no root certificates.
    pub(crate) fn new(config: &OriginsConfig, reach: Option<Reach>, tls: bool) -> io::Result<Self> {
        let roots = if tls { authorities(&config.environment)? } else { Trust::of(Vec::new()) };
        let proxies = Arc::new(Proxies::of(&config.environment));
        let (connector, threads) =
            (Connector::new(config, reach, proxies.clone(), roots), config.sizes.origin_threads.max(1));
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_idle_timeout(IDLE_MAX)
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(config.sizes.origin_requests.div_ceil(threads))
            .http1_max_buf_size(IO_BUFFER_BYTES)
            .http1_max_headers(weir_http::RESPONSE_LINES_MAX);
        let clients = (0..threads).map(|_| builder.build(connector.clone())).collect();
        Ok(Self { clients, connector, proxies, reach })
    }

    /// Sends a request, and returns the head of its answer.
    pub(crate) async fn send(
        &self,
        mut request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, Unanswered> {
        // An IP address in the URL bypasses the resolver and its check, so check the address here.
        if let Some(address) =
            host(request.uri()).parse().ok().filter(|address| !allows(self.reach, *address))
        {
            return Err(Unanswered::Barred(address));
        }
        let way = self.proxies.way(request.uri(), self.reach);
        if let Way::Forwarded(proxy) = way
            && let Some(login) = &proxy.login
        {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, login.clone());
        }
        let is_read = request.method().is_safe() && request.body().left() == 0;
        let is_forwarded = matches!(way, Way::Forwarded(_));
        match Links::of_thread().filter(|_| is_read).map(SendWrapper::new) {
            Some(links) => SendWrapper::new(self.send_on_ring(links.take(), &request, is_forwarded)).await,
            // Boxed: each read on a shard would hold the state of this future.
            None => Ok(Box::pin(self.send_on_thread(request)).await?.map(Incoming::Thread)),
        }
    }

    async fn send_on_ring(
        &self,
        links: Rc<Links>,
        request: &Request<Outgoing>,
        is_forwarded: bool,
    ) -> Result<Response<Incoming>, Unanswered> {
        let url = request.uri();
        let authority =
            url.authority().ok_or_else(|| Unanswered::Unconnected("the URL has no host".into()))?;
        let server = Server {
            authority: authority.as_str().into(),
            is_tls: url.scheme_str() == Some("https"),
            reach: self.reach,
        };
        let conn = match links.take(&server) {
            Some(conn) => conn,
            None => Box::pin(self.connector.for_ring(&links.handle, url))
                .await
                .map_err(|why| unconnected(&*why))?,
        };
        let response =
            links.exchange((server, conn), request, is_forwarded).await.map_err(Unanswered::Failed)?;
        Ok(response.map(|body| Incoming::Ring(Box::new(SendWrapper::new(body)))))
    }

    async fn send_on_thread(
        &self,
        mut request: Request<Outgoing>,
    ) -> Result<Response<hyper::body::Incoming>, Unanswered> {
        let (whole, watched) = (request.body().whole(), request.body().watched.clone());
        let connection = watched.is_some().then(|| capture_connection(&mut request));
        let mut answer = threads::own(&self.clients).unwrap_or(&self.clients[0]).request(request);
        let answer = poll_fn(|cx| {
            // A request without a body leaves in the poll that finds its connection.
            if connection.as_ref().is_some_and(|connection| connection.connection_metadata().is_none()) {
                watched.may_send().map_err(Unanswered::Withheld)?;
            }
            Pin::new(&mut answer).poll(cx).map_err(|error| unanswered(&error))
        });
        answer.await.inspect_err(|unanswered| {
            // Without a connection the origin has got nothing, not even a request without a body.
            if !matches!(unanswered, Unanswered::Failed(_)) {
                whole.store(false, Ordering::Release);
            }
        })
    }
}

fn unanswered(error: &legacy::Error) -> Unanswered {
    if error.is_connect() {
        return unconnected(error);
    }
    match cause_of(error) {
        Some(BrokenOff::Withheld(why)) => Unanswered::Withheld(why.clone()),
        _ => Unanswered::Failed(chain(error)),
    }
}

fn unconnected(error: &(dyn Error + 'static)) -> Unanswered {
    cause_of(error).cloned().unwrap_or_else(|| Unanswered::Unconnected(chain(error)))
}

fn cause_of<'e, C: Error + 'static>(error: &'e (dyn Error + 'static)) -> Option<&'e C> {
    std::iter::successors(Some(error), |cause| (*cause).source()).find_map(|cause| cause.downcast_ref())
}

/// The name or address in a URL, without the brackets of an IPv6 address.
fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// The port in a URL, or else that of its scheme.
pub fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 })
}

fn allows(reach: Option<Reach>, address: IpAddr) -> bool {
    reach.is_none_or(|reach| reach.allows(address))
}

/// The authorities of the host, and those in `AWS_CA_BUNDLE`.
fn authorities(environment: &Environment) -> io::Result<Trust> {
    let native = rustls_native_certs::load_native_certs();
    let roots = Trust::of([native.certs, bundle(environment).unwrap_or_default()].concat());
    if roots.is_empty() {
        let causes: String = native.errors.iter().map(|error| format!(" ({error})")).collect();
        let advice = "install its root certificates, or name a PEM file in SSL_CERT_FILE";
        return Err(io::Error::other(format!("no CA certificate on this host{causes}; {advice}")));
    }
    Ok(roots)
}

fn bundle(environment: &Environment) -> Result<Vec<CertificateDer<'static>>, String> {
    let Some(path) = environment.get("AWS_CA_BUNDLE") else { return Ok(Vec::new()) };
    let found = rustls_native_certs::load_certs_from_paths(Some(Path::new(path)), None);
    if found.certs.is_empty() {
        return Err(format!(
            "AWS_CA_BUNDLE is ignored: expected a readable PEM file with certificates at {path}"
        ));
    }
    Ok(found.certs)
}

/// A sentence for each variable about proxies or authorities that is set but cannot be used.
pub(crate) fn ignored_variables(environment: &Environment) -> Vec<String> {
    Proxies::ignored(environment).chain(bundle(environment).err()).collect()
}

/// Why a request has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Unanswered {
    #[error("{0} is no public address, and no entry of [[origins]] allows it")]
    Barred(IpAddr),
    /// No connection was made, so the request has not left.
    #[error("{0}")]
    Unconnected(String),
    #[error("{0}")]
    Failed(String),
    /// The caller's [`Watch`](crate::Watch) has stopped the request before its last byte.
    #[error("{0}")]
    Withheld(String),
}

/// One pool for each [`Reach`], with and without TLS. Each pool is created at its first use.
#[derive(Debug, Default)]
pub(super) struct Pools([[OnceCell<io::Result<Pool>>; 2]; 3]);

impl Pools {
    pub(super) async fn send(
        &self,
        config: &OriginsConfig,
        reach: Reach,
        request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, Unanswered> {
        let tls = request.uri().scheme_str() == Some("https");
        // A new pool reads the host's certificates, which must not block a shard.
        let new = || {
            let config = config.clone();
            let made = tokio::task::spawn_blocking(move || Pool::new(&config, Some(reach), tls));
            async { made.await? }
        };
        let pool = self.0[reach as usize][usize::from(tls)].get_or_init(new).await;
        let pool =
            pool.as_ref().map_err(|error| Unanswered::Unconnected(format!("certificates: {error}")))?;
        pool.send(request).await
    }
}
