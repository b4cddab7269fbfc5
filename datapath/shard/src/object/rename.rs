//! The steps of a directory's rename on the objects of this node (decision 99).

use std::rc::Rc;

use weir_auth::Grant;
use weir_types::{Access, Bucket, ObjectName};
use weir_work::peer::RenameStep;

use crate::fail::Failure;
use crate::http::fields::NEED_HEADER;
use crate::object::place::{Place, PlaceError};
use crate::object::source::Source;
use crate::object::{copies, moves};
use crate::peers::{have_copied, pin};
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
    let source = match Source::here(shard, &place, bucket).await {
        Err(failure) if failure.is_not_found() => return Ok(None),
        opened => opened?,
    };
    let (version, bytes) = (source.record().etag_text(), source.size());
    match step {
        RenameStep::Copy(to) | RenameStep::Move(to) => copy(shard, &grant, source, &place, to).await?,
        RenameStep::Delete { size, etag } if *size == bytes && etag.iter().all(|etag| *etag == version) => {
            drop(source)
        }
        RenameStep::Delete { .. } => return Ok(None),
    }
    if let RenameStep::Move(to) = step {
        shard.shared.moved_keys.record(place.digest(), to.as_str());
    }
    if !matches!(step, RenameStep::Copy(_)) {
        copies::delete_source(shard, &place, &version, bytes).await?;
    }
    Ok(Some(bytes))
}

/// Copies the source, unless the new key has its content already.
async fn copy(
    shard: &Rc<Shard>,
    grant: &Grant,
    source: Source<'_>,
    from: &Place,
    key: &ObjectName,
) -> Result<(), Failure> {
    let (bucket, name) = (&from.bucket, &from.name);
    let need = format!("{} {}", copies::RENAME, copies::need(source.record(), false));
    let permit = grant.require(Access::PUT, bucket).map_err(|_| PlaceError::Masked)?;
    match shard.place(bucket, key, permit).await {
        Ok(to) if copies::is_needless(shard, &to, &need).await => Ok(()),
        Ok(to) => {
            let here = from.as_there().ok_or(weir_store::StoreError::NotOwner)?;
            copies::renamed(shard, source, &here, name, &to.for_rename(), false).await.map(drop)
        }
        Err(PlaceError::Elsewhere(owner)) => {
            // That owner requests the object from this node.
            let fields = [(NEED_HEADER, need), pin(source.record())];
            drop(source);
            have_copied(shard, grant, &owner, (bucket, name), (bucket, key), &fields).await
        }
        Err(error) => Err(error.into()),
    }
}
