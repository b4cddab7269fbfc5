//! Watches this host's clock: its skew from the other hosts, and its steps.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use weir_agreement::{PeerCall, runtime};
use weir_cluster::{Clocks, ClusterView, Node};

use crate::contact::some_others;
use crate::core::ControlCore;

/// Pause between two looks at the clock.
const LOOK: Duration = Duration::from_secs(2);
/// How long a node may take to tell its time. `weir top` waits this long for a frozen host.
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// Most nodes that are asked at once.
const ASKED_MAX: usize = 64;

/// The clocks that this process has read lately.
pub(crate) fn clocks(view: &ClusterView) -> Clocks<'_> {
    view.clocks(Instant::now(), runtime::now_ns() / 1_000_000)
}

/// Reads the clocks of those `nodes` that have not responded lately.
pub(crate) async fn read<'v>(
    core: &ControlCore,
    view: &ClusterView,
    nodes: impl IntoIterator<Item = &'v Node>,
) {
    let Some(state) = core.raft.peers_state() else { return };
    let is_due = |node: &&Node| {
        !view.me.is(node)
            && view.health.clocks.read_at(node.id.as_str()).is_none_or(|at| at.elapsed() >= LOOK)
    };
    let due = Vec::from_iter(nodes.into_iter().filter(is_due).take(ASKED_MAX));
    let asked = due.into_iter().map(|node| async move {
        let endpoint = node.intra_control.authority();
        drop(state.peers.call(&endpoint, node.id.as_str(), &PeerCall::Format, ANSWER_MAX).await);
    });
    join_all(asked).await;
}

/// Sends nothing while the clocks agree. A follower hears only the leader, and needs others to tell which clock is wrong.
pub(crate) async fn watch_forever(core: Arc<ControlCore>) {
    let mut was_behind = false;
    while let Ok(view) = core.view() {
        let behind = core.expiry_clock.behind();
        if !behind.is_zero() && !was_behind {
            tracing::warn!(
                "the clock has stepped {} s forward: expiry ignores the step for now",
                behind.as_secs()
            );
        }
        was_behind = !behind.is_zero();
        if !clocks(&view).skews().is_empty() {
            read(&core, &view, some_others(&view)).await;
        }
        drop(view);
        runtime::sleep(LOOK).await;
    }
}
