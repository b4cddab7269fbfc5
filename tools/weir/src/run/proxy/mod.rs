//! The HTTP proxy through which the program reaches its origin (decision 120).
//!
//! A client keeps its endpoint and its key, so each request names its true store and is valid there. The proxy gives the cache
//! those reads that it would make in the same way, and sends every other request on unchanged.
//!
//! | file | job |
//! |---|---|
//! | `store.rs` | finds the bucket and the key in a URL of the origin |
//! | `tls.rs` | terminates TLS for the origin, and learns which clients refuse that |
//! | `identity.rs` | knows the access keys of the run's identity |
//! | `cli_sessions.rs` | finds those that the AWS CLI has saved |
//! | `s3.rs` | chooses between the cache and the origin |
//! | `resume.rs` | continues a response whose cache has ended |
//! | `hub.rs` | does the same for `HF_ENDPOINT` |
//! | `direct.rs` | sends a request on |

mod cli_sessions;
mod direct;
mod hub;
mod identity;
mod resume;
mod s3;
mod store;
mod tls;

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use weir_http::HEADER_LINES_MAX;
use weir_origin::AwsSettings;

use super::rules::Rules;
use super::say;
pub(super) use hub::PATH as HUB_PATH;

type Failure = Box<dyn Error + Send + Sync>;
type Body = UnsyncBoxBody<Bytes, Failure>;
type Request = http::Request<Body>;
type Response = http::Response<Body>;
pub(super) type Relay = weir_origin::Relay<Body>;

/// One thread encrypts more than 1 GB/s, and an idle one costs nothing.
const THREADS_MAX: usize = 16;
/// The buffer of a tunnel in each direction, in bytes.
const TUNNEL_BYTES: usize = 64 << 10;
/// The pause after a failed `accept`, which mostly lacks a descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// A loader's workers open their connections at once.
const BACKLOG: u32 = 4096;
/// Most entries of a table that grows with the program's hosts, buckets or keys.
const ENTRIES_MAX: usize = 1024;
/// How long the cache may take to begin a response. SDKs wait for 60 s, and the origin needs its time afterwards.
const CACHE_WAIT: Duration = Duration::from_secs(30);
/// How long the proxy's own checks wait for the origin. Immutable objects are served while it is down.
const ORIGIN_WAIT: Duration = Duration::from_secs(3);

pub(super) struct Proxy {
    pub(super) address: SocketAddr,
    /// The run's port, and whether a cache serves it.
    cache_port: u16,
    has_cache: watch::Sender<bool>,
    relay: Relay,
    store: store::Store,
    rules: Rules,
    tls: tls::Terminator,
    identity: identity::Identity,
    buckets: s3::Buckets,
    /// The URL of the true Hub.
    hub: String,
    warned: Mutex<BTreeSet<&'static str>>,
}

impl Proxy {
    /// The proxy serves for as long as the runtime lives. Its threads inherit the caller's signal mask.
    pub(super) fn start(
        aws: &AwsSettings,
        rules: Rules,
        cache_port: u16,
    ) -> io::Result<(Arc<Self>, Runtime)> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
        let listener = runtime.block_on(async {
            let socket = tokio::net::TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            socket.listen(BACKLOG)
        })?;
        let proxy = Arc::new(Self {
            address: listener.local_addr()?,
            cache_port,
            has_cache: watch::Sender::new(true),
            relay: Relay::new(aws.ca_bundle.as_deref()),
            store: store::Store::new(&aws.endpoint).map_err(io::Error::other)?,
            rules,
            tls: tls::Terminator::new().map_err(io::Error::other)?,
            identity: identity::Identity::new(aws.role.clone()),
            buckets: s3::Buckets::default(),
            hub: hub::endpoint(),
            warned: Mutex::default(),
        });
        runtime.spawn(proxy.clone().accept(listener));
        Ok((proxy, runtime))
    }

    pub(super) fn origin(&self) -> &Uri {
        &self.store.url
    }

    /// The certificate that clients must trust, in PEM.
    pub(super) fn certificate(&self) -> &str {
        &self.tls.certificate
    }

    /// Notes that the cache has ended, or that another one serves. A new cache may lack buckets that the last one knew.
    pub(super) fn note_cache(&self, serves: bool) {
        self.buckets.forget();
        self.has_cache.send_replace(serves);
    }

    /// Prints the warnings that had to wait for the program's end. Returns the directories in which it has written.
    pub(super) fn finish(&self) -> BTreeSet<String> {
        if self.tls.has_silent_client() {
            self.warn_of_refusal();
        }
        self.buckets.written()
    }

    /// Prints one warning of each kind.
    fn warn(&self, kind: &'static str, text: &str) {
        if self.warned.lock().insert(kind) {
            say(&format!("warning: {text}"));
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        loop {
            let Ok((stream, client)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            drop(stream.set_nodelay(true));
            let proxy = self.clone();
            tokio::spawn(async move {
                if weir_node::is_own_connection(client, proxy.address) {
                    serve(stream, move |request| proxy.clone().answer(request)).await;
                } else {
                    let text = "the proxy serves only the user who has started weir run. Change the user first, and then start it";
                    let refuse = |_| async {
                        proxy.warn("user", &format!("another user's connection is refused: {text}"));
                        failure(StatusCode::FORBIDDEN, text)
                    };
                    serve(stream, refuse).await;
                }
            });
        }
    }

    async fn answer(self: Arc<Self>, request: Request) -> Response {
        match request.uri().authority() {
            Some(_) if request.method() == Method::CONNECT => self.connect(request).await,
            Some(authority) if *authority != *self.address.to_string() => self.route(request).await,
            _ => hub::answer(&self, request).await,
        }
    }

    /// Answers a request with a whole URL.
    async fn route(self: Arc<Self>, request: Request) -> Response {
        match self.store.address(request.uri()) {
            Some(address) => s3::answer(self, address, request).await,
            None if self.issues_keys(request.uri()) => identity::answer(&self, request).await,
            None => self.send_on(request).await,
        }
    }

    /// Whether the program may get keys of the run's role from this host. MinIO and Ceph have STS at their S3 endpoint.
    fn issues_keys(&self, url: &Uri) -> bool {
        self.identity.has_role() && (self.store.has(url) || identity::is_issuer(url))
    }

    async fn connect(self: Arc<Self>, request: Request) -> Response {
        let Ok(url) = format!("https://{}", request.uri()).parse::<Uri>() else {
            return failure(StatusCode::BAD_REQUEST, "expected CONNECT HOST:PORT");
        };
        let client = async { hyper::upgrade::on(request).await.map(TokioIo::new) };
        if (self.store.has(&url) || self.issues_keys(&url))
            && let Some(settings) = self.tls_settings(&url).await
        {
            tokio::spawn(async move { self.terminate(client.await.ok()?, url, settings).await });
        } else {
            match self.relay.dial(url.clone()).await {
                Ok(server) => drop(tokio::spawn(async { tunnel(client.await.ok()?, server).await })),
                Err(why) => return failure(StatusCode::BAD_GATEWAY, &why),
            }
        }
        Response::new(whole(Bytes::new()))
    }

    /// A request to the cache's node. It does not wait for a restart, because the origin can answer meanwhile.
    async fn ask_cache(&self, request: Request, target: &str) -> Option<Response> {
        let mut has_cache = self.has_cache.subscribe();
        tokio::select! {
            biased;
            _ = has_cache.wait_for(|serves| !serves) => None,
            response = self.wait_for_cache(request, target) => response,
        }
    }

    /// A request that waits at the run's port until a cache serves that.
    async fn wait_for_cache(&self, mut request: Request, target: &str) -> Option<Response> {
        *request.uri_mut() =
            format!("http://{}:{}{target}", Ipv4Addr::LOCALHOST, self.cache_port).parse().ok()?;
        let response = tokio::time::timeout(CACHE_WAIT, self.relay.send(request)).await.ok()?.ok()?;
        Some(response.map(streamed))
    }
}

async fn serve<F>(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, answer: impl Fn(Request) -> F)
where
    F: Future<Output = Response>,
{
    let service = service_fn(move |request: http::Request<Incoming>| {
        let response = answer(request.map(streamed));
        async {
            Some(response.await)
                .filter(|response| response.extensions().get::<HangUp>().is_none())
                .ok_or("no server")
        }
    });
    let mut server = http1::Builder::new();
    server.preserve_header_case(true).auto_date_header(false).max_headers(HEADER_LINES_MAX);
    // A failed connection is the client's to report.
    drop(server.serve_connection(TokioIo::new(stream), service).with_upgrades().await);
}

async fn tunnel(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut server: impl AsyncRead + AsyncWrite + Unpin,
) -> Option<()> {
    tokio::io::copy_bidirectional_with_sizes(&mut client, &mut server, TUNNEL_BYTES, TUNNEL_BYTES)
        .await
        .ok()
        .map(drop)
}

/// Marks a response in whose place the connection is closed.
#[derive(Clone, Copy)]
struct HangUp;

/// The response for a server that has given none. A program would take any status for that server's.
fn hang_up() -> Response {
    let mut response = Response::default();
    response.extensions_mut().insert(HangUp);
    response
}

fn streamed(body: Incoming) -> Body {
    body.map_err(Failure::from).boxed_unsync()
}

fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(Failure::from).boxed_unsync()
}

/// The proxy's own error, in the form that S3 clients show to their users.
fn failure(status: StatusCode, text: &str) -> Response {
    let code = status.canonical_reason().unwrap_or_default().replace(' ', "");
    let text = quick_xml::escape::escape(text);
    let mut response =
        Response::new(whole(format!("<Error><Code>{code}</Code><Message>{text}</Message></Error>")));
    *response.status_mut() = status;
    response
}
