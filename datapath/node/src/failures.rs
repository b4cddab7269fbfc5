//! Converts errors of disks, shards and origins into errors for the control core.

use futures_channel::oneshot;
use weir_disks::CommitError;
use weir_origin::OriginError;
use weir_types::{Bucket, Class, Error};
use weir_work::BackendError;

/// The error if no shard accepted a task.
pub(crate) fn no_room() -> BackendError {
    BackendError::Busy("no shard has room for a copy".into())
}

/// The result of a copy that a shard was asked to make.
pub(crate) fn outcome(
    told: Result<Result<Option<u64>, Error>, oneshot::Canceled>,
) -> Result<Option<u64>, BackendError> {
    told.map_err(|_| no_room())?.map_err(of_shard)
}

/// Converts the failure of a shard's work for a job.
pub(crate) fn of_shard(failure: Error) -> BackendError {
    match failure.class {
        class if class.is_temporary() => BackendError::Busy(failure.message),
        Class::NoSpace => BackendError::NoRoom(failure.message),
        _ => BackendError::Failed(failure.message),
    }
}

/// Converts an error of a committer.
pub(crate) fn commit_error(error: CommitError) -> BackendError {
    match error {
        CommitError::Store(error) => BackendError::Store(error),
        other => BackendError::Busy(other.to_string()),
    }
}

/// Converts an error of an origin.
pub(crate) fn origin_error(bucket: &Bucket, error: OriginError) -> BackendError {
    match error {
        OriginError::BucketNotFound { .. } => BackendError::NoBucket(bucket.clone()),
        OriginError::NotConfigured { .. } => {
            BackendError::NotConfigured(weir_types::OriginKind::of(bucket.provider, &bucket.namespace))
        }
        OriginError::Denied { got, .. } => BackendError::Denied { bucket: bucket.clone(), what: got },
        OriginError::Busy { .. } => BackendError::Busy(error.to_string()),
        other => BackendError::Origin(other.to_string()),
    }
}
