//! Finds files that can be removed to free space: cached copies that have not been read for a long time,
//! unfinished appends, and work files.

use std::collections::{BTreeMap, BinaryHeap};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use futures_util::future::try_join_all;
use weir_cluster::{ClusterView, hrw};
use weir_disks::room::Room;
use weir_disks::{CommitError, Disk, RingDisk, WalkerPort};
use weir_shard::idle_appends;
use weir_store::{Change, ListQuery, StoreError, Volume};
use weir_types::{BlocksId, Bucket, BucketName, Error, ObjectName, Provider, limits, reserved};
use weir_work::{ColdObject, UploadTest};

/// The directory of work files on each disk.
const WORK_DIR: &str = "%wk";
/// Names that an eviction reads from the index at a time.
const PAGE_NAMES: usize = 10_000;

/// The objects and blocks on a disk that were not read since `unread_since_ns`, starting with the one unread for
/// longest. At most EVICTIONS_MAX are returned. Pinned names and the headers of partial objects are left out.
/// Extra copies of hot objects come first, whenever they were read.
pub(crate) async fn coldest(
    walker: &WalkerPort,
    disk: &Disk,
    buckets: &[Bucket],
    unread_since_ns: u64,
) -> Result<Vec<ColdObject>, Error> {
    // The greatest entry is the one that was read most recently. It is dropped first.
    let mut kept: BinaryHeap<ColdObject> = BinaryHeap::new();
    let view = walker.state().views().now().ok_or_else(|| Error::busy("the node is starting"))?;
    let (room, of_extra) = (disk.room.clone(), view.clone());
    let extra = walker.call(disk, move |volume| async move {
        let extra = Bucket::of_extra_copies();
        coldest_of(&volume, &room, &of_extra, (&extra, &extra), u64::MAX).await
    });
    kept.extend(extra.await??.into_iter().map(|block| ColdObject { accessed_ns: 0, ..block }));
    let blocks = buckets.iter().filter(|bucket| bucket.is_remote()).map(|bucket| (bucket, bucket.blocks()));
    for (bucket, stored) in buckets.iter().map(|bucket| (bucket, bucket.clone())).chain(blocks) {
        let (bucket, view, room) = (bucket.clone(), view.clone(), disk.room.clone());
        let coldest = walker.call(disk, move |volume| async move {
            coldest_of(&volume, &room, &view, (&bucket, &stored), unread_since_ns).await
        });
        kept.extend(coldest.await??);
        while kept.len() > limits::EVICTIONS_MAX {
            kept.pop();
        }
    }
    Ok(kept.into_sorted_vec())
}

/// Like [`coldest`], for the files that `stored` has of a bucket. The whole scan runs on the disk's walker, which does other
/// work in between.
///
/// The time of an object's last read is in its file, unless `room` remembers a later one. That time is never before the
/// object was written, and the index of names has the write time. So the scan opens only objects written before the
/// cutoff. The cutoff is `unread_since_ns`, or the latest read among the candidates once their list is full.
async fn coldest_of(
    volume: &Volume<RingDisk>,
    room: &Room,
    view: &ClusterView,
    (bucket, stored): (&Bucket, &Bucket),
    unread_since_ns: u64,
) -> Result<BinaryHeap<ColdObject>, Error> {
    let mut kept: BinaryHeap<ColdObject> = BinaryHeap::new();
    let mut query = ListQuery { limit: PAGE_NAMES, ..ListQuery::default() };
    loop {
        let page = volume.list(stored, &query).await?;
        for row in page.rows.iter() {
            let warmest = kept.peek().filter(|_| kept.len() >= limits::EVICTIONS_MAX);
            let before_ns = warmest.map_or(unread_since_ns, |object| object.accessed_ns);
            let (listed, block) = (row.object()?, BlocksId::of_name(row.name).filter(|_| stored != bucket));
            let read_ns = room.last_read_ns(hrw::object_digest(stored, row.name)).unwrap_or(0);
            let is_pinned = view.cache.of(bucket, block.map_or(row.name, |(object, ..)| object)).pinned;
            if listed.modified_ns.max(read_ns) >= before_ns || listed.partial().is_some() || is_pinned {
                continue;
            }
            let object = last_read(volume, stored, row.object_name()?).await?;
            let object =
                object.map(|object| ColdObject { accessed_ns: object.accessed_ns.max(read_ns), ..object });
            kept.extend(object.filter(|object| object.accessed_ns < before_ns));
            if kept.len() > limits::EVICTIONS_MAX {
                kept.pop();
            }
        }
        match page.next {
            Some(next) => query.start_after = next,
            None => return Ok(kept),
        }
    }
}

/// An object with the time of its last read. `None` if it is gone or damaged.
async fn last_read(
    volume: &Volume<RingDisk>,
    bucket: &Bucket,
    name: ObjectName,
) -> Result<Option<ColdObject>, Error> {
    let object = match volume.open(bucket, &name).await {
        Ok(object) => object,
        Err(error) if error.is_not_found() || error.is_damage() => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    // A new object may reuse a work file that was created long before, with an old access time. So the change time,
    // which the rename sets, counts too.
    let stat = object.file().and_then(|file| weir_ring::sys::fstat(file.fd()).ok());
    let last = |stat: weir_ring::sys::Stat| stat.atime_ns.max(stat.ctime_ns);
    let read = stat.map_or(0, |stat| u64::try_from(last(stat)).unwrap_or(0));
    let accessed_ns = read.max(object.record().modified_ns);
    Ok(Some(ColdObject { accessed_ns, bytes: object.size(), bucket: bucket.clone(), name }))
}

/// Drops the unfinished appends of a bucket that got no data since `since_ns`. Returns the size of each. An append that
/// arrives at the same moment is dropped too, and its flush fails.
pub(crate) async fn drop_idle_appends(
    walker: &WalkerPort,
    disks: &[Disk],
    bucket: &Bucket,
    since_ns: u64,
) -> Result<Vec<u64>, Error> {
    let on_disk = |disk: Disk| async move {
        let mut dropped = Vec::new();
        let of = bucket.clone();
        let idle =
            walker.call(&disk, move |volume| async move { idle_appends(&volume, &of, since_ns).await });
        for append in idle.await?? {
            tracing::info!(%bucket, name = %append.name, upload = append.upload, "an abandoned append or upload is dropped");
            if drop_upload(&disk, bucket, append.name, append.upload).await? {
                dropped.push(append.bytes);
            }
        }
        Ok::<_, Error>(dropped)
    };
    Ok(try_join_all(usable(disks).into_iter().map(on_disk)).await?.concat())
}

/// Drops the multipart uploads of a bucket that have ended, and returns their number. Appends stay.
pub(crate) async fn drop_uploads(
    walker: &WalkerPort,
    disks: &[Disk],
    bucket: &Bucket,
    has_ended: &UploadTest<'_>,
) -> Result<usize, Error> {
    let mut dropped = 0;
    for disk in usable(disks) {
        let of = bucket.clone();
        for upload in walker.call(&disk, move |volume| async move { volume.uploads(&of).await }).await?? {
            if upload.record.custom.get(reserved::APPEND).is_none()
                && has_ended(upload.name.as_str(), upload.record.modified_ns)
            {
                dropped += usize::from(drop_upload(&disk, bucket, upload.name, upload.id).await?);
            }
        }
    }
    Ok(dropped)
}

/// Drops an upload. Returns whether it was still there.
pub(crate) async fn drop_upload(
    disk: &Disk,
    bucket: &Bucket,
    name: ObjectName,
    upload: String,
) -> Result<bool, Error> {
    match disk
        .commits
        .change(Change::DropUpload { bucket: bucket.clone(), name, upload, map_version: None })
        .await
    {
        Ok(_) => Ok(true),
        Err(CommitError::Store(StoreError::NoSuchUpload { .. })) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// The disks that accept changes.
pub(crate) fn usable(disks: &[Disk]) -> Vec<Disk> {
    disks.iter().filter(|disk| disk.mountpath.poisoned().is_none()).cloned().collect()
}

/// Makes every committer start its housekeeping. A committer does housekeeping after any change, so this function sends
/// a change that has no other effect.
pub(crate) async fn keep_house(disks: &[Disk]) -> Result<(), Error> {
    let nobodys = BucketName::new("housekeeping").map_err(Error::internal)?;
    let bucket = Bucket::global(Provider::Ais, nobodys);
    let disks = usable(disks);
    let barriers = disks.iter().map(|disk| disk.commits.change(Change::Barrier { bucket: bucket.clone() }));
    try_join_all(barriers).await.map(drop).map_err(Error::from)
}

/// Work files of all disks that are older than `older`, with their size in bytes.
pub(crate) async fn work_files(
    walker: &WalkerPort,
    disks: &[Disk],
    older: Duration,
) -> Result<BTreeMap<String, u64>, Error> {
    let mut asked = Vec::new();
    for disk in disks {
        let dir = disk.path.join(WORK_DIR);
        asked.push(walker.call(disk, move |_| async move { old_files(&dir, older) }));
    }
    Ok(try_join_all(asked).await?.into_iter().flatten().collect())
}

/// Files in a directory that are older than `older`, with their size in bytes. Files that disappear during
/// the scan are ignored.
fn old_files(dir: &std::path::Path, older: Duration) -> Vec<(String, u64)> {
    let old = |entry: std::fs::DirEntry| {
        let found = entry.metadata().ok()?;
        let is_old = found.modified().ok()?.elapsed().is_ok_and(|age| age >= older);
        let bytes = found.blocks() * 512;
        (found.is_file() && is_old).then(|| (entry.path().display().to_string(), bytes))
    };
    std::fs::read_dir(dir).into_iter().flatten().flatten().filter_map(old).collect()
}
