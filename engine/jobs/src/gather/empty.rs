//! Asks all owners whether a bucket is empty.

use futures_util::future::try_join_all;
use weir_agreement::{ControlError, PeerAnswer, PeerCall};
use weir_cluster::{ClusterView, Node};
use weir_types::Bucket;

use super::owners;
use crate::core::Core;

/// How often the check begins at most. Each further try needs a further change of the owners.
const TRIES_MAX: usize = 4;

impl Core {
    /// Whether no target holds an object of the bucket.
    pub async fn is_empty(&self, bucket: &Bucket) -> Result<bool, ControlError> {
        self.across_failover(bucket, || self.is_empty_once(bucket)).await
    }

    async fn is_empty_once(&self, bucket: &Bucket) -> Result<bool, ControlError> {
        for _ in 0..TRIES_MAX {
            let view = self.view()?;
            // While objects move, one may have left its old holder and not yet reached its owner when both are
            // asked. The second round finds it.
            for _ in 0..if view.moving.is_some() { 2 } else { 1 } {
                let now = self.view()?;
                let asked = Vec::from_iter(owners(&now, bucket).map(|target| {
                    self.until_failover(target, bucket, Box::pin(self.is_empty_at(&now, target, bucket)))
                }));
                if try_join_all(asked).await?.contains(&false) {
                    return Ok(false);
                }
            }
            if !self.view()?.owners_changed(bucket, view.owners(bucket)) {
                return Ok(true);
            }
        }
        Err(ControlError::NoAgreement(format!("the owners in {bucket} keep changing: try again")))
    }

    async fn is_empty_at(
        &self,
        view: &ClusterView,
        target: &Node,
        bucket: &Bucket,
    ) -> Result<bool, ControlError> {
        let answer = if !view.me.is(target) {
            self.at_owner(target, bucket, |owners| PeerCall::HasNoObjects { bucket: bucket.clone(), owners })
                .await?
        } else {
            self.at_target(target, PeerCall::IsEmpty(bucket.clone())).await?
        };
        Ok(matches!(answer, PeerAnswer::Is(true)))
    }
}
