//! The metadata that a copy takes from its source.

use weir_store::{Attrs, Record};
use weir_types::{CustomMeta, reserved};

use crate::object::cold;
use crate::object::place::Place;

/// The most former ETags that an object keeps.
const FORMER_ETAGS_MAX: usize = 4;

/// The ETags that an object's bytes had before its present one, the latest first.
pub fn former_etags(record: &Record) -> impl Iterator<Item = &str> {
    let lists = [reserved::FIRST_ETAG, reserved::FORMER_ETAGS].map(|key| record.custom.get(key));
    lists.into_iter().flatten().flat_map(|etags| etags.split(','))
}

/// Notes in the metadata of a new object that it has the bytes of `old`, so that a mount's readers can go on with it.
pub fn note_same_bytes(old: &Record, custom: &mut CustomMeta) {
    let etag = old.etag_text();
    let others = former_etags(old).filter(|other| *other != etag);
    let etags = Vec::from_iter([&*etag].into_iter().chain(others).take(FORMER_ETAGS_MAX));
    // If the metadata has no room, those readers get `ESTALE`.
    let _ = custom.set(reserved::FORMER_ETAGS, etags.join(","));
}

pub(super) fn attrs_of_copy(record: &Record, to: &Place) -> Attrs {
    let mut custom = record.custom.clone();
    // These describe the object at its origin, not the copy.
    reserved::OF_WRITE_BACK.into_iter().for_each(|key| custom.remove(key));
    custom.remove(cold::STORAGE_CLASS);
    weir_origin::OriginFields::default().store_in(&mut custom);
    custom.remove(reserved::CREATOR);
    custom.remove(reserved::CREATED);
    custom.remove(reserved::FORMER_ETAGS);
    if !to.is_for_rename {
        custom.remove(reserved::LOG);
    }
    Attrs { custom, content: record.content.clone(), etag: record.etag.clone(), ..Attrs::default() }
}
