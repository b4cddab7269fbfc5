//! The work on entries that the control core gives to a shard.

use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{StreamExt, stream};
use weir_origin::{ChangeConditions, ObjectHeaders, OriginError, Written};
use weir_store::{Attrs, Record};
use weir_types::{Bucket, Classified, EntryId, Error, ObjectName, reserved};
use weir_work::{EntryCall, Staged};

use super::expected::Expected;
use super::{conditions, conflicts, headers_of};
use crate::fail::Failure;
use crate::object::get::{self, Whole};
use crate::object::place::Place;
use crate::object::remote_write::send::{Destination, Source};
use crate::object::remote_write::{self, Through, as_remote};
use crate::object::{cold, pending, put, uploads, write_time};
use crate::shard::Shard;
use crate::task::Task;

/// Pause between two looks whether the control core has given a step up.
const LOOK: Duration = Duration::from_millis(100);
/// The error codes with which S3, MinIO, Google and Azure say that no object can have a key.
const INVALID_KEY: [&str; 5] = [
    "KeyTooLongError",
    "XMinioInvalidObjectName",
    "XMinioInvalidResourceName",
    "InvalidObjectName",
    "InvalidResourceName",
];
/// Deletions of one request that are accepted at a time: enough to fill a committer's batch. They share their stamp.
const DELETIONS_TOGETHER_MAX: usize = 128;

/// Sends the parts of an entry to its origin.
pub fn stage(call: EntryCall) -> Task<Staged> {
    step(call, async |shard, call, place| {
        let whole = open(shard, call.id, place).await?;
        let (mut headers, sizes) = (headers_of(whole.record()).0, whole.parts().await?);
        write_time::stamp(place, whole.record(), &mut headers);
        let count = |bytes| _ = call.progress.bytes.fetch_add(bytes, Ordering::Relaxed);
        Destination::of(shard, place)?
            .stage(&Source::Stored(&whole), (whole.record().size, &sizes), headers, count)
            .await
    })
}

/// Has the origin carry out an entry's change, by the steps of a write-through.
pub fn send(call: EntryCall, staged: Option<Staged>) -> Task<()> {
    step(call, async move |shard, call, place| {
        let whole = open(shard, call.id, place).await?;
        carry_out(shard, call, place, &whole, staged).await?;
        uploads::replicas::end_left_open(shard, place, whole.record()).await;
        Ok(())
    })
}

async fn carry_out(
    shard: &Rc<Shard>,
    call: &EntryCall,
    place: &Place,
    whole: &Whole<'_>,
    staged: Option<Staged>,
) -> Result<(), Failure> {
    let expected = match (Expected::read(whole.record()), call.supersedes) {
        // The origin has never had the state on which this change builds.
        (Some(_), Some(refused)) => Expected::read(open(shard, refused, place).await?.record()),
        (own, _) => own,
    };
    let Some(conditions) = conflicts::conditions_of(shard, place, (call, whole), expected).await? else {
        if let Some(Staged { upload, .. }) = staged {
            drop(
                cold::origins(shard, place)?
                    .abort_upload(&cold::remote_bucket(place), &place.name, upload)
                    .await,
            );
        }
        return Ok(());
    };
    let mut through = Through::reporting(shard, place, call.progress.is_unanswered.clone())?;
    through.prepare_to_send().await?;
    let origins = cold::origins(shard, &through.place)?.clone();
    let (remote, (mut headers, checksum)) = (cold::remote_bucket(place), headers_of(whole.record()));
    write_time::stamp(place, whole.record(), &mut headers);
    let request = async |conditions: ChangeConditions| match staged.clone() {
        _ if call.is_deletion => Ok(origins.delete(&remote, &place.name, conditions).await.map(|_| None)?),
        Some(Staged { upload, parts }) => {
            let conditions = Some(conditions).filter(|all| remote.completes_on(all)).unwrap_or_default();
            let done = origins.complete_upload(&remote, &place.name, upload.clone(), parts, conditions);
            done.await.map(Some).map_err(|error| remote_write::upload::of_upload(error.into(), upload))
        }
        None => {
            let to = Destination::of(shard, place)?.by(&origins);
            to.put_stored(whole, (headers.clone(), checksum), conditions).await.map(Some)
        }
    };
    let answer = match request(conditions.clone()).await {
        // This origin has no conditions, so the HEAD of a moment ago must do.
        Err(Failure::Origin(OriginError::Denied { status: 501, .. }))
            if conditions != ChangeConditions::default() =>
        {
            request(ChangeConditions::default()).await
        }
        answer => answer,
    };
    let answer = match answer {
        Err(failure) if call.is_deletion && is_absent(shard, place, &failure).await => Ok(None),
        answer => answer,
    };
    let Some(written) = through.answered(answer).await? else {
        through.write.log(weir_types::WriteOutcome::Deleted);
        return Ok(());
    };
    keep(through, whole, &headers, written, call.is_replaced).await;
    Ok(())
}

/// Whether the origin has no object under a key whose deletion has failed.
async fn is_absent(shard: &Shard, place: &Place, failure: &Failure) -> bool {
    match failure {
        Failure::Origin(OriginError::Denied { code, .. }) if INVALID_KEY.contains(&code.as_str()) => true,
        Failure::Origin(error @ OriginError::Denied { .. }) if !error.is_temporary() => {
            matches!(conditions::etag_at_origin(shard, place).await, Ok(None))
        }
        _ => failure.is_not_found(),
    }
}

/// Removes staged parts from their origin.
pub fn abandon(call: EntryCall, staged: Staged) -> Task<()> {
    Task::new(async move |shard, _| {
        let place =
            shard.place_under(shard.view(), &call.bucket, &call.name, pending::permit(&call.bucket)?)?;
        Ok(cold::origins(shard, &place)?
            .abort_upload(&cold::remote_bucket(&place), &call.name, staged.upload)
            .await?)
    })
}

/// Accepts deletions of names that this target owns.
pub fn delete_later(bucket: Bucket, names: Vec<ObjectName>) -> Task<Vec<Result<(), Error>>> {
    Task::new(async move |shard, _| {
        let delete = async |name| {
            let place = shard.own_place(shard.view(), &bucket, name, pending::permit(&bucket)?)?;
            Ok(remote_write::delete(shard, &place, ChangeConditions::default()).await.map(drop)?)
        };
        Ok(stream::iter(&names).map(delete).buffered(DELETIONS_TOGETHER_MAX).collect().await)
    })
}

/// A task that breaks its requests off when the control core stops waiting for it.
fn step<T: Send + 'static>(
    call: EntryCall,
    work: impl AsyncFnOnce(&Rc<Shard>, &EntryCall, &Place) -> Result<T, Failure> + Send + 'static,
) -> Task<T> {
    Task::new(async move |shard, is_abandoned| {
        let place =
            shard.own_place(shard.view(), &call.bucket, &call.name, pending::permit(&call.bucket)?)?;
        let abandoned = async {
            while !is_abandoned() && !shard.is_draining() {
                shard.handle.sleep(LOOK).await;
            }
        };
        match select(Box::pin(work(shard, &call, &place)), pin!(abandoned)).await {
            Either::Left((done, _)) => Ok(done?),
            Either::Right(_) => {
                call.progress.is_unanswered.store(true, Ordering::Release);
                Err(Error::unavailable("the node is stopping"))
            }
        }
    })
}

async fn open<'s>(shard: &'s Rc<Shard>, id: EntryId, place: &Place) -> Result<Whole<'s>, Failure> {
    let queue = pending::queue(shard, place).ok_or_else(|| Error::unavailable("its write-back has ended"))?;
    get::open_whole(shard, &pending::entry_place(shard, &queue.entries, id)?).await
}

/// Tells stored listings of the new object, and makes its cached copy if there is room.
async fn keep(
    mut through: Through,
    whole: &Whole<'_>,
    headers: &ObjectHeaders,
    written: Written,
    is_replaced: bool,
) {
    let (record, place) = (whole.record(), through.place.clone());
    let mut attrs =
        Attrs { custom: record.custom.clone(), content: record.content.clone(), ..Attrs::default() };
    attrs.modified_ns = Some(record.modified_ns);
    [reserved::PENDING, reserved::AFTER, reserved::EXPECTED, reserved::REQUEST]
        .into_iter()
        .for_each(|key| attrs.custom.remove(key));
    headers.fields().store_in(&mut attrs.custom);
    let has_two_etags = written.etag.as_deref() != Some(&record.etag_text());
    if has_two_etags {
        // If the pair does not fit, only the origin's ETag meets a condition.
        let _ = attrs.custom.set(reserved::FIRST_ETAG, record.etag_text());
    }
    // Without both ETags, a condition of the next change costs a download.
    let is_useful = !is_replaced || has_two_etags;
    let copied = match is_useful
        && place.keeps_copies()
        && put::room_or_origin(&place, Some(record.size)).await.is_ok()
    {
        true => put::copy_in(whole, whole.all(), &place, &put::kinds(&place, None)).await.ok(),
        false => None,
    };
    match copied {
        Some(prepared) => drop(through.keep(prepared, attrs, written, None).await),
        None => {
            let remote = as_remote(&place, attrs, written).remote;
            through.write.stored(&Record { size: record.size, remote, ..Record::default() });
        }
    }
}
