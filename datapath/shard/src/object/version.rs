//! One named version of a remote object.
//!
//! The name's copy serves it if that is of this version. Any other version is kept in blocks alone: their names contain
//! the version, so they need no header, and the name's copy stays what it is. Its metadata is in memory.

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::read;
use weir_cache::resolve::expect_fresh;
use weir_cache::version::{is_of, is_same};
use weir_store::Record;

use crate::fail::Failure;
use crate::object::opened::Opened;
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::object::{cold, lookup};
use crate::shard::Shard;

/// The version's metadata, and the name's copy if that is whole and of this version.
pub(crate) async fn find(
    shard: &Shard,
    place: &Place,
) -> Result<(Arc<Record>, Option<(Rc<Opened>, bool)>), Failure> {
    let is_wanted = |record: &Record| place.version().is_none_or(|version| is_of(record, version));
    let found = lookup::state(shard, place).await?.cached();
    let copy = found.as_ref().filter(|(opened, _)| is_wanted(opened.object.record()) && place.keeps_copies());
    let fresh = copy.filter(|copy| expect_fresh(&RemoteKey::new(shard, place), copy).is_ok());
    let record = match fresh.map(|(opened, _)| opened.object.record()) {
        Some(header) if header.partial().is_some() => Arc::new(cold::shown(header)),
        Some(whole) => whole.clone(),
        _ if copy.is_some() || cold::may_fetch(place) => lookup::metadata(shard, place).await?,
        _ => return Err(place.absent().into()),
    };
    if !is_wanted(&record) {
        return Err(Failure::Unsupported("this origin gives the current version of an object only"));
    }
    if let Some((opened, _)) = &found {
        read::note_version(&shard.shared.cache, place.cached_name(shard), opened.object.record(), &record);
    }
    let is_usable = |copy: &Record| copy.partial().is_none() && is_same(copy, &record);
    let whole = copy.filter(|(opened, _)| is_usable(opened.object.record())).cloned();
    Ok((record, whole))
}

/// The version's metadata.
pub(crate) async fn record(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    Ok(find(shard, place).await?.0)
}
