//! Looks a key up on this node, or at its origin. [`weir_cache::resolve`] has the steps.

use std::rc::Rc;
use std::sync::Arc;

use weir_cache::read;
use weir_cache::resolve::{self, Lookup, Resolved};
use weir_disks::RingFile;
use weir_origin::OriginStream;
use weir_store::Record;
use weir_types::RangeSpec;

use crate::fail::Failure;
use crate::object::cold;
use crate::object::opened::{self, Opened};
use crate::object::place::Place;
use crate::object::remote_key::RemoteKey;
use crate::records::note;
use crate::shard::Shard;

/// An open object, and whether this shard remembers an earlier read of it. It may be a stub.
pub type Found = (Rc<Opened>, bool);

/// The state of a key on this node.
pub(crate) type State = Resolved<Found, RingFile>;

/// Whether the bucket's properties make every read ask the origin.
pub fn is_always_asked(place: &Place) -> bool {
    place.bucket.is_remote() && place.info().props.versioning.follows_origin()
}

/// Whether this read of a remote object asks the origin, however young the cached object is.
pub(crate) fn is_always_revalidated(shard: &Shard, place: &Place) -> bool {
    read::is_always_revalidated(place.cached_name(shard), place.demand().want)
}

/// Resolves a key of any bucket. A local bucket has the whole object, or the key counts as deleted.
pub(crate) async fn resolve(key: &RemoteKey<'_>, lookup: Lookup) -> Result<State, Failure> {
    if key.place.bucket.is_remote() {
        return resolve::resolve(key, lookup).await;
    }
    match opened::open_record(key.shard, key.place).await {
        Err(error) if error.is_not_found() => Ok(Resolved::Deleted),
        found => Ok(Resolved::Whole(found?)),
    }
}

/// The state of a key, without a request to its origin.
pub(crate) async fn state(shard: &Shard, place: &Place) -> Result<State, Failure> {
    resolve(&RemoteKey::new(shard, place), Lookup::LOCAL).await
}

/// Fails as for an absent object if the key is deleted, or if its origin must not be asked for it.
pub(crate) fn existing(place: &Place, state: State) -> Result<State, Failure> {
    match state {
        Resolved::Deleted => Err(place.absent().into()),
        Resolved::Unknown(_) if !cold::may_fetch(place) => Err(place.absent().into()),
        state => Ok(state),
    }
}

/// Reads the object's bytes from its origin, past this node's disks. A copy of another version is dropped.
pub(crate) async fn read_past_disks(
    shard: &Shard,
    place: &Place,
    range: Option<RangeSpec>,
) -> Result<OriginStream, Failure> {
    let question = cold::question(shard, place, Arc::default());
    let stream = cold::read_origin(shard, place, &question, range, None).await;
    let answer = match &stream {
        Ok(stream) => Ok(&stream.facts),
        Err(Failure::Origin(error)) => Err(error),
        Err(_) => return stream,
    };
    question.settle(&RemoteKey::new(shard, place), &cold::said(place, answer)).await;
    stream
}

/// The object's metadata, as its origin has it now. A copy of another version is dropped.
pub(crate) async fn head_origin(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    cold::origins(shard, place)?;
    Ok(read::ask(&RemoteKey::new(shard, place), None).await?)
}

/// The metadata of an object that the node has no copy of. It may be a remembered answer.
pub(crate) async fn metadata(shard: &Shard, place: &Place) -> Result<Arc<Record>, Failure> {
    cold::origins(shard, place)?;
    let record = read::metadata(&RemoteKey::new(shard, place)).await?;
    note::lookup(&place.bucket, weir_types::meter::with(|meter| meter.facts.used_origin) == Some(false));
    Ok(record)
}

/// Whether the key has a change that its origin lacks.
pub(crate) async fn is_pending(shard: &Shard, place: &Place) -> Result<bool, Failure> {
    Ok(place.writes_back() && matches!(state(shard, place).await?, Resolved::Pending(..) | Resolved::Deleted))
}
