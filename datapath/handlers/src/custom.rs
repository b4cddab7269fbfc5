//! Changes custom metadata depending on the object's current record.

use weir_store::{Change, CustomChange, Record, StoreError, Terms};
use weir_types::CustomMeta;

use weir_shard::Failure;
use weir_shard::Shard;
use weir_shard::object::opened;
use weir_shard::object::place::Place;

/// How often to retry if the object changes between reading its metadata and replacing it.
const TRIES: u32 = 8;

/// Replaces an object's metadata by the result of `make`. If the object was replaced since its record was
/// read, `make` is called again with the new record.
pub(crate) async fn replace(
    shard: &Shard,
    place: &Place,
    make: impl Fn(&Record) -> Result<CustomMeta, StoreError>,
) -> Result<(), Failure> {
    for _ in 0..TRIES {
        let record = opened::head(shard, place).await?;
        let change = Change::SetCustom {
            bucket: place.bucket.clone(),
            name: place.name.clone(),
            change: CustomChange::Replace(make(&record)?),
            terms: Terms { if_unchanged: Some(record.commit), ..Terms::default() },
            durability: place.durability(),
        };
        match place.change(shard, change).await.map_err(Failure::from) {
            Err(Failure::Store(StoreError::Precondition { .. })) => {}
            done => return done.map(drop),
        }
    }
    Err(StoreError::Contended("the object changes faster than its metadata can be replaced").into())
}
