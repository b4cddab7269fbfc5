//! Turns files of this host into objects. The owner of the name reads the file, from its own host or from the
//! target that has it, and commits it like a PUT. So the bytes go from shard to shard, as those of copies do.

use weir_auth::Grant;
use weir_disks::RingFile;
use weir_store::{Attrs, Buffer as _, Condition, Disk as _, Expected, Prepared, StoreError, Terms};
use weir_types::{Access, limits};
use weir_work::PromoteCall;

use crate::fail::Failure;
use crate::object::place::{Place, PlaceError, There};
use crate::object::source::Source;
use crate::object::{moves, opened, put};
use crate::peers::Taking;
use crate::shard::Shard;
use crate::task::Task;

pub use weir_disks::{PromotableDir, PromoteDirs, PromoteError};

/// Turns a file into an object of this target. The result is its size in bytes, or `None` if an existing object stays.
pub fn task(call: PromoteCall) -> Task<Option<u64>> {
    Task::new(async move |shard, _| Ok(promote(shard, &call).await?))
}

async fn promote(shard: &Shard, call: &PromoteCall) -> Result<Option<u64>, Failure> {
    let PromoteCall { bucket, name, file, from, overwrite } = call;
    let grant = Grant::of_job("promote", [(bucket.clone(), Access::ALL)]);
    let forbidden = |_| Failure::Place(PlaceError::Masked);
    let place = shard.place(bucket, name, grant.require(Access::PUT, bucket).map_err(forbidden)?).await?;
    moves::own(shard, &place).await?;
    if !overwrite && opened::head(shard, &place).await.is_ok() {
        return Ok(None);
    }
    let prepared = match from {
        None => copy_in(shard, &place, file).await?,
        Some(target) => {
            let (view, bucket, owner) = (shard.view(), bucket.clone(), target.clone());
            let there = There { view, bucket, owner };
            let from = Taking { shard, grant: &grant, there: &there, name };
            let fetched = from.take_file(file).await?.ok_or_else(|| {
                Failure::Store(StoreError::NotFound { bucket: place.bucket.clone(), name: name.clone() })
            })?;
            let source = Source::There(Box::new(fetched));
            put::admit(&place, Some(source.size())).await?;
            let all = source.all();
            source.copy_in(all, &place, &put::kinds(&place, None)).await?
        }
    };
    let size = prepared.size;
    let terms = Terms { if_none_match: (!overwrite).then_some(Condition::Any), ..Terms::default() };
    match put::commit(shard, &place, prepared, Attrs::default(), terms, None).await {
        // Another request has written the object meanwhile.
        Err(Failure::Store(StoreError::Precondition { .. })) if !overwrite => Ok(None),
        committed => committed.map(|_| Some(size)),
    }
}

/// Opens a file on the walker, because that may wait for a disk.
pub(crate) async fn open(shard: &Shard, place: &Place, file: &str) -> Result<(RingFile, u64), Failure> {
    let (dirs, path) = (shard.shared.promote.clone(), file.to_owned());
    let opened = shard.shared.walker.call(place.disk(), move |_| async move { dirs.open(&path) }).await?;
    let (fd, size) = opened.map_err(|error| {
        tracing::debug!("cannot read a file to promote: {error}");
        Failure::NotPromoted(error.to_string())
    })?;
    Ok((RingFile::of_others(fd), size))
}

async fn copy_in(shard: &Shard, place: &Place, file: &str) -> Result<Prepared<RingFile>, Failure> {
    let (file, size) = open(shard, place, file).await?;
    put::admit(place, Some(size)).await?;
    let (volume, kinds) = (place.volume(), put::kinds(place, None));
    let mut writer = volume.writer(&put::options(Some(size), place.durability(), &kinds)).await?;
    let mut buf = volume.disk().heap(limits::IO_BUFFER_BYTES);
    let mut at = 0;
    loop {
        let (read, got) = volume.disk().read(&file, at, limits::IO_BUFFER_BYTES, buf).await;
        let got = got.map_err(StoreError::from)?;
        if got == 0 {
            break;
        }
        at += got as u64;
        let (back, written) = writer.write(read).await;
        written?;
        buf = back;
        buf.set_len(0);
    }
    // Fails if the file has grown or shrunk meanwhile: then its content may be inconsistent.
    Ok(writer.finish(&Expected { size: Some(size), checksums: Vec::new() }).await?)
}
