//! Opens connections to other nodes, encrypted if this node's settings say so.

use std::error::Error;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, rustls};
use tower_service::Service;
use weir_agreement::Published;
use weir_auth::{NOT_KNOWN, PeerDenied, PeerTls};
use weir_types::limits::PEER_CALL_MILLIS_MAX;

use super::{PATH, moved};

const CONNECT_MAX: Duration = Duration::from_millis(PEER_CALL_MILLIS_MAX);

type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;
type Failed = Box<dyn Error + Send + Sync>;

/// Opens the connections of a pool. It fails with [`PeerDenied`] if the other end is not the wanted node.
#[derive(Clone)]
pub(super) struct Connector {
    tcp: HttpConnector,
    tls: Option<PeerTls>,
    /// The map, once this process belongs to a cluster.
    published: Option<Published>,
}

impl Connector {
    pub(super) fn new(tls: Option<PeerTls>, published: Option<Published>) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_MAX));
        Self { tcp, tls, published }
    }

    /// The URL for requests to the node `to`. The node's ID is the user part of the URL, so the pool never
    /// reuses a connection that was verified for another ID.
    pub(super) fn url(endpoint: &str, to: &str) -> String {
        format!("http://{to}@{endpoint}{PATH}")
    }

    async fn connect(mut self, url: Uri) -> Result<Stream, Failed> {
        let (to, _) = url.authority().and_then(|at| at.as_str().split_once('@')).unwrap_or_default();
        let (tcp, published) = (self.tcp.call(url.clone()), self.published.as_ref());
        let by_name = async { tcp.await.map(TokioIo::into_inner) };
        let socket = TokioIo::new(moved::connect(by_name, || moved::mapped(published?, to)).await?);
        let Some((tls, (settings, name))) = self.tls.as_ref().and_then(|tls| Some((tls, tls.client()?)))
        else {
            return Ok(socket.into());
        };
        let handshake = TlsConnector::from(settings).connect(name, TokioIo::new(socket));
        let stream = tokio::time::timeout(CONNECT_MAX, handshake).await?.map_err(explained)?;
        let other = tls.certificate(stream.get_ref().1)?;
        if to != NOT_KNOWN {
            tls.check(Some(&other), to)?;
        }
        Ok(stream.into())
    }
}

/// Names the usual causes of a failed handshake.
fn explained(error: std::io::Error) -> Failed {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => PeerDenied::Secret.into(),
        Some(rustls::Error::InvalidMessage(_)) => {
            "it speaks no TLS: upgrade it before intra_tls is set".into()
        }
        _ => error.into(),
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = Failed;
    type Future = BoxFuture<'static, Result<Stream, Failed>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failed>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().connect(url))
    }
}
