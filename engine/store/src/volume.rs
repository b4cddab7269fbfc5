//! One thread's access to a mountpath: opens objects, finds their files, and begins new ones.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use weir_types::{Bucket, ChecksumKind, ObjectName};

use crate::layout::BucketDirs;
use crate::object::{Object, Source};
use crate::record::RECORD_XATTR;
use crate::sidecar::Sidecar;
use crate::{
    Access, Blocks, Disk, DiskError, DiskErrorKind, DiskPath, FileStat, Mountpath, PendingWriteBack, Record,
    RecordError, Slot, StoreError, WriteOptions, Writer,
};

/// The most attempts at an open whose object is replaced meanwhile.
pub(crate) const OPEN_TRIES: u32 = 16;
/// After a thread has looked for an absent name, it asks the index first until it has found this many objects in a row.
const FINDS_TO_TRUST: u8 = 8;

/// One thread's access to a mountpath: its own disk, and the state that all threads share.
pub struct Volume<D: Disk> {
    pub(crate) disk: D,
    pub(crate) mountpath: OwnMountpath<D::File>,
}

/// One thread's reference to a mountpath. Cloning it writes no count that other threads write too.
pub(crate) struct OwnMountpath<F>(Arc<Own<F>>);

struct Own<F> {
    shared: Arc<Mountpath<F>>,
    /// The objects that the thread has found in a row, up to [`FINDS_TO_TRUST`].
    finds: AtomicU8,
}

impl<F> Clone for OwnMountpath<F> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<F> Deref for OwnMountpath<F> {
    type Target = Arc<Mountpath<F>>;

    fn deref(&self) -> &Self::Target {
        &self.0.shared
    }
}

impl<D: Disk> Clone for Volume<D> {
    fn clone(&self) -> Self {
        Self { disk: self.disk.clone(), mountpath: self.mountpath.clone() }
    }
}

/// The file that was found for a name.
#[derive(Clone)]
pub(crate) struct Located<F> {
    pub(crate) file: F,
    pub(crate) path: DiskPath,
    pub(crate) stat: FileStat,
    /// `None`: the file has no record, so it is not an object.
    pub(crate) record: Option<Result<Record, RecordError>>,
}

impl<F> Located<F> {
    /// The record, unless it is missing or damaged.
    pub(crate) fn readable(&self) -> Option<&Record> {
        self.record.as_ref()?.as_ref().ok()
    }

    /// The record, if listings show the file. They skip files that cannot be opened as objects: without a record, or with
    /// another size than the record says.
    pub(crate) fn listed(&self) -> Option<&Record> {
        self.readable().filter(|record| self.stat.size == record.file_bytes())
    }
}

/// The result of a search for a name.
pub(crate) struct Found<F> {
    pub(crate) located: Option<Located<F>>,
    /// The name cannot use its plain path, because another file or directory blocks it.
    pub(crate) blocked: bool,
}

/// The result of a look at one path.
pub(crate) enum Look<F> {
    Here(Box<Located<F>>),
    Absent,
    /// The path is a directory, has a file above it, or is impossible on this file system.
    Blocked,
}

impl<D: Disk> Volume<D> {
    /// Gives a thread access to a mountpath.
    pub fn new(disk: D, mountpath: Arc<Mountpath<D::File>>) -> Self {
        Self { disk, mountpath: OwnMountpath(Arc::new(Own { shared: mountpath, finds: AtomicU8::new(0) })) }
    }

    /// The state that all threads share.
    pub fn mountpath(&self) -> &Arc<Mountpath<D::File>> {
        &self.mountpath
    }

    /// The thread's disk.
    pub fn disk(&self) -> &D {
        &self.disk
    }

    /// Opens an object through the page cache.
    pub async fn open(&self, bucket: &Bucket, name: &ObjectName) -> Result<Object<D>, StoreError> {
        self.open_as(bucket, name, Access::Buffered).await
    }

    /// Opens an object, or returns `NotFound`. A relaxed object from another boot is first read and checked
    /// completely. If it does not match its checksums, it counts as absent.
    pub async fn open_as(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        access: Access,
    ) -> Result<Object<D>, StoreError> {
        self.open_to_read(bucket, name, access, |_| false).await
    }

    /// Like [`open_as`](Self::open_as). If the object's bytes can come from the disk with its record, `reads_ahead` decides by their
    /// number whether they do. [`Object::take_read_ahead`] then has them.
    pub async fn open_to_read(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        access: Access,
        reads_ahead: impl FnOnce(u64) -> bool,
    ) -> Result<Object<D>, StoreError> {
        let absent = || StoreError::NotFound { bucket: bucket.clone(), name: name.clone() };
        let slot = Slot::of(bucket, name);
        let generation = self.mountpath.generation(slot);
        match self.mountpath.acknowledged().find(bucket, name) {
            Some(PendingWriteBack::Deleted) => return Err(absent()),
            Some(PendingWriteBack::Put { record, content }) => {
                return Ok(self.object(name, record, Source::Memory(content), None));
            }
            None => {}
        }
        if self.mountpath.extents.get().is_some()
            && bucket.holds_copies()
            && let Some(object) = self.open_extent(bucket, name, reads_ahead).await?
        {
            return Ok(object);
        }
        // The index saves the disk calls for an absent name, but all threads share its lock. So a thread skips it while
        // its names exist. It comes after the acknowledged changes: write-back sets a name's row before it removes the
        // name from those changes.
        let finds = &self.mountpath.0.finds;
        let asks_first = finds.load(Relaxed) < FINDS_TO_TRUST || generation.is_none();
        let lacks = || self.mountpath.names.lacks(bucket, name);
        let found = match asks_first && lacks() {
            true => Ok(None),
            false => self.open_file(bucket, name, access).await,
        };
        // During a commit, a new file exists before its row. All readers must then go by the row.
        let is_sure = asks_first || found.is_ok() && self.mountpath.generation(slot) == generation;
        let found = if is_sure || !lacks() { found? } else { None };
        finds.store(if found.is_some() { FINDS_TO_TRUST.min(finds.load(Relaxed) + 1) } else { 0 }, Relaxed);
        found.ok_or_else(absent)
    }

    /// Opens the file of an object. `None` if there is none.
    async fn open_file(
        &self,
        bucket: &Bucket,
        name: &ObjectName,
        access: Access,
    ) -> Result<Option<Object<D>>, StoreError> {
        let dirs = BucketDirs::of(bucket)?;
        for _ in 0..OPEN_TRIES {
            let Some(located) = self.locate(&dirs, name, access).await?.located else { break };
            match self.object_of(&dirs.beside, name, located).await {
                // The sidecar is gone: the object was replaced or deleted since it was located. Try again.
                Err(StoreError::Disk(e)) if e.kind == DiskErrorKind::NotFound => {}
                found => return found,
            }
        }
        Ok(None)
    }

    /// The metadata of an object, after the same checks as [`open`](Self::open).
    pub async fn head(&self, bucket: &Bucket, name: &ObjectName) -> Result<Arc<Record>, StoreError> {
        Ok(self.open(bucket, name).await?.record)
    }

    /// Begins a new object.
    pub async fn writer(&self, options: &WriteOptions<'_>) -> Result<Writer<D>, StoreError> {
        Writer::begin(self.disk.clone(), self.mountpath().clone(), options).await
    }

    /// Begins a small, relaxed object whose content is complete. It computes one checksum of each kind.
    pub fn writer_with(&self, content: Arc<[u8]>, kinds: &[ChecksumKind]) -> Result<Writer<D>, StoreError> {
        self.mountpath.refuse_poisoned()?;
        self.mountpath.refuse_closed()?;
        Ok(Writer::of_content(self.disk.clone(), self.mountpath().clone(), content, kinds))
    }

    /// Finds the file of a name: first under the plain path, then under the escaped one. A plain file without
    /// a record counts only if there is no escaped file.
    pub(crate) async fn locate(
        &self,
        dirs: &BucketDirs,
        name: &ObjectName,
        access: Access,
    ) -> Result<Found<D::File>, StoreError> {
        let plain = match dirs.plain(name) {
            Some(path) => self.locate_at(path, access).await?,
            None => Look::Blocked,
        };
        let (plain, blocked) = match plain {
            Look::Here(located) if located.record.is_some() => {
                return Ok(Found { located: Some(*located), blocked: false });
            }
            Look::Here(located) => (Some(*located), false),
            Look::Absent => (None, false),
            Look::Blocked => (None, true),
        };
        let escaped = match self.locate_at(dirs.escaped(name)?, access).await? {
            Look::Here(located) => Some(*located),
            Look::Absent | Look::Blocked => None,
        };
        if let Some(Located { record: Some(Ok(record)), path, .. }) = &escaped
            && record.name.as_ref() != Some(name)
        {
            let error = RecordError::Malformed { field: "name" };
            return Err(StoreError::Record { path: path.to_string(), error });
        }
        Ok(Found { located: escaped.or(plain), blocked })
    }

    /// Opens the regular file at a path, and reads its record.
    pub(crate) async fn locate_at(
        &self,
        path: DiskPath,
        access: Access,
    ) -> Result<Look<D::File>, StoreError> {
        Ok(match self.look_at(path, access).await? {
            // Boxed: each open would hold the state of this future.
            Look::Here(located) if located.tags_file().is_some() => {
                Box::pin(self.with_tags(located, access)).await?
            }
            look => look,
        })
    }

    /// Like [`locate_at`](Self::locate_at), but the record lacks tags that are in a file of their own.
    pub(crate) async fn look_at(&self, path: DiskPath, access: Access) -> Result<Look<D::File>, DiskError> {
        use DiskErrorKind as K;
        let file = match self.disk.open(&path, access).await {
            Ok(file) => file,
            Err(e) if e.kind == K::NotFound => return Ok(Look::Absent),
            Err(e) if matches!(e.kind, K::NotDirectory | K::IsDirectory | K::TooLong) => {
                return Ok(Look::Blocked);
            }
            Err(e) => return Err(e),
        };
        let record = self.disk.xattr_get(&file, RECORD_XATTR).await?.map(|bytes| Record::decode(&bytes));
        let stat = self.disk.stat(&file).await?;
        if !stat.regular {
            return Ok(Look::Blocked);
        }
        Ok(Look::Here(Box::new(Located { file, path, stat, record })))
    }

    /// The object in a located file. `None` if it is absent after all: the file has no record, or a relaxed
    /// object did not survive a power loss.
    pub(crate) async fn object_of(
        &self,
        beside_dir: &DiskPath,
        name: &ObjectName,
        located: Located<D::File>,
    ) -> Result<Option<Object<D>>, StoreError> {
        let Located { file, path, stat, record } = located;
        let error = |error| StoreError::Record { path: path.to_string(), error };
        let Some(record) = record.transpose().map_err(error)? else { return Ok(None) };
        if !record.spans.is_empty() && !record.is_stub() && record.partial().is_none() {
            return Err(error(RecordError::Unsupported { what: "spans in other files" }));
        }
        let doubtful = record.boot.is_some_and(|boot| boot != self.mountpath.options().boot)
            && !self.mountpath.is_verified(record.commit);
        if stat.size != record.file_bytes() {
            let wrong = StoreError::Truncated { name: name.clone(), expected: record.size, got: stat.size };
            return if doubtful { Ok(None) } else { Err(wrong) };
        }
        let commit = record.commit;
        let beside = match record.blocks {
            Blocks::Inline { .. } => Ok(None),
            // Boxed, like the check below: each open would hold the state of these futures.
            Blocks::Beside { .. } => Box::pin(self.open_beside(beside_dir, &record)).await,
        };
        let beside = match beside {
            Ok(beside) => beside,
            Err(e) if doubtful && is_damage(&e) => return Ok(None),
            Err(e) => return Err(e),
        };
        let object = self.object(name, Arc::new(record), Source::File(file), beside);
        if doubtful {
            match Box::pin(object.verify()).await {
                Ok(()) => self.mountpath.note_verified(commit),
                Err(e) if is_damage(&e) => return Ok(None),
                Err(e) => return Err(e),
            }
        }
        Ok(Some(object))
    }

    async fn open_beside(
        &self,
        dir: &DiskPath,
        record: &Record,
    ) -> Result<Option<Sidecar<D::File>>, StoreError> {
        let Blocks::Beside { file, block_bytes } = record.blocks else { return Ok(None) };
        let path = dir.join(file.to_string())?;
        let beside = Sidecar::open(&self.disk, path.clone()).await?;
        if beside.blocks() != crate::blocks::block_count(record.size, block_bytes) {
            let error = RecordError::Malformed { field: "block count" };
            return Err(StoreError::Record { path: path.to_string(), error });
        }
        Ok(Some(beside))
    }

    pub(crate) fn object(
        &self,
        name: &ObjectName,
        record: Arc<Record>,
        source: Source<D::File>,
        beside: Option<Sidecar<D::File>>,
    ) -> Object<D> {
        Object {
            disk: self.disk.clone(),
            mountpath: self.mountpath.clone(),
            name: name.clone(),
            record,
            source,
            beside,
            ahead: Default::default(),
        }
    }
}

/// Whether the error means that the object's bytes or its sidecar are not as they were written.
fn is_damage(error: &StoreError) -> bool {
    match error {
        StoreError::Corrupt { .. } | StoreError::Truncated { .. } | StoreError::Record { .. } => true,
        StoreError::Disk(e) => e.kind == DiskErrorKind::NotFound,
        _ => false,
    }
}
