//! Requests wait for a target that restarts, so that their clients see a delay and no error.

use std::time::Duration;

use weir_cluster::{ClusterView, Node, hrw};
use weir_types::{Access, Bucket, ObjectName, limits};

use super::PlaceError;
use crate::peers::stand_in;
use crate::shard::Shard;

/// How often a waiting request looks at the cluster map.
const LOOK: Duration = Duration::from_millis(20);

impl PlaceError {
    /// Whether the owner of the name may be restarting.
    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Elsewhere(there) => there.node().is_some_and(Node::is_restarting),
            other => matches!(other, Self::MarkedAway),
        }
    }
}

impl Shard {
    /// Waits until the name's owner is back from its restart, or the name has another owner. Reads of remote objects
    /// do not wait, because a stand-in answers them.
    pub(super) async fn wait_for_owner(&self, bucket: &Bucket, name: &ObjectName, needed: Access) {
        if (Access::GET | Access::HEAD_OBJECT).allows(needed)
            && stand_in::is_allowed(&self.view(), bucket, name)
        {
            return;
        }
        let digest = hrw::object_digest(bucket, name.as_str());
        self.wait_for_restart(|view| {
            view.owner_of(bucket, name.as_str(), digest).is_some_and(Node::is_restarting)
        })
        .await;
    }

    /// Waits while a target `is_restarting`, for a limited time. It does not delay the stop of this node.
    pub(crate) async fn wait_for_restart(&self, is_restarting: impl Fn(&ClusterView) -> bool) {
        let give_up = self.handle.now() + Duration::from_secs(limits::RESTART_WAIT_SECONDS_MAX);
        while is_restarting(&self.view()) && self.handle.now() < give_up && !self.is_draining() {
            self.handle.sleep(LOOK).await;
        }
    }
}
