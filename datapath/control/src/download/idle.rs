//! Idle connections. A small file on a new HTTPS connection takes three round trips, and one on an open connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::client::conn::http1::SendRequest;
use hyper::http::uri::Scheme;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_cluster::Reach;

/// Less than the 5 s after which Apache and Node.js close a connection.
const IDLE_MAX: Duration = Duration::from_secs(4);
const CONNECTIONS_MAX: usize = 256;

pub(super) type Sender = SendRequest<Empty<Bytes>>;
/// A connection's address was checked against one reach, so it serves no job with another.
pub(super) type Peer = (Option<Scheme>, (String, u16), Reach);

#[derive(Clone, Default)]
pub(super) struct Idle(Arc<Mutex<Vec<(Peer, Sender, Instant)>>>);

impl Idle {
    pub(super) fn take(&self, peer: &Peer) -> Option<Sender> {
        let mut all = self.0.lock();
        let newest = all.iter().rposition(|(other, sender, _)| other == peer && sender.is_ready())?;
        Some(all.remove(newest).1)
    }

    /// Keeps a connection once its response has been read to the end.
    pub(super) async fn keep(self, peer: Peer, mut sender: Sender) {
        if sender.ready().await.is_err() {
            return;
        }
        let until = Instant::now() + IDLE_MAX;
        {
            let mut all = self.0.lock();
            all.push((peer, sender, until));
            let excess = all.len().saturating_sub(CONNECTIONS_MAX);
            all.drain(..excess);
        }
        tokio::time::sleep_until(until).await;
        self.0.lock().retain(|(.., other)| *other > until);
    }
}
