//! Sends requests to other nodes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use weir_agreement::{Network, PeerAnswer, PeerCall, PeerError, Published, Transport};
use weir_auth::{NOT_KNOWN, PEER_HEADER, PeerDenied, PeerKey, Statement};
use weir_cluster::{ClusterUuid, Format, Me, NodeId};
use weir_types::limits::PEER_BODY_BYTES_MAX;

use super::connector::Connector;
use super::{FORMAT_HEADER, PATH, now_ms, reason};
use crate::PeersConfig;

/// Number of idle connections kept to each node for Raft and leases.
const IDLE_MAX: usize = 8;
/// Number of idle connections kept to each node for work. Each new one costs that node's control thread a handshake.
const WORK_IDLE_MAX: usize = 32;
/// How long an idle connection is kept, in seconds.
const IDLE_SECONDS_MAX: u64 = 30;

/// The client for requests to other nodes. It stores no addresses: each call has its own.
struct Peers {
    /// A connection runs on the runtime that opened it. So two pools keep the keepalives away from the workers.
    agreement: Client<Connector, Full<Bytes>>,
    work: Client<Connector, Full<Bytes>>,
    key: PeerKey,
    cluster: String,
    from: String,
}

impl Network for PeersConfig {
    fn listens_at(&self) -> String {
        self.listen.to_string()
    }

    fn seeds(&self) -> &[String] {
        &self.seeds
    }

    fn transport(&self, member: Option<(&ClusterUuid, &Published)>) -> Box<dyn Transport> {
        let Some((cluster, published)) = member else {
            let connector = Connector::new(self.tls(&Me::default(), |_| None), None);
            return Box::new(Peers::new(self.key.clone(), &connector, NOT_KNOWN, NOT_KNOWN));
        };
        let from = published.me().id().map_or(NOT_KNOWN, NodeId::as_str);
        let connector = Connector::new(self.published_tls(published), Some(published.clone()));
        Box::new(Peers::new(self.key.clone(), &connector, cluster.as_str(), from))
    }
}

impl Transport for Peers {
    fn exchange<'a>(
        &'a self,
        endpoint: &'a str,
        to: &'a str,
        call: &'a PeerCall,
        format: Format,
    ) -> BoxFuture<'a, Result<PeerAnswer, PeerError>> {
        let to = if to == weir_agreement::NOT_KNOWN { NOT_KNOWN } else { to };
        Box::pin(self.post(endpoint, to, call, format))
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
        Self { agreement, work, key, cluster: cluster.into(), from: from.into() }
    }

    async fn post(
        &self,
        endpoint: &str,
        to: &str,
        call: &PeerCall,
        format: Format,
    ) -> Result<PeerAnswer, PeerError> {
        let at = |what: &dyn std::fmt::Display| format!("{} of {endpoint}: {what}", call.name());
        let body = call.encode(format).map_err(|e| PeerError::Unreachable(at(&e)))?;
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
            .header(FORMAT_HEADER, Format::NEWEST.0)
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
            return Err(PeerError::Failed(at(&"the response is not signed with the join secret")));
        }
        PeerAnswer::decode(&body).map_err(|e| PeerError::Failed(at(&e)))
    }
}
