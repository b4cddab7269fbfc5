//! Keeps this process's public key on the cluster map. While the map has the key, other nodes accept no other
//! key for this process's IDs.

use std::time::Duration;

use crate::raft::command::Command;
use crate::raft::node::RaftNode;
use crate::runtime;

/// Pause between two looks at the map.
const LOOK: Duration = Duration::from_millis(250);

impl RaftNode {
    /// Records `key` on the cluster map for each node of this process. With `None`, removes their keys from the map.
    pub async fn publish_key_forever(self, key: Option<[u8; 32]>) {
        self.peers_state().inspect(|peers_state| *peers_state.key.lock() = key);
        loop {
            for node in self.published().me().ids() {
                let Ok(map) = self.view().map(|view| view.smap.clone()) else { continue };
                if map.node(node.as_str()).is_some() && map.key_of(node.as_str()).is_some() != key.is_some() {
                    // If this fails, the next round tries again.
                    let _ = self.propose(Command::SetKey { node: node.clone(), key }).await;
                }
            }
            runtime::sleep(LOOK).await;
        }
    }
}
