//! Caches open objects for each shard: the record with the open file, or with the bytes of a small object in
//! demand.
//!
//! The mountpath's generation table shows whether a cached object is still current. The generation that was
//! read before the open must not have changed since. For a copy that is not on the first disk of its name,
//! the first disk's generation must not have changed either. The reason: a change may be acknowledged when
//! only the first disk has it.
//!
//! An object is cached from its second read on, so one pass over a large set of objects evicts nothing. This
//! file does not know how bytes are sent.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use weir_cluster::hrw;
use weir_disks::page_cache::Read;
use weir_disks::{CommitError, DiskId, DiskSet, RingDisk, RingFile, relocate};
use weir_http::FieldLines;
use weir_ring::Extra;
use weir_store::clock::{Clock, Costs, Seen};
use weir_store::{CommitId, Object, Record, Slot, StoreError, Volume};
use weir_types::{ByteRange, limits};

use crate::object::place::Place;
use crate::object::remote_object::Remote;
use crate::shard::Shard;

/// Overhead in bytes that each cached entry counts towards the cache's limit, besides the object's content.
const ENTRY_BYTES: usize = 1024;
/// Entries that one sweep checks. More would hold up the shard's requests.
const SWEEP_ENTRIES: usize = 2048;
/// A full cache takes one of this many objects. Most of it then stays through an epoch over more objects than fit.
const ADMITTED_WHEN_FULL: u64 = 16;
/// A shard remembers one first read for this many bytes of its cache, so that it can fill the cache with small objects.
const BYTES_OF_SEEN: usize = 2048;

/// The API whose header fields an answer has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// The AIS API.
    Ais,
    /// The AIS API, for a mount.
    Mount,
    /// The S3 API.
    S3,
    /// The S3 API, for a client that asks for the object's checksums.
    S3WithChecksums,
}

impl Dialect {
    pub(crate) fn is_s3(self) -> bool {
        matches!(self, Self::S3 | Self::S3WithChecksums)
    }

    /// The S3 API, with or without checksums.
    pub fn s3(checksums: bool) -> Self {
        if checksums { Self::S3WithChecksums } else { Self::S3 }
    }
}

/// Data that a handler has derived from an object's content, such as an archive's members. It is cached with
/// the object.
pub trait Derived: Any {
    /// The memory that it takes, in bytes.
    fn bytes(&self) -> usize;
}

/// An open object.
pub struct Opened {
    /// Its record, and its file or bytes.
    pub object: Object<RingDisk>,
    /// Digest of its name, and ID of its bucket.
    key: (u64, u64),
    /// Slot of its name in the mountpath's generation table.
    slot: Slot,
    /// The disk that this copy is on.
    disk: DiskId,
    generation: Option<u64>,
    /// Set for a copy that is not on the first disk of its name. Holds the first disk's ID, and the name's generation
    /// on that disk from when this copy was known to be current.
    first: Option<(DiskId, Option<u64>)>,
    /// Whether every block was verified while it was in the page cache. It may still be there.
    pub(crate) checked: Cell<bool>,
    /// For a remote object: until when plain reads may get it.
    pub(crate) proof: Cell<weir_cache::Proof>,
    /// The data that a handler has derived from its content.
    derived: RefCell<Option<Rc<dyn Derived>>>,
    /// Set if the bytes are in blocks and at the origin, with the object's header if it has one. Such a value is never
    /// cached, but the header is.
    through: Option<(Rc<Remote>, Option<Rc<Opened>>)>,
    lines: [OnceCell<FieldLines>; 4],
    /// The permit for the buffer with the bytes that came with its record.
    ahead: Cell<Option<Extra>>,
}

impl Opened {
    fn new(place: &Place, disk: DiskId, generation: Option<u64>, object: Object<RingDisk>) -> Self {
        Self {
            object,
            key: (place.digest(), place.bid()),
            slot: place.slot(),
            disk,
            generation,
            first: None,
            checked: Cell::new(false),
            proof: Cell::default(),
            derived: RefCell::default(),
            through: None,
            lines: Default::default(),
            ahead: Cell::default(),
        }
    }

    /// A remote object that the node has no whole copy of.
    pub(crate) fn through(place: &Place, remote: Rc<Remote>, header: Option<Rc<Opened>>) -> Rc<Self> {
        let object = place.volume().without_bytes(&place.name, remote.record.clone());
        Rc::new(Self { through: Some((remote, header)), ..Self::new(place, place.disk().id, None, object) })
    }

    /// Frees the buffer with the bytes that came with its record, unless a reader has taken it.
    pub(crate) fn drop_read_ahead(&self) {
        self.object.drop_read_ahead();
        self.ahead.take();
    }

    /// Like [`Self::drop_read_ahead`], unless the buffer has a permit. Call this before a wait for the origin.
    pub(crate) fn drop_unpermitted(&self) {
        match self.ahead.take() {
            None => self.object.drop_read_ahead(),
            permit => self.ahead.set(permit),
        }
    }

    /// The source of its bytes, if they are not in a file or in memory.
    pub(crate) fn remote(&self) -> Option<&Rc<Remote>> {
        self.through.as_ref().map(|(remote, _)| remote)
    }

    fn header(&self) -> Option<&Rc<Self>> {
        self.through.as_ref()?.1.as_ref()
    }

    /// The data that a handler has derived from its content.
    pub fn derived(&self) -> &RefCell<Option<Rc<dyn Derived>>> {
        self.header().map_or(&self.derived, |header| &header.derived)
    }

    /// Whether its disk still has this object under the name. `None` while a change is in progress.
    fn is_current(&self) -> Option<bool> {
        let is_current = self.generation == Some(self.object.mountpath().generation(self.slot)?);
        if !is_current {
            self.object.files().for_each(RingFile::note_outdated);
        }
        Some(is_current)
    }

    /// Whether this copy is the current version of the name. Valid only while [`Opened::is_current`] is true.
    /// `None` while a change is in progress. For an object with copies, the first disk decides, and another
    /// disk may have become the first.
    fn counts_at(&self, place: &Place) -> Option<bool> {
        let Some((disk, generation)) = self.first else {
            return Some(self.object.record().copies < 2 || self.disk == place.disk().id);
        };
        Some(disk == place.disk().id && Some(place.volume().mountpath().generation(self.slot)?) == generation)
    }

    /// The name's first disk, and the name's generation there. Other copies of the same commit inherit both.
    fn first(&self) -> (DiskId, Option<u64>) {
        self.first.unwrap_or((self.disk, self.generation))
    }

    /// The header fields of every answer that sends the whole object in this dialect. `write` formats them only once.
    pub fn lines(&self, dialect: Dialect, write: impl FnOnce() -> FieldLines) -> &FieldLines {
        self.lines[dialect as usize].get_or_init(write)
    }

    /// The fields of [`Opened::lines`], if they have already been formatted.
    pub(crate) fn lines_written(&self, dialect: Dialect) -> Option<&FieldLines> {
        self.lines[dialect as usize].get()
    }

    /// A read of its file, in whole checksum blocks.
    pub(crate) fn read_of(&self, range: ByteRange) -> Read {
        let Record { commit, blocks, .. } = &**self.object.record();
        // With the time of the last write, a change by another program is verified too.
        let modified_ns = self.object.file().map_or(0, RingFile::modified_ns);
        let offset = self.object.stored().map_or(0, |(_, offset)| offset);
        Read {
            content: commit.sequence ^ hrw::mix(commit.map_version ^ modified_ns ^ offset),
            block_bytes: if range == self.object.all() { 1 } else { blocks.block_bytes().into() },
            ..file_read(self.key, self.disk, range)
        }
    }

    fn is_of(&self, place: &Place) -> bool {
        self.key == (place.digest(), place.bid()) && *self.object.name() == place.name
    }

    /// The costs of caching the object: files and bytes.
    fn costs(&self) -> Costs {
        let derived = self.derived.borrow().as_ref().map_or(0, |derived| derived.bytes());
        let more = derived + self.object.record().tags_file.map_or(0, |file| usize::from(file.bytes));
        match self.object.content() {
            Some(content) => [0, content.len() + ENTRY_BYTES + more],
            None if self.object.file().is_none() => [0, ENTRY_BYTES + more],
            None => [1, more],
        }
    }
}

/// A read of a file, as the rule of the page cache sees it. `key` is the digest of the name, and the ID of its bucket.
fn file_read(key: (u64, u64), disk: DiskId, range: ByteRange) -> Read {
    let file = key.0 ^ hrw::mix(key.1 ^ hrw::mix(disk.number()));
    Read { file, content: 0, range, block_bytes: 1 }
}

/// Notes that a client reads the file of this place while it is downloaded. The next read is then its second.
pub(crate) fn note_fill(shard: &Shard, place: &Place, len: u64) {
    let (key, range) = ((place.digest(), place.bid()), ByteRange { start: 0, len: len.max(1) });
    shard.pages.note_fill(&file_read(key, place.disk().id, range));
}

/// Opens an object: from the cache, or from its disk. Also returns whether this shard caches it, as one that is read again.
/// A partial object counts as absent.
pub async fn open(shard: &Shard, place: &Place) -> Result<(Rc<Opened>, bool), StoreError> {
    let opened = open_record(shard, place).await?;
    match opened.0.object.record().slices() {
        None if opened.0.object.record().partial().is_some() => Err(place.absent()),
        None => Ok(opened),
        Some(_) => Box::pin(restored(shard, place, opened.0.object.record().commit)).await,
    }
}

/// Gets the bytes of a stub or of a damaged object from other targets, and opens the name again.
pub(crate) async fn restored(
    shard: &Shard,
    place: &Place,
    bad: CommitId,
) -> Result<(Rc<Opened>, bool), StoreError> {
    if let Err(error) = shard.target().restore(place.named(), bad).await {
        return Err(place.after_error(of_replicas(error)).await);
    }
    open_judged(shard, place).await
}

fn of_replicas(error: CommitError) -> StoreError {
    match error {
        CommitError::Store(error) => error,
        error => StoreError::Replicas(error.to_string()),
    }
}

/// Like [`open`], for a caller that reads no bytes. The object may be a stub, or the header of a partial one.
pub(crate) async fn open_record(shard: &Shard, place: &Place) -> Result<(Rc<Opened>, bool), StoreError> {
    let opened = open_judged(shard, place).await;
    if place.protected().is_none() {
        if place.bucket.is_remote() && opened.as_ref().is_err_and(StoreError::is_stall) {
            // The caller goes on to the origin, and may see a newer version than the disk has.
            shard.shared.cache.doubt_copy(place.digest());
        }
        return opened;
    }
    // Boxed: each connection would hold the state of this future.
    Box::pin(async {
        let found = opened.as_ref().map(|(opened, _)| opened.object.record().commit);
        let confirmed = match shard.target().confirm(&place.view, place.named(), found).await {
            Ok(true) => opened,
            Ok(false) => open_judged(shard, place).await,
            Err(error) => Err(of_replicas(error)),
        };
        match confirmed {
            Err(error) if error.is_stall() && place.is_own() => Err(place.after_error(error).await),
            confirmed => confirmed,
        }
    })
    .await
}

async fn open_judged(shard: &Shard, place: &Place) -> Result<(Rc<Opened>, bool), StoreError> {
    let opened = open_here(shard, place).await?;
    place.expect_judged(opened.0.object.record())?;
    Ok(opened)
}

async fn open_here(shard: &Shard, place: &Place) -> Result<(Rc<Opened>, bool), StoreError> {
    if let Some(kept) =
        find(shard, place).filter(|kept| kept.object.stored().is_none() || !place.has_stalled_reads())
    {
        shard.metrics.record_hit();
        return Ok((kept, true));
    }
    // A read that revalidates its copy looks at it twice.
    if let Some(last) = last_of(place)
        .filter(|last| last.is_of(place) && last.disk == place.disk().id && last.is_current() == Some(true))
    {
        return Ok((last, false));
    }
    open_unkept(shard, place).await
}

/// Opens an object that this shard does not cache yet. It checks neither replicas nor tags.
pub(crate) async fn open_unkept(shard: &Shard, place: &Place) -> Result<(Rc<Opened>, bool), StoreError> {
    let (state, commits) = (shard.shared.walker.state(), &place.disk().commits);
    if commits.has_answered_early(Some(place.digest())) {
        Box::pin(commits.wait_for_early_answers(&place.bucket)).await;
    }
    let (mut permit, mut again) = (None, None);
    // The request may wait for its origin before it sends the bytes, so most buffers must stay free for others.
    let reads_ahead = |len| {
        let read = file_read((place.digest(), place.bid()), place.disk().id, ByteRange { start: 0, len });
        // A cached object must hold no buffer.
        let is_kept = *again.insert(shard.opened.borrow_mut().admits(place.digest(), len, false));
        let is_useful = place.reads_all.get() && !is_kept && !shard.pages.expects(&read);
        permit = is_useful.then(|| shard.handle.buffers().extra()).flatten();
        permit.is_some() || is_useful && place.sends_at_once.get()
    };
    let opened = match open_to_read(place, place.disk().id, place.volume(), reads_ahead).await {
        Ok(opened) if !state.first_decides(place.set(), opened.object.record().copies.into()) => {
            Box::pin(search(shard, place)).await?
        }
        Ok(opened) if opened.object.record().copies > 1 => balanced(shard, place, Rc::new(opened)).await,
        Ok(opened) => Rc::new(opened),
        Err(error) if error.is_not_found() || place.copies() > 1 => {
            // Boxed: this path is rare, and each connection would hold the state of its future.
            Box::pin(search(shard, place)).await?
        }
        Err(error) => return Err(error),
    };
    opened.ahead.set(permit);
    if place.bucket.is_remote() {
        place.last_opened.replace(Some(Rc::<Opened>::downgrade(&opened)));
    }
    let (size, has_file) = (opened.object.size(), opened.object.file().is_some());
    let again = again.unwrap_or_else(|| shard.opened.borrow_mut().admits(place.digest(), size, has_file));
    // An object may be in memory because its file is not written yet. It is cached like any other and counts
    // towards the limit on bytes.
    if again {
        keep(shard, opened.clone());
    }
    Ok((opened, again))
}

/// The cached copy that the request has opened last, if it is still open.
pub(crate) fn last_of(place: &Place) -> Option<Rc<Opened>> {
    place.last_opened.borrow().as_ref()?.upgrade()?.downcast().ok()
}

async fn open_at(place: &Place, disk: DiskId, volume: &Volume<RingDisk>) -> Result<Opened, StoreError> {
    open_to_read(place, disk, volume, |_| false).await
}

async fn open_to_read(
    place: &Place,
    disk: DiskId,
    volume: &Volume<RingDisk>,
    reads_ahead: impl FnOnce(u64) -> bool,
) -> Result<Opened, StoreError> {
    let generation = volume.mountpath().generation(place.slot());
    let object =
        volume.open_to_read(&place.bucket, &place.name, weir_store::Access::Direct, reads_ahead).await?;
    #[cfg(debug_assertions)]
    let generation =
        crate::injected::late_generation(generation, || volume.mountpath().generation(place.slot()));
    Ok(Opened::new(place, disk, generation, object))
}

/// Searches all disks for an object that is not on its first disk, or whose copy there may not be the current version.
async fn search(shard: &Shard, place: &Place) -> Result<Rc<Opened>, StoreError> {
    let name = (&place.bucket, &place.name, place.digest());
    // Read the generation before the search, so that a later change on the first disk invalidates the result.
    let generation = place.volume().mountpath().generation(place.slot());
    let open = async |disk, volume: &Volume<RingDisk>| open_at(place, disk, volume).await;
    let state = shard.shared.walker.state();
    let mut found = relocate::look(&shard.volumes, state, name, Some(place.set()), open).await?;
    let copies = usize::from(found.object.record().copies);
    if found.disk != place.disk().id && copies.max(place.copies()) > 1 {
        // If the disk set has changed, the first disk may be another one. So store no generation then.
        let same = shard.shared.disks.load().version == place.set().version;
        found.first = Some((place.disk().id, generation.filter(|_| same)));
        if copies > 1 {
            shard.shared.walker.mend(&place.bucket, &place.name);
        }
    }
    Ok(Rc::new(found))
}

/// Returns one of the copies of an object, each in turn, to spread reads over the disks. `first` is the copy
/// on the first disk.
///
/// A copy with another commit does not count and is repaired. A copy of the same commit is valid as long as
/// neither its own disk nor the first disk has a newer version.
async fn balanced(shard: &Shard, place: &Place, first: Rc<Opened>) -> Rc<Opened> {
    let copies = usize::from(first.object.record().copies);
    let turn = shard.opened.borrow_mut().next_turn() % copies;
    if turn == 0 || first.object.content().is_some() {
        return first;
    }
    let ranked = place.set().ranked(place.digest());
    let Some(at) = ranked.get(turn).copied() else { return first };
    match Box::pin(copy_at(shard, place, at, &first)).await {
        Some(copy) => copy,
        // The copy may still be on its way: this bucket has delayed copies.
        None if place.info().props.copies_after().is_some() => first,
        None => {
            shard.shared.walker.mend(&place.bucket, &place.name);
            first
        }
    }
}

/// Opens the same object as `like` on another disk. The copy's commit ID is checked only against `like`, so the copy
/// inherits the first disk's generation from `like`.
async fn copy_at(shard: &Shard, place: &Place, at: usize, like: &Opened) -> Option<Rc<Opened>> {
    let disk = place.set().disks.get(at)?.id;
    let copy = open_at(place, disk, &shard.volumes.at(place.set(), at)?).await.ok()?;
    let is_same = copy.object.record().commit == like.object.record().commit;
    is_same.then(|| Rc::new(Opened { first: Some(like.first()), ..copy }))
}

/// Opens another copy of an object after one copy turned out to be damaged. The damaged copy is repaired.
pub async fn another(shard: &Shard, place: &Place, bad: &Opened) -> Option<Rc<Opened>> {
    match on_another_disk(shard, place, bad).await {
        None => from_replicas(shard, place, bad.object.record()).await,
        copy => copy,
    }
}

/// Restores a damaged object of a protected bucket. `None` if that fails, or if the name has another content by then.
pub(crate) async fn from_replicas(shard: &Shard, place: &Place, bad: &Record) -> Option<Rc<Opened>> {
    place.protected()?;
    let (opened, _) = restored(shard, place, bad.commit).await.ok()?;
    (opened.object.record().content_id() == bad.content_id()).then_some(opened)
}

pub(crate) async fn on_another_disk(shard: &Shard, place: &Place, bad: &Opened) -> Option<Rc<Opened>> {
    if bad.object.record().copies < 2 {
        return None;
    }
    shard.shared.walker.mend(&place.bucket, &place.name);
    for at in place.set().ranked(place.digest()) {
        if place.set().disks.get(at).is_some_and(|disk| disk.id != bad.disk)
            && let Some(copy) = copy_at(shard, place, at, bad).await
        {
            return Some(copy);
        }
    }
    None
}

/// The cached object, if it is still current.
pub(crate) fn find(shard: &Shard, place: &Place) -> Option<Rc<Opened>> {
    let mut cache = shard.opened.borrow_mut();
    let kept = cache.find(place)?;
    if kept.is_none() {
        cache.report(shard);
    }
    kept
}

/// Closes some objects that are no longer current. Their files take up disk space until they are closed.
pub(crate) fn sweep(shard: &Shard) {
    let mut cache = shard.opened.borrow_mut();
    let kept = cache.kept.costs();
    cache.kept.sweep(SWEEP_ENTRIES, |opened| {
        // While a change is in progress, the answer is unknown: the next sweep will know.
        opened.is_current() == Some(false)
    });
    if cache.kept.costs() != kept {
        cache.report(shard);
    }
}

/// Closes objects on disks that have left the disk set.
pub(crate) fn close_others(shard: &Shard, set: &DiskSet) {
    let mut cache = shard.opened.borrow_mut();
    cache.kept.sweep(usize::MAX, |opened| !set.has(opened.disk));
    cache.report(shard);
}

/// Caches the bytes of an open object instead of its file. All of them were read and verified.
pub(crate) fn keep_content(
    shard: &Shard,
    place: &Place,
    opened: &Opened,
    content: Arc<[u8]>,
) -> Option<Rc<Opened>> {
    let object = opened.object.in_memory(content)?;
    let kept = Opened::new(place, opened.disk, opened.generation, object);
    let derived = opened.derived.clone();
    let kept = Rc::new(Opened { first: opened.first, derived, proof: opened.proof.clone(), ..kept });
    keep(shard, kept.clone());
    Some(kept)
}

/// Caches an object with its derived data, which may still grow, so that other requests can reuse the data.
/// If the cache has no room for the data, the data is dropped after its present use.
pub fn keep_derived(shard: &Shard, opened: &Rc<Opened>) {
    let opened = opened.header().unwrap_or(opened);
    let fits = {
        let mut cache = shard.opened.borrow_mut();
        // Remove the old entry: the derived data has grown since the entry's costs were computed.
        cache.kept.remove(opened.key.0);
        opened.costs()[1] <= cache.bytes_max / 2
    };
    if !fits {
        opened.derived.take();
    }
    keep(shard, opened.clone());
}

/// The cache of open objects of one shard. Its files and bytes are bounded.
pub(crate) struct OpenCache {
    kept: Clock<Rc<Opened>>,
    files_max: usize,
    bytes_max: usize,
    seen: Seen,
    /// Counts the second reads since the cache was last found with room.
    refused: u64,
    /// Counts the opened objects that have copies, to choose the next copy.
    turns: usize,
}

impl OpenCache {
    /// Keeps at most `files_max` files open, and `bytes_max` bytes in memory.
    pub(crate) fn new(files_max: usize, bytes_max: usize) -> Self {
        let seen = Seen::new((bytes_max / BYTES_OF_SEEN).max(limits::SEEN_OBJECTS));
        Self { kept: Clock::new([files_max, bytes_max]), files_max, bytes_max, seen, refused: 0, turns: 0 }
    }

    /// Notes an open. Returns whether to cache the object.
    fn admits(&mut self, digest: u64, size: u64, has_file: bool) -> bool {
        let [files, bytes] = self.kept.costs();
        let is_full = match size {
            ..=limits::HOT_OBJECT_BYTES_MAX => bytes + size as usize + ENTRY_BYTES > self.bytes_max,
            _ if !has_file => bytes + ENTRY_BYTES > self.bytes_max,
            _ => files >= self.files_max,
        };
        if !self.seen.again(digest) {
            return false;
        }
        self.refused = if is_full { self.refused.wrapping_add(1) } else { 0 };
        !is_full || hrw::mix(self.refused).is_multiple_of(ADMITTED_WHEN_FULL)
    }

    fn next_turn(&mut self) -> usize {
        self.turns = self.turns.wrapping_add(1);
        self.turns
    }

    /// Returns `None` while a change is in progress, and `Some(None)` if the object is not cached.
    fn find(&mut self, place: &Place) -> Option<Option<Rc<Opened>>> {
        let Some(opened) = self.kept.find(place.digest()) else { return Some(None) };
        if !opened.is_of(place) {
            return Some(None);
        }
        let is_here = opened.disk == place.disk().id || place.set().has(opened.disk);
        if !(opened.is_current()? && opened.counts_at(place)? && is_here) {
            self.kept.remove(place.digest());
            return Some(None);
        }
        Some(Some(opened.clone()))
    }

    fn report(&self, shard: &Shard) {
        let [files, bytes] = self.kept.costs();
        shard.metrics.open_objects.store(files as u64, Relaxed);
        shard.metrics.hot_bytes.store(bytes as u64, Relaxed);
    }
}

/// Caches an object if no change was in progress when it was opened, and if its disk is still in service.
fn keep(shard: &Shard, opened: Rc<Opened>) {
    opened.drop_read_ahead();
    let is_settled = opened.generation.is_some() && opened.first().1.is_some();
    let holds_reserve = opened.object.files().any(|file| weir_disks::descriptors::is_reserved(file.fd()));
    if is_settled && !holds_reserve && shard.shared.disks.load().has(opened.disk) {
        let mut cache = shard.opened.borrow_mut();
        cache.kept.keep(opened.key.0, opened.costs(), opened);
        cache.report(shard);
    }
}

/// The metadata of an object on this node. It may be the header of a partial object.
pub async fn head(shard: &Shard, place: &Place) -> Result<Arc<Record>, StoreError> {
    if place.stands_in() {
        return Err(place.absent());
    }
    Ok(open_record(shard, place).await?.0.object.record().clone())
}
