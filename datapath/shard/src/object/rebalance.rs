//! The task by which a rebalance has the owner of a name take its object or upload.

use weir_replicas::Named;
use weir_replicas::moves::take_over;
use weir_replicas::uploads::has_replicas;
use weir_types::{Access, Bucket, Error, ObjectName};

use crate::object::moves::{Moving, invalidate, own_grant};
use crate::object::uploads;
use crate::task::Task;

/// Takes an object, or its upload with this ID, from the targets that may still hold it. This target must own the name.
/// The result is the object's size in bytes, if this target took it. A replicated upload is synced instead, on any target.
pub fn claim(bucket: Bucket, name: ObjectName, upload: Option<String>) -> Task<Option<u64>> {
    // After any failure another target may still hold the object, so the caller must retry.
    Task::new(async move |shard, _| {
        let grant = own_grant(&bucket);
        let permit = grant.require(Access::GET, &bucket).map_err(Error::busy)?;
        let view = shard.view();
        if let Some(id) = upload.as_ref().filter(|id| has_replicas(&view, Named::new(&bucket, &name), id)) {
            let place = shard.place_under(view, &bucket, &name, permit).map_err(Error::busy)?;
            return uploads::replicas::sync(shard, &place, id).await.map(|()| None).map_err(Error::busy);
        }
        let place = shard.own_place(view, &bucket, &name, permit).map_err(Error::busy)?;
        let owned = match &upload {
            None if bucket.is_remote() => invalidate(shard, &place).await.map(|_| None),
            None => take_over(&Moving { shard, place: &place }).await,
            Some(id) => uploads::moved::own(shard, &place, id).await.map(|()| None),
        };
        owned.map_err(Error::busy)
    })
}
