//! Removes a cached object or block that is outdated or damaged.

use weir_cache::version::is_same;
use weir_store::{Change, Record, StoreError};

use crate::fail::Failure;
use crate::object::opened;
use crate::object::place::Place;
use crate::shard::Shard;

/// Drops the node's copy if it is of the same version as `old`. Another reader may have replaced it already.
pub async fn version(shard: &Shard, place: &Place, old: &Record) -> Result<(), Failure> {
    if !opened::head(shard, place).await.is_ok_and(|now| is_same(&now, old)) {
        return Ok(());
    }
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    match place.change(shard, evict).await.map_err(Failure::from) {
        // The copy stays, and each read revalidates it, even under an immutable rule.
        Err(Failure::Store(StoreError::Stalled(_))) => {
            shard.shared.cache.guard().note_change(place.digest());
            Ok(())
        }
        Err(failure) if !failure.is_not_found() => Err(failure),
        _ => Ok(()),
    }
}

/// Removes a copy or a block that cannot be read. The origin has its bytes.
pub(crate) async fn damaged(shard: &Shard, place: &Place, why: &StoreError) {
    if why.is_stall() {
        return;
    }
    tracing::warn!(bucket = %place.object().0, name = %place.name, "a cached file is dropped: {why}");
    let evict = Change::Evict { bucket: place.bucket.clone(), name: place.name.clone() };
    if let Err(error) = place.change(shard, evict).await {
        tracing::debug!(name = %place.name, "the unreadable file stays: {error}");
    }
}
