//! Turns files of this host into objects. The owner of the name reads the file, from its own host or from the
//! target that has it, and commits it like a PUT. So the bytes go from shard to shard, as those of copies do.

use weir_auth::Grant;
use weir_conn::Conn;
use weir_disks::RingFile;
use weir_store::{Attrs, Buffer as _, Condition, Disk as _, Expected, Prepared, Record, StoreError, Terms};
use weir_types::{Access, limits};
use weir_work::PromoteCall;

use crate::Op;
use crate::fail::Failure;
use crate::http::answer::Answer;
use crate::http::serve::{Handled, Request};
use crate::object::place::{Place, PlaceError, There};
use crate::object::source::Source;
use crate::object::{get, put};
use crate::peers::moves;
use crate::peers::relay::Taking;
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
    if !overwrite && get::head(shard, &place).await.is_ok() {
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
async fn open(shard: &Shard, place: &Place, file: &str) -> Result<(RingFile, u64), Failure> {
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

/// Sends a file to the owner of the object's name.
pub(crate) async fn serve(
    request: &Request<'_>,
    conn: &Conn,
    place: &Place,
    file: &str,
) -> Result<Handled, Failure> {
    let shard = request.shard;
    let path = hex::decode(file).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let Some(path) = path else { return Ok(request.answer(conn, Op::Control, Answer::new(400)).await?) };
    let (file, size) = match open(shard, place, &path).await {
        Err(Failure::NotPromoted(_)) => {
            return Ok(request.answer(conn, Op::Control, Answer::new(404)).await?);
        }
        opened => opened?,
    };
    moves::send_head_of(request, conn, &Record { size, ..Record::default() }).await?;
    let sent = send(conn, place, &file, size).await;
    Ok(Handled { op: Op::Control, status: 200, broken: !matches!(sent, Ok(true)) })
}

/// Sends a file. Returns whether all of it was sent: the file may shrink meanwhile.
async fn send(conn: &Conn, place: &Place, file: &RingFile, size: u64) -> Result<bool, Failure> {
    let disk = place.volume().disk();
    let mut buf = disk.heap(limits::IO_BUFFER_BYTES);
    let mut at = 0;
    while at < size {
        let len = usize::try_from(size - at).unwrap_or(usize::MAX).min(limits::IO_BUFFER_BYTES);
        let got;
        (buf, got) = disk.read(file, at, len, buf).await;
        let got = got.map_err(StoreError::from)?;
        if got == 0 {
            return Ok(false);
        }
        conn.send_bytes(buf.get(..got).unwrap_or_default()).await?;
        at += got as u64;
    }
    Ok(true)
}
