//! The queue and the entries of a key with write-back.

use std::sync::Arc;

use weir_auth::Grant;
use weir_cache::back::Queue;
use weir_types::{Access, Bucket, EntryId, Error};

use crate::fail::Failure;
use crate::object::place::{Place, PlaceError};
use crate::object::remote_key::RemoteKey;
use crate::shard::Shard;

/// The queue of the name's rule. `None` if the name has no write-back.
pub(crate) fn queue(shard: &Shard, place: &Place) -> Option<Arc<Queue>> {
    place.write_back().map(|rule| shard.shared.cache.pending().queue(&place.bucket, rule))
}

/// The right of write-back itself to change a bucket.
pub(crate) fn permit(bucket: &Bucket) -> Result<weir_auth::Permit, PlaceError> {
    let grant = Grant::of_job("write-back", [(bucket.clone(), Access::ALL)]);
    grant.require(Access::PUT, bucket).map_err(|_| PlaceError::Masked)
}

/// The place of one of the name's entries. The caller was admitted to the name itself.
pub(crate) fn entry_place(shard: &Shard, entries: &Bucket, id: EntryId) -> Result<Place, Failure> {
    match shard.own_place(shard.view(), entries, &id.name(), permit(entries)?) {
        Ok(place) => Ok(place),
        // The client must not learn of the internal bucket.
        Err(PlaceError::Cluster(_)) => {
            Err(Error::unavailable("the object's write-back has just ended: try again").into())
        }
        Err(error) => Err(error.into()),
    }
}

/// Waits until the origin has all changes of the name, for a request that only the origin can answer.
pub async fn wait_for_name(shard: &Shard, place: &Place) -> Result<(), Failure> {
    let Some(queue) = queue(shard, place) else { return Ok(()) };
    Ok(Box::pin(queue.wait_for_key(&RemoteKey::new(shard, place), &place.name)).await?)
}
