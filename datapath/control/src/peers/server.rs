//! The listener for requests of other nodes.
//!
//! The control thread accepts every connection. A connection moves to the workers at its first request for work, and
//! then counts against another limit. So no amount of work keeps a keepalive waiting.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use weir_agreement::{Command, ControlError, PeerAnswer, PeerCall};
use weir_auth::{NodeCertificate, PEER_HEADER, PeerDenied, PeerTls, PeerVerifier};
use weir_cluster::Format;
use weir_jobs::PeerService;
use weir_types::limits::{
    HANDSHAKE_SECONDS_MAX, HEAD_BYTES_MAX, PEER_BODY_BYTES_MAX, PEER_CALL_MILLIS_MAX, PEER_CONNECTIONS_MAX,
    PEER_WORK_CONNECTIONS_MAX,
};

use super::refusals::Refusals;
use super::socket::Socket;
use super::{AUTH_HEADER, FORMAT_HEADER, PATH, TIME_HEADER, now_ms};
use crate::core::Link;

/// How long an open connection may take to send a request's head, in seconds. It is long because peers keep
/// idle connections.
const HEAD_SECONDS_MAX: u64 = 60;

/// Opens the listener at startup, so that an address in use is reported as a startup error.
pub(crate) async fn listen(address: SocketAddr) -> Result<TcpListener, ControlError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|e| ControlError::Peers(format!("listen on {address}: {e}")))
}

/// The first byte of a connection with TLS: the type of its first record.
const TLS_HANDSHAKE: u8 = 22;

/// A connection, encrypted or not.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The state that all connections of the listener share.
struct Server {
    verifier: PeerVerifier,
    tls: Option<PeerTls>,
    /// The value of [`AUTH_HEADER`].
    has_auth: bool,
    hub: PeerService,
    core: Link,
    refusals: Refusals,
    workers: Handle,
    /// One permit for each connection that the workers may serve.
    work_room: Arc<Semaphore>,
}

/// A connection's permit to be served by the workers. It is empty until the first request for work.
type WorkPermit = OnceLock<OwnedSemaphorePermit>;

/// Serves peers until the future is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    verifier: PeerVerifier,
    tls: Option<PeerTls>,
    has_auth: bool,
    hub: PeerService,
    core: Link,
    workers: Handle,
) {
    let work_room = Arc::new(Semaphore::new(PEER_WORK_CONNECTIONS_MAX));
    let refusals = Refusals::default();
    let server = Arc::new(Server { verifier, tls, has_auth, hub, core, refusals, workers, work_room });
    let room = Arc::new(Semaphore::new(PEER_CONNECTIONS_MAX));
    // The semaphore is never closed.
    while let Ok(permit) = room.clone().acquire_owned().await {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                // The usual cause is a temporary lack of file descriptors.
                tracing::warn!("intra-control listener: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let server = server.clone();
        tokio::spawn(async move {
            server.until_work(socket).await;
            drop(permit);
        });
    }
}

type Refusal = (StatusCode, String);

fn forbidden(why: impl ToString) -> Refusal {
    (StatusCode::FORBIDDEN, why.to_string())
}

impl Server {
    /// Serves a connection until it ends, or until it asks for work. The workers serve the rest.
    async fn until_work(self: Arc<Self>, socket: TcpStream) {
        let work = Arc::new(WorkPermit::new());
        let (server, permit) = (self.clone(), work.clone());
        let mut connection = async move {
            if let Err(error) = server.connection(socket, &permit).await {
                tracing::debug!("a peer's connection ended: {error}");
            }
        }
        .boxed();
        let moves = poll_fn(|cx| match connection.poll_unpin(cx) {
            Poll::Ready(()) => Poll::Ready(false),
            Poll::Pending if work.get().is_some() => Poll::Ready(true),
            Poll::Pending => Poll::Pending,
        });
        if moves.await {
            self.workers.spawn(connection);
        }
    }

    /// Resolves once the connection has moved to the workers.
    async fn move_to_workers(&self, work: &WorkPermit) -> Result<(), Refusal> {
        if work.get().is_none() {
            let permit = self.work_room.clone().try_acquire_owned().map_err(|_| {
                let why =
                    format!("it serves {PEER_WORK_CONNECTIONS_MAX} connections of nodes already: try again");
                (StatusCode::SERVICE_UNAVAILABLE, why)
            })?;
            work.get_or_init(|| permit);
        }
        while self.hub.raft.thread().is_current() {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Answers a request of Raft or about leases on the control thread. A node of an earlier version may send it on a
    /// connection that has moved.
    async fn agree(&self, call: PeerCall) -> Result<PeerAnswer, Refusal> {
        let raft = self.hub.raft.clone();
        let answer = async move {
            match raft.other_history(&call) {
                Some(why) => PeerAnswer::Failed(why),
                None => raft.answer(call).await,
            }
        };
        let answer = self.hub.raft.thread().run(answer.boxed()).await;
        answer.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
    }

    async fn connection(
        &self,
        socket: TcpStream,
        work: &WorkPermit,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        // If this fails, the connection is slower, but correct.
        let _ = socket.set_nodelay(true);
        let (within, mut first) = (Duration::from_secs(HEAD_SECONDS_MAX), [0]);
        timeout(within, socket.peek(&mut first)).await??;
        let socket = Socket::new(socket, self.hub.raft.thread().clone());
        let (stream, other) = match self.tls.as_ref().filter(|_| first == [TLS_HANDSHAKE]) {
            None => (Box::new(socket) as Box<dyn Stream>, None),
            Some(tls) => {
                let handshake = TlsAcceptor::from(tls.server()).accept(socket);
                let stream = timeout(Duration::from_secs(HANDSHAKE_SECONDS_MAX), handshake).await?;
                let stream = stream.inspect_err(|error| self.note_refusal(&format!("TLS: {error}")))?;
                let other = tls.certificate(stream.get_ref().1)?;
                (Box::new(stream) as _, Some(other))
            }
        };
        let service =
            service_fn(|request| self.answer(other.as_ref(), work, request).map(Ok::<_, Infallible>));
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(within)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        Ok(served.await?)
    }

    fn note_refusal(&self, why: &str) {
        if let Some(more) = self.refusals.count(why, Instant::now()) {
            let before =
                if more > 0 { format!(" ({more} more since the last such line)") } else { String::new() };
            tracing::warn!("a request on the intra-control listener was refused: {why}{before}");
        }
    }

    async fn answer(
        &self,
        other: Option<&NodeCertificate>,
        work: &WorkPermit,
        request: Request<Incoming>,
    ) -> Response<Full<Bytes>> {
        let proof = request.headers().get(PEER_HEADER).and_then(|v| v.to_str().ok()).unwrap_or("").to_owned();
        let (status, body) =
            self.served(other, work, &proof, request).await.unwrap_or_else(|(status, why)| {
                if status == StatusCode::FORBIDDEN {
                    self.note_refusal(&why);
                }
                (status, why.into_bytes())
            });
        let signed = self.verifier.key().sign_answer(&proof, status.as_u16(), &body);
        let mut response = Response::new(Full::new(Bytes::from(body)));
        *response.status_mut() = status;
        response.headers_mut().insert(TIME_HEADER, now_ms().into());
        let has_auth = if self.has_auth { "true" } else { "false" };
        response.headers_mut().insert(AUTH_HEADER, HeaderValue::from_static(has_auth));
        if let Ok(value) = signed.parse() {
            response.headers_mut().insert(PEER_HEADER, value);
        }
        if status == StatusCode::SERVICE_UNAVAILABLE {
            // An idle connection would keep its room on the control thread.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn served(
        &self,
        other: Option<&NodeCertificate>,
        work: &WorkPermit,
        proof: &str,
        request: Request<Incoming>,
    ) -> Result<(StatusCode, Vec<u8>), Refusal> {
        let bad = |what: String| (StatusCode::BAD_REQUEST, what);
        let (method, target) = (request.method().clone(), request.uri().to_string());
        // Check this before reading the body: a sender without a proof gets no memory.
        if proof.is_empty() || target != PATH {
            return Err(forbidden(PeerDenied::Malformed));
        }
        self.tls.iter().try_for_each(|tls| tls.admit(other)).map_err(forbidden)?;
        let supported = request.headers().get(FORMAT_HEADER).and_then(|v| v.to_str().ok()?.parse().ok());
        let body = Limited::new(request.into_body(), PEER_BODY_BYTES_MAX).collect();
        let body = timeout(Duration::from_millis(PEER_CALL_MILLIS_MAX), body).await;
        let body = body.map_err(|_| bad("the body came too slowly".into()))?;
        let body = body.map_err(|e| bad(e.to_string()))?.to_bytes();
        let peer =
            self.verifier.verify(proof, method.as_str(), &target, &body, now_ms()).map_err(forbidden)?;
        super::migrate::expect_format(supported.map(Format).unwrap_or_default()).map_err(forbidden)?;
        let call = PeerCall::decode(&body).map_err(|e| bad(format!("request of a node: {e}")))?;
        if !peer.is_joining() {
            self.check_ids(other, peer.id(), &call).map_err(forbidden)?;
        } else if !matches!(call, PeerCall::Who) {
            return Err(forbidden(format!("{}: expected a member of the cluster", call.name())));
        }
        let answer = if call.is_agreement() {
            self.agree(call).await?
        } else {
            self.move_to_workers(work).await?;
            match self.core.get().and_then(Weak::upgrade) {
                Some(core) => core.answer(call).await,
                None => self.hub.answer(call).await,
            }
        };
        let body = answer.encode().map_err(|e| bad(format!("response to a node: {e}")))?;
        Ok((StatusCode::OK, body))
    }

    /// With TLS, checks the peer's certificate against the sender's ID, and against each node ID that the
    /// request claims.
    fn check_ids(
        &self,
        other: Option<&NodeCertificate>,
        sender: &str,
        call: &PeerCall,
    ) -> Result<(), PeerDenied> {
        let Some(tls) = &self.tls else { return Ok(()) };
        match call {
            PeerCall::Keepalive(hello) | PeerCall::Stopping(hello) => {
                hello.nodes.iter().try_for_each(|node| tls.check(other, node.id.as_str()))?
            }
            PeerCall::Follow(follow) => tls.check(other, follow.node.id.as_str())?,
            PeerCall::Propose(command) => {
                if let Command::SetKey { node, .. } = &**command {
                    tls.check(other, node.as_str())?;
                }
            }
            _ => {}
        }
        tls.check(other, sender)
    }
}
