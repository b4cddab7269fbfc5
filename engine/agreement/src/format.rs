//! The format that this process writes, and the finalization that raises it (docs/decisions/0096-tagged-format.md).
//!
//! A process can receive, store and forward tagged log entries before it has applied the finalization. Encoding them by
//! its view would drop their added fields. So it switches at the first proof that the finalization is committed: its
//! view, its state file, or a tagged request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use weir_cluster::Format;
use weir_types::limits::PEER_CALL_MILLIS_MAX;
use weir_types::tagged;

use crate::members::{Process, processes};
use crate::runtime::{Bug, injected};
use crate::{Command, ControlError, PeerAnswer, PeerCall, PeerError, RaftNode, Refused};

/// The newest format that the cluster is known to have reached. Clones share the value, which never falls.
#[derive(Clone, Default)]
pub(crate) struct KnownFormat(Arc<AtomicU32>);

impl KnownFormat {
    pub(crate) fn get(&self) -> Format {
        Format(self.0.load(Ordering::Acquire)).max(Format::POSITIONAL)
    }

    pub(crate) fn raise(&self, to: Format) {
        self.0.fetch_max(to.0, Ordering::AcqRel);
    }
}

impl RaftNode {
    /// The format of this process's messages and log entries. It may be ahead of the view's.
    pub fn format(&self) -> Format {
        self.format.get()
    }

    /// Learns the format from the bytes of a member's request. Call this before the request is carried out.
    pub fn learn_format(&self, request: &[u8]) {
        if tagged::is_tagged(request) && !injected(Bug::FormatOfView) {
            self.format.raise(Format::TAGGED);
        }
    }

    /// Raises the cluster's format to the newest one, if every member confirms that it supports it. Returns whether the
    /// format was older. Any thread may call this.
    pub async fn finalize(&self) -> Result<bool, ControlError> {
        let node = self.clone();
        self.thread().run(Box::pin(async move { node.finalize_here().await })).await?
    }

    async fn finalize_here(&self) -> Result<bool, ControlError> {
        let view = self.view()?;
        if view.format >= Format::NEWEST {
            return Ok(false);
        }
        let all = processes(&view.smap);
        let others = all.iter().filter(|process| !view.me.has(process.id.as_str()));
        let obstacles = join_all(others.map(|process| self.obstacle(process))).await;
        let obstacles: Vec<String> = obstacles.into_iter().flatten().collect();
        if !obstacles.is_empty() {
            let why = format!(
                "cannot finalize: {}. Upgrade and start every node, or remove it from the cluster",
                obstacles.join("; ")
            );
            return Err(Refused::Invalid(why).into());
        }
        let checked = all.into_iter().flat_map(|process| process.nodes).collect();
        self.propose(Command::Finalize { format: Format::NEWEST, checked }).await.map(|_| true)
    }

    /// Why a process prevents the finalization, if it does.
    async fn obstacle(&self, Process { id, endpoint, .. }: &Process) -> Option<String> {
        let Some(state) = self.peers_state() else {
            return Some(format!("node {id} at {endpoint} is unreachable, because this node runs alone"));
        };
        let within = Duration::from_millis(PEER_CALL_MILLIS_MAX);
        let ask = |call| state.peers.call(endpoint, id.as_str(), call, within);
        let reached = match ask(&PeerCall::Format).await {
            Ok(PeerAnswer::Format(format)) if format >= Format::NEWEST => return None,
            // Releases up to 0.4.0 cannot decode the request, but answer this one.
            Err(PeerError::Failed(_)) => ask(&PeerCall::Who).await,
            other => other,
        };
        Some(match reached {
            Ok(_) => format!("node {id} at {endpoint} runs an earlier release"),
            Err(error) => format!("the release of node {id} is unknown ({error})"),
        })
    }
}
