//! Pools of connections. A pool contacts only the addresses of its [`Reach`], which it checks after the name is
//! resolved.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use weir_types::Reach;
use weir_types::limits::IO_BUFFER_BYTES;

use super::{Outgoing, chain};
use crate::OriginsConfig;

/// Maximum number of header lines in an answer. 2 KiB of user metadata can take 1,024 lines. The rest is for the
/// server's own headers.
const ANSWER_HEADERS_MAX: usize = 1200;
/// Time after which an idle connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The connections of one thread, for one reach.
pub(crate) type Pool = Client<HttpsConnector<HttpConnector<Resolver>>, Outgoing>;

/// A new pool. Without `tls`, the pool trusts no certificate, and works even if the system has no root certificates.
pub(crate) fn pool(config: &OriginsConfig, reach: Reach, tls: bool) -> std::io::Result<Pool> {
    let mut tcp = HttpConnector::new_with_resolver(Resolver(reach));
    tcp.set_nodelay(true);
    tcp.enforce_http(false);
    tcp.set_connect_timeout(Some(config.connect_max));
    // Ends requests whose bodies the origin does not take.
    tcp.set_tcp_user_timeout(Some(config.stall_max));
    let tls = if tls {
        HttpsConnectorBuilder::new().with_native_roots()?
    } else {
        let none = rustls::ClientConfig::builder().with_root_certificates(rustls::RootCertStore::empty());
        HttpsConnectorBuilder::new().with_tls_config(none.with_no_client_auth())
    };
    Ok(Client::builder(TokioExecutor::new())
        .pool_idle_timeout(IDLE_MAX)
        .pool_timer(TokioTimer::new())
        .pool_max_idle_per_host(config.streams_max)
        .http1_max_buf_size(IO_BUFFER_BYTES)
        .http1_max_headers(ANSWER_HEADERS_MAX)
        .build(tls.https_or_http().enable_http1().wrap_connector(tcp)))
}

/// Why a request has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Unanswered {
    #[error("{0} is no public address, and no entry of [[origins]] allows it")]
    Barred(IpAddr),
    #[error("{0}")]
    Failed(String),
}

/// One pool for each [`Reach`], with and without TLS. Each pool is created at its first use.
#[derive(Debug, Default)]
pub(super) struct Pools([[OnceLock<std::io::Result<Pool>>; 2]; 3]);

impl Pools {
    pub(super) async fn send(
        &self,
        config: &OriginsConfig,
        reach: Reach,
        request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, Unanswered> {
        // An IP address in the URL bypasses the resolver and its check, so check the address here.
        let literal = request.uri().host().and_then(|host| host.trim_matches(['[', ']']).parse().ok());
        if let Some(address) = literal.filter(|address| !reach.allows(*address)) {
            return Err(Unanswered::Barred(address));
        }
        let tls = request.uri().scheme_str() == Some("https");
        let pool = self.0[reach as usize][usize::from(tls)].get_or_init(|| pool(config, reach, tls));
        let pool = pool.as_ref().map_err(|error| Unanswered::Failed(format!("certificates: {error}")))?;
        pool.request(request).await.map_err(|error| {
            let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
            let barred = causes.find_map(|cause| cause.downcast_ref::<Unanswered>());
            barred.cloned().unwrap_or_else(|| Unanswered::Failed(chain(&error)))
        })
    }
}

/// Resolves names to the addresses within a reach.
#[derive(Clone, Debug)]
pub(crate) struct Resolver(Reach);

impl tower_service::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = Box<dyn Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let reach = self.0;
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let (allowed, barred): (Vec<_>, Vec<_>) = found.partition(|address| reach.allows(address.ip()));
            match barred.first() {
                Some(address) if allowed.is_empty() => Err(Unanswered::Barred(address.ip()).into()),
                _ => Ok(allowed.into_iter()),
            }
        })
    }
}
