//! Requests wait for an owner that restarts or fails over, so that their clients see a delay and no error.

use std::time::Duration;

use weir_cluster::{ClusterView, Node, NodeId, failover, hrw};
use weir_types::{Access, Bucket, ObjectName, limits};

use super::{Place, PlaceError};
use crate::fail::Failure;
use crate::peers::{Intent, stand_in};
use crate::shard::Shard;

const RESTART_WAIT_MAX: Duration = Duration::from_secs(limits::RESTART_WAIT_SECONDS_MAX);

impl PlaceError {
    /// Whether the owner of the name may be restarting, or about to be replaced.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Elsewhere(there) => there
                .node()
                .is_some_and(|node| !node.holds_replicas() || failover::is_down(&there.view, node)),
            other => matches!(other, Self::MarkedAway),
        }
    }
}

pub(crate) fn only_reads(needed: Access) -> bool {
    (Access::GET | Access::HEAD_OBJECT).allows(needed)
}

impl Shard {
    /// Waits while a target `is_restarting`, for a limited time. Returns whether that has ended.
    pub(crate) async fn wait_for_restart(&self, is_restarting: impl Fn(&ClusterView) -> bool) -> bool {
        self.wait_while(RESTART_WAIT_MAX, is_restarting).await
    }

    /// Waits until the name's owner is back, or the name has another owner. Requests that a stand-in
    /// can answer do not wait.
    pub(crate) async fn wait_for_owner(&self, bucket: &Bucket, name: &ObjectName, intent: Intent) {
        if intent.allows_stand_in(&self.view(), bucket, name) {
            return;
        }
        let digest = hrw::object_digest(bucket, name.as_str());
        let restarts = |view: &ClusterView| {
            view.owner_of(bucket, name.as_str(), digest).is_some_and(Node::is_restarting)
        };
        if self.wait_for_restart(restarts).await {
            self.wait_for_failover(bucket, name).await;
        }
    }
}

impl Place {
    /// Call this after a response of the origin, before a client sees it. Only a stand-in has to report it.
    pub(crate) async fn report_to_owner(&self, shard: &Shard) -> Result<(), Failure> {
        if self.stands_in() {
            Box::pin(stand_in::fence_owner(shard, &self.bucket, &self.name)).await?;
        }
        Ok(())
    }

    /// An offline or stalled target that may have an unreplicated upload of this protected name, and may be back in a moment.
    pub(crate) fn absent_holder(&self, shard: &Shard, view: &ClusterView) -> Option<NodeId> {
        view.witnessed(&self.bucket, self.name.as_str(), self.digest)?;
        let is_recent = |since| {
            shard.handle.now().saturating_duration_since(since).as_secs() < limits::UPLOAD_WAIT_SECONDS_MAX
        };
        let has_just_failed = |node: &&Node| {
            !node.has_responsive_disks() && shard.shared.reports.outage(&node.id).is_none_or(is_recent)
        };
        let restarting = view.smap.targets.values().find(|node| node.is_restarting());
        restarting.or(view.smap.owner(self.digest).filter(has_just_failed)).map(|node| node.id.clone())
    }

    /// Waits for the return of an [absent holder](Self::absent_holder).
    pub(crate) async fn wait_for_holder(&self, shard: &Shard) {
        shard.wait_for_restart(|view| self.absent_holder(shard, view).is_some()).await;
    }
}
