//! Makes one connection within a time limit: it resolves the name, connects directly or through a proxy, and makes the
//! TLS handshake.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tower_service::Service;
use weir_conn::Conn;
use weir_ring::Handle;
use weir_trust::Trust;
use weir_types::Reach;

use super::proxies::{Proxies, Proxy, Way};
use super::{Unanswered, allows, host, port};
use crate::OriginsConfig;
use crate::rest::chain;
use crate::ring::{WAIT_MAX, describe};

/// Addresses of each family that are tried for one connection. They share its time limit, so with many of them none
/// would have the time for a long round trip.
const ADDRESSES_MAX: usize = 4;

type Failure = Box<dyn Error + Send + Sync>;

/// Makes the connections of one pool.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    tls: HttpsConnector<Dialer>,
    dialer: Dialer,
    /// The settings of connections on a ring, which take over the keys after the handshake.
    ring_tls: Arc<ClientConfig>,
    proxies: Arc<Proxies>,
    reach: Option<Reach>,
    /// Time limit of all steps together.
    within: Duration,
}

impl Connector {
    pub(super) fn new(
        config: &OriginsConfig,
        reach: Option<Reach>,
        proxies: Arc<Proxies>,
        roots: Trust,
    ) -> Self {
        let tls = roots.client().with_no_client_auth();
        let (mut ring_tls, dialer) = (tls.clone(), Dialer::new(config, reach, proxies.clone()));
        ring_tls.enable_secret_extraction = true;
        let tls = HttpsConnector::from((dialer.clone(), tls));
        Self { tls, dialer, ring_tls: Arc::new(ring_tls), proxies, reach, within: config.connect_max * 2 }
    }

    /// Makes a connection for a shard. The origin threads watch its socket only until it is connected.
    pub(super) async fn for_ring(&self, handle: &Handle, url: &Uri) -> Result<Conn, Failure> {
        let connecting = async {
            let sock = self.dialer.clone().call(url.clone()).await?.into_inner().into_std()?;
            let mut conn = Conn::new(handle.clone(), OwnedFd::from(sock).into());
            if url.scheme_str() == Some("https") {
                let name = ServerName::try_from(host(url).to_owned())?;
                conn.secure_to((self.ring_tls.clone(), name), WAIT_MAX).await.map_err(describe)?;
            }
            Ok(conn)
        };
        handle.timeout(self.within, connecting).await.map_err(|_| late(self.within))?
    }
}

fn late(within: Duration) -> String {
    format!("no connection within {within:?}, TLS handshake included")
}

impl Service<Uri> for Connector {
    type Response = Link;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Link, Failure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let is_forwarded = matches!(self.proxies.way(&url, self.reach), Way::Forwarded(_));
        let (connecting, within) = (self.tls.call(url), self.within);
        Box::pin(async move {
            let stream = tokio::time::timeout(within, connecting).await.map_err(|_| late(within))??;
            Ok(Link { stream, is_forwarded })
        })
    }
}

/// Makes the connection that lies below TLS.
#[derive(Clone, Debug)]
pub(super) struct Dialer {
    to_origin: HttpConnector<Resolver>,
    /// The operator has named the proxy, so it may have any address.
    to_proxy: HttpConnector<Resolver>,
    proxies: Arc<Proxies>,
    reach: Option<Reach>,
}

impl Dialer {
    pub(super) fn new(config: &OriginsConfig, reach: Option<Reach>, proxies: Arc<Proxies>) -> Self {
        let tcp = |reach| {
            let mut tcp = HttpConnector::new_with_resolver(Resolver(reach));
            tcp.set_nodelay(true);
            tcp.enforce_http(false);
            tcp.set_connect_timeout(Some(config.connect_max));
            // Ends requests whose bodies the origin does not take.
            tcp.set_tcp_user_timeout(Some(config.stall_max));
            tcp
        };
        Self { to_origin: tcp(reach), to_proxy: tcp(None), proxies, reach }
    }

    async fn dial(&self, url: Uri, way: Way<'_>) -> Result<TokioIo<TcpStream>, Failure> {
        match way {
            Way::Direct => Ok(self.to_origin.clone().call(url).await?),
            Way::Forwarded(proxy) => {
                self.to_proxy.clone().call(proxy.url.clone()).await.map_err(|error| blame(proxy, &error))
            }
            Way::Tunnel(proxy) => self.tunnel(proxy, url).await,
            Way::CheckedTunnel(proxy) => {
                let mut last = Failure::from("the name has no address");
                for address in resolve(host(&url), port(&url), self.reach).await? {
                    match self.tunnel(proxy, address.to_string().parse()?).await {
                        Ok(stream) => return Ok(stream),
                        Err(failure) => last = failure,
                    }
                }
                Err(last)
            }
        }
    }

    async fn tunnel(&self, proxy: &Proxy, to: Uri) -> Result<TokioIo<TcpStream>, Failure> {
        let mut tunnel = Tunnel::new(proxy.url.clone(), self.to_proxy.clone());
        if let Some(login) = &proxy.login {
            tunnel = tunnel.with_auth(login.clone());
        }
        tunnel.call(to).await.map_err(|error| blame(proxy, &error))
    }
}

fn blame(proxy: &Proxy, error: &dyn Error) -> Failure {
    format!("proxy {}: {}; NO_PROXY names the hosts that need no proxy", proxy.url, chain(error)).into()
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<TcpStream>;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Self::Response, Failure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move {
            let way = dialer.proxies.way(&url, dialer.reach);
            dialer.dial(url, way).await
        })
    }
}

/// The addresses of a name that lie within a reach.
async fn resolve(name: &str, port: u16, reach: Option<Reach>) -> Result<Vec<SocketAddr>, Failure> {
    let found = tokio::net::lookup_host((name, port)).await?;
    let (allowed, barred): (Vec<_>, Vec<_>) = found.partition(|address| allows(reach, address.ip()));
    match barred.first() {
        Some(address) if allowed.is_empty() => Err(Unanswered::Barred(address.ip()).into()),
        _ => Ok(first_of_each_family(allowed)),
    }
}

fn first_of_each_family(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let (mut v4, mut v6) = (0, 0);
    addresses.retain(|address| {
        let seen = if address.is_ipv4() { &mut v4 } else { &mut v6 };
        *seen += 1;
        *seen <= ADDRESSES_MAX
    });
    addresses
}

#[derive(Clone, Debug)]
struct Resolver(Option<Reach>);

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = Failure;
    type Future = BoxFuture<'static, Result<Self::Response, Failure>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let reach = self.0;
        Box::pin(async move { Ok(resolve(name.as_str(), 0, reach).await?.into_iter()) })
    }
}

/// A connection. It tells hyper whether a proxy reads its requests, which then need whole URLs.
pub(super) struct Link {
    stream: MaybeHttpsStream<TokioIo<TcpStream>>,
    is_forwarded: bool,
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(self.is_forwarded)
    }
}

impl Read for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl Write for Link {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_name_with_many_addresses_keeps_some_of_each_family() {
        let all = (1..=16).map(|n| format!("[::{n}]:1")).chain((1..=16).map(|n| format!("127.0.0.{n}:1")));
        let all: Vec<SocketAddr> = all.map(|address| address.parse().unwrap()).collect();
        assert_eq!(first_of_each_family(all.clone()), [&all[..4], &all[16..20]].concat());
    }

    /// If the proxy resolved the name again, its owner could change the address after the check.
    #[tokio::test]
    async fn a_proxy_gets_the_checked_address_and_not_the_name() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let proxy = Proxy { url, login: None };
        let dial = async |reach| {
            let dialer = Dialer::new(&OriginsConfig::default(), Some(reach), Arc::default());
            dialer.dial(Uri::from_static("http://localhost/a"), Way::CheckedTunnel(&proxy)).await.map(drop)
        };
        assert!(dial(Reach::Public).await.unwrap_err().is::<Unanswered>());
        let serve = async {
            let mut client = BufReader::new(listener.accept().await.unwrap().0);
            let mut line = String::new();
            client.read_line(&mut line).await.unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            line
        };
        let (dialled, line) = tokio::join!(dial(Reach::Host), serve);
        dialled.unwrap();
        let address: SocketAddr = line.split(' ').nth(1).unwrap().parse().unwrap();
        assert!(line.starts_with("CONNECT ") && address.ip().is_loopback() && address.port() == 80, "{line}");
    }
}
