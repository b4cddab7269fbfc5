//! One named version of a remote object.
//!
//! The name's copy serves it if that is of this version. Any other version is kept in blocks alone: their names contain
//! the version, so they need no header, and the name's copy stays what it is. Its metadata is in memory (`answers`).

use std::rc::Rc;
use std::sync::Arc;

use weir_store::Record;
use weir_types::{BlocksId, NULL_VERSION};

use crate::fail::Failure;
use crate::object::latest::{self, Cached};
use crate::object::opened::Opened;
use crate::object::place::Place;
use crate::object::{answers, cold, partial};
use crate::shard::Shard;

/// Whether a record is of this version.
pub(crate) fn is_of(record: &Record, version: &str) -> bool {
    record.remote.as_ref().and_then(|remote| remote.version.as_deref()).unwrap_or(NULL_VERSION) == version
}

/// The name's copy, if it is of the place's version and may be used without a question to the origin.
async fn copy(shard: &Shard, place: &Place) -> Result<Cached, Failure> {
    let found = latest::cached(shard, place).await?;
    let is_usable = |opened: &Opened| {
        !latest::may_be_asked(place)
            && place.version().is_some_and(|version| is_of(opened.object.record(), version))
    };
    Ok(match &found {
        Cached::Whole((opened, _)) | Cached::Partial(opened) if is_usable(opened) => found,
        _ => Cached::Nothing,
    })
}

/// The version's whole copy, if the node has one.
pub(crate) async fn whole(shard: &Shard, place: &Place) -> Result<Option<(Rc<Opened>, bool)>, Failure> {
    Ok(if let Cached::Whole(found) = copy(shard, place).await? { Some(found) } else { None })
}

/// The version's metadata.
pub(crate) async fn record(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    let record = match copy(shard, place).await? {
        Cached::Whole((opened, _)) => opened.object.record().clone(),
        Cached::Partial(header) => Arc::new(partial::shown(header.object.record())),
        Cached::Nothing if cold::may_fetch(place) => answers::head(shard, place).await?,
        Cached::Nothing => return Err(place.absent().into()),
    };
    match place.version().is_none_or(|version| is_of(&record, version)) {
        true => Ok(record),
        false => Err(Failure::Unsupported("this origin gives the current version of an object only")),
    }
}

/// The ID of the blocks of a version. `None` if its ETag does not tell it from all others.
pub(crate) fn blocks_id(place: &Place, record: &Record) -> Option<BlocksId> {
    let remote = record.remote.as_ref()?;
    let etag = partial::strong(remote.etag.as_deref())?;
    Some(BlocksId::of(&place.name, record.size, etag, remote.version.as_deref().unwrap_or_default()))
}
