//! Lets deletions free a full target, so that it returns. It is in no replica set, so no change reaches it otherwise.

use futures_util::future::join_all;
use weir_cluster::NodeId;
use weir_store::Record;

use crate::owner::Owner;
use crate::{Order, Target};

impl<T: Target> Owner<'_, T> {
    /// The full targets that get no changes of the name.
    pub(crate) fn full_targets(&self) -> impl Iterator<Item = &NodeId> {
        let full = self.peers.view.smap.targets.values().filter(|node| node.is_full());
        full.map(|node| &node.id).filter(|id| !self.others.contains(id))
    }

    /// Tries once to remove their replicas and slices of an object that was deleted. The next sync removes any that stay.
    pub(crate) async fn free_full_targets(&self, deleted: Option<&Record>) {
        let (slices, turn) = (deleted.and_then(|record| self.possible_slices(record)), self.next_turn());
        let of_slices = slices.as_ref().map(|slices| slices.port());
        for port in of_slices.iter().chain([&self.peers]) {
            join_all(self.full_targets().map(|to| port.send(to, turn, Order::Remove))).await;
        }
    }
}
