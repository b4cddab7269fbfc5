//! Brings objects to this target for jobs. The download of a remote object is shared with clients that ask for the same
//! object meanwhile. For a bucket that is not remote, the object is downloaded from a URL.

mod download;

use std::rc::Rc;

use futures_util::future::join_all;
use weir_auth::Grant;
use weir_cache::migrate;
use weir_cache::resolve::Resolved;
use weir_origin::{Gate, Traffic};
use weir_store::{FlightError, Record, StoreError};
use weir_types::{Access, Bucket, Class, Error, Fetched, ObjectName};
use weir_work::{FetchReport, KeyState};

use crate::fail::Failure;
use crate::object::fill::Reason;
use crate::object::place::{Place, PlaceError};
use crate::object::remote_object::Remote;
use crate::object::{fill, lookup, migration, moves, partial, room};
use crate::shard::Shard;
use crate::task::Task;

/// Brings objects that this target owns to its disks.
pub fn task(bucket: Bucket, names: Vec<ObjectName>) -> Task<FetchReport> {
    Task::new(async move |shard, is_abandoned| {
        let gate = shard.shared.origins.gate(&bucket, Traffic::Prefetch);
        let one = async |name| match fetch(shard, &bucket, name, &gate, is_abandoned).await {
            Err(failure) if failure.is_not_found() => Ok(Fetched::Missing),
            fetched => fetched.map_err(failure),
        };
        let results = join_all(names.iter().map(one)).await;
        Ok(FetchReport { results, width: gate.width() })
    })
}

/// Resolves a remote key that this target owns, without a download.
pub fn resolve(bucket: Bucket, name: ObjectName) -> Task<(KeyState, Option<Record>)> {
    Task::new(async move |shard, _| {
        let (state, object) = match lookup::state(shard, &own_place(shard, &bucket, &name).await?).await? {
            Resolved::Pending(object, _) => (KeyState::Pending, Some(object)),
            Resolved::Deleted => (KeyState::Deleted, None),
            Resolved::Whole(object) => (KeyState::Whole, Some(object)),
            Resolved::Partial(header) if header.0.object.record().is_complete() => {
                (KeyState::Whole, Some(header))
            }
            Resolved::Partial(header) => (KeyState::Partial, Some(header)),
            Resolved::Arriving(_, header) => (KeyState::Arriving, header),
            Resolved::Unknown(_) => (KeyState::Unknown, None),
        };
        Ok((state, object.map(|(opened, _)| Record::clone(opened.object.record()))))
    })
}

async fn own_place(shard: &Rc<Shard>, bucket: &Bucket, name: &ObjectName) -> Result<Place, Failure> {
    let grant = Grant::of_job("prefetch", [(bucket.clone(), Access::GET)]);
    let allowed = grant.require(Access::GET, bucket).map_err(|_| Failure::Place(PlaceError::Masked))?;
    let place = shard.place(bucket, name, allowed).await?;
    moves::own(shard, &place).await?;
    Ok(place)
}

/// A client could do without a copy, but a job has nothing else to do.
fn failure(failure: Failure) -> Error {
    match failure {
        Failure::Store(StoreError::Flight(FlightError::NoSpace)) => Error::new(
            Class::NoSpace,
            "no space in the cache: the disk or the budget is taken by this job's objects, pinned objects, or local buckets",
        ),
        failure => failure.into(),
    }
}

async fn fetch(
    shard: &Rc<Shard>,
    bucket: &Bucket,
    name: &ObjectName,
    gate: &Gate,
    is_abandoned: &dyn Fn() -> bool,
) -> Result<Fetched, Failure> {
    if !bucket.is_remote() {
        return Box::pin(download::store(shard, bucket, name)).await.map(Fetched::Downloaded);
    }
    let place = own_place(shard, bucket, name).await?;
    room::note_prefetch(&place);
    if !migrate::sources(place.cached_name(shard)).is_empty() {
        // After a failure, the origin still has the object.
        drop(Box::pin(migration::for_job(shard, bucket, name, None)).await);
    }
    match lookup::state(shard, &place).await? {
        Resolved::Pending(..) | Resolved::Whole(_) => return Ok(Fetched::Cached),
        Resolved::Deleted => return Ok(Fetched::Missing),
        Resolved::Partial((header, _)) => {
            let header = header.object.record();
            if header.is_complete() && partial::hold_for_job(&Remote::of(shard, &place, header)).await {
                return Ok(Fetched::Cached);
            }
        }
        Resolved::Arriving(..) | Resolved::Unknown(_) => {}
    }
    if place.disk().watch.is_stalled() {
        return Err(Failure::Overloaded("the object's disk has stalled"));
    }
    if !place.keeps_copies() {
        return Err(Failure::Unsupported("a cache rule says not to cache this object: see weir cache"));
    }
    // The turn comes before the flight. So a client that wants the object meanwhile does not wait in the job's queue.
    let turn = gate.turn().await?;
    if is_abandoned() {
        return Err(Failure::Overloaded("the job has ended"));
    }
    let brought = fill::bring(shard, &place, Reason::Job).await?;
    Ok(brought.inspect(|bytes| turn.succeeded(*bytes)).map_or(Fetched::Cached, Fetched::Downloaded))
}
