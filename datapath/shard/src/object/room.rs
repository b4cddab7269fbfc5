//! Decides whether a disk takes another copy of a remote object, or another block.

use crate::object::place::Place;
use crate::shard::Shard;

/// Whether to keep `bytes` more at this place. If not, the reader gets them straight from the origin.
pub(crate) async fn for_copy(_shard: &Shard, place: &Place, bytes: u64) -> bool {
    place.volume().mountpath().space().free >= bytes && !place.is_out_of_space()
}

/// Notes a read of an object, a cached copy or a block.
pub(crate) fn note_read(_shard: &Shard, _place: &Place) {}
