//! The steps of a directory's rename on the objects of this node (decision 99).

use std::rc::Rc;

use weir_auth::Grant;
use weir_store::Record;
use weir_types::{Access, Bucket, ObjectName};
use weir_work::peer::RenameStep;

use crate::fail::Failure;
use crate::http::fields::{AT_ORIGIN_HEADER, NEED_HEADER};
use crate::object::place::{Located, Place, PlaceError};
use crate::object::source::Source;
use crate::object::{copies, latest, moves, origin_copy};
use crate::peers::{answer_to_copy, have_copied, pin};
use crate::shard::Shard;
use crate::task::Task;

const NEEDED: Access = Access(Access::GET.0 | Access::PUT.0 | Access::DELETE_OBJECT.0);

/// The result is the object's size, or `None` if it is missing or does not match.
pub fn task(bucket: Bucket, name: ObjectName, step: RenameStep) -> Task<Option<u64>> {
    Task::new(async move |shard, _| Ok(carry_out(shard, &bucket, &name, &step).await?))
}

async fn carry_out(
    shard: &Rc<Shard>,
    bucket: &Bucket,
    name: &ObjectName,
    step: &RenameStep,
) -> Result<Option<u64>, Failure> {
    let grant = Grant::of_job("job", [(bucket.clone(), NEEDED)]);
    let permit = grant.require(NEEDED, bucket).map_err(|_| PlaceError::Masked)?;
    let place = shard.place(bucket, name, permit).await?;
    moves::own(shard, &place).await?;
    let version = match step {
        RenameStep::Copy(to) | RenameStep::Move(to) => copy(shard, &grant, &place, to).await,
        RenameStep::Delete { .. } => version(shard, &place).await,
    };
    let (version, bytes) = match version {
        Err(failure) if failure.is_not_found() => return Ok(None),
        version => version?,
    };
    if matches!(step, RenameStep::Delete { size, etag } if *size != bytes || etag.iter().any(|etag| *etag != version))
    {
        return Ok(None);
    }
    if let RenameStep::Move(to) = step {
        shard.shared.moved_keys.record(place.digest(), to.as_str());
    }
    if !matches!(step, RenameStep::Copy(_)) {
        copies::delete_source(shard, &place, &version, bytes).await?;
    }
    Ok(Some(bytes))
}

fn version_of(record: &Record) -> (String, u64) {
    (record.etag_text(), record.size)
}

/// The ETag and the size of the current object. A remote one is not downloaded for that.
async fn version(shard: &Rc<Shard>, place: &Place) -> Result<(String, u64), Failure> {
    if !place.bucket.is_remote() {
        return Ok(version_of(Source::here(shard, place, &place.bucket).await?.record()));
    }
    place.raise(weir_cache::Want::Latest);
    Ok(version_of(&*latest::record(shard, place).await?))
}

/// Copies the source, unless the new key has its content already. Returns the source's [`version`].
async fn copy(
    shard: &Rc<Shard>,
    grant: &Grant,
    from: &Place,
    key: &ObjectName,
) -> Result<(String, u64), Failure> {
    let (bucket, name) = (&from.bucket, &from.name);
    let permit = grant.require(Access::PUT, bucket).map_err(|_| PlaceError::Masked)?;
    let to = match shard.place(bucket, key, permit).await {
        Err(PlaceError::Elsewhere(owner)) => Located::There(owner),
        to => Located::Here(to?.for_rename()),
    };
    if let Some(version) = Box::pin(copy_at_origin(shard, grant, from, (&to, key))).await? {
        return Ok(version);
    }
    let source = Source::here(shard, from, bucket).await?;
    let (version, need) =
        (version_of(source.record()), format!("{} {}", copies::RENAME, copies::need(source.record(), false)));
    let copied = match to {
        Located::Here(to) if copies::is_needless(shard, &to, &need).await => Ok(()),
        Located::Here(to) => {
            let here = from.as_there().ok_or(weir_store::StoreError::NotOwner)?;
            copies::renamed(shard, source, &here, name, &to, false).await.map(drop)
        }
        Located::There(owner) => {
            // That owner requests the object from this node.
            let fields = [(NEED_HEADER, need), pin(source.record())];
            drop(source);
            have_copied(shard, grant, &owner, (bucket, name), (bucket, key), &fields).await
        }
    };
    // The source was there, so the job must not take it for missing.
    let retry = |failure: Failure| {
        if failure.is_not_found() {
            Failure::Overloaded("the copy's owner does not find the object")
        } else {
            failure
        }
    };
    copied.map(|()| version).map_err(retry)
}

/// `None` if the bytes must be copied.
async fn copy_at_origin(
    shard: &Rc<Shard>,
    grant: &Grant,
    from: &Place,
    (to, key): (&Located, &ObjectName),
) -> Result<Option<(String, u64)>, Failure> {
    let Some(etags) = origin_copy::offer(shard, from, &from.bucket, key).await else { return Ok(None) };
    Ok(match to {
        Located::Here(to) => origin_copy::rename(shard, (from, &etags), to, false)
            .await?
            .map(|renamed| version_of(&renamed.source)),
        Located::There(owner) => {
            let fields = [(NEED_HEADER, copies::RENAME.to_owned()), (AT_ORIGIN_HEADER, etags)];
            copies::source_in(
                &answer_to_copy(shard, grant, owner, (&from.bucket, &from.name), key, &fields).await?,
            )
        }
    })
}
