//! Sends requests to other nodes.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use weir_auth::{NOT_KNOWN, PEER_HEADER, PeerDenied, PeerKey, PeerTls, Statement};
use weir_types::limits::PEER_BODY_BYTES_MAX;

use super::connector::Connector;
use super::{PATH, PeerAnswer, PeerCall, now_ms};
use crate::runtime;

/// Number of idle connections kept to each node for Raft and leases.
const IDLE_MAX: usize = 8;
/// Number of idle connections kept to each node for work. Each new one costs that node's control thread a handshake.
const WORK_IDLE_MAX: usize = 32;
/// How long an idle connection is kept, in seconds.
const IDLE_SECONDS_MAX: u64 = 30;

/// The client for requests to other nodes. It stores no addresses: each call has its own.
pub(crate) struct Peers {
    /// A connection runs on the runtime that opened it. So two pools keep the keepalives away from the workers.
    agreement: Client<Connector, Full<Bytes>>,
    work: Client<Connector, Full<Bytes>>,
    key: PeerKey,
    cluster: String,
    from: String,
}

impl Peers {
    /// A client for the node `from` of `cluster`.
    pub(crate) fn new(key: PeerKey, tls: Option<PeerTls>, cluster: &str, from: &str) -> Self {
        let connector = Connector::new(tls);
        let pool = |idle_max| {
            Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(Duration::from_secs(IDLE_SECONDS_MAX))
                .pool_max_idle_per_host(idle_max)
                .build(connector.clone())
        };
        let (agreement, work) = (pool(IDLE_MAX), pool(WORK_IDLE_MAX));
        Self { agreement, work, key, cluster: cluster.into(), from: from.into() }
    }

    /// A client for a node that has not joined a cluster yet. It can only ask other nodes for their cluster's UUID.
    pub(crate) fn joining(key: PeerKey, tls: Option<PeerTls>) -> Self {
        Self::new(key, tls, NOT_KNOWN, NOT_KNOWN)
    }

    /// Sends a request to the node `to` at `endpoint` (`host:port`). `to` is [`NOT_KNOWN`] if the ID is not
    /// known.
    pub(crate) async fn call(
        &self,
        endpoint: &str,
        to: &str,
        call: &PeerCall,
        within: Duration,
    ) -> Result<PeerAnswer, PeerError> {
        let whole = self.exchange(endpoint, to, call);
        let late = |_| PeerError::Failed(format!("{} of {endpoint}: no answer in {within:?}", call.name()));
        runtime::timeout(within, whole).await.map_err(late)?
    }

    async fn exchange(&self, endpoint: &str, to: &str, call: &PeerCall) -> Result<PeerAnswer, PeerError> {
        #[cfg(test)]
        let simulated = crate::sim::exchange(endpoint, to, call);
        #[cfg(test)]
        if let Some(answer) = simulated {
            return answer.await;
        }
        let at = |what: &dyn std::fmt::Display| format!("{} of {endpoint}: {what}", call.name());
        let body = postcard::to_stdvec(call).map_err(|e| PeerError::Unreachable(at(&e)))?;
        let proof = self.key.sign(&Statement {
            cluster: &self.cluster,
            from: &self.from,
            to,
            at_ms: now_ms(),
            method: "POST",
            target: PATH,
            content: &body,
        });
        let request = Request::builder()
            .method(Method::POST)
            .uri(Connector::url(endpoint, to))
            .header(PEER_HEADER, &proof)
            .body(Full::new(Bytes::from(body)))
            .map_err(|e| PeerError::Unreachable(at(&e)))?;
        let pool = if call.is_agreement() { &self.agreement } else { &self.work };
        let response = pool.request(request).await.map_err(|e| match reason(&e) {
            why if why.is::<PeerDenied>() => PeerError::Refused(at(&why)),
            why if e.is_connect() => PeerError::Unreachable(at(&why)),
            why => PeerError::Failed(at(&why)),
        })?;
        let status = response.status();
        let came = response.headers().get(PEER_HEADER).and_then(|v| v.to_str().ok()).unwrap_or("").to_owned();
        let body = Limited::new(response.into_body(), PEER_BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|e| PeerError::Failed(at(&e)))?.to_bytes();
        if status != StatusCode::OK {
            let text: String = String::from_utf8_lossy(&body).chars().take(500).collect();
            return Err(if status == StatusCode::FORBIDDEN {
                PeerError::Refused(at(&text))
            } else {
                PeerError::Failed(at(&text))
            });
        }
        if !self.key.is_answer(&proof, status.as_u16(), &body, &came) {
            return Err(PeerError::Failed(at(&"the answer is not signed with the join secret")));
        }
        postcard::from_bytes(&body).map_err(|e| PeerError::Failed(at(&e)))
    }
}

/// The innermost cause, which is the most specific one.
fn reason<'e>(error: &'e (dyn std::error::Error + 'static)) -> &'e (dyn std::error::Error + 'static) {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause
}

/// Why a request to another node failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum PeerError {
    /// The request was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// It is unknown whether the request was carried out.
    #[error("{0}")]
    Failed(String),
    /// One of the two nodes does not accept the other as a peer. The request was not carried out.
    #[error("{0}")]
    Refused(String),
}
