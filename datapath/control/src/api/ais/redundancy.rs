//! The redundancy of a new local bucket. It survives one failure, unless its creator or the cluster's settings choose otherwise.
//!
//! The defaults become a part of the command, so the replicated log means the same to every release.

use weir_agreement::{Command, ControlError};
use weir_ais::AisError;
use weir_cluster::{BucketInfo, BucketProps, BucketPropsPatch};
use weir_types::{Bucket, Error};

use super::{error, mirror};
use crate::core::ControlCore;

const REPLICATED: &[(&str, &str)] =
    &[("ec.enabled", "true"), ("ec.parity_slices", "1"), ("ec.objsize_limit", "-1")];
const MIRRORED: &[(&str, &str)] = &[("mirror.enabled", "true")];

fn names(props: &BucketPropsPatch, key: &str) -> bool {
    props.iter().any(|(name, _)| name.eq_ignore_ascii_case(key))
}

fn on_top_of(first: &[(&str, &str)], props: &BucketPropsPatch) -> Result<BucketPropsPatch, ControlError> {
    let all =
        first.iter().copied().chain(props.iter()).map(|(name, text)| (name.to_owned(), text.to_owned()));
    Ok(BucketPropsPatch::new(all, props.force())?)
}

/// Waits up to 10 s for a target that is still starting.
async fn has_several_disks(core: &ControlCore) -> Result<bool, Error> {
    let mut retries = 0..100;
    loop {
        match mirror::fewest_mountpaths(core).await {
            Ok(fewest) => return Ok(matches!(fewest, Some((2.., _)))),
            Err(failed) if retries.next().is_none() => return Err(Error::busy(failed.to_string())),
            Err(_) => {}
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

/// `props` with the default redundancy. `None` if a bucket with them gets none.
pub(super) async fn with_default(
    core: &ControlCore,
    bucket: &Bucket,
    props: &BucketPropsPatch,
) -> Result<Option<BucketPropsPatch>, ControlError> {
    let view = core.view()?;
    let (inherited, targets) =
        (BucketProps::inherit(&view.config, bucket), view.smap.active_targets().count());
    // The destination of a copy inherits the mark of `--replicas 1`.
    let is_single = props.iter().any(|pair| pair == ("ec.parity_slices", "0"));
    // Turning one kind of redundancy off says nothing about the other.
    let is_chosen = names(props, if targets > 1 { "ec.enabled" } else { "mirror.enabled" })
        || inherited
            .patched(props, bucket, targets)
            .is_ok_and(|own| own.ec.enabled || own.mirror.enabled && names(props, "mirror.enabled"));
    if bucket.is_remote() || is_single || inherited.ec.enabled || is_chosen {
        return Ok(None);
    }
    let default = match targets {
        2.. => REPLICATED,
        _ => match has_several_disks(core).await? {
            true => MIRRORED,
            false => return Ok(None),
        },
    };
    // Some properties exclude a second copy, such as `write_policy.data=never`. `weir status` names such a bucket.
    Ok(Some(on_top_of(default, props)?).filter(|all| inherited.patched(all, bucket, targets).is_ok()))
}

/// Creates a bucket with the default redundancy, and `props` on top.
pub(crate) async fn create(
    core: &ControlCore,
    bucket: Bucket,
    props: BucketPropsPatch,
) -> Result<BucketInfo, ControlError> {
    let props = with_default(core, &bucket, &props).await?.unwrap_or(props);
    core.create_bucket(bucket, props).await
}

/// The command that gives a bucket the properties of a new one, without a moment in which it has less redundancy.
pub(super) async fn reset(core: &ControlCore, bucket: Bucket) -> Result<Command, AisError> {
    let view = core.view().map_err(error::of)?;
    let default = with_default(core, &bucket, &BucketPropsPatch::new([], false)?).await.map_err(error::of)?;
    let Some(default) = default.filter(|_| view.bmd.behind(&bucket).is_none()) else {
        return Ok(Command::ResetBucketProps { bucket });
    };
    let new = BucketProps::inherit(&view.config, &bucket).patched(&default, &bucket, usize::MAX)?;
    Ok(Command::SetBucketProps { props: view.bmd.expect(&bucket)?.props.patch_to(&new)?, bucket })
}

/// Lets a patch that asks for data slices end the replication of large objects, which a bucket has by default.
pub(super) fn with_slices(
    core: &ControlCore,
    bucket: &Bucket,
    props: BucketPropsPatch,
) -> Result<BucketPropsPatch, ControlError> {
    let view = core.view()?;
    match view.bmd.get(bucket).is_some_and(|info| info.props.ec.objsize_limit < 0)
        && names(&props, "ec.data_slices")
    {
        true => on_top_of(&[("ec.objsize_limit", &view.config.ec.objsize_limit.to_string())], &props),
        false => Ok(props),
    }
}
