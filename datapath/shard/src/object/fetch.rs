//! Brings objects to this target for jobs. The download of a remote object is shared with clients that ask for the same
//! object meanwhile. For a bucket that is not remote, the object is downloaded from a URL.

mod download;

use std::rc::Rc;

use futures_channel::oneshot;
use weir_auth::Grant;
use weir_store::{FlightError, StoreError};
use weir_types::{Access, Bucket, ObjectName};

use crate::fail::Failure;
use crate::object::copies::{self, CopyFailure};
use crate::object::place::PlaceError;
use crate::object::{fill, get, room};
use crate::peers::moves;
use crate::shard::Shard;

/// An object that this target owns and that a job wants on its disks.
pub struct FetchTask {
    /// Its bucket.
    pub bucket: Bucket,
    /// Its name.
    pub name: ObjectName,
    /// Receives the size of the object in bytes, or `None` if nothing was downloaded. Then the object was
    /// already here, or its origin does not have it.
    pub done: oneshot::Sender<Result<Option<u64>, CopyFailure>>,
}

/// Starts a download. If there is no room for it, `done` is dropped, which its receiver notices.
pub(crate) fn start(shard: &Rc<Shard>, task: FetchTask) {
    let owner = shard.clone();
    let fetching = async move {
        let fetched = match fetch(&owner, &task).await {
            Err(failure) if failure.is_not_found() => Ok(None),
            fetched => fetched.map_err(failure),
        };
        // The receiver is gone if the job was aborted.
        let _ = task.done.send(fetched);
    };
    if shard.handle.spawn(fetching).is_err() {
        tracing::debug!("no room for another download");
    }
}

/// Classifies a failure. An origin that is overloaded or cannot be reached may recover.
fn failure(failure: Failure) -> CopyFailure {
    match failure {
        Failure::Origin(error) if error.is_passing() => CopyFailure::Later(error.to_string()),
        Failure::Store(StoreError::Flight(FlightError::NoSpace)) => CopyFailure::NoRoom(
            "no room for a copy: the disk or the budget is taken by this job's copies, pinned ones, or users' objects"
                .into(),
        ),
        failure => copies::failure(failure),
    }
}

async fn fetch(
    shard: &Rc<Shard>,
    FetchTask { bucket, name, .. }: &FetchTask,
) -> Result<Option<u64>, Failure> {
    if !bucket.is_remote() {
        return download::store(shard, bucket, name).await.map(Some);
    }
    let grant = Grant::of_job("prefetch", [(bucket.clone(), Access::GET)]);
    let allowed = grant.require(Access::GET, bucket).map_err(|_| Failure::Place(PlaceError::Masked))?;
    let place = shard.place(bucket, name, allowed).await?;
    moves::own(shard, &place).await?;
    room::note_prefetch(&place);
    match get::head(shard, &place).await {
        Ok(record) if record.partial().is_none() => return Ok(None),
        Err(error) if !error.is_not_found() => return Err(error.into()),
        _ => {}
    }
    if !place.keeps_copies() {
        return Err(Failure::Unsupported("a cache rule says not to cache this object: see weir cache"));
    }
    fill::bring(shard, &place).await
}
