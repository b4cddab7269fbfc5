//! Opens the connections of downloads, but only to addresses that a job may reach.

use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tower_service::Service;
use weir_cluster::Reach;
use weir_types::Error;

use super::client::{permanent, reason, temporary};
use super::url::host_and_port;

/// Time to resolve a name, and to connect to each address.
const CONNECT_MAX: Duration = Duration::from_secs(10);

type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;

#[derive(Clone)]
pub(super) struct Connector {
    pub(super) reach: Reach,
    pub(super) tls: Result<TlsConnector, String>,
}

impl Connector {
    /// The host name is resolved only once, so the owner of the name cannot swap the address after the check.
    async fn connect(self, to: Uri) -> Result<Stream, Error> {
        let (host, port) = host_and_port(&to);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let found = timeout(CONNECT_MAX, lookup_host((host.as_str(), port))).await;
        let found: Vec<_> =
            found.map_err(|_| temporary("the name is not resolved"))?.map_err(temporary)?.collect();
        let allowed = found.iter().filter(|address| self.reach.allows(address.ip()));
        let mut last = match found.first() {
            Some(address) => permanent(format!(
                "{} is an address of this host or of a private network: downloads from there are not allowed",
                address.ip()
            )),
            None => temporary("the name has no address"),
        };
        for address in allowed {
            let tcp = match timeout(CONNECT_MAX, TcpStream::connect(address)).await {
                Ok(Ok(tcp)) => tcp,
                Ok(Err(error)) => {
                    last = temporary(error);
                    continue;
                }
                Err(_) => {
                    last = temporary(format!("no connection to {address} in {CONNECT_MAX:?}"));
                    continue;
                }
            };
            // If this fails, the connection is slower, but correct.
            let _ = tcp.set_nodelay(true);
            let socket = TokioIo::new(tcp);
            if to.scheme_str() != Some("https") {
                return Ok(socket.into());
            }
            let tls = self.tls.as_ref().map_err(permanent)?;
            let name = ServerName::try_from(host).map_err(permanent)?;
            let secure = timeout(CONNECT_MAX, tls.connect(name, TokioIo::new(socket))).await;
            let secure = secure.map_err(|_| temporary("TLS takes too long"))?;
            return Ok(secure.map_err(|error| temporary(reason(&error)))?.into());
        }
        Err(last)
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Stream, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        Box::pin(self.clone().connect(to))
    }
}
