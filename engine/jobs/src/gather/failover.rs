//! Carries a request about a whole bucket across the fault of one target.
//!
//! | the target | the call to it ends | in a protected bucket |
//! |---|---|---|
//! | refuses connections | at once | the request is repeated until others own the keys |
//! | is silent | when others own its keys, or no failover can come | the same |
//! | has a stalled disk | after a second, at the target | the same |
//! | is only slow | with its response | |

use std::pin::pin;
use std::time::{Duration, Instant};

use weir_agreement::{ControlError, RaftNode, runtime};
use weir_cluster::{ClusterView, Node};
use weir_types::{Bucket, Class, Classified, Error};

use super::away::LOOK;
use super::may_hold;
use crate::core::Core;

/// How long after a fault a failover can still be expected, even if it needs an election first.
const FAILOVER_MAX: Duration = Duration::from_secs(15);
/// If a target is not marked offline this long after its first failed probe, no mark will come.
const UNMARKED_MAX: Duration = Duration::from_secs(5);
/// How long a call may take on a target with a stalled disk. It may not need that disk.
const STALLED_MAX: Duration = Duration::from_secs(1);
/// Pause before a request is repeated.
const AGAIN: Duration = Duration::from_millis(250);

impl Core {
    /// Repeats an idempotent request while it fails for an unavailable target, if the bucket is protected.
    pub(crate) async fn across_failover<T, F: Future<Output = Result<T, ControlError>>>(
        &self,
        bucket: &Bucket,
        attempt: impl Fn() -> F,
    ) -> Result<T, ControlError> {
        match self.view()?.bmd.is_protected(bucket) {
            true => self.until_available(attempt).await,
            false => attempt().await,
        }
    }

    /// Repeats an idempotent request that does without a faulty target once the leader has marked it.
    pub(super) async fn until_available<T, F: Future<Output = Result<T, ControlError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, ControlError> {
        let began = runtime::now();
        loop {
            match attempt().await {
                Err(error) if error.class() == Class::Unavailable && self.may_fail_over(began) => {}
                done => return done,
            }
            runtime::sleep(AGAIN).await;
        }
    }

    /// Whether a request that came at `began` should still wait. After a long time without a quorum, none does.
    pub(super) fn may_fail_over(&self, began: Instant) -> bool {
        let unleased = self.raft.lease().stale_for(runtime::now()).unwrap_or_default();
        self.raft.peers_state().is_some() && runtime::since(began).max(unleased) < FAILOVER_MAX
    }

    /// Awaits a target's response until others own its keys of a bucket, or it is known to be silent.
    pub(crate) async fn until_failover<T>(
        &self,
        target: &Node,
        bucket: &Bucket,
        mut asked: impl Future<Output = Result<T, ControlError>> + Unpin,
    ) -> Result<T, ControlError> {
        let was_owner = may_hold(&*self.view()?, bucket, target);
        loop {
            if let Ok(answer) = runtime::timeout(LOOK, &mut asked).await {
                return answer;
            }
            let view = self.view()?;
            if was_owner && !may_hold(&view, bucket, target) {
                return Err(ControlError::Unreachable(format!("{target} has failed over")));
            }
            if self.has_given_up(&view, target) {
                return Err(ControlError::Unreachable(format!("{target} does not respond")));
            }
        }
    }

    /// Whether the target fails its probes, and there is no mark to wait for.
    pub(super) fn has_given_up(&self, view: &ClusterView, target: &Node) -> bool {
        self.links.silent_for(&target.id).is_some_and(|silent| {
            silent >= UNMARKED_MAX
                || !view.smap.targets.get(&target.id).is_some_and(Node::is_here)
                || !self.raft.lease().holds(runtime::now())
        })
    }
}

/// Awaits work on this target's disks, unless it takes long while one of them is stalled.
pub(crate) async fn unless_stalled<T, E: Into<ControlError>>(
    raft: &RaftNode,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, ControlError> {
    let mut work = pin!(work);
    loop {
        if let Ok(done) = runtime::timeout(STALLED_MAX, &mut work).await {
            return done.map_err(Into::into);
        }
        if let Some(disk) = raft.view()?.health.symptoms().stalled_disks.first() {
            return Err(Error::unavailable(format!("the disk {disk} does not respond")).into());
        }
    }
}
