//! Keeps a node that has missed a change of owners from taking the answers of the former owners for the whole.

use weir_agreement::{ControlError, PeerAnswer, PeerCall};
use weir_cluster::{KnownOwners, Node};
use weir_types::Bucket;

use crate::core::Core;

/// How often one request is sent at most. Each further try needs a further change of the owners.
const TRIES_MAX: usize = 4;

impl Core {
    /// Sends one owner its part of a request to all owners. `call` makes the request from the owners that this process
    /// knows.
    ///
    /// If the target knows newer owners, this process learns of them and asks again. So the caller must compare its
    /// view with the current one afterwards, and then ask the new owners too.
    pub(super) async fn at_owner(
        &self,
        target: &Node,
        bucket: &Bucket,
        call: impl Fn(Option<KnownOwners>) -> PeerCall,
    ) -> Result<PeerAnswer, ControlError> {
        for _ in 0..TRIES_MAX {
            let known = self.view()?.owners(bucket);
            match self.at_target(target, call(Some(known))).await? {
                PeerAnswer::Ahead { index } if self.raft.await_applied(index).await.is_ok() => {}
                PeerAnswer::Ahead { .. } => break,
                answer => return Ok(answer),
            }
        }
        Err(ControlError::NoAgreement(format!(
            "this node has not caught up with the owners that {target} knows: try again, or ask another node"
        )))
    }
}
