//! The tags of a remote object. The origin keeps them, and the cached copy knows only their number.

use std::rc::Rc;

use weir_cache::back::Risk;
use weir_origin::OriginFields;
use weir_s3::tags::Tags;
use weir_store::CustomChange;

use super::Through;
use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::{cold, evict, opened, pending, remote_key};
use crate::shard::Shard;

/// Replaces the object's tags at its origin.
pub async fn set_tags(shard: &Rc<Shard>, place: &Place, tags: &Tags) -> Result<(), Failure> {
    let queue = pending::queue(shard, place);
    let _turn =
        super::back::choose_mode(shard, place, queue.as_deref(), Risk::NeedsOrigin, &mut Default::default())
            .await?;
    // A download or an answer that overlaps with this change may have the old number.
    let mut through = Through::begin(shard, place)?;
    through.prepare_to_amend().await?;
    let pairs = tags.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let origins = cold::origins(shard, &through.place)?;
    origins.set_tags(&cold::remote_bucket(place), &place.name, pairs).await?;
    let Ok(copy) = opened::head(shard, place).await else { return Ok(()) };
    let changes = OriginFields::stored(&copy.custom).with_tags(tags.len()).changes_of(&copy.custom);
    let amended = async {
        changes.is_empty()
            || remote_key::amend(shard, place, &copy, CustomChange::Merge(changes)).await.is_ok()
    };
    // After two changes at once, only the origin knows the number.
    let permit = through.write.amend();
    if permit.is_some() && amended.await { Ok(()) } else { evict::version(shard, place, &copy).await }
}
