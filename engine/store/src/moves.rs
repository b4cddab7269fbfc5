//! Moves an object from one mountpath to another, so that no acknowledged change is lost and no removed
//! object comes back.
//!
//! | step | action | durable afterwards | dying here leaves |
//! |---|---|---|---|
//! | 1 | the object copied to a work file of its new mountpath, all blocks checked | - | the object at its old place |
//! | 2 | the copy adopted there, with the same record and commit ID | the copy | the same object at both places |
//! | 3 | the original removed, if its commit ID is unchanged | the move | the object at its new place |
//!
//! The caller must ensure two things. First, if another holder may have a name, the caller moves the object before any
//! other change of that name. Second, it runs the moves of one name one after the other. Then two copies of a name
//! always have the same commit ID. A name that was changed or removed at its new place exists nowhere else.

use weir_types::{Bucket, ObjectName};

use crate::{Access, Change, CommitId, Disk, Durability, Object, Outcome, StoreError, Terms, Volume};

/// The most attempts at a move whose object changes meanwhile.
const TRIES: u32 = 64;

/// One end of a move: a mountpath, and the way to reach its committer.
pub trait Holder<D: Disk> {
    /// The error of a failed change.
    type Error: From<StoreError>;

    /// The mountpath.
    fn volume(&self) -> &Volume<D>;

    /// Has the mountpath's committer carry out a change.
    async fn change(&self, change: Change<D::File>) -> Result<Outcome<D::File>, Self::Error>;

    /// The store's error inside this error, if there is one.
    fn refusal(error: &Self::Error) -> Option<&StoreError>;
}

/// Moves an object. Returns its size in bytes, or `None` if it was not there.
pub async fn move_object<D: Disk, H: Holder<D>>(
    from: &H,
    to: &H,
    bucket: &Bucket,
    name: &ObjectName,
) -> Result<Option<u64>, H::Error> {
    for _ in 0..TRIES {
        let object = match from.volume().open_as(bucket, name, Access::Direct).await {
            Ok(object) => object,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let (commit, size) = (object.record().commit, object.size());
        let present = match to.volume().head(bucket, name).await {
            Ok(record) => record.commit >= commit,
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error.into()),
        };
        if !present {
            adopt(to, bucket, name, &object).await?;
        }
        drop(object);
        if remove_object(from, bucket, name, commit).await? {
            return Ok(Some(size));
        }
        // The object changed meanwhile. Move the new version.
    }
    Err(StoreError::Contended("the object changes faster than it can be moved").into())
}

async fn adopt<D: Disk, H: Holder<D>>(
    to: &H,
    bucket: &Bucket,
    name: &ObjectName,
    object: &Object<D>,
) -> Result<(), H::Error> {
    let change = Change::Adopt {
        damaged: false,
        bucket: bucket.clone(),
        name: name.clone(),
        prepared: to.volume().carry(object).await?,
        record: Box::new(object.record().as_ref().clone()),
    };
    match to.change(change).await {
        // The other mountpath has a version that is as new or newer.
        Err(error) if matches!(H::refusal(&error), Some(StoreError::Precondition { .. })) => Ok(()),
        done => done.map(drop),
    }
}

/// Removes an object if it still has this commit ID. Returns whether the object is gone.
pub async fn remove_object<D: Disk, H: Holder<D>>(
    from: &H,
    bucket: &Bucket,
    name: &ObjectName,
    commit: CommitId,
) -> Result<bool, H::Error> {
    let terms = Terms { if_commit: Some(commit), ..Terms::default() };
    let (bucket, name) = (bucket.clone(), name.clone());
    let gone = Change::Delete { bucket, name, terms, durability: Durability::Durable };
    match from.change(gone).await {
        Ok(_) => Ok(true),
        Err(error) => match H::refusal(&error) {
            Some(StoreError::NotFound { .. }) => Ok(true),
            Some(StoreError::Precondition { .. }) => Ok(false),
            _ => Err(error),
        },
    }
}
