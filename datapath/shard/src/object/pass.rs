//! Prepares the file of an object for a mount on this host, whose kernel then reads it without any checksum.
//!
//! So a file goes out only if it has all bytes of the object, and if this run of the node has verified or written it.

mod known;

use std::collections::HashSet;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use parking_lot::Mutex;
use weir_ais::mount::Pass;
use weir_cache::resolve::Resolved;
use weir_cluster::hrw;
use weir_disks::{RingDisk, relocate};
use weir_store::{Access, Change, Object, Record};
use weir_types::limits;

use crate::fail::Failure;
use crate::object::place::Place;
use crate::object::{cold, counts, evict, fill, latest, opened, room};
use crate::records::note;
use crate::shard::Shard;
use known::KnownVersions;

/// Files whose verification a node remembers, in 8 bytes each. A forgotten one is verified again.
const VERIFIED_MAX: usize = 4 << 20;
/// Places of that table that one file may take.
const WAYS: usize = 8;
/// Files that a node prepares in the background at a time. A mount asks again for the others.
const PREPARING_MAX: usize = 16;

/// The node's knowledge of the files that mounts have asked for.
pub struct Passable {
    started: SystemTime,
    verified: OnceLock<Box<[AtomicU64]>>,
    /// The digests of the names in preparation.
    preparing: Mutex<HashSet<u64>>,
    pub(crate) versions: KnownVersions,
}

impl Default for Passable {
    fn default() -> Self {
        Self {
            started: SystemTime::now(),
            verified: OnceLock::new(),
            preparing: Mutex::default(),
            versions: KnownVersions::default(),
        }
    }
}

impl Passable {
    fn places(&self, key: u64) -> &[AtomicU64] {
        let count = limits::fitted(VERIFIED_MAX).next_multiple_of(WAYS);
        let table = self.verified.get_or_init(|| (0..count).map(|_| AtomicU64::new(0)).collect());
        &table[(key >> 8) as usize % (table.len() / WAYS) * WAYS..][..WAYS]
    }

    fn is_verified(&self, key: u64) -> bool {
        self.places(key).iter().any(|place| place.load(Relaxed) == key)
    }

    fn note_verified(&self, key: u64) {
        let places = self.places(key);
        let free = places.iter().find(|place| place.load(Relaxed) == 0);
        free.unwrap_or(&places[(key >> 1) as usize % WAYS]).store(key, Relaxed);
    }
}

/// Runs `work` in the background, unless this name or too many others are in preparation.
pub(crate) fn prepare(shard: &Rc<Shard>, digest: u64, work: impl Future<Output = ()> + 'static) {
    struct Turn(Rc<Shard>, u64);
    impl Drop for Turn {
        fn drop(&mut self) {
            self.0.shared.passable.preparing.lock().remove(&self.1);
        }
    }
    let mut preparing = shard.shared.passable.preparing.lock();
    if preparing.len() < PREPARING_MAX && preparing.insert(digest) {
        drop(preparing);
        let turn = Turn(shard.clone(), digest);
        // Without room for the task, the mount goes on reading by requests.
        let _ = shard.handle.spawn(shard.subtask(async move {
            work.await;
            drop(turn);
        }));
    }
}

/// The file of an object that this target owns, with the object's record.
pub async fn own(
    shard: &Rc<Shard>,
    place: &Place,
    pass: Pass,
) -> Result<Option<(File, Arc<Record>)>, Failure> {
    let (record, is_warm) = match (latest::for_read(shard, place).await?, pass) {
        // A pending object has no file under its name yet.
        (Resolved::Pending(..), _) => return Ok(None),
        (Resolved::Whole((opened, _)), _) => (opened.object.record().clone(), true),
        _ if !cold::may_fetch(place) || !place.keeps_copies() => return Ok(None),
        (_, Pass::Now) => {
            fill::bring(shard, place, fill::Reason::Mount).await?;
            (opened::head(shard, place).await?, false)
        }
        (_, Pass::Later) => {
            let (owner, object) = (shard.clone(), place.clone());
            prepare(shard, place.digest(), async move {
                drop(fill::bring(&owner, &object, fill::Reason::Mount).await);
            });
            return Ok(None);
        }
        (_, Pass::IfReady) => return Ok(None),
    };
    let Some(object) = find(shard, place).await.filter(|found| found.record().commit == record.commit) else {
        return Ok(None);
    };
    let file = verified(shard, place, object, pass).await;
    if file.is_some() && pass != Pass::Later && place.bucket.is_remote() {
        room::note_read(shard, place);
        note::lookup(&place.bucket, is_warm);
        counts::read(shard, place, record.size, is_warm);
    }
    Ok(file.map(|file| (file, record)))
}

/// Opens the file at a place, and first gives an extent one. A shard's own cache may have only the bytes.
pub(crate) async fn find(shard: &Shard, place: &Place) -> Option<Object<RingDisk>> {
    let state = shard.shared.walker.state();
    let find = async || {
        relocate::find(&shard.volumes, state, &place.bucket, &place.name, Access::Buffered).await.ok()
    };
    let found = find().await?;
    if found.file().is_some() || !place.bucket.holds_copies() || found.record().partial().is_some() {
        return Some(found);
    }
    // Another request may have made the file meanwhile.
    drop(
        place
            .change(shard, Change::MakeFile { bucket: place.bucket.clone(), name: place.name.clone() })
            .await,
    );
    find().await
}

/// A new descriptor that can only read the object's file. `None` unless the file is whole and verified.
pub(crate) async fn verified(
    shard: &Rc<Shard>,
    place: &Place,
    object: Object<RingDisk>,
    pass: Pass,
) -> Option<File> {
    // A stub and a header have no bytes, and a small object may be only in the journal.
    let own = object.file().filter(|_| object.record().spans.is_empty())?;
    let file = File::open(format!("/proc/self/fd/{}", own.fd().as_raw_fd())).ok()?;
    let (stat, commit) =
        (file.metadata().ok().filter(|stat| stat.len() == object.size())?, object.record().commit);
    let facts = [
        stat.dev(),
        stat.ino(),
        stat.mtime().cast_unsigned(),
        stat.mtime_nsec().cast_unsigned(),
        commit.sequence,
    ];
    let (key, known) = (hrw::digest(facts.map(u64::to_le_bytes).as_flattened()) | 1, &shard.shared.passable);
    // A file for which the mount waits is small. Reading it costs little, and warms the page cache for its reader.
    let is_new = pass != Pass::Now && stat.created().is_ok_and(|created| created >= known.started);
    if is_new || known.is_verified(key) {
        return Some(file);
    }
    let (owner, at) = (shard.clone(), place.clone());
    let verify = async move {
        match object.verify().await {
            Ok(()) => owner.shared.passable.note_verified(key),
            Err(error) if at.bucket.is_remote() || at.bucket.holds_blocks() => {
                evict::damaged(&owner, &at, &error).await
            }
            // The mount's read by request finds the damage too, and has it repaired.
            Err(error) => {
                tracing::debug!(bucket = %at.bucket, name = %at.name, "no file for a mount: {error}")
            }
        }
    };
    match pass {
        Pass::Now => verify.await,
        Pass::Later => prepare(shard, place.digest(), verify),
        Pass::IfReady => {}
    }
    known.is_verified(key).then_some(file)
}
