//! Sends requests to other nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::sync::Semaphore;
use weir_agreement::{Network, PeerAnswer, PeerCall, PeerError, Published, Transport};
use weir_auth::{AuthParity, Denied, NOT_KNOWN, PEER_HEADER, PeerDenied, PeerKey, Statement};
use weir_cluster::{Clocks, ClusterUuid, Format, Me, NodeId};
use weir_types::limits::{NODES_MAX, PEER_BODY_BYTES_MAX, PEER_CALL_MILLIS_MAX};

use super::connector::Connector;
use super::{AUTH_HEADER, FORMAT_HEADER, PATH, TIME_HEADER, now_ms, reason};
use crate::PeersConfig;

/// Number of idle connections kept to each node for Raft and leases.
const IDLE_MAX: usize = 8;
/// Number of idle connections kept to each node for work. Each new one costs that node's control thread a handshake.
const WORK_IDLE_MAX: usize = 32;
/// How long an idle connection is kept, in seconds.
const IDLE_SECONDS_MAX: u64 = 30;
/// Periodic requests that may outlive their callers. Each holds a connection.
const DETACHED_MAX: usize = NODES_MAX;
/// The largest body of such a request, in bytes.
const DETACHED_BYTES_MAX: usize = 64 << 10;

/// The client for requests to other nodes. It stores no addresses: each call has its own.
pub(super) struct Peers {
    /// A connection runs on the runtime that opened it. So two pools keep the keepalives away from the workers.
    agreement: Client<Connector, Full<Bytes>>,
    work: Client<Connector, Full<Bytes>>,
    detached: Arc<Semaphore>,
    key: PeerKey,
    cluster: String,
    from: String,
    /// The view, which keeps the readings of clocks. `None` until this process belongs to a cluster.
    published: Option<Published>,
    parity: AuthParity,
}

impl Network for PeersConfig {
    fn listens_at(&self) -> String {
        self.listen.to_string()
    }

    fn seeds(&self) -> &[String] {
        &self.seeds
    }

    fn objection(&self) -> Option<&'static str> {
        self.parity.differs().then_some(match self.parity.is_on() {
            true => {
                "this node has an [auth] section, but the cluster runs without authentication: enable it on the other \
                 nodes first"
            }
            false => {
                "the cluster requires authentication, but this node has no [auth] section: copy [auth] and token.key \
                 from another node"
            }
        })
    }

    fn transport(&self, member: Option<(&ClusterUuid, &Published)>) -> Box<dyn Transport> {
        let Some((cluster, published)) = member else { return Box::new(Peers::of_stranger(self)) };
        let from = published.me().id().map_or(NOT_KNOWN, NodeId::as_str);
        let connector = Connector::new(self.published_tls(published), Some(published.clone()));
        let peers = Peers::new(self.key.clone(), &connector, cluster.as_str(), from);
        Box::new(Peers { published: Some(published.clone()), parity: self.parity.clone(), ..peers })
    }
}

impl Transport for Peers {
    fn exchange<'a>(
        &'a self,
        endpoint: &'a str,
        to: &'a str,
        call: &'a PeerCall,
    ) -> BoxFuture<'a, Result<PeerAnswer, PeerError>> {
        let to = if to == weir_agreement::NOT_KNOWN { NOT_KNOWN } else { to };
        Box::pin(self.post(endpoint, to, call))
    }
}

impl Peers {
    /// A client for the node `from` of `cluster`.
    fn new(key: PeerKey, connector: &Connector, cluster: &str, from: &str) -> Self {
        let pool = |idle_max| {
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(Duration::from_secs(IDLE_SECONDS_MAX))
                .pool_max_idle_per_host(idle_max)
                .build(connector.clone())
        };
        let (agreement, work) = (pool(IDLE_MAX), pool(WORK_IDLE_MAX));
        Self {
            agreement,
            work,
            detached: Arc::new(Semaphore::new(DETACHED_MAX)),
            key,
            cluster: cluster.into(),
            from: from.into(),
            published: None,
            parity: AuthParity::default(),
        }
    }

    /// A client for a process that names no cluster. It can only send [`PeerCall::Who`].
    pub(super) fn of_stranger(config: &PeersConfig) -> Self {
        let connector = Connector::new(config.tls(&Me::default(), |_| None), None);
        Self {
            parity: config.parity.clone(),
            ..Self::new(config.key.clone(), &connector, NOT_KNOWN, NOT_KNOWN)
        }
    }

    /// Sends a request as a process that supports this format. Returns the response, and whether it is signed.
    pub(super) async fn send(
        &self,
        (endpoint, to): (&str, &str),
        call: &PeerCall,
        supported: Format,
    ) -> Result<(Response<Bytes>, bool), PeerError> {
        let at = |what: &dyn std::fmt::Display| format!("{} of {endpoint}: {what}", call.name());
        let body = call.encode().map_err(|e| PeerError::Unreachable(at(&e)))?;
        let proof = self.key.sign(&Statement {
            cluster: &self.cluster,
            from: &self.from,
            to,
            at_ms: now_ms(),
            method: "POST",
            target: PATH,
            content: &body,
        });
        let may_detach = is_periodic(call) && body.len() <= DETACHED_BYTES_MAX;
        let request = Request::builder()
            .method(Method::POST)
            .uri(Connector::url(endpoint, to))
            .header(PEER_HEADER, &proof)
            .header(FORMAT_HEADER, supported.0)
            .body(Full::new(Bytes::from(body)))
            .map_err(|e| PeerError::Unreachable(at(&e)))?;
        let pool = if call.is_agreement() { &self.agreement } else { &self.work };
        let whole = receive(pool.request(request), at(&""));
        // A dropped request closes its connection. A slow peer would then get a handshake after each timeout, and
        // become slower still.
        let response = match self.detached.clone().try_acquire_owned().ok().filter(|_| may_detach) {
            Some(permit) => {
                let task = tokio::spawn(async move {
                    let _permit = permit;
                    tokio::time::timeout(Duration::from_millis(PEER_CALL_MILLIS_MAX), whole).await.ok()
                });
                task.await.ok().flatten().ok_or_else(|| PeerError::Failed(at(&"no response in time")))??
            }
            None => whole.await?,
        };
        let came = response.headers().get(PEER_HEADER).and_then(|v| v.to_str().ok()).unwrap_or("");
        let is_signed = self.key.is_answer(&proof, response.status().as_u16(), response.body(), came);
        Ok((response, is_signed))
    }

    async fn post(&self, endpoint: &str, to: &str, call: &PeerCall) -> Result<PeerAnswer, PeerError> {
        let at = |what: &dyn std::fmt::Display| format!("{} of {endpoint}: {what}", call.name());
        let sent = Instant::now();
        let (response, is_signed) = self.send((endpoint, to), call, Format::NEWEST).await?;
        let (status, body) = (response.status(), response.body());
        let is_skewed = is_signed && self.note_clock(to, sent, &response);
        if status != StatusCode::OK {
            let text: String = String::from_utf8_lossy(body).chars().take(500).collect();
            return Err(match status {
                // A seed's refusal would end a member's start, although the wrong clock may be the seed's.
                StatusCode::FORBIDDEN if is_skewed => PeerError::Unreachable(at(&text)),
                StatusCode::FORBIDDEN => PeerError::Refused(at(&text)),
                _ => PeerError::Failed(at(&text)),
            });
        }
        if !is_signed {
            return Err(PeerError::Failed(at(&"the response is not signed with the join secret")));
        }
        self.note_auth(endpoint, &response);
        PeerAnswer::decode(body).map_err(|e| PeerError::Failed(at(&e)))
    }

    /// Records whether the sender of a signed response requires credentials.
    fn note_auth(&self, endpoint: &str, response: &Response<Bytes>) {
        let has_auth = response.headers().get(AUTH_HEADER).and_then(|v| v.to_str().ok()?.parse().ok());
        let is_news = has_auth.is_some_and(|has_auth| self.parity.note_peer(has_auth));
        if is_news && !self.parity.is_on() && self.published.is_some() {
            tracing::error!(
                "refusing all clients, as {endpoint} has credentials: {}",
                Denied::NodeWithoutAuth
            );
        }
    }

    /// Records the clock of node `to`, if this process has a view. Returns whether it is too far from this host's.
    fn note_clock(&self, to: &str, sent: Instant, response: &Response<Bytes>) -> bool {
        let time = response.headers().get(TIME_HEADER).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
        let Some((time_ms, views)) = time.zip(self.published.as_ref().and_then(Published::views)) else {
            return false;
        };
        views.load().health.clocks.note(to, time_ms, sent, Instant::now());
        Clocks::is_excessive(time_ms.wrapping_sub(now_ms()).cast_signed())
    }
}

/// Whether the request has a short timeout, and is sent again after it.
fn is_periodic(call: &PeerCall) -> bool {
    use PeerCall::{Append, Applied, Confirm, Follow, Keepalive, Who};
    matches!(call, Who | Append(_) | Confirm(_) | Keepalive(_) | Follow(_) | Applied { .. })
}

/// Waits for a whole response. Error messages begin with `prefix`.
async fn receive(response: ResponseFuture, prefix: String) -> Result<Response<Bytes>, PeerError> {
    let response = response.await.map_err(|e| match reason(&e) {
        why if why.is::<PeerDenied>() => PeerError::Refused(format!("{prefix}{why}")),
        why if e.is_connect() => PeerError::Unreachable(format!("{prefix}{why}")),
        why => PeerError::Failed(format!("{prefix}{why}")),
    })?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, PEER_BODY_BYTES_MAX).collect().await;
    Ok(Response::from_parts(head, body.map_err(|e| PeerError::Failed(format!("{prefix}{e}")))?.to_bytes()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use weir_auth::Secret;

    use super::*;

    #[tokio::test]
    async fn a_periodic_request_keeps_its_connection_after_its_caller_gives_up() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let key = PeerKey::new(&Secret::new("a secret of the cluster")).unwrap();
        let peers = Peers::new(key, &Connector::new(None, None), NOT_KNOWN, NOT_KNOWN);
        let mut kept = None;
        for _ in 0..2 {
            let (listener, socket) = (listener.try_clone().unwrap(), kept.take());
            let request = tokio::task::spawn_blocking(move || {
                let mut socket = socket.unwrap_or_else(|| listener.accept().unwrap().0);
                assert!(socket.read(&mut [0; 4096]).unwrap() > 0, "the connection was closed");
                socket
            });
            let socket = tokio::select! {
                socket = request => kept.insert(socket.unwrap()),
                answer = peers.post(&endpoint, NOT_KNOWN, &PeerCall::Who) => panic!("{answer:?}"),
            };
            tokio::task::yield_now().await;
            socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
            drop(peers.detached.acquire_many(DETACHED_MAX as u32).await);
        }
    }
}
