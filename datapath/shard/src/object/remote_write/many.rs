//! Deletes many remote objects with few requests to their origin. Each key walks the steps of a single deletion.

use std::rc::Rc;

use futures_util::{StreamExt, stream};
use weir_cache::Client;
use weir_origin::OriginError;
use weir_types::limits::ORIGIN_DELETES_MAX;
use weir_types::{Bucket, Error, ObjectName, WriteOutcome};

use super::through::{Through, watched};
use crate::fail::Failure;
use crate::object::place::{Place, PlaceError};
use crate::object::{cold, pending};
use crate::peers::stand_in;
use crate::shard::Shard;
use crate::task::Task;

/// Copies that are deleted at a time: enough to fill a committer's batch.
const TOGETHER_MAX: usize = 64;

/// Deletes keys without write-back that this node owns or stands in for. The results are in the order of `names`.
pub fn delete_many(bucket: Bucket, names: Vec<ObjectName>) -> Task<Vec<Result<(), Error>>> {
    Task::new(async move |shard, _| {
        let mut all = Vec::with_capacity(names.len());
        for some in names.chunks(ORIGIN_DELETES_MAX) {
            all.extend(delete_some(shard, &bucket, some).await?);
        }
        Ok(all)
    })
}

async fn delete_some(
    shard: &Rc<Shard>,
    bucket: &Bucket,
    names: &[ObjectName],
) -> Result<Vec<Result<(), Error>>, Error> {
    let prepare = async |name| {
        let mut through = Through::begin(shard, &place(shard, bucket, name)?)?;
        through.prepare_to_send().await?;
        through.close_old_copy();
        Ok::<_, Failure>(through)
    };
    let prepared: Vec<_> = stream::iter(names).map(prepare).buffered(TOGETHER_MAX).collect().await;
    let ready = || prepared.iter().flatten();
    let mut answers = Vec::new();
    if let Some(Through { place, .. }) = ready().next() {
        let origins = watched(shard, ready().map(|through| through.write.permit().clone()).collect());
        let names = ready().map(|through| through.place.name.clone()).collect();
        let deleted = origins.delete_many(&cold::remote_bucket(place), names).await;
        answers = deleted.unwrap_or_else(|error| vec![Err(error); ready().count()]);
    }
    let mut answers = answers.into_iter();
    let finish = |through: Result<Through, Failure>| {
        let answer = through.is_ok().then(|| answers.next()).flatten().unwrap_or(Err(OriginError::Stopped));
        async move {
            let mut through = through?;
            through.answered(answer.map_err(Failure::from)).await?;
            through.write.log(WriteOutcome::Deleted);
            Ok(())
        }
    };
    Ok(stream::iter(prepared).map(finish).buffered(TOGETHER_MAX).collect().await)
}

fn place(shard: &Shard, bucket: &Bucket, name: &ObjectName) -> Result<Place, PlaceError> {
    let (view, permit) = (shard.view(), pending::permit(bucket)?);
    let mut place = match shard.own_place(view.clone(), bucket, name, permit.clone()) {
        Err(PlaceError::Elsewhere(_) | PlaceError::NoDisk) if stand_in::may_write(&view, bucket, name) => {
            shard.place_as_stand_in(view, bucket, name, permit)?
        }
        place => place?.for_write_through(),
    };
    place.client = Client::Unobserved;
    Ok(place)
}
