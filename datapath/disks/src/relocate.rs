//! Moves object names from one disk of the node to another ([`weir_store::move_object`]).
//!
//! While a name may still be on the wrong disk, every change of it waits until it is moved. Only one task at
//! a time moves or changes a name: each holds its lock ([`weir_replicas::NameLocks`]).

use std::sync::Arc;
use std::time::Duration;

use weir_cluster::hrw;
use weir_replicas::Named;
use weir_store::{
    Attrs, Change, Holder, Object, Outcome, StoreError, UploadInfo, Volume, move_object, remove_object,
};
use weir_types::{Bucket, ObjectName, limits};

use crate::Rare;
use crate::committer::{CommitError, CommitPort};
use crate::handles::Volumes;
use crate::mirror;
use crate::set::{Away, DiskId, DiskSet};
use crate::state::DiskState;
use crate::uring::{RingDisk, RingFile};

/// Interval at which a waiting change looks again at a disk set that is about to change.
const TICK: Duration = Duration::from_millis(2);

/// The data that must be moved to the name's disk before a change.
#[derive(Clone, Copy, Debug)]
pub enum What<'w> {
    /// The object.
    Object,
    /// The object, which the change replaces or removes unread. A damaged object may stay on its old disk.
    Discarded,
    /// The object, and an upload in progress.
    Upload(&'w str),
}

/// How much a move moved.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Moved {
    /// Number of objects.
    pub objects: u64,
    /// Their sizes, added up.
    pub bytes: u64,
}

impl DiskState {
    /// Waits until a name may be changed, and moves it to its disk. Returns the disk set that was used to choose the
    /// disk. There is nothing to move once the set is settled.
    pub async fn settle(
        &self,
        volumes: &Volumes,
        bucket: &Bucket,
        name: &ObjectName,
        what: What<'_>,
    ) -> Result<(Arc<DiskSet>, Moved), CommitError> {
        let digest = hrw::object_digest(bucket, name.as_str());
        let give_up = volumes.handle().now() + Duration::from_secs(limits::DISK_CHANGE_SECONDS_MAX);
        let mut moved = Moved::default();
        loop {
            let set = volumes.disks().now();
            if set.is_about_to_move(digest) {
                if volumes.handle().now() >= give_up {
                    return Err(CommitError::Overloaded);
                }
                volumes.handle().sleep(TICK).await;
                continue;
            }
            if set.settled {
                return Ok((set, moved));
            }
            let turn = self.lock(digest).await?;
            let copies = self.views().copies(bucket);
            let more = pull(volumes, &set, (bucket, name, digest), what, copies).await;
            drop(turn);
            let same = volumes.disks().load().version == set.version;
            match more {
                Ok(more) => {
                    moved.objects += more.objects;
                    moved.bytes += more.bytes;
                }
                Err(error) if same => return Err(error),
                Err(_) => {}
            }
            if same {
                return Ok((set, moved));
            }
        }
    }
}

impl DiskState {
    /// Removes an object from a returning disk if another disk has the same or a newer version.
    ///
    /// An older version elsewhere is a copy that was not yet updated when the disk went away. Then the newer
    /// object stays on the returning disk, and the next move of the name uses it. The cached copy of a remote
    /// object is always removed.
    pub async fn give_way(
        &self,
        volumes: &Volumes,
        set: &DiskSet,
        at: usize,
        (bucket, name): (&Bucket, &ObjectName),
    ) -> Result<Moved, CommitError> {
        let digest = hrw::object_digest(bucket, name.as_str());
        let _turn = self.replicas.locks.lock(digest).await;
        let from = end(volumes, set, at).ok_or(CommitError::Stopped)?;
        let record = match from.volume.head(bucket, name).await {
            Ok(record) => record,
            Err(error) if error.is_not_found() => return Ok(Moved::default()),
            Err(error) => return Err(error.into()),
        };
        let mut gives_way = bucket.is_remote() || bucket.holds_blocks();
        for other in set.others(at) {
            let other = end(volumes, set, other).ok_or(CommitError::Stopped)?;
            match other.volume.head(bucket, name).await {
                Ok(theirs) => gives_way |= theirs.commit >= record.commit,
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.into()),
            }
        }
        if gives_way {
            remove_object(&from, bucket, name, record.commit).await?;
        }
        Ok(Moved::default())
    }
}

/// Moves a name from all other disks to the disk that it belongs to.
#[inline(never)]
fn pull<'a>(
    volumes: &'a Volumes,
    set: &'a DiskSet,
    (bucket, name, digest): (&'a Bucket, &'a ObjectName, u64),
    what: What<'a>,
    copies: usize,
) -> Rare<'a, Result<Moved, CommitError>> {
    Box::pin(async move {
        let mut moved = Moved::default();
        let Some(at) = set.placed(digest) else { return Ok(moved) };
        let Some(to) = end(volumes, set, at) else { return Ok(moved) };
        // A damaged object cannot be moved. It is older than the change that replaces it.
        let stays = |error: &CommitError| {
            matches!(what, What::Discarded) && matches!(error, CommitError::Store(error) if error.is_damage())
        };
        if copies > 1 {
            match mirror::even(volumes, set, Named { bucket, name, digest }, copies).await {
                Err(error) if stays(&error) => {}
                repaired => {
                    let repaired = repaired?;
                    moved = Moved { objects: repaired.copied, bytes: repaired.bytes };
                }
            }
        }
        for other in set.others(at) {
            let from = end(volumes, set, other).ok_or(CommitError::Stopped)?;
            if copies == 1 {
                let bytes = match move_object(&from, &to, bucket, name).await {
                    Err(error) if stays(&error) => None,
                    bytes => bytes?,
                };
                moved.objects += u64::from(bytes.is_some());
                moved.bytes += bytes.unwrap_or(0);
            }
            if let What::Upload(id) = what {
                upload(&from, &to, bucket, name, id).await?;
            }
        }
        Ok(moved)
    })
}

/// One of the two disks of a move.
pub struct End {
    volume: Volume<RingDisk>,
    commits: CommitPort,
    /// Rank of this disk among the copies of a name. The first disk (0) decides which version is visible.
    nth: usize,
    /// The digest of that name.
    pub(crate) digest: u64,
}

impl End {
    /// Returns this disk with rank `nth` among the name's disks, counted from 0.
    pub(crate) fn of_rank(self, nth: usize, digest: u64) -> Self {
        Self { nth, digest, ..self }
    }

    /// Whether this is the first disk of the name.
    pub fn is_first(&self) -> bool {
        self.nth == 0
    }

    /// The port that sends changes to the committer of this disk.
    pub fn commits(&self) -> &CommitPort {
        &self.commits
    }
}

impl Holder<RingDisk> for End {
    type Error = CommitError;

    fn volume(&self) -> &Volume<RingDisk> {
        &self.volume
    }

    async fn change(&self, change: Change<RingFile>) -> Result<Outcome<RingFile>, CommitError> {
        #[cfg(debug_assertions)]
        if let Change::Delete { bucket, name, .. } = &change
            && crate::injected::keeps_moved()
        {
            return Err(StoreError::NotFound { bucket: bucket.clone(), name: name.clone() }.into());
        }
        self.commits.change(change).await
    }

    fn refusal(error: &CommitError) -> Option<&StoreError> {
        match error {
            CommitError::Store(error) => Some(error),
            CommitError::Overloaded | CommitError::Stopped => None,
        }
    }
}

/// A disk of the set as one side of a move; `None` if this thread cannot open it.
pub fn end(volumes: &Volumes, set: &DiskSet, at: usize) -> Option<End> {
    Some(End { volume: volumes.at(set, at)?, commits: set.disks.get(at)?.commits.clone(), nth: 0, digest: 0 })
}

/// Moves an upload. It is first created on the new disk under the same ID, then its parts are copied, then it
/// is deleted from the old disk. Until that deletion, a part that is only on the old disk still has to be
/// copied.
async fn upload(
    from: &End,
    to: &End,
    bucket: &Bucket,
    name: &ObjectName,
    id: &str,
) -> Result<(), CommitError> {
    let Some(info) = found(from.volume.upload(bucket, name, id).await)? else { return Ok(()) };
    if found(to.volume.upload(bucket, name, id).await)?.is_none() {
        let change = Change::AdoptUpload {
            bucket: bucket.clone(),
            name: name.clone(),
            upload: id.to_owned(),
            attrs: attrs_of(&info),
        };
        to.commits.change(change).await?;
    }
    for part in from.volume.parts(bucket, name, id).await? {
        if to.volume.part_object(bucket, name, id, part.number).await?.is_some() {
            continue;
        }
        let Some(object) = from.volume.part_object(bucket, name, id, part.number).await? else { continue };
        let change = Change::PutPart {
            bucket: bucket.clone(),
            name: name.clone(),
            upload: id.to_owned(),
            number: part.number,
            prepared: to.volume.carry(&object).await?,
            etag: part.record.etag.clone(),
            moved: Some(weir_store::Moved::of(&part.record)),
        };
        match to.commits.change(change).await? {
            Outcome::Misplaced(_) => return Err(CommitError::Overloaded),
            _ => drop(object),
        }
    }
    let gone = Change::DropUpload {
        bucket: bucket.clone(),
        name: name.clone(),
        upload: id.to_owned(),
        map_version: None,
    };
    match from.commits.change(gone).await {
        Err(CommitError::Store(StoreError::NoSuchUpload { .. })) => Ok(()),
        done => done.map(drop),
    }
}

fn found<T>(looked: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match looked {
        Ok(found) => Ok(Some(found)),
        Err(StoreError::NoSuchUpload { .. }) => Ok(None),
        Err(damage @ StoreError::Record { .. }) => {
            tracing::error!("skipping a damaged upload in a move between disks: {damage}");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// The metadata with which a moved upload is created again.
pub fn attrs_of(upload: &UploadInfo) -> Attrs {
    let record = &upload.record;
    Attrs {
        custom: record.custom.clone(),
        content: record.content.clone(),
        etag: record.etag.clone(),
        modified_ns: Some(record.created_ns),
        ..Attrs::default()
    }
}

/// Opens an object on any disk of the node ([`look`]).
pub async fn find(
    volumes: &Volumes,
    state: &DiskState,
    bucket: &Bucket,
    name: &ObjectName,
    access: weir_store::Access,
) -> Result<Object<RingDisk>, StoreError> {
    let digest = hrw::object_digest(bucket, name.as_str());
    let open = async |_, volume: &Volume<RingDisk>| volume.open_as(bucket, name, access).await;
    look(volumes, state, (bucket, name, digest), None, open).await
}

/// Looks for a name on all disks that may hold it, as a reader does. `open` opens it on one disk.
///
/// 1. Try the disk that the name belongs to, if it decides ([`DiskState::first_decides`]).
/// 2. For an object with copies, try the disk that has the current version.
/// 3. For an object without copies, try the other disks while names are being moved.
/// 4. Then try the first disk again: the object may have moved there meanwhile.
/// 5. Start again if the disk set has changed.
///
/// So `NotFound` is certain under the current disk set. `tried` is a disk set under which the caller has done
/// step 1.
pub async fn look<T>(
    volumes: &Volumes,
    state: &DiskState,
    (bucket, name, digest): (&Bucket, &ObjectName, u64),
    tried: Option<&Arc<DiskSet>>,
    open: impl AsyncFn(DiskId, &Volume<RingDisk>) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let mut set = tried.cloned().unwrap_or_else(|| volumes.disks().now());
    let copies = state.views().copies(bucket);
    loop {
        let at = set.placed(digest).ok_or(StoreError::Unavailable("no disk is in service"))?;
        let first = tried.is_none_or(|tried| tried.version != set.version).then_some(at);
        let first = first.filter(|_| state.first_decides(&set, copies));
        let opened = async |at: usize| {
            let disk = set.disks.get(at).ok_or(StoreError::Unavailable("no disk is in service"))?;
            let volume = volumes.at(&set, at).ok_or(StoreError::Unavailable("a disk could not be opened"))?;
            open(disk.id, &volume).await
        };
        let rest: Vec<usize> = match copies {
            1 => set.others(at).chain((!set.settled).then_some(at)).collect(),
            _ => Vec::new(),
        };
        for at in first.into_iter().chain(rest) {
            match opened(at).await {
                Err(error) if error.is_not_found() || copies > 1 => {}
                found => return found,
            }
        }
        if copies > 1 {
            // A change in progress writes copies that readers must not see yet. Take the name's lock to wait for it.
            let _turn = state.lock(digest).await?;
            let named = Named { bucket, name, digest };
            if let Some(at) = mirror::find(volumes, state, &set, named, copies).await? {
                match opened(at).await {
                    // The object was removed after the search found it.
                    Err(error) if error.is_not_found() => {}
                    found => return found,
                }
            }
        }
        let now = volumes.disks().now();
        if now.version == set.version {
            return Err(absent(state, &set, bucket, name, digest));
        }
        set = now;
    }
}

/// The error for a name that no disk in service has.
pub fn absent(
    state: &DiskState,
    set: &DiskSet,
    bucket: &Bucket,
    name: &ObjectName,
    digest: u64,
) -> StoreError {
    let (bucket, name) = (bucket.clone(), name.clone());
    // An object that is missing from a remote bucket can be read from its origin.
    let has_origin = bucket.is_remote() || bucket.holds_blocks();
    let may_be_away = |_: &&Away| !has_origin && !state.views().ignores_away(&bucket, digest);
    match set.away_of(digest).filter(may_be_away) {
        Some(away) => StoreError::Away { name, disk: away.path.display().to_string() },
        None => StoreError::NotFound { bucket, name },
    }
}
