//! Decides whether the owner of a protected name may show a reader what it has found on its disks.

use weir_cluster::ClusterView;
use weir_store::{CommitId, StoreError};

use crate::injected::{Bug, injected};
use crate::owner::locked_until_done;
use crate::{Named, Target, missing};

/// Checks the result of opening a name under `view`: the commit ID of the object, or the error. Returns `false` if the
/// reader must open the name again. That is so in two cases, which this call has mended by then:
///
/// * A former owner may have left the replicas different.
/// * Only other targets have the object.
pub async fn confirm<T: Target>(
    target: &T,
    view: &ClusterView,
    named: Named<'_>,
    found: Result<CommitId, &StoreError>,
) -> Result<bool, T::Error> {
    let name = view.bmd.protected(named.bucket, named.digest);
    let Some(name) = name.filter(|_| view.is_own_digest(named.bucket, named.name.as_str(), named.digest))
    else {
        return Ok(true);
    };
    target.state().refuse_after_loss()?;
    let may_differ = match found {
        Ok(commit) => name.may_differ(Some(commit.map_version)),
        Err(error) if error.is_not_found() => name.may_differ(None),
        Err(error) if error.is_damage() => false,
        Err(_) => return Ok(true),
    };
    // Boxed: these paths are rare, and each read would hold the state of their futures.
    if may_differ && !injected(Bug::LeftStateShown) {
        Box::pin(locked_until_done(target, named, async |owner| owner.settle_doubt().await)).await?;
        return Ok(false);
    }
    Ok(found.is_ok() || !Box::pin(missing::recover(target, named)).await?)
}
