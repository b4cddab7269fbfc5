//! Lets a listing go on without the targets that do not answer.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use weir_agreement::{ControlError, runtime};
use weir_cluster::{Node, NodeId};

use crate::core::Core;

/// Pause between two checks whether a target that has not answered yet is marked away.
pub(super) const LOOK: Duration = Duration::from_millis(100);
/// How long a process without a lease waits for a target. It would not learn of a mark.
const UNLEASED_MAX: Duration = Duration::from_secs(3);

/// The targets whose objects a listing lacks.
#[derive(Default)]
pub struct Unreached(Mutex<BTreeSet<NodeId>>);

impl Clone for Unreached {
    fn clone(&self) -> Self {
        Self(Mutex::new(self.0.lock().clone()))
    }
}

impl Unreached {
    pub(super) fn add(&self, target: &NodeId, why: &ControlError) {
        tracing::debug!("a listing lacks the cached objects of {target}: {why}");
        self.0.lock().insert(target.clone());
    }

    pub fn contains(&self, target: &NodeId) -> bool {
        self.0.lock().contains(target)
    }

    /// One of the targets; `None` if the listing is complete.
    pub fn any(&self) -> Option<NodeId> {
        self.0.lock().first().cloned()
    }
}

impl Core {
    /// Awaits a target's answer until the target is marked away. A dead host would hold the request much longer.
    pub(crate) async fn unless_away<T>(
        &self,
        target: &Node,
        asked: impl Future<Output = Result<T, ControlError>>,
    ) -> Result<T, ControlError> {
        if self.raft.published().me().is(target) {
            return asked.await;
        }
        let (mut asked, began) = (pin!(asked), runtime::now());
        while self.view()?.smap.targets.get(&target.id).is_some_and(Node::is_here)
            && (self.raft.lease().holds(runtime::now()) || runtime::since(began) < UNLEASED_MAX)
        {
            if let Ok(answer) = runtime::timeout(LOOK, &mut asked).await {
                return answer;
            }
            if self.has_given_up(&*self.view()?, target) {
                break;
            }
        }
        Err(ControlError::Unreachable(format!("{target} is offline")))
    }
}
