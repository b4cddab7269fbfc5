//! Stores the results of transformers as objects, for jobs and for clients that copy an object.

use std::rc::Rc;

use weir_ais::Pipeline;
use weir_auth::Grant;
use weir_disks::RingFile;
use weir_store::{Attrs, Buffer as _, Expected, Prepared, Terms};
use weir_types::{Access, Bucket, ObjectName, limits};
use weir_work::TransformCall;

use super::{Object, Part, note_missing, open, transform};
use crate::fail::Failure;
use crate::object::place::{Place, PlaceError};
use crate::object::put;
use crate::object::remote_write;
use crate::peers::have_transformed;
use crate::shard::Shard;
use crate::task::Task;

/// A pipeline, and the job that uses it.
#[derive(Clone, Debug)]
pub struct Transforming {
    /// The transformers.
    pub pipeline: Pipeline,
    /// ID of the job, under which failed objects are noted.
    pub job: String,
}

/// Transforms an object of this node. The result is its size in bytes, or `None` if there is no such object.
pub fn task(call: TransformCall) -> Task<Option<u64>> {
    Task::new(async move |shard, _| Ok(run(shard, &call).await?))
}

async fn run(shard: &Rc<Shard>, call: &TransformCall) -> Result<Option<u64>, Failure> {
    let TransformCall { from, name, to, pipeline, job } = call;
    let how = &Transforming { pipeline: pipeline.clone(), job: job.clone() };
    let needed = Access::GET | Access::PUT;
    let buckets = std::iter::once(from).chain(to.as_ref().map(|(to, _)| to));
    let grant = Grant::of_job("job", buckets.map(|bucket| (bucket.clone(), needed)).collect::<Vec<_>>());
    let forbidden = |_| Failure::Place(PlaceError::Masked);
    let place = shard.place(from, name, grant.require(Access::GET, from).map_err(forbidden)?).await?;
    let opened = async {
        if let Some((to, _)) = to {
            crate::object::source::check(shard, &place, to).await?;
        }
        open(shard, &place).await
    };
    let source = match opened.await {
        Err(failure) if failure.is_not_found() => {
            note_missing(shard, &how.pipeline, &how.job, from, name);
            return Ok(None);
        }
        opened => opened?,
    };
    let size = source.size();
    let Some((to, as_name)) = to else {
        transform(shard, &how.pipeline, &how.job, (from, name), source, async |_| Ok(())).await?;
        return Ok(Some(size));
    };
    match shard.place(to, as_name, grant.require(Access::PUT, to).map_err(forbidden)?).await {
        Ok(to) => store(shard, how, (from, name), source, &to).await?,
        Err(PlaceError::Elsewhere(there)) => {
            // Close the source. The owner of the new name requests the object from this node and transforms it.
            drop(source);
            have_transformed(shard, &grant, &there, (from, name), (to, as_name), (&how.pipeline, &how.job))
                .await?;
        }
        Err(error) => return Err(error.into()),
    }
    Ok(Some(size))
}

/// Transforms an object and stores the result at a place.
pub async fn store(
    shard: &Rc<Shard>,
    how: &Transforming,
    object: (&Bucket, &ObjectName),
    source: Object<'_>,
    to: &Place,
) -> Result<(), Failure> {
    crate::object::moves::own(shard, to).await?;
    put::room(to, None).await?;
    if to.bucket.is_remote() {
        let prepared = write(shard, how, object, source, to, &remote_write::kinds(to, None)).await?;
        return Box::pin(remote_write::store(shard, to, prepared, Attrs::default(), false)).await.map(drop);
    }
    let prepared = write(shard, how, object, source, to, &put::kinds(to, None)).await?;
    let attrs = Attrs { etag: prepared.md5_etag(), ..Attrs::default() };
    put::commit(shard, to, prepared, attrs, Terms::default(), None).await.map(drop)
}

/// Writes the result to a work file.
async fn write(
    shard: &Shard,
    how: &Transforming,
    object: (&Bucket, &ObjectName),
    source: Object<'_>,
    to: &Place,
    kinds: &[weir_types::ChecksumKind],
) -> Result<Prepared<RingFile>, Failure> {
    let volume = to.volume();
    let mut writer = volume.writer(&put::options(None, to.durability(), kinds)).await?;
    // Writes must be aligned, so the pieces are collected in full buffers.
    let mut free = Some(volume.disk().clone().heap(limits::IO_BUFFER_BYTES));
    let done = transform(shard, &how.pipeline, &how.job, object, source, async |part| {
        let Part::Data(mut bytes) = part else { return Ok(()) };
        while let Some(mut buf) = free.take() {
            let at = buf.len();
            let n = bytes.len().min(limits::IO_BUFFER_BYTES - at);
            buf.set_len(at + n);
            buf[at..].copy_from_slice(&bytes[..n]);
            bytes = &bytes[n..];
            if buf.len() == limits::IO_BUFFER_BYTES {
                let (back, written) = writer.write(buf).await;
                written?;
                buf = back;
                buf.set_len(0);
            }
            free = Some(buf);
            if bytes.is_empty() {
                break;
            }
        }
        Ok(())
    });
    done.await?;
    if let Some(rest) = free.filter(|rest| !rest.is_empty()) {
        writer.write(rest).await.1?;
    }
    Ok(writer.finish(&Expected::default()).await?)
}
