//! Lets an `ais://` bucket stand for a remote bucket (property `backend_bck`), or end that.
//!
//! Requests for objects of the bucket are then requests for objects of the remote bucket, with its rights and properties.

use weir_ais::{AisError, BucketQuery, BucketScope};
use weir_cluster::BucketPropsPatch;
use weir_types::{Bucket, OriginKind};

use super::error;
use crate::core::Core;
use crate::raft::command::Command;

/// Changes the properties if `backend_bck` is among the changes. Returns `false` if it is not; then nothing was changed.
pub(super) async fn set(core: &Core, bucket: &Bucket, props: &BucketPropsPatch) -> Result<bool, AisError> {
    let view = core.view().map_err(error::of)?;
    let before = &view.bmd.expect(bucket)?.props;
    let after = before.patched(props, bucket, usize::MAX)?;
    if after.backend_bck == before.backend_bck {
        return Ok(false);
    }
    let remote = after.backend_bck.bucket()?.map(|remote| view.behind(&remote).into_owned());
    if let Some(remote) = &remote {
        if remote.origin_kind() == Some(OriginKind::Cluster) {
            // The other cluster's bucket may have come to stand for this one.
            core.look_at_origin(remote).await.map_err(error::of)?;
        }
        core.bucket(remote, false).await.map_err(error::of)?;
        expect_empty(core, bucket).await?;
    }
    let set = |props| Command::SetBackend { bucket: bucket.clone(), props };
    core.raft.propose(set(props.clone())).await.map_err(error::of)?;
    if remote.is_some() {
        // A write that was in progress may have left an object.
        core.settle(bucket).await.map_err(error::of)?;
        if let Err(refused) = expect_empty(core, bucket).await {
            let none = [("backend_bck".to_owned(), "none".to_owned())];
            core.raft.propose(set(BucketPropsPatch::new(none, false)?)).await.map_err(error::of)?;
            return Err(refused);
        }
    }
    Ok(true)
}

/// Objects of the bucket itself would be out of reach.
async fn expect_empty(core: &Core, bucket: &Bucket) -> Result<(), AisError> {
    if core.is_empty(bucket).await.map_err(error::of)? {
        return Ok(());
    }
    Err(AisError::Bad(format!(
        "backend_bck: expected an empty bucket, got objects in {bucket}: copy them to the remote bucket, or use another bucket"
    )))
}

/// The bucket that has the objects.
pub(super) fn behind(core: &Core, bucket: Bucket) -> Result<Bucket, AisError> {
    Ok(core.view().map_err(error::of)?.behind(&bucket).into_owned())
}

/// The same question about the bucket that has the objects.
pub(super) fn query_behind(core: &Core, query: BucketQuery) -> Result<BucketQuery, AisError> {
    let Some(bucket) = query.bucket() else { return Ok(query) };
    let Bucket { provider, namespace, name } = behind(core, bucket)?;
    let scope = BucketScope { provider: Some(provider), namespace: Some(namespace) };
    Ok(BucketQuery { scope, name: Some(name), ..query })
}
